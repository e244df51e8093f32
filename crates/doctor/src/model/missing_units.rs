//! Determines which units a machine should have, and builds the command that writes the missing ones. The
//! command reuses the settings of the existing units and never overwrites them.

use std::net::{IpAddr, Ipv4Addr};

use corediscover_base::shell::quote;
use corediscover_provision::model::Spec;
use corediscover_provision::model::binary::BINARY_PATH;
use corediscover_provision::model::render::RenderError;
use corediscover_provision::model::spec::{DnsPort, Domain};
use corediscover_provision::model::system::Systemd;
use corediscover_provision::model::units::{AGENT, Manager, has_use, unit_files};

/// Directory for units installed by the administrator.
const UNIT_DIRECTORY: &str = "/etc/systemd/system";

/// The settings found in this machine's units.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UnitSettings {
    /// The command that runs this program.
    pub program: String,
    /// The binary that the units run; `None` for the default path.
    pub binary: Option<String>,
    /// The cluster's DNS domain.
    pub domain: String,
    /// The agent's DNS port; `None` if DNS is disabled.
    pub dns_port: Option<u16>,
    /// Addresses that the agent listens on.
    pub client: Vec<IpAddr>,
    /// The discovery flags, such as `--etcd`.
    pub meet: Vec<(&'static str, String)>,
    /// Whether the units are managed by fleet.
    pub fleet: bool,
    /// Whether Docker is installed.
    pub docker: bool,
    /// Whether systemd-resolved is installed.
    pub resolver: bool,
    /// Version of systemd, if known.
    pub systemd: Option<u32>,
}

impl UnitSettings {
    /// The units that this machine should have, in start order.
    ///
    /// # Errors
    /// Only if one of this program's templates is broken.
    pub fn wanted(&self) -> Result<Vec<&'static str>, RenderError> {
        let port = self.dns_port.and_then(|port| port.to_string().parse().ok());
        let spec = Spec {
            dns_port: port.unwrap_or_default(),
            client: self.client.clone(),
            fleet: self.fleet,
            ..Spec::default()
        };
        let manager = if self.fleet { Manager::Fleet } else { Manager::Systemd };
        let names = unit_files(&spec, manager)?.into_iter().map(|file| file.name);
        Ok(names.filter(|name| has_use(name, self.docker, self.resolver)).collect())
    }

    /// Returns the command that writes exactly these units. Agent-only flags are added only if the agent's
    /// unit is among them.
    pub fn command(&self, names: &[&str]) -> String {
        let mut words = vec!["units".to_owned(), "--systemd".to_owned()];
        let mut add = |flag: &str, value: String| words.extend([flag.to_owned(), value]);
        for name in names {
            add("--only", (*name).to_owned());
        }
        if names.contains(&AGENT) {
            self.meet.iter().for_each(|(flag, value)| add(flag, value.clone()));
        }
        if let Some(binary) = self.binary.as_ref().filter(|binary| *binary != BINARY_PATH) {
            add("--binary", format!("path={binary}"));
        }
        if self.domain != Domain::default().as_str() {
            add("--domain", self.domain.clone());
        }
        if let Some(port) = self.dns_port.filter(|port| *port != DnsPort::default().number()) {
            add("--dns-port", port.to_string());
        }
        if !self.client.is_empty() && self.client != [IpAddr::V4(Ipv4Addr::LOCALHOST)] {
            let addresses: Vec<String> = self.client.iter().map(ToString::to_string).collect();
            add("--client", addresses.join(","));
        }
        if let Some(version) = self.systemd.filter(|version| Systemd::found(Some(*version)).is_old()) {
            add("--oldest-systemd", version.to_string());
        }
        add("--out", UNIT_DIRECTORY.to_owned());
        let words: Vec<String> = words.iter().map(|word| quote(word)).collect();
        format!("{} {}", self.program, words.join(" "))
    }
}
