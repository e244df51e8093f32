//! Determines the paths, addresses and ports that `doctor` checks. Flags take precedence over the installed
//! units, which take precedence over the defaults.

mod client;
mod from_units;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use super::Args;
use super::gaps::gap;
use crate::agent::config::{HttpAddress, Settings as AgentSettings};
use crate::agent::protection::tls_files;
use crate::cli::Usage;
use crate::cli::bootstrap::EtcdArgs;
use crate::cli::tls_options::TlsArgs;
use crate::client::Address;
use crate::hint::fault;
use crate::host::machine_id::MACHINE_ID_FILE;
use crate::host::program;
use crate::host::tls::TlsFiles;
use crate::host::unit_files::{self, UnitFile};
use crate::model::address::AddressSource;
use crate::model::doctor::address::Advertise;
use crate::model::doctor::command_line;
use crate::model::doctor::coverage::Gap;
use crate::model::doctor::other_cluster::Place;
use crate::model::doctor::ports::{Protocol, RequiredPort};
use crate::model::names::MachineId;
use crate::model::provision::units::{self, AGENT, REGISTRATOR, RESOLVED};
use crate::model::provision::{Spec, resolved};
use crate::model::resolved::STANDARD_PORT;
use crate::registrator::SOCKET_DEFAULT;

/// The data directory that the units use.
const DATA_DIR: &str = "/var/lib/corediscover";
/// The agent's default ports: DNS, HTTP, RPC, gossip.
const PORTS: [u16; 4] = [8600, 8500, 8300, 8301];

/// The settings of this machine.
#[derive(Debug, Clone)]
pub(super) struct Settings {
    /// Connection flags for etcd; `None` if the cluster does not use etcd.
    pub(super) etcd: Option<EtcdArgs>,
    /// File that contains the machine ID.
    pub(super) machine_id_file: PathBuf,
    /// The machine ID, if it is set by a flag.
    pub(super) machine_id: Option<MachineId>,
    /// The address that the agent should advertise.
    pub(super) advertise: Option<Advertise>,
    /// The agent's data directory.
    pub(super) data_dir: PathBuf,
    /// The DNS domain, without leading or trailing dots.
    pub(super) domain: String,
    /// Addresses that DNS listens on.
    pub(super) dns: Vec<IpAddr>,
    /// `None` if DNS is disabled.
    pub(super) dns_port: Option<u16>,
    /// HTTP and HTTPS listen addresses, excluding Unix sockets.
    http_listeners: Vec<SocketAddr>,
    /// Address that RPC and gossip listen on.
    bind: IpAddr,
    server_port: u16,
    gossip_port: u16,
    /// Address on which the agent, as a server, listens for other datacenters; `None` without WAN join addresses.
    wan_listener: Option<SocketAddr>,
    /// Address of the agent's HTTP API.
    pub(super) http: Address,
    /// TLS flags for an agent that serves HTTPS.
    pub(super) tls: TlsArgs,
    /// File that contains the ACL token.
    pub(super) token_file: Option<PathBuf>,
    /// Docker's URL.
    pub(super) docker_host: String,
    /// The command that invokes this binary from a shell.
    pub(super) program: String,
    /// Our units that are installed.
    pub(super) units: Vec<(&'static str, UnitFile)>,
    /// Where the settings came from, for the report.
    pub(super) sources: Vec<String>,
    /// The sources that could not be read. The checks may then have used wrong settings.
    pub(super) gaps: Vec<Gap>,
    pub(super) tls_files: Vec<TlsFiles>,
    /// Whether the agent is configured as a server.
    pub(super) is_server: bool,
}

impl Settings {
    /// Reads the settings from the flags and the installed units.
    ///
    /// # Errors
    /// When a flag is invalid.
    pub(super) fn find(args: Args) -> anyhow::Result<Self> {
        let units = units::ALL.into_iter().filter_map(|name| Some((name, unit_files::find(name)?))).collect();
        let mut settings = Self::usual(units);
        settings
            .gaps
            .extend(units::KNOWN.iter().filter_map(|name| unit_files::check_readable(name).err()).map(gap));
        settings.read_units();
        if let Some(host) =
            settings.unit(REGISTRATOR).and_then(|unit| command_line::variable(&unit.texts(), "DOCKER_HOST"))
        {
            settings.docker_host = host;
        }
        settings.take_flags(args)?;
        Ok(settings)
    }

    pub(super) fn usual(units: Vec<(&'static str, UnitFile)>) -> Self {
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
            tls: TlsArgs::default(),
            token_file: None,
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
    pub(super) fn place(&self) -> Place {
        Place {
            program: self.program.clone(),
            data_dir: Some(self.data_dir.display().to_string()),
            unit: self.has_unit(AGENT).then(|| AGENT.to_owned()),
            has_etcd: self.etcd.is_some(),
        }
    }

    /// Whether this unit is installed.
    pub(super) fn has_unit(&self, name: &str) -> bool {
        self.unit(name).is_some()
    }

    /// Returns the path of a unit's file.
    pub(super) fn file_of(&self, name: &str) -> Option<&Path> {
        self.unit(name).map(|unit| unit.path.as_path())
    }

    /// Whether our unit configures the resolver to serve containers.
    pub(super) fn serves_containers(&self) -> bool {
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
        self.tls_files = tls_files(agent);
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

    fn take_flags(&mut self, args: Args) -> anyhow::Result<()> {
        let mut said = Vec::new();
        if !args.etcd.etcd.is_empty() {
            self.etcd = Some(args.etcd);
            said.push("--etcd");
        }
        if let Some(path) = args.machine_id_file {
            self.machine_id_file = path;
            said.push("--machine-id-file");
        }
        if let Some(text) = args.advertise {
            self.advertise = Some(advertise(&text).map_err(|error| error.context(Usage("--advertise")))?);
            said.push("--advertise");
        }
        if let Some(path) = args.data_dir {
            self.data_dir = path;
            said.push("--data-dir");
        }
        if let Some(domain) = args.domain {
            domain.trim_matches('.').clone_into(&mut self.domain);
            said.push("--domain");
        }
        if let Some(port) = args.dns_port {
            self.dns_port = Some(port);
            said.push("--dns-port");
        }
        if let Some(text) = args.http_addr.filter(|text| !text.is_empty()) {
            self.http = text.parse().map_err(|error| {
                fault(error, "for example `--http-addr 127.0.0.1:8500`").context(Usage("--http-addr"))
            })?;
            if let Address::Http { host, port } | Address::Https { host, port } = &self.http
                && let Ok(ip) = host.trim_matches(['[', ']']).parse()
            {
                self.http_listeners = vec![SocketAddr::new(ip, *port)];
            }
            said.push("--http-addr");
        }
        self.tls = args.tls;
        self.token_file = args.token_file;
        if let Some(host) = args.docker_host.filter(|host| !host.is_empty()) {
            self.docker_host = host;
            said.push("--docker-host");
        }
        if !said.is_empty() {
            self.sources.push(format!("{} from the command line or its environment", said.join(", ")));
        }
        Ok(())
    }

    /// The agent's DNS listener, preferably on loopback.
    pub(super) fn dns_target(&self) -> Option<SocketAddr> {
        let best = self.dns.iter().copied().map(reachable).max_by_key(IpAddr::is_loopback);
        Some(SocketAddr::new(best?, self.dns_port?))
    }

    /// Returns the ports that the agent needs. `plain` means that the resolver can only query port 53.
    pub(super) fn needed_ports(&self, plain: bool) -> Vec<RequiredPort> {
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
    pub(super) fn resolved_flags(&self) -> String {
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
    pub(super) fn etcd_secrets(&self) -> Vec<PathBuf> {
        let Some(etcd) = &self.etcd else { return Vec::new() };
        let unit = self.unit(AGENT).map(|unit| command_line::commands(&unit.texts())).unwrap_or_default();
        let original = |copy: &PathBuf| {
            unit.iter().find_map(|command| match &command.words[..] {
                [.., original, last] if Path::new(last) == copy => Some(PathBuf::from(original)),
                _ => None,
            })
        };
        let used = [&etcd.etcd_key, &etcd.etcd_user_file].into_iter().flatten();
        used.map(|path| original(path).unwrap_or_else(|| path.clone())).collect()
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

#[cfg(test)]
pub(super) mod tests;
