//! The released paths below `corediscover::model::scheduler`.

pub use corediscover_base::metadata::Metadata;
pub use corediscover_catalog::schedule::{
    CHANGES_PATH, FENCE, GRACE, HEARTBEAT_INTERVAL, HEARTBEAT_TIMEOUT, KILL_AFTER, LEASE, MACHINE_PATH,
    METADATA_FILE, REBOOT_GRACE, SIGNERS_FILE, SILENCE_MAX, STATE_DIRECTORY, STATE_PATH, STOP_TIMEOUT,
    Schedule, ScheduleCommand, UNIT_BYTES_MAX, UNITS_MAX, UNITS_PATH, UNITS_PER_MACHINE_MAX, WATCHDOG,
};
pub mod alarms {
    pub use corediscover_catalog::schedule::alarms::{explain_command, log_command};
}
pub mod change {
    pub use corediscover_catalog::schedule::change::{Change, ChangeError, Submission, check_room};
}
pub mod companions {
    pub use corediscover_scheduler::model::companions::{advice, triggered_unit};
}
pub mod detail {
    pub use corediscover_catalog::schedule::detail::{
        FINISHED, NOT_REGISTERED, NOT_RUNNING, PULL_FAILED, PULLING, STARTING, STOPPING, cause, expanded,
        journal_messages, log_block, with_log,
    };
}
pub mod executor {
    pub use corediscover_scheduler::model::executor::{
        Actions, Executor, Fence, Image, ImageRequest, Inputs, Installed, Observed, detaches, images,
    };
}
pub mod forecast {
    pub use corediscover_scheduler::model::forecast::{Forecast, stranded_data, unmovable};
}
pub mod liveness {
    pub use corediscover_scheduler::model::liveness::{Assessment, Liveness, Probe};
}
pub mod messages {
    pub use corediscover_catalog::schedule::messages::{
        Assignment, Health, Heartbeat, Plan, Report, UnitState,
    };
}
pub mod overview {
    pub use corediscover_catalog::schedule::overview::{
        Alarm, CopyView, MachineView, NAMES_MAX, Overview, ScheduleQuery, ScheduleRows, UnitView,
    };
}
pub mod pins {
    pub use corediscover_catalog::schedule::pins::{Marker, Markers, PROTOCOL, Pin, PinView};
}
pub mod planner {
    pub use corediscover_catalog::schedule::Decision;
    pub use corediscover_scheduler::model::planner::decide;
}
pub mod requirements {
    pub use corediscover_base::glob::{glob, is_pattern};
    pub use corediscover_base::unit_file::{resolve_specifiers, template_of, words};
    pub use corediscover_catalog::schedule::requirements::{HOSTNAME_KEY, Requirements, RequirementsError};
}
pub mod rows {
    pub use corediscover_catalog::schedule::rows::{
        Drain, Machine, Move, Origin, ParsedUnit, Phase, Placement, Presence, Role, SignedUnit, Slot, Unit,
    };
}
pub mod services {
    pub use corediscover_catalog::schedule::services::{Container, LocalService, ServiceMatcher, containers};
}
pub mod signer {
    pub use corediscover_catalog::schedule::signer::{
        NAMESPACE, SIGNERS_MAX, Signer, SignerError, fingerprint, parse_file,
    };
}
pub mod validation {
    pub use corediscover_catalog::schedule::validation::{UnitError, check_name, parse_unit};
    pub use corediscover_scheduler::model::warnings::warnings;
}
pub mod volumes {
    pub use corediscover_scheduler::model::volumes::unprotected;
}
