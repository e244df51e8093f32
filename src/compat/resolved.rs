//! The released paths below `corediscover::resolved`.

pub use corediscover_resolver::{
    ApplyReport, ApplyReport as Done, ContainerProblem, ContainerQuery, ContainerQuery as Asked, Containers,
    DesiredSetup, DesiredSetup as Wanted, Lookup, Restart, Status, apply, ask_inside, check_bridge,
    container_problem, firewall, has_address, remove, restore, status, withdraw,
};
pub mod model {
    pub use corediscover_resolver::model::{
        CONTAINERS, CONTAINERS_SINCE, DELEGATE, DROP_IN, KEEP_SERVERS, LINK, LINK_ADDRESS, Mode, ModeError,
        PACKAGES, PORTS_SINCE, RESOLVER, STANDARD_PORT, Target, UNMANAGED, UNSETTLED, container_addresses,
        containers, machine_wide, unmanaged, version,
    };
    pub mod bridge {
        pub use corediscover_resolver::model::bridge::{BridgeError, check, highest_hosts};
    }
    pub mod docker {
        pub use corediscover_resolver::model::docker::{
            BRIDGE_ADDRESS, DAEMON_FILE, DaemonFileError, START_FLAG, TOLD, UNREAD, bridge, is_all_ours,
            start_of, with_server, without_server,
        };
    }
    pub mod firewall {
        pub use corediscover_resolver::model::firewall::{BRIDGE_PREFIX, Chain, Firewall, LIST_CHAINS};
    }
    pub mod podman {
        pub use corediscover_resolver::model::podman::{
            DROP_IN, DROP_INS, SETTINGS, names_resolver, setup_command,
        };
    }
}
