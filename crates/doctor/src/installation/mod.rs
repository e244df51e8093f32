//! Determines the paths, addresses and ports that `doctor` checks. Flags take precedence over the installed
//! units, which take precedence over the defaults.

mod client;
mod from_units;
mod missing;
mod overrides;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use corediscover_agent_config::{HttpAddress, Settings as AgentSettings};
use corediscover_base::address::AddressSource;
use corediscover_base::host_facts::Protocol;
use corediscover_base::names::MachineId;
use corediscover_client::Address;
use corediscover_gossip::other_cluster::Place;
use corediscover_host::hint::fault;
use corediscover_host::machine_id::MACHINE_ID_FILE;
use corediscover_host::tls::TlsFiles;
use corediscover_host::unit_files::UnitFile;
use corediscover_host::{program, unit_files};
use corediscover_provision::model::units::{AGENT, REGISTRATOR, RESOLVED};
use corediscover_provision::model::{Spec, resolved, units};
use corediscover_registrator::SOCKET_DEFAULT;
use corediscover_resolver::model::STANDARD_PORT;

pub use self::from_units::{AgentCommand, CONFIG_DIR_VARIABLE, Parsers};
pub use self::overrides::Overrides;
use crate::access::EtcdAccess;
use crate::gaps::gap;
use crate::model::address::Advertise;
use crate::model::command_line;
use crate::model::coverage::Gap;
use crate::model::ports::RequiredPort;

/// The data directory that the units use.
const DATA_DIR: &str = "/var/lib/corediscover";
/// The agent's default gossip port.
pub(crate) const GOSSIP_PORT: u16 = 8301;
/// The agent's default ports: DNS, HTTP, RPC, gossip.
const PORTS: [u16; 4] = [8600, 8500, 8300, GOSSIP_PORT];

/// The settings of this machine.
#[derive(Debug)]
pub struct Installation {
    /// Connection settings for etcd; `None` if the cluster does not use etcd.
    pub etcd: Option<Arc<dyn EtcdAccess>>,
    /// File that contains the machine ID.
    pub(crate) machine_id_file: PathBuf,
    /// The machine ID, if it is set by a flag.
    pub(crate) machine_id: Option<MachineId>,
    /// The address that the agent should advertise.
    pub advertise: Option<Advertise>,
    /// The agent's data directory.
    pub data_dir: PathBuf,
    /// The DNS domain, without leading or trailing dots.
    pub domain: String,
    /// Addresses that DNS listens on.
    pub dns: Vec<IpAddr>,
    /// `None` if DNS is disabled.
    pub dns_port: Option<u16>,
    /// HTTP and HTTPS listen addresses, excluding Unix sockets.
    http_listeners: Vec<SocketAddr>,
    /// Address that RPC and gossip listen on.
    bind: IpAddr,
    server_port: u16,
    pub gossip_port: u16,
    /// Address on which the agent, as a server, listens for other datacenters; `None` without WAN join addresses.
    wan_listener: Option<SocketAddr>,
    /// Address of the agent's HTTP API.
    pub http: Address,
    /// Docker's URL.
    pub(crate) docker_host: String,
    /// The command that invokes this binary from a shell.
    pub(crate) program: String,
    /// Our units that are installed.
    pub units: Vec<(&'static str, UnitFile)>,
    /// Where the settings came from, for the report.
    pub sources: Vec<String>,
    /// The sources that could not be read. The checks may then have used wrong settings.
    pub(crate) gaps: Vec<Gap>,
    pub(crate) tls_files: Vec<TlsFiles>,
    /// Whether the agent is configured as a server.
    pub(crate) is_server: bool,
}

impl Installation {
    /// Reads the settings from the flags and the installed units.
    ///
    /// # Errors
    /// When a flag is invalid.
    pub fn find(overrides: Overrides, parsers: Parsers) -> anyhow::Result<Self> {
        let units = units::ALL.into_iter().filter_map(|name| Some((name, unit_files::find(name)?))).collect();
        let mut settings = Self::with_defaults(units);
        settings
            .gaps
            .extend(units::KNOWN.iter().filter_map(|name| unit_files::check_readable(name).err()).map(gap));
        settings.read_units(parsers);
        if let Some(host) =
            settings.unit(REGISTRATOR).and_then(|unit| command_line::variable(&unit.texts(), "DOCKER_HOST"))
        {
            settings.docker_host = host;
        }
        settings.apply(overrides)?;
        Ok(settings)
    }

    /// The default settings, for a machine with these units.
    pub fn with_defaults(units: Vec<(&'static str, UnitFile)>) -> Self {
        let [dns, http, server, gossip] = PORTS;
        let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
        Self {
            etcd: None,
            machine_id_file: MACHINE_ID_FILE.into(),
            machine_id: None,
            advertise: None,
            data_dir: DATA_DIR.into(),
            domain: "consul".to_owned(),
            dns: vec![loopback],
            dns_port: Some(dns),
            http_listeners: vec![SocketAddr::new(loopback, http)],
            bind: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            server_port: server,
            gossip_port: gossip,
            wan_listener: None,
            http: Address::default(),
            docker_host: format!("unix://{SOCKET_DEFAULT}"),
            program: program::own_path(),
            units,
            sources: Vec::new(),
            gaps: Vec::new(),
            tls_files: Vec::new(),
            is_server: false,
        }
    }

    fn unit(&self, name: &str) -> Option<&UnitFile> {
        self.units.iter().find(|(known, _)| *known == name).map(|(_, unit)| unit)
    }

    /// Describes the agent's installation, for use in hints.
    pub(crate) fn place(&self) -> Place {
        Place {
            program: self.program.clone(),
            data_dir: Some(self.data_dir.display().to_string()),
            unit: self.has_unit(AGENT).then(|| AGENT.to_owned()),
            has_etcd: self.etcd.is_some(),
        }
    }

    /// Whether this unit is installed.
    pub(crate) fn has_unit(&self, name: &str) -> bool {
        self.unit(name).is_some()
    }

    /// Returns the path of a unit's file.
    pub(crate) fn file_of(&self, name: &str) -> Option<&Path> {
        self.unit(name).map(|unit| unit.path.as_path())
    }

    /// Whether our unit configures the resolver to serve containers.
    pub fn serves_containers(&self) -> bool {
        let commands = self.unit(RESOLVED).map(|unit| command_line::commands(&unit.texts()));
        let mut commands = commands.unwrap_or_default().into_iter();
        commands.any(|command| {
            command.option == "ExecStart" && command.words.iter().any(|word| word == "--docker")
        })
    }

    fn take_agent(&mut self, agent: &AgentSettings) {
        if let Some(data_dir) = &agent.data_dir {
            self.data_dir.clone_from(data_dir);
        }
        self.domain.clone_from(&agent.domain);
        self.dns.clone_from(&agent.dns);
        self.dns_port = agent.ports.dns;
        self.tls_files = agent.tls_files();
        self.is_server = agent.server;
        self.bind = agent.bind;
        self.server_port = agent.ports.server;
        self.gossip_port = agent.ports.serf_lan;
        let wan_port = agent.wan.port.filter(|_| !agent.wan.retry_join.is_empty());
        self.wan_listener = wan_port.map(|port| SocketAddr::new(agent.wan.bind, port));
        let port = agent.ports.http;
        let listeners = agent.http.iter().filter_map(|address| match address {
            HttpAddress::Ip(ip) => Some(SocketAddr::new(*ip, port?)),
            HttpAddress::Unix(_) => None,
        });
        self.http_listeners = listeners.collect();
        let socket = agent.http.iter().find_map(|address| match address {
            HttpAddress::Unix(path) => Some(Address::Unix(path.clone())),
            HttpAddress::Ip(_) => None,
        });
        let encrypted = agent.https.iter().filter_map(|ip| Some(SocketAddr::new(*ip, agent.ports.https?)));
        let encrypted: Vec<SocketAddr> = encrypted.collect();
        let best = |listeners: &[SocketAddr]| {
            let local = listeners.iter().map(|address| (reachable(address.ip()), address.port()));
            let (ip, port) = local.max_by_key(|(ip, _)| ip.is_loopback())?;
            Some(Address::Http { host: host_of(ip), port })
        };
        let only_encrypted = || best(&encrypted).map(Address::with_tls);
        if let Some(address) = best(&self.http_listeners).or(socket).or_else(only_encrypted) {
            self.http = address;
        }
        self.http_listeners.extend(encrypted);
    }

    /// The agent's DNS listener, preferably on loopback.
    pub(crate) fn dns_target(&self) -> Option<SocketAddr> {
        let best = self.dns.iter().copied().map(reachable).max_by_key(IpAddr::is_loopback);
        Some(SocketAddr::new(best?, self.dns_port?))
    }

    /// Returns the ports that the agent needs. `plain` means that the resolver can only query port 53.
    pub fn needed_ports(&self, plain: bool) -> Vec<RequiredPort> {
        let need = |what, protocol, address, port| RequiredPort { what, protocol, address, port };
        let mut needed = vec![
            need("RPC", Protocol::Tcp, self.bind, self.server_port),
            need("gossip", Protocol::Tcp, self.bind, self.gossip_port),
            need("gossip", Protocol::Udp, self.bind, self.gossip_port),
        ];
        needed.extend(
            self.wan_listener.map(|address| need("WAN", Protocol::Tcp, address.ip(), address.port())),
        );
        let http = self.http_listeners.iter();
        needed.extend(http.map(|address| need("HTTP", Protocol::Tcp, address.ip(), address.port())));
        let plain = plain.then_some(STANDARD_PORT).filter(|port| self.dns_port != Some(*port));
        for port in self.dns_port.into_iter().chain(plain) {
            for address in &self.dns {
                needed.push(need("DNS", Protocol::Tcp, *address, port));
                needed.push(need("DNS", Protocol::Udp, *address, port));
            }
        }
        needed
    }

    /// Returns the flags of `resolved apply` that differ from its defaults, each with a leading space.
    pub fn resolved_flags(&self) -> String {
        // Values that the command would reject are replaced by defaults.
        let target = self.dns_target();
        resolved::flags(&Spec {
            domain: self.domain.parse().unwrap_or_default(),
            client: target.iter().map(SocketAddr::ip).collect(),
            dns_port: target.and_then(|target| target.port().to_string().parse().ok()).unwrap_or_default(),
            ..Spec::default()
        })
    }

    /// Returns the files that hold the etcd key and password. If the unit gives the agent private copies,
    /// returns the originals.
    pub fn etcd_secrets(&self) -> Vec<PathBuf> {
        let Some(etcd) = &self.etcd else { return Vec::new() };
        let unit = self.unit(AGENT).map_or_default(|unit| command_line::commands(&unit.texts()));
        let original = |copy: &Path| {
            unit.iter().find_map(|command| match &command.words[..] {
                [.., original, last] if Path::new(last) == copy => Some(PathBuf::from(original)),
                _ => None,
            })
        };
        let used = [etcd.files().key, etcd.files().user].into_iter().flatten();
        used.map(|path| original(path).unwrap_or_else(|| path.to_owned())).collect()
    }
}

fn advertise(text: &str) -> anyhow::Result<Advertise> {
    if let Ok(address) = text.parse() {
        return Ok(Advertise::Fixed(address));
    }
    let source: AddressSource =
        text.parse().map_err(|error| fault(error, "alternatively, give an IP address of this machine"))?;
    Ok(Advertise::Source(source))
}

/// Returns the address at which local programs can reach a listener that is bound to `address`.
fn reachable(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(v4) if v4.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(v6) if v6.is_unspecified() => std::net::Ipv6Addr::LOCALHOST.into(),
        address => address,
    }
}

fn host_of(address: IpAddr) -> String {
    match address {
        IpAddr::V4(v4) => v4.to_string(),
        IpAddr::V6(v6) => format!("[{v6}]"),
    }
}
