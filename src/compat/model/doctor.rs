//! The released paths below `corediscover::model::doctor`.

pub use corediscover_doctor::model::{Check, Finding, Level, Report};

pub use super::other_cluster;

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
    pub use corediscover_doctor::model::gossip_port::{CutOff, LocalMachine, LocalMachine as Here, others};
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
pub mod ports {
    pub use corediscover_base::host_facts::{Holder, Listener, Protocol};
    pub use corediscover_doctor::model::ports::{NAME, RequiredPort, RequiredPort as Needed, is_ours, judge};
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
