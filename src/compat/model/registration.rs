//! The released paths below `corediscover::model::registration`.

pub use corediscover_base::container::facts::{Binding, Facts, Health, NetworkMode, Port, Protocol, State};
pub use corediscover_registration::diff::diff;
pub use corediscover_registration::{
    Command, Compat, DesiredService, DesiredService as Wanted, Drain, Hidden, Layout, Ownership, Reading,
    Registered, RegisteredCheck, RegisteredService, Remark, Rules, Service, Survey, read,
};
pub mod address {
    pub use corediscover_registration::address::{bare_address, is_loopback};
}
pub mod check_keys {
    pub use corediscover_registration::mistake::Mistake;
}
pub mod checks {
    pub use corediscover_registration::checks::{
        Check, CheckStatus, SAME_ORIGIN_HEADER, Target, check_of, health_check, health_check_id, output_of,
        status_of, user_check_id,
    };
}
pub mod confinement {
    pub use corediscover_registration::confinement::{RegistryState, Trust, wanted};
    pub use corediscover_registration::violation::Violation;
}
pub mod diff {
    pub use corediscover_registration::diff::taken;
    pub use corediscover_registration::{Command, Registered, RegisteredCheck, RegisteredService, diff};
}
pub mod drain {
    pub use corediscover_registration::{Drain, Hidden};
}
pub mod facts {
    pub use corediscover_base::container::facts::{
        Binding, Facts, Health, HealthStatus, NetworkMode, Port, PortError, Protocol, State, short_id,
    };
}
pub mod keys {
    pub use corediscover_registration::Layout;
}
pub mod metadata {
    pub use corediscover_registration::metadata::{Metadata, is_no, misspelt, names_a_service};
}
pub mod naming {
    pub use corediscover_registration::naming::{names, split_tags, wanted};
    pub use corediscover_registration::{Compat, Reading, Rules, read};
}
pub mod ownership {
    pub use corediscover_base::container::parts_of;
    pub use corediscover_registration::Ownership;
}
pub mod remark {
    pub use corediscover_registration::Remark;
}
pub mod service {
    pub use corediscover_registration::service::{
        Body, META_CONTAINER, META_HOSTNAME, META_OWNER, OWNER_UNKNOWN,
    };
    pub use corediscover_registration::{DesiredService, DesiredService as Wanted, Service};
}
pub mod survey {
    pub use corediscover_registration::Survey;
}
pub mod unit {
    pub use corediscover_base::container::unit::{LineError, OPTION, read};
}
