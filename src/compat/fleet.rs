//! The released paths below `corediscover::fleet`.

pub use corediscover_fleet::{Machine, on_all};
pub use corediscover_ssh::{
    Answer, Config, Connection, Keys, Lost, Settings, Stream, has_unread_input, restore_at_signals,
};
pub mod cluster_key {
    pub use corediscover_fleet::cluster_key::KEY_FILE;
}
pub mod doctor {
    pub use corediscover_doctor::model::{Check, Finding, Level, Report};
    pub mod acl_policy {
        pub use corediscover_catalog::api::debug_config::{CLUSTER_ACL_POLICY, OLD_SERVERS_HAVE_TOKENS};
        pub use corediscover_doctor::model::acl_policy::{Member, Problem, problems};
    }
    pub mod address {
        pub use corediscover_doctor::model::address::{Advertise, Facts, NAME, judge};
    }
    pub mod certificates {
        pub use corediscover_doctor::model::certificates::{
            Facts, NAME, Role, correct_advice, judge, not_applied,
        };
    }
    pub mod clock {
        pub use corediscover_doctor::model::clock::{Facts, NAME, RemoteClock, RemoteClock as Other, judge};
    }
    pub mod cluster {
        pub use corediscover_catalog::api::debug_config::{IGNORED_PROTECTION, WAITS_FOR_ACLS};
        pub use corediscover_doctor::model::cluster::{
            AgentUnavailable, AgentUnavailable as Untold, AgentView, AgentView as Told, Disagreement, Facts,
            NAME, Peer, disagreements, judge, no_replacement,
        };
    }
    pub mod cluster_key {
        pub use corediscover_doctor::model::cluster_key::{Facts, Gossip, remarks};
    }
    pub mod command_line {
        pub use corediscover_base::unit_file::command_words as words;
        pub use corediscover_doctor::model::command_line::{Command, commands, variable};
    }
    pub mod coverage {
        pub use corediscover_doctor::model::coverage::{Fact, Gap, Inputs, Reason, Skip};
    }
    pub mod datacenters {
        pub use corediscover_doctor::model::datacenters::{NAME, judge};
    }
    pub mod diagnosis {
        pub use corediscover_doctor::model::diagnosis::Diagnosis;
    }
    pub mod docker {
        pub use corediscover_base::host_facts::Socket;
        pub use corediscover_doctor::model::docker::{Engine, Facts, GROUP, NAME, judge, make_group};
    }
    pub mod environment {
        pub use corediscover_doctor::model::environment::{Environment, Supervisor, TOOLS};
    }
    pub mod etcd {
        pub use corediscover_doctor::model::etcd::{Endpoint, Facts, NAME, Spaces, judge};
    }
    pub mod exposure {
        pub use corediscover_doctor::model::exposure::{NAME, OpenPort, of_agent, of_others};
    }
    pub mod files {
        pub use corediscover_base::host_facts::{Entry, Purpose};
        pub use corediscover_doctor::model::files::{NAME, judge};
    }
    pub mod gossip_port {
        pub use corediscover_doctor::model::gossip_port::{
            CutOff, LocalMachine, LocalMachine as Here, others,
        };
    }
    pub mod identity {
        pub use corediscover_doctor::model::identity::{Facts, File, Member, NAME, judge};
    }
    pub mod keys {
        pub use corediscover_doctor::model::keys::{Facts, NAME, judge};
    }
    pub mod missing_units {
        pub use corediscover_doctor::model::missing_units::{UnitSettings, UnitSettings as Known};
    }
    pub mod open_docker {
        pub use corediscover_doctor::model::open_docker::{
            ApiProbe, ApiProbe as Asked, Facts, NAME, PORT, Setting, candidates, judge,
        };
    }
    pub mod other_cluster {
        pub use corediscover_gossip::other_cluster::{
            NO_KEY, Place, advice, advice_on_keys, key_there, moving_command, symptom,
        };
    }
    pub mod ports {
        pub use corediscover_base::host_facts::{Holder, Listener, Protocol};
        pub use corediscover_doctor::model::ports::{
            NAME, RequiredPort, RequiredPort as Needed, is_ours, judge,
        };
    }
    pub mod resolver {
        pub use corediscover_doctor::model::resolver::{
            Answer, ContainerLookup, ContainerLookup as Inside, Facts, NAME, judge,
        };
    }
    pub mod scheduler {
        pub use corediscover_doctor::model::scheduler::{NAME, judge, judge_on, unpinned_data};
    }
    pub mod security {
        pub use corediscover_doctor::model::security::{Member, NAME, judge};
    }
    pub mod token_source {
        pub use corediscover_doctor::model::token_source::{
            Source, arguments, environment_files, find, flag_values, runs_as_root,
        };
    }
    pub mod tokens {
        pub use corediscover_doctor::model::tokens::{
            NAME, Origin, Permission, Problem, UnitToken, exposed, missing_unit, needed, not_ready, refusals,
        };
    }
    pub mod units {
        pub use corediscover_doctor::model::units::{Facts, NAME, PROPERTIES, Unit, judge, read};
    }
}
pub mod model {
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
        pub use corediscover_fleet::model::examination::{
            Clock, Common, duplicates, has_error, text, together,
        };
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
            MACHINES_MAX, MachinesError, SSH_PORT, Target, parse_file, parse_list, parse_metadata,
            vagrant_names,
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
    pub mod requirements {
        pub use corediscover_base::glob::{glob, is_pattern};
        pub use corediscover_base::unit_file::{resolve_specifiers, template_of, words};
        pub use corediscover_catalog::schedule::requirements::{
            HOSTNAME_KEY, Requirements, RequirementsError,
        };
    }
    pub mod route {
        pub use corediscover_ssh::model::route::{
            AgentSocket, HostKeys, LocalUser, LocalUser as Here, Route, RouteError, Via,
        };
    }
    pub mod schedule {
        pub use corediscover_base::unit_name::is_template;
        pub use corediscover_fleet::model::schedule::{
            Candidate, Candidate as Known, UnitToPlace, UnitToPlace as Wanted, holders, homes, misfits,
            schedule, text_of, text_to_read, whole_name,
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
    pub mod shell {
        pub use corediscover_base::shell::{command_line, quote};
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
}
pub mod settings {}
pub mod units {
    pub use corediscover_fleet::units::Step;
}
pub mod up {
    pub use corediscover_fleet::up::{
        InstallReport, InstallReport as Done, JOURNAL_LINES, LOOK_INTERVAL, Units,
    };
}
