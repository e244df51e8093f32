//! The released paths below `corediscover::model::election`.

pub use corediscover_election::{
    Action, Birth, BirthRecord, BirthReply, BirthRequest, Certificate, Claim, ClaimDetails, ClusterTag,
    Event, GossipBirth, INCARNATION_FILE, Incarnation, InitialMember, LocalState, Machine, Plan, Record,
    Refusal, Revision, Role, SeenServer, View, Waiting,
};
pub mod birth {
    pub use corediscover_election::store_bootstrap::{BootstrapTimeouts, BootstrapTimeouts as Patience};
    pub use corediscover_election::{Action, Birth, Event, Machine, Refusal};
}
pub mod certificate {
    pub use corediscover_election::certificate::{
        EPOCHS_MAX, TransitionError, TransitionError as Impossible, bind, form, freeze, has_twin, reopen,
        replace, restore, succeed,
    };
    pub use corediscover_election::{Certificate, InitialMember};
}
pub mod claim {
    pub use corediscover_election::claim::NotAnIncarnation;
    pub use corediscover_election::{
        Claim, ClaimDetails, ClusterTag, INCARNATION_FILE, Incarnation, Revision, View,
    };
}
pub mod gossip_birth {
    pub use corediscover_election::gossip_bootstrap::{GossipAction, GossipEvent};
    pub use corediscover_election::{BirthRecord, BirthReply, BirthRequest, GossipBirth, SeenServer};
}
pub mod record {
    pub use corediscover_election::record::{JOIN_ADDRESSES_MAX, RecordedRole};
    pub use corediscover_election::{LocalState, Plan, Record, Role};
}
pub mod waiting {
    pub use corediscover_election::Waiting;
}
