//! The released paths below `corediscover::proxy`.

pub use corediscover_proxy::{Settings, run};
pub mod model {
    pub use corediscover_proxy::model::{
        AssumedFlags, Build, COMMANDS_MAX, Change, Command, DesiredRouting, DesiredRouting as Wanted, Group,
        Groups, Instance, InstanceId, Kind, LIMIT_KEYS, Limits, Listeners, Member, Process, Report, Rules,
        Services, Settings, Site, Wire, config, config_for, groups, instances, map, refusal, request,
        services_of,
    };
}
