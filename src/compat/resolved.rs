//! The released paths below `corediscover::resolved`.

pub use corediscover_resolver::{
    ApplyReport, ApplyReport as Done, ContainerProblem, ContainerQuery, ContainerQuery as Asked, Containers,
    DesiredSetup, DesiredSetup as Wanted, Lookup, Restart, Status, apply, ask_inside, check_bridge,
    container_problem, firewall, has_address, remove, restore, status, withdraw,
};

pub use super::model::resolved as model;
