//! The released paths below `corediscover::model::provision`.

pub use corediscover_provision::model::{Spec, SpecError};

pub use super::diff;

pub mod binary {
    pub use corediscover_provision::model::binary::{
        BINARY_PATH, Binary, Download, IMAGE_BINARY_PATH, LINK_PATH, SHA512_DIGITS, parse_image,
    };
}
pub mod butane {
    pub use corediscover_provision::model::butane::Variant;

    pub use super::super::super::provision_functions::butane;
}
pub mod cloud_config {
    pub use corediscover_provision::model::cloud_config::needs_discovery;

    pub use super::super::super::provision_functions::cloud_config;
}
pub mod cloud_init {
    pub use super::super::super::provision_functions::cloud_init;
}
pub mod compose {
    pub use corediscover_provision::model::compose::{IMAGE_DEFAULT, compose};
}
pub mod directives {
    pub use corediscover_base::installation::USER_VARIABLE;
}
pub mod docker_run {
    pub use corediscover_provision::model::docker_run::{
        DockerRun, DockerRunError, Host, IMAGE_DEFAULT, NAME_DEFAULT, RunSpec, parse_expect,
    };
}
pub mod draft {
    pub use corediscover_provision::model::draft::Draft;
}
pub mod endpoint {
    pub use corediscover_provision::model::endpoint::{Endpoint, MachineFile, Tls, TlsError, TlsFiles};
}
pub mod etcd {
    pub use corediscover_provision::model::endpoint::{Endpoint, MachineFile, Tls, TlsFiles};
    pub use corediscover_provision::model::etcd::{
        DISCOVERY_PLACEHOLDER, ENDPOINTS_MAX, ETCD_LOCAL, Etcd, PEERS_MAX, Peer, URL_BYTES_MAX, Url,
    };
}
pub mod explain {
    pub use corediscover_provision::model::explain::explain;
}
pub mod format {
    pub use corediscover_provision::model::format::{Format, OutputFile};
}
pub mod ignition {
    pub use corediscover_provision::model::ignition::Version;

    pub use super::super::super::provision_functions::ignition;
}
pub mod in_force {
    pub use corediscover_provision::model::in_force::{
        DROP_IN, FILE, InForce, NEW_FILE, READERS, READING_UNITS, VARIABLE, drop_in, flag_in_unit,
        only_at_setup,
    };
}
pub mod lint {
    pub use corediscover_base::unit_file::{LINE_BYTES_LIMIT, UnitOption, unit_options};
    pub use corediscover_base::unit_name::fault as unit_name_fault;
    pub use corediscover_provision::model::lint::{
        Finding, Language, Rule, Severity, Source, butane, cloud_config, cloud_init, ignition, lint,
        original, unit, unit_file,
    };
}
pub mod proxy {
    pub use corediscover_provision::model::proxy::{PROXY, unit_file};
}
pub mod reboot {
    pub use corediscover_provision::model::reboot::{REBOOT, unit_file};
}
pub mod render {
    pub use corediscover_provision::model::render::{RenderError, render};
}
pub mod resolved {
    pub use corediscover_provision::model::resolved::{containers_unit, flags, unit};
}
pub mod scheduler {
    pub use corediscover_provision::model::scheduler::{SCHEDULER, unit_file};
}
pub mod served {
    pub use corediscover_provision::model::served::{BINARY_PATH, DIGEST_PATH, Document, index};

    pub use super::super::super::provision_functions::documents;
}
pub mod shell {
    pub use corediscover_provision::model::shell::{WordError, eval_word};
}
pub mod spec {
    pub use corediscover_base::address::AddressSource;
    pub use corediscover_base::names::DOMAIN_BYTES_MAX;
    pub use corediscover_provision::model::spec::{
        DNS_PORT_DEFAULT, DnsPort, Domain, KEY_FILE, NodeSource, SERVERS_DEFAULT, Servers,
    };
    pub use corediscover_provision::model::{Spec, SpecError};
}
pub mod spec_file {
    pub use corediscover_provision::model::spec_file::{SPEC_FILE_BYTES_MAX, SpecFileError};

    pub use super::super::super::provision_functions::{print, read, read_one};
}
pub mod sysext {
    pub use corediscover_provision::model::sysext::{BINARY_FILE, BINARY_PATH, Host, NAME};

    pub use super::super::super::provision_functions::{sysext, sysext_for};
}
pub mod system {
    pub use corediscover_provision::model::system::{System, Systemd};
}
pub mod template {
    pub use corediscover_base::installation::TEMPLATES_FOLDER as FOLDER;
    pub use corediscover_provision::model::template::{TEMPLATE, unit_file};
}
pub mod tokens {
    pub use corediscover_provision::model::tokens::{TOKENS, unit_file};
}
pub mod units {
    pub use corediscover_provision::model::units::{
        AGENT, ALL, CONTAINERS, INSTALL, INSTALLED, KNOWN, Manager, Place, REGISTRATOR, RESOLVED, UnitFile,
        has_use, packaged_unit_files, unit_files, unit_files_at,
    };
}
pub mod vagrant {
    pub use corediscover_provision::model::vagrant::{BoxName, KEY_COPY, MACHINES_MAX, Machines, OwnBox};

    pub use super::super::super::provision_functions::{vagrant, vagrant_with};
}
pub mod wan {
    pub use corediscover_provision::model::wan::{
        CLOSED_VARIABLE, DROP_IN, FILE, FIREWALL_HINT, NEW_FILE, VARIABLE, Wan, WanPeer,
    };
}
