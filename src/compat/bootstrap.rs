//! The released paths below `corediscover::bootstrap`.

pub use corediscover_bootstrap::{
    AgentHandle, AgentRunner, AgentStatus, Api, CLAIM_TTL, Changes, ClaimStore, Embedded, EndpointStatus,
    EndpointStatus as Answered, Etcd, EtcdV2, EtcdV3, Examined, NewClaim, PlainKeys, Settings, Tls, User,
    ask_each, remembered, run,
};
pub mod claims {
    pub use corediscover_bootstrap::{Changes, ClaimStore, NewClaim};
}
pub mod embedded {
    pub use corediscover_bootstrap::Embedded;
    pub use corediscover_bootstrap::embedded::{Clock, EmbeddedStore};
}
pub mod etcd {
    pub use corediscover_bootstrap::{Api, Etcd, Tls};
}
pub mod etcd_v2 {
    pub use corediscover_bootstrap::EtcdV2;
    pub use corediscover_bootstrap::etcd_v2::view_of_answer;
}
pub mod etcd_v3 {
    pub use corediscover_bootstrap::EtcdV3;
}
pub mod examine {
    pub use corediscover_bootstrap::{
        EndpointStatus, EndpointStatus as Answered, Examined, ask_each, remembered,
    };
}
pub mod keys {
    pub use corediscover_bootstrap::keys::{DEFAULT_PREFIX, Pair, view_of};
}
pub mod runner {
    pub use corediscover_bootstrap::{AgentHandle, AgentRunner, AgentStatus};
}
pub mod version {
    pub use corediscover_bootstrap::version::{Space, Version, VersionError};
}
