//! The settings from which all provisioning output is generated. They are validated when a [`Spec`] is built.
//!
//! The settings are the same for all machines. For per-machine values, such as the address, host name and
//! machine-id, they only specify the source, so the same output works on every machine.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

pub use corediscover_model::address::AddressSource;
use corediscover_model::architecture::{Architecture, UnknownArchitecture};
use corediscover_model::key_ring::ClusterKey;
pub use corediscover_model::names::DOMAIN_BYTES_MAX;
use corediscover_model::names::{DNS_LABEL_BYTES_MAX, Datacenter, NameError};
use corediscover_model::scheduler::signer::Signer;
use corediscover_model::sync::servers::SERVERS_MAX;
use corediscover_resolver::model::STANDARD_PORT;

use super::binary::{BINARY_PATH, Binary, IMAGE_BINARY_PATH, SHA512_DIGITS};
use super::endpoint::{MachineFile, TlsError};
use super::etcd::{ENDPOINTS_MAX, Etcd, PEERS_MAX};
use super::system::{System, Systemd};

/// Default number of servers. Three servers tolerate one failure.
pub const SERVERS_DEFAULT: u8 = 3;
/// Maximum length of a DNS name in bytes, without the trailing dot.
const NAME_BYTES_MAX: usize = 253;
/// Consul's default port for DNS. It can be used without root privileges.
pub const DNS_PORT_DEFAULT: u16 = 8600;
/// Path of the cluster key on secured machines, unless `encrypt_file` names another.
pub const KEY_FILE: &str = "/etc/corediscover/cluster-key";
/// The agent's HTTP port.
const HTTP_PORT: u16 = 8500;

/// A validation error in the settings of a [`Spec`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    /// An even number of servers tolerates no more failures than the next lower odd number.
    #[error("cannot use {0} servers: use an odd number up to {SERVERS_MAX}, usually 3 or 5")]
    Servers(String),
    /// Not a URL, or it needs escapes in unit files and YAML.
    #[error("`{0}` is not a usable URL: it needs http:// or https:// and a host, and no spaces or quotes")]
    Url(String),
    /// An etcd URL must not have a path, user or query.
    #[error(
        "`{0}` is not a valid etcd URL (hint: use http://HOST:PORT or https://HOST:PORT, with nothing after the port)"
    )]
    Endpoint(String),
    /// The port is not between 1 and 65535.
    #[error("`{0}` has an invalid port `{1}`: use a number between 1 and 65535; etcd's default is 2379")]
    EndpointPort(String, String),
    /// The endpoints do not match the TLS files.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// Not an absolute path, or it needs quotes in units or shells.
    #[error("`{0}` is not a usable path on the machines: use an absolute path of letters, digits and `/._-`")]
    MachineFile(String),
    /// So many endpoints that the line in the unit would be too long for fleet.
    #[error("cannot use {0} etcd endpoints: use 1 to {ENDPOINTS_MAX}")]
    EndpointCount(usize),
    /// The settings name two different etcd clusters.
    #[error(
        "a discovery URL is only for the machines' own etcd2: use either the discovery URL or the URLs of an external etcd"
    )]
    DiscoveryWithEndpoints,
    /// Neither an address nor a host name.
    #[error("`{0}` cannot be joined: use an address or a host name, without a port")]
    Peer(String),
    /// Too many machines to join.
    #[error("cannot join {0} machines: list 1 to {PEERS_MAX}; one reachable machine is enough")]
    PeerCount(usize),
    /// The machines find each other either in etcd or by gossip.
    #[error("the machines find each other either with --etcd or with --join: use only one of them")]
    JoinWithEtcd,
    /// `--join` has to name all servers, because the first machines in it become the servers.
    #[error(
        "--join names only {peers} of {servers} servers: name all servers, and put them first; all other machines \
         become clients"
    )]
    FewPeers {
        /// Number of machines to join.
        peers: usize,
        /// Number of servers.
        servers: u8,
    },
    /// etcd credentials were given, but the machines do not use etcd.
    #[error("--etcd-user-file only applies to discovery through etcd: omit it when using --join")]
    UserWithoutEtcd,
    /// fleet stores its units in etcd.
    #[error("fleet needs etcd: use --etcd, or omit fleet and use plain units")]
    FleetWithoutEtcd,
    /// fleet runs every unit that it finds in etcd as root.
    #[error(
        "machines that run fleet cannot be secured while etcd is open, because every user and container could start \
         units as root: omit fleet, or use an etcd that requires client certificates with --etcd, --etcd-ca, \
         --etcd-cert and --etcd-key"
    )]
    FleetWithOpenEtcd,
    /// Anybody who can reach `serve-provision` can read its documents.
    #[error(
        "serve-provision would give the cluster key to anybody who can reach it: put the key into the machines' \
         image and name it with --encrypt-file, or use an etcd that requires credentials (--etcd-user-file or \
         --etcd-cert), or serve only the binary and generate the user-data with `cloud-init --secure --binary url=…`"
    )]
    KeyNotServed,
    /// The binary is part of the container image.
    #[error(
        "containers take the binary from their image: use image=NAME, or do not specify a source for the binary"
    )]
    NeedsImage,
    /// The proxy starts HAProxy, which the container image does not include.
    #[error(
        "the container image does not include HAProxy. Omit --proxy (or `proxy` in the spec file). To run the proxy \
         outside the containers, run this as root on each machine: `docker cp corediscover-agent:{IMAGE_BINARY_PATH} \
         /usr/local/bin/ && corediscover proxy`"
    )]
    ProxyInContainer,
    #[error(
        "the scheduler needs systemd, so it cannot run in a container: omit --scheduler (or `scheduler` in the spec file)"
    )]
    SchedulerInContainer,
    #[error(
        "the scheduler runs only signed units: pass both --scheduler and --signer ~/.ssh/id_ed25519.pub, or set both \
         `scheduler` and `signers` in the spec file"
    )]
    SchedulerSigners,
    /// The binary is part of this output.
    #[error("a system extension already contains the binary at {0}: do not specify a source for the binary")]
    HoldsBinary(&'static str),
    /// Not a supported version of Ignition.
    #[error("version `{0}` of Ignition is not supported: use 3.3.0 or 3.4.0")]
    IgnitionVersion(String),
    /// Not a supported variant of Butane.
    #[error("`{0}` is not a supported variant of Butane: use flatcar-1.0, flatcar-1.1 or fcos-1.5")]
    ButaneVariant(String),
    /// Not a valid system for `extension-release`.
    #[error(
        "`{0}` is not a valid system for an extension: use flatcar, another system as ID=SYSEXT_LEVEL, or _any"
    )]
    SysextHost(String),
    /// No machines, or more than there are addresses for.
    #[error("`{0}` is not a valid number of machines: use 1 to {1}")]
    Machines(String, u8),
    /// With fewer machines than servers, the machines would wait for each other forever.
    #[error(
        "{machines} machines are not enough for {servers} servers: use more --machines or fewer --servers"
    )]
    FewMachines {
        /// Number of machines.
        machines: u8,
        /// Number of servers.
        servers: u8,
    },
    /// Not a valid Vagrant box name.
    #[error("`{0}` is not a valid box name: use letters, digits and `/._-`, as in `ubuntu/jammy64`")]
    BoxName(String),
    /// Not a valid source of the binary.
    #[error(
        "`{0}` is not a valid source of the binary: use url=URL,sha512=DIGEST or image=NAME or path=/PATH; \
         serve-provision and sysext take a local file with --program"
    )]
    Binary(String),
    /// `arch=` names no supported architecture.
    #[error(transparent)]
    Architecture(#[from] UnknownArchitecture),
    /// Only downloads are selected by architecture.
    #[error(
        "arch= only applies to downloads: use arch=ARCH,url=URL,sha512=DIGEST, in quotes inside a YAML list; a path \
         or a multi-platform image works on every architecture without arch="
    )]
    ArchitectureWithoutUrl,
    /// A machine could not choose between the sources.
    #[error(
        "there are several sources of the binary: use only one, or write each as arch=ARCH,url=URL,sha512=DIGEST \
         in its own --binary flag or list item"
    )]
    SeveralBinaries,
    /// Two entries have the same architecture.
    #[error("there are two binaries for {0}: keep one of them")]
    ArchitectureTwice(Architecture),
    /// One file cannot be the binary for two architectures.
    #[error(
        "the binaries for two architectures have the same sha512: use the output of `sha512sum` for each file"
    )]
    SameDigest,
    /// The digest is missing or malformed. Without it, the download could be tampered with in transit.
    #[error(
        "the sha512 of the binary must have {SHA512_DIGITS} hexadecimal digits: use the output of `sha512sum corediscover`"
    )]
    Digest,
    /// Not an absolute path, or it needs quotes in units or shells.
    #[error("`{0}` is not a usable path for the binary: use an absolute path of letters, digits and `/._-`")]
    Path(String),
    /// systemd deletes the files in `/tmp` at boot.
    #[error(
        "`{0}` is not a usable path for the binary: /tmp is emptied at boot and may be mounted noexec; use {BINARY_PATH}"
    )]
    TemporaryPath(String),
    /// Not a valid image name.
    #[error("`{0}` is not an image name: use [REGISTRY/]NAME[:TAG] or NAME@sha256:DIGEST")]
    Image(String),
    /// Not a valid domain.
    #[error(
        "`{0}` is not a domain: use labels of letters, digits and inner hyphens, separated by dots, of at most \
         {DOMAIN_BYTES_MAX} bytes"
    )]
    Domain(String),
    /// Not a valid datacenter name.
    #[error(transparent)]
    Datacenter(#[from] NameError),
    /// Not a valid source of a node name.
    #[error("`{0}` is not a valid source of the node name: use hostname or machine-id")]
    NodeSource(String),
    /// Not a systemd version that the generated units support.
    #[error(
        "`{0}` is not a version of systemd that the units support: use the number that `systemctl --version` prints, {oldest} or \
         later",
        oldest = Systemd::OLDEST
    )]
    Systemd(String),
    /// Not an operating system that Ignition provisions.
    #[error("`{0}` is not a supported operating system for Ignition: use flatcar or fedora-coreos")]
    System(String),
    /// `SELinux` would prevent the units from starting.
    #[error(
        "Fedora CoreOS does not let units execute {0}, because it is under /opt: use path={usual}",
        usual = System::FedoraCoreos.binary_path()
    )]
    NotExecutable(String),
    /// Not a valid port. 0 would mean any port.
    #[error("this is not a valid port: use {DNS_PORT_DEFAULT}, or 53 for systemd older than 246")]
    DnsPort,
}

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

/// The domain that the agents' DNS serves, without a final dot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Domain(String);

impl Domain {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether it is the agent's default.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl Default for Domain {
    fn default() -> Self {
        Self("consul".to_owned())
    }
}

impl FromStr for Domain {
    type Err = SpecError;
    fn from_str(text: &str) -> Result<Self, SpecError> {
        let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        if name.len() <= DOMAIN_BYTES_MAX && is_domain_name(&name) {
            Ok(Self(name))
        } else {
            Err(SpecError::Domain(text.to_owned()))
        }
    }
}

/// Whether the text is a DNS name: labels of letters, digits and inner hyphens.
pub(super) fn is_domain_name(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=DNS_LABEL_BYTES_MAX).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let name = text.strip_suffix('.').unwrap_or(text);
    name.len() <= NAME_BYTES_MAX && name.split('.').all(is_label)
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
}

impl Spec {
    /// Whether the machines need a cluster key at [`KEY_FILE`]. A secured cluster shares its key through etcd only
    /// if etcd requires credentials.
    pub fn needs_key(&self) -> bool {
        let has_credentials = self.etcd.endpoints().is_some()
            && (self.etcd_user.is_some() || self.etcd.tls().is_some_and(|tls| tls.identity.is_some()));
        self.secure && self.encrypt_file.is_none() && !has_credentials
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
    use super::{Domain, Servers, SpecError};

    #[test]
    fn server_count_must_be_odd() {
        assert_eq!("3".parse::<Servers>().unwrap().count(), 3);
        for wrong in ["0", "2", "11", "-1", "three", ""] {
            assert!(matches!(wrong.parse::<Servers>(), Err(SpecError::Servers(_))), "{wrong}");
        }
    }

    #[test]
    fn validates_domain_labels_and_length() {
        assert_eq!("Corp.Example.".parse::<Domain>().unwrap().as_str(), "corp.example");
        for wrong in ["", ".", "a..b", "-a", "a b", "~consul"] {
            assert!(wrong.parse::<Domain>().is_err(), "{wrong}");
        }
        let long = |bytes: usize| format!("{}.example", vec!["a"; (bytes - 7) / 2].join("."));
        assert_eq!(long(199).len(), 199);
        assert!(long(199).parse::<Domain>().is_ok());
        assert!(long(201).parse::<Domain>().is_err(), "the agent rejects 200 bytes and more");
    }
}
