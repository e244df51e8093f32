//! The released paths below `corediscover::model::fleet`.

pub use super::scheduler::requirements;
pub use super::shell;

pub mod certificate {
    pub use corediscover_ssh::model::certificate::{Certificate, SUFFIX, blob_of};
}
pub mod coverage {
    pub use corediscover_fleet::model::coverage::Coverage;
}
pub mod departure {
    pub use corediscover_fleet::model::departure::{Departure, Leaving, departure, order};
}
pub mod examination {
    pub use corediscover_fleet::model::examination::{Clock, Common, duplicates, has_error, text, together};
}
pub mod failed_units {
    pub use corediscover_fleet::model::failed_units::of;
}
pub mod formation {
    pub use corediscover_fleet::model::formation::{
        Customisation, Expected, Facts, HEAD, Inheritance, MemberView, MemberView as Seen, NEXT_KEY_FILE,
        Part, Plan, Refusal, RequestedSettings, RequestedSettings as Asked, Role, SCRIPT, Settings,
        architecture_of, is_newer, keeps_program, outsiders, plan, security_mode, smaller_first,
        token_warning,
    };
    pub use corediscover_provision::model::in_force::flag_in_unit;
}
pub mod key_file {
    pub use corediscover_ssh::model::key_file::{is_encrypted, public_half};
}
pub mod known_hosts {
    pub use corediscover_ssh::model::known_hosts::{
        KnownHosts, Place, Verdict, entry_name, fingerprint, kind_of, new_line, preferred_algorithms,
    };
}
pub mod machines {
    pub use corediscover_base::metadata::Metadata;
    pub use corediscover_ssh::model::machines::{
        MACHINES_MAX, MachinesError, SSH_PORT, Target, parse_file, parse_list, parse_metadata, vagrant_names,
    };
}
pub mod networks {
    pub use corediscover_fleet::model::networks::{Networks, common};
}
pub mod offers {
    pub use corediscover_ssh::model::offers::{Offers, nothing_in_common};
}
pub mod overview {
    pub use corediscover_fleet::model::overview::{CONTAINERS_SCRIPT, Instance, Runs};
}
pub mod patterns {
    pub use corediscover_ssh::model::patterns::is_listed;
}
pub mod placement {
    pub use corediscover_fleet::model::placement::{Host, NoPlace, objection, place};
}
pub mod proxy_exposure {
    pub use corediscover_doctor::model::proxy_exposure::{NOTICE_START, ProxyCommand};
}
pub mod purge {
    pub use corediscover_fleet::model::purge::snapshot_sources;
}
pub mod route {
    pub use corediscover_ssh::model::route::{
        AgentSocket, HostKeys, LocalUser, LocalUser as Here, Route, RouteError, Via,
    };
}
pub mod schedule {
    pub use corediscover_base::unit_name::is_template;
    pub use corediscover_fleet::model::schedule::{
        Candidate, Candidate as Known, UnitToPlace, UnitToPlace as Wanted, holders, homes, misfits, schedule,
        text_of, text_to_read, whole_name,
    };
}
pub mod scheduled {
    pub use corediscover_scheduler::fleetctl::scheduled::{
        is_online, machine_rows, place, unit_file_rows, unit_rows,
    };
}
pub mod securing {
    pub use corediscover_fleet::model::securing::{
        Goal, Installation, Member, Peer, Refusal, SCRIPT, Step, mode, plan, unlisted,
    };
}
pub mod settings {
    pub use corediscover_fleet::model::settings::{Refusal, SCRIPT, State};
}
pub mod signature {
    pub use corediscover_scheduler::signature::signer_of;
}
pub mod ssh_config {
    pub use corediscover_ssh::model::ssh_config::{
        Line, MatchContext, MatchContext as Asked, Options, options, parse,
    };
}
pub mod survey {
    pub use corediscover_base::unit_file::hash;
    pub use corediscover_fleet::model::survey::{
        CLOSED, Desired, SCRIPT, Survey, SurveyError, UnitRecord, parse,
    };
    pub use corediscover_scheduler::unmanaged::{LOADED, SYSTEM, TARGET, UNITS};
}
pub mod tables {
    pub use corediscover_scheduler::fleetctl::tables::{
        DescribedFileRow, MachineRow, NamedUnitRow, NoColumn, Place, UnitFileRow, UnitRow, View,
        described_unit_files, machines, named_units, place, unit_files, units,
    };
}
