//! Generates a machine's unit files, for systemd or for fleet.

use std::net::IpAddr;

use serde::Serialize;

use super::binary::{Binary, IMAGE_BINARY_PATH};
use super::cloud_init::PACKAGES;
use super::directives::Directives;
use super::etcd::Url;
use super::render::{RenderError, render};
use super::spec::{DnsPort, NodeSource, Spec};
use super::{network, proxy, reboot, resolved, scheduler, template, tokens};

/// The agent's unit.
pub const AGENT: &str = "corediscover-agent.service";
/// The registrator's unit.
pub const REGISTRATOR: &str = "corediscover-registrator.service";
/// The unit that configures the machine's resolver to forward to the agent.
pub const RESOLVED: &str = "corediscover-resolved.service";
/// The unit that makes the resolver available to containers before Docker starts them.
pub const CONTAINERS: &str = "corediscover-containers.service";
/// The unit that downloads the binary or copies it from an image. It is only generated if needed.
pub const INSTALL: &str = "corediscover-install.service";

/// A drop-in that completes the proxy's and the network's units on machines that were set up before release 0.5.
/// Those machines depend on it, so only `uninstall` removes it.
pub const UPGRADE_DROP_IN: &str = "corediscover-upgrade.conf";

/// The default units, in start order. [`unit_files`] decides which of them a machine needs.
pub const ALL: [&str; 5] = [INSTALL, AGENT, REGISTRATOR, CONTAINERS, RESOLVED];

/// Every unit that may be installed on a machine, including those that only come with certain user-data or
/// with a package.
pub const KNOWN: &[&str] = &[
    PACKAGES,
    INSTALL,
    AGENT,
    REGISTRATOR,
    CONTAINERS,
    RESOLVED,
    proxy::PROXY,
    template::TEMPLATE,
    reboot::REBOOT,
    tokens::TOKENS,
    scheduler::SCHEDULER,
    network::NETWORK,
];

/// Whether a machine needs this unit, depending on Docker and systemd-resolved.
pub fn has_use(name: &str, docker: bool, resolver: bool) -> bool {
    match name {
        REGISTRATOR => docker,
        RESOLVED => resolver,
        CONTAINERS => docker && resolver,
        _ => true,
    }
}

/// Number of attempts to fetch a new binary before the machine continues with its old one. Including backoff
/// they take about 15 seconds, which is acceptable at boot. A machine without a binary retries indefinitely.
const TRIES: u8 = 5;
/// Maximum delay between retries, in seconds.
const RETRY_DELAY_MAX: u8 = 60;
/// Where the Debian package puts the binary.
const PACKAGED_BINARY: &str = "/usr/bin/corediscover";
/// Where the Debian package puts the agent's configuration.
const PACKAGED_CONFIG: &str = "/etc/corediscover";

/// The program that starts the units.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Manager {
    /// systemd, with `systemctl enable --now`.
    Systemd,
    /// fleet, with global units that run on all machines, including new ones.
    Fleet,
}

impl Manager {
    /// The last section of each unit. fleet's global units get no `[Install]` section, because some versions
    /// of fleet would enable them, and systemd would then start them independently of fleet.
    pub(super) fn ending(self) -> &'static str {
        match self {
            Self::Systemd => "[Install]\nWantedBy=multi-user.target",
            Self::Fleet => "[X-Fleet]\nGlobal=true",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnitFile {
    pub name: &'static str,
    pub text: String,
}

/// Name of the copy of the cluster key that the agent's user can read.
const KEY_COPY: &str = "cluster-key";

/// A file on the machines that is needed by `bootstrap` to access etcd, or by the agent.
#[derive(Debug, Serialize)]
pub(super) struct EtcdFile {
    /// The `bootstrap` flag that takes the file; empty if the file is for the agent.
    pub(super) flag: &'static str,
    /// The original path, which may be readable only by root.
    pub(super) path: String,
    /// Name of the copy that the agent's user can read.
    copy: &'static str,
}

/// The files needed to access the etcd of `spec`; empty if there is no etcd.
pub(super) fn etcd_files(spec: &Spec) -> Vec<EtcdFile> {
    let tls = spec.etcd.tls();
    let identity = tls.and_then(|tls| tls.identity.as_ref());
    let user = spec.etcd_user.as_ref().filter(|_| spec.etcd.endpoints().is_some());
    let files = [
        ("--etcd-ca", tls.map(|tls| &tls.ca), "ca.pem"),
        ("--etcd-cert", identity.map(|(cert, _)| cert), "cert.pem"),
        ("--etcd-key", identity.map(|(_, key)| key), "key.pem"),
        ("--etcd-user-file", user, "user"),
    ];
    let there = files.into_iter().filter_map(|(flag, path, copy)| Some((flag, path?, copy)));
    there.map(|(flag, path, copy)| EtcdFile { flag, path: path.to_string(), copy }).collect()
}

/// All files that the agent's unit copies for its user.
fn copied_files(spec: &Spec) -> Vec<EtcdFile> {
    let key = spec.key_path().map(|path| EtcdFile { flag: "", path, copy: KEY_COPY });
    etcd_files(spec).into_iter().chain(key).collect()
}

#[derive(Serialize)]
struct AgentValues<'a> {
    head: &'a str,
    #[serde(flatten)]
    directives: Directives,
    binary: &'a str,
    installs: bool,
    secure: bool,
    /// Whether the unit sets [`CLOSED_VARIABLE`](super::wan::CLOSED_VARIABLE).
    closes_wan: bool,
    architecture_check: Option<String>,
    advertise: String,
    etcd: Option<String>,
    etcd_files: Vec<EtcdFile>,
    join: Vec<String>,
    /// Addresses of the servers. If empty, `is_server` determines whether this machine is a server.
    server_at: Vec<String>,
    is_server: bool,
    servers: u8,
    agent_flags: String,
    /// The directory of configuration files that hold the settings above. If empty, they are passed as flags.
    config_dir: &'a str,
    ending: &'a str,
}

#[derive(Serialize)]
struct RegistratorValues<'a> {
    head: String,
    #[serde(flatten)]
    directives: Directives,
    binary: &'a str,
    registry: String,
    ending: &'a str,
}

#[derive(Serialize)]
struct InstallValues<'a> {
    binary: &'a str,
    directory: &'a str,
    file: &'a str,
    url: Option<String>,
    sha512: Option<&'a str>,
    /// The values of the shell variables `url` and `sha512` for each architecture, if they depend on it.
    downloads: Vec<DownloadValues<'a>>,
    architecture_check: Option<String>,
    image: Option<&'a str>,
    image_binary: &'a str,
    tries: u8,
    pause_max: u8,
    ending: &'a str,
}

#[derive(Serialize)]
struct DownloadValues<'a> {
    architecture: &'static str,
    url: String,
    sha512: &'a str,
}

/// The settings of one machine, for a cluster whose servers are chosen beforehand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place<'a> {
    /// The header comment of the agent's unit.
    pub head: &'a str,
    /// The address at which other machines reach this machine.
    pub advertise: IpAddr,
    /// Whether this machine is one of the initial servers.
    pub is_server: bool,
}

/// Generates all unit files for `spec`, in start order.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn unit_files(spec: &Spec, manager: Manager) -> Result<Vec<UnitFile>, RenderError> {
    all_files(spec, manager, Agent { proxy_has_ipv6: true, ..Agent::default() })
}

/// Like [`unit_files`], for a member that `fleet up` has set up. Its proxy takes the IPv6 setting from the KV entry.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn member_unit_files(spec: &Spec) -> Result<Vec<UnitFile>, RenderError> {
    all_files(spec, Manager::Systemd, Agent::default())
}

/// Like [`member_unit_files`], with the agent's unit for one new machine.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn unit_files_at(spec: &Spec, place: Place<'_>) -> Result<Vec<UnitFile>, RenderError> {
    all_files(spec, Manager::Systemd, Agent { place: Some(place), ..Agent::default() })
}

/// Like [`unit_files`], for a machine that downloads the binary before its first boot. There is no install unit,
/// so the agent's unit checks the architecture.
pub(super) fn unit_files_after_download(spec: &Spec) -> Result<Vec<UnitFile>, RenderError> {
    let agent = Agent {
        architecture_check: spec.binary.architecture_check(),
        proxy_has_ipv6: true,
        ..Agent::default()
    };
    let installed = Spec { binary: Binary::Path(spec.binary_path().to_owned()), ..spec.clone() };
    all_files(&installed, Manager::Systemd, agent)
}

/// Generates the units of the Debian package. The agent reads all settings from files, so the same units work
/// for every cluster.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn packaged_unit_files() -> Result<Vec<UnitFile>, RenderError> {
    let spec = Spec { binary: Binary::Path(PACKAGED_BINARY.to_owned()), ..Spec::default() };
    let agent = Agent { config_dir: PACKAGED_CONFIG, ..Agent::default() };
    let mut files = all_files(&spec, Manager::Systemd, agent)?;
    // The optional units can be included, because the package enables nothing automatically.
    files.push(proxy::unit_file(&spec, Manager::Systemd)?);
    files.push(template::unit_file(&spec, Manager::Systemd)?);
    files.push(reboot::unit_file(&spec, Manager::Systemd)?);
    files.push(tokens::unit_file(&spec, Manager::Systemd)?);
    files.push(scheduler::unit_file(&spec, Manager::Systemd)?);
    files.push(network::unit_file(&spec, Manager::Systemd)?);
    Ok(files)
}

/// Sources of agent settings in addition to the spec.
#[derive(Default)]
struct Agent<'a> {
    place: Option<Place<'a>>,
    config_dir: &'a str,
    architecture_check: Option<String>,
    /// User-data has no other way to give a new cluster IPv6. `fleet up` sets the KV entry instead.
    proxy_has_ipv6: bool,
}

fn all_files(spec: &Spec, manager: Manager, settings: Agent<'_>) -> Result<Vec<UnitFile>, RenderError> {
    let (mut files, ipv6) = (Vec::new(), settings.proxy_has_ipv6);
    if let Some(text) = install(spec, manager)? {
        files.push(UnitFile { name: INSTALL, text });
    }
    files.push(UnitFile { name: AGENT, text: agent(spec, manager, settings)? });
    if spec.secure {
        files.push(tokens::unit_file(spec, manager)?);
    }
    files.push(UnitFile { name: REGISTRATOR, text: registrator(spec, manager)? });
    if let Some(text) = resolved::containers_unit(spec, manager)? {
        files.push(UnitFile { name: CONTAINERS, text });
    }
    files.push(UnitFile { name: RESOLVED, text: resolved::unit(spec, manager)? });
    if spec.proxy {
        files.push(proxy::render_unit(spec, ipv6, manager)?);
    }
    if spec.network.is_enabled() {
        files.push(network::unit_file(spec, manager)?);
    }
    if spec.scheduler {
        files.push(scheduler::unit_file(spec, manager)?);
    }
    Ok(files)
}

fn agent(spec: &Spec, manager: Manager, settings: Agent<'_>) -> Result<String, RenderError> {
    let Agent { place, config_dir, architecture_check, .. } = settings;
    let directives = Directives::new(spec, manager);
    let head = directives.head();
    let source = || unit_word(&spec.address.to_string());
    let peers = spec.etcd.join();
    let named = if place.is_none() { spec.etcd.servers(spec.servers) } else { &[] };
    render(
        "agent",
        &AgentValues {
            head: place.map_or(&head, |place| place.head),
            directives,
            binary: spec.binary_path(),
            installs: !matches!(spec.binary, Binary::Path(_)),
            secure: spec.secure,
            // The package's agent is configured by the operator's files alone, with Consul's defaults.
            closes_wan: config_dir.is_empty() && !spec.wan.federates(),
            architecture_check,
            advertise: place.map_or_else(source, |place| place.advertise.to_string()),
            etcd: spec.etcd.endpoints(),
            etcd_files: copied_files(spec),
            join: peers.iter().map(ToString::to_string).collect(),
            server_at: named.iter().map(ToString::to_string).collect(),
            is_server: place.is_some_and(|place| place.is_server),
            servers: spec.servers.count(),
            agent_flags: agent_flags(spec),
            config_dir,
            ending: manager.ending(),
        },
    )
}

/// Quotes a word for a command line in a unit. Address templates contain spaces and quotes, so they need
/// single quotes. Even inside quotes, `%` and `$` are special and must be doubled.
fn unit_word(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:@".contains(&byte);
    if text.bytes().all(plain) {
        return text.to_owned();
    }
    let mut word = String::from("'");
    for character in text.chars() {
        match character {
            '%' => word.push_str("%%"),
            '$' => word.push_str("$$"),
            '\'' | '\\' => word.extend(['\\', character]),
            other => word.push(other),
        }
    }
    word.push('\'');
    word
}

/// The agent's flags for settings that differ from its defaults.
fn agent_flags(spec: &Spec) -> String {
    let mut flags = format!("-datacenter {}", spec.datacenter);
    let mut add = |flag: &str| {
        flags.push(' ');
        flags.push_str(flag);
    };
    if spec.node == NodeSource::MachineId {
        add("-node %m");
    }
    if !spec.domain.is_default() {
        add(&format!("-domain {}", spec.domain.as_str()));
    }
    if spec.dns_port != DnsPort::default() {
        add(&format!("-dns-port {}", spec.dns_port.number()));
    }
    if !spec.client.is_empty() {
        let addresses: Vec<String> = spec.client.iter().map(ToString::to_string).collect();
        add(&format!("-client \"{}\"", addresses.join(" ")));
    }
    if spec.secure {
        add("-secure");
    }
    if spec.key_path().is_some() {
        add(&format!("-encrypt-file /run/corediscover-etcd/{KEY_COPY}"));
    }
    for words in spec.wan.flags(ToString::to_string) {
        let words: Vec<String> = words.iter().map(|word| unit_word(word)).collect();
        // Each flag gets its own line, because fleet limits the length of a line.
        add(&format!("\\\n  {}", words.join(" ")));
    }
    flags
}

fn registrator(spec: &Spec, manager: Manager) -> Result<String, RenderError> {
    let registry = format!("consul://{}", spec.agent_http());
    let directives = Directives::new(spec, manager);
    let head = directives.head();
    render(
        "registrator",
        &RegistratorValues {
            head,
            directives,
            binary: spec.binary_path(),
            registry,
            ending: manager.ending(),
        },
    )
}

fn install(spec: &Spec, manager: Manager) -> Result<Option<String>, RenderError> {
    // `%` is special in units, and must be doubled.
    let escaped = |url: &Url| url.as_str().replace('%', "%%");
    let mut downloads = Vec::new();
    let (url, sha512, image) = match &spec.binary {
        Binary::Path(_) => return Ok(None),
        Binary::Download { url, sha512 } => (Some(escaped(url)), Some(sha512.as_str()), None),
        Binary::PerArchitecture(entries) => {
            downloads.extend(entries.iter().map(|(architecture, download)| DownloadValues {
                architecture: architecture.name(),
                url: escaped(&download.url),
                sha512: &download.sha512,
            }));
            (Some("$$url".to_owned()), Some("$$sha512"), None)
        }
        Binary::Image(name) => (None, None, Some(name.as_str())),
    };
    let binary = spec.binary_path();
    let (directory, file) = binary.rsplit_once('/').unwrap_or(("", binary));
    render(
        "install",
        &InstallValues {
            binary,
            directory,
            file,
            url,
            sha512,
            downloads,
            architecture_check: spec.binary.architecture_check(),
            image,
            image_binary: IMAGE_BINARY_PATH,
            tries: TRIES,
            pause_max: RETRY_DELAY_MAX,
            ending: manager.ending(),
        },
    )
    .map(Some)
}

#[cfg(test)]
mod tests;
