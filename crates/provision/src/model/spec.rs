//! The settings from which all provisioning output is generated. They are validated when a [`Spec`] is built.
//!
//! The settings are the same for all machines. For per-machine values, such as the address, host name and
//! machine-id, they only specify the source, so the same output works on every machine.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use corediscover_base::address::AddressSource;
use corediscover_base::cluster_key::ClusterKey;
pub use corediscover_base::domain::Domain;
use corediscover_base::names::Datacenter;
use corediscover_catalog::schedule::signer::Signer;
use corediscover_catalog::sync::servers::SERVERS_MAX;
use corediscover_resolver::model::STANDARD_PORT;

use super::acme::AcmeOptions;
use super::binary::Binary;
use super::endpoint::MachineFile;
use super::etcd::Etcd;
use super::network::NetworkOptions;
pub use super::spec_error::SpecError;
use super::system::{System, Systemd};
use super::wan::Wan;

/// Default number of servers. Three servers tolerate one failure.
pub const SERVERS_DEFAULT: u8 = 3;
/// Consul's default port for DNS. It can be used without root privileges.
pub const DNS_PORT_DEFAULT: u16 = 8600;
/// Path of the cluster key on secured machines, unless `encrypt_file` names another.
pub const KEY_FILE: &str = "/etc/corediscover/cluster-key";
/// The agent's HTTP port.
const HTTP_PORT: u16 = 8500;

/// An odd number of servers, 1 to [`SERVERS_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Servers(u8);

impl Servers {
    pub fn count(self) -> u8 {
        self.0
    }

    /// A single server, for clusters of fewer than three machines.
    pub fn one() -> Self {
        Self(1)
    }
}

impl Default for Servers {
    fn default() -> Self {
        Self(SERVERS_DEFAULT)
    }
}

impl FromStr for Servers {
    type Err = SpecError;
    fn from_str(text: &str) -> Result<Self, SpecError> {
        match text.parse::<u8>() {
            Ok(count) if count % 2 == 1 && count <= SERVERS_MAX => Ok(Self(count)),
            _ => Err(SpecError::Servers(text.to_owned())),
        }
    }
}

/// Source of a machine's node name in the catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NodeSource {
    /// The host name, which is the agent's default.
    #[default]
    Hostname,
    /// The machine-id, for machines that are all named `localhost`.
    MachineId,
}

impl NodeSource {
    /// The value of `--node`.
    pub fn word(self) -> &'static str {
        match self {
            Self::Hostname => "hostname",
            Self::MachineId => "machine-id",
        }
    }
}

impl FromStr for NodeSource {
    type Err = SpecError;
    fn from_str(text: &str) -> Result<Self, SpecError> {
        match text {
            "hostname" => Ok(Self::Hostname),
            "machine-id" => Ok(Self::MachineId),
            _ => Err(SpecError::NodeSource(text.to_owned())),
        }
    }
}

/// The validated settings for provisioning output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Spec {
    /// Number of servers in the cluster.
    pub servers: Servers,
    /// How the machines find each other.
    pub etcd: Etcd,
    /// Path on the machines of a file with `USER:PASSWORD`, if etcd requires authentication.
    pub etcd_user: Option<MachineFile>,
    /// File on the machines with the cluster key.
    pub encrypt_file: Option<MachineFile>,
    /// Whether the agents require a cluster key and deny requests by default.
    pub secure: bool,
    /// The cluster key that user-data writes to [`KEY_FILE`], if the spec [needs one](Self::needs_key).
    pub key: Option<ClusterKey>,
    /// Whether the machines run fleet.
    pub fleet: bool,
    /// Whether the machines run the reverse proxy.
    pub proxy: bool,
    /// Whether the machines run the units that the scheduler assigns to them.
    pub scheduler: bool,
    /// The keys that may sign those units at first.
    pub signers: Vec<Signer>,
    /// How the machines get the binary.
    pub binary: Binary,
    pub datacenter: Datacenter,
    pub domain: Domain,
    /// Source of a machine's address.
    pub address: AddressSource,
    /// Source of a machine's node name.
    pub node: NodeSource,
    /// The agent's DNS port.
    pub dns_port: DnsPort,
    /// Addresses for HTTP and DNS. If empty, the agent uses its default, which is loopback.
    pub client: Vec<IpAddr>,
    /// The oldest systemd among the machines.
    pub systemd: Systemd,
    /// The machines' operating system, if they are provisioned with Ignition.
    pub system: System,
    /// Federation with other datacenters.
    pub wan: Wan,
    /// The container network.
    pub network: NetworkOptions,
    /// The proxy's automatic certificates.
    pub acme: AcmeOptions,
}

impl Spec {
    /// Whether the machines need a cluster key at [`KEY_FILE`]. A secured cluster shares its key through etcd only
    /// if etcd requires credentials. A federated cluster cannot generate its own key, because all datacenters share it.
    pub fn needs_key(&self) -> bool {
        let has_credentials = self.etcd.endpoints().is_some()
            && (self.etcd_user.is_some() || self.etcd.tls().is_some_and(|tls| tls.identity.is_some()));
        self.encrypt_file.is_none() && (self.wan.federates() || (self.secure && !has_credentials))
    }

    /// Path of the file on the machines from which the agent reads the cluster key.
    pub(super) fn key_path(&self) -> Option<String> {
        let given = self.encrypt_file.as_ref().map(ToString::to_string);
        given.or_else(|| self.needs_key().then(|| KEY_FILE.to_owned()))
    }

    /// Path of the binary on the machines.
    pub fn binary_path(&self) -> &str {
        match &self.binary {
            Binary::Path(path) => path,
            Binary::Download { .. } | Binary::Image(_) | Binary::PerArchitecture(_) => {
                self.system.binary_path()
            }
        }
    }

    /// The agent's address for programs on the same machine: loopback if the agent listens there.
    pub fn agent_address(&self) -> IpAddr {
        let local = |address: &IpAddr| match address {
            IpAddr::V4(v4) if v4.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
            IpAddr::V6(v6) if v6.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
            address => *address,
        };
        let reachable: Vec<IpAddr> = self.client.iter().map(local).collect();
        let loopback = reachable.iter().find(|address| address.is_loopback());
        loopback.or(reachable.first()).copied().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
    }

    /// Where programs on the same machine reach the agent's HTTP API.
    pub fn agent_http(&self) -> SocketAddr {
        SocketAddr::new(self.agent_address(), HTTP_PORT)
    }
}

impl Default for Spec {
    fn default() -> Self {
        Self {
            servers: Servers::default(),
            etcd: Etcd::Local { discovery: None },
            etcd_user: None,
            encrypt_file: None,
            secure: false,
            key: None,
            fleet: true,
            proxy: false,
            scheduler: false,
            signers: Vec::new(),
            binary: Binary::default(),
            datacenter: Datacenter::default(),
            domain: Domain::default(),
            address: AddressSource::default(),
            node: NodeSource::default(),
            dns_port: DnsPort::default(),
            client: Vec::new(),
            systemd: Systemd::default(),
            system: System::default(),
            wan: Wan::default(),
            network: NetworkOptions::default(),
            acme: AcmeOptions::default(),
        }
    }
}

/// The port of the agent's DNS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DnsPort(u16);

impl DnsPort {
    /// The standard DNS port, 53.
    pub const STANDARD: Self = Self(STANDARD_PORT);

    pub fn number(self) -> u16 {
        self.0
    }

    /// The default port for these machines, which is one that their resolver can forward to. Port 53 does not
    /// clash, because the resolver listens on 127.0.0.53 and the agent on 127.0.0.1.
    pub(super) fn usual(systemd: Systemd, system: System) -> Self {
        let only_standard = systemd.needs_standard_port() || system == System::FedoraCoreos;
        if only_standard { Self::STANDARD } else { Self::default() }
    }
}

impl Default for DnsPort {
    fn default() -> Self {
        Self(DNS_PORT_DEFAULT)
    }
}

impl FromStr for DnsPort {
    type Err = SpecError;
    fn from_str(text: &str) -> Result<Self, SpecError> {
        match text.parse::<u16>() {
            Ok(port) if port > 0 => Ok(Self(port)),
            _ => Err(SpecError::DnsPort),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Servers, SpecError};

    #[test]
    fn server_count_must_be_odd() {
        assert_eq!("3".parse::<Servers>().unwrap().count(), 3);
        for wrong in ["0", "2", "11", "-1", "three", ""] {
            assert!(matches!(wrong.parse::<Servers>(), Err(SpecError::Servers(_))), "{wrong}");
        }
    }
}
