//! The reasons why provisioning settings are rejected. Each message includes the fix.

use corediscover_base::architecture::{Architecture, UnknownArchitecture};
use corediscover_base::names::NameError;
use corediscover_catalog::sync::servers::SERVERS_MAX;

use super::acme::AcmeOptionsError;
use super::binary::{BINARY_PATH, IMAGE_BINARY_PATH, SHA512_DIGITS};
use super::endpoint::TlsError;
use super::etcd::{ENDPOINTS_MAX, PEERS_MAX};
use super::network::NetworkOptionsError;
use super::spec::DNS_PORT_DEFAULT;
use super::system::{System, Systemd};

/// A validation error in the settings of a [`Spec`](super::Spec).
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
    #[error("cannot join {0} machines: list 1 to {PEERS_MAX}; only the servers are needed")]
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
        "the binaries for two architectures have the same sha512 or the same URL: give each file its own URL, \
         and use the output of `sha512sum` for each file"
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
    /// Neither an address nor a host name, or the port is invalid.
    #[error(
        "`{0}` is not the address of a server in another datacenter: use an IP address or a host name, with an \
         optional port, as in 10.1.0.1 or [fd00::1]:8302"
    )]
    WanPeer(String),
    /// Too many servers to join.
    #[error("cannot join {0} servers over the WAN: list at most {PEERS_MAX}; one reachable server is enough")]
    WanPeerCount(usize),
    #[error(transparent)]
    Network(#[from] NetworkOptionsError),
    #[error(transparent)]
    Acme(#[from] AcmeOptionsError),
}
