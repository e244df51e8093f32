//! Generates a machine's unit files, for systemd or for fleet.

use std::net::IpAddr;

use serde::Serialize;

use super::binary::{Binary, IMAGE_BINARY_PATH};
use super::cloud_init::PACKAGES;
use super::directives::Directives;
use super::etcd::Url;
use super::render::{RenderError, render};
use super::spec::{DnsPort, NodeSource, Spec};
use super::{proxy, reboot, resolved, template};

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

/// The default units, in start order. [`unit_files`] decides which of them a machine needs.
pub const ALL: [&str; 5] = [INSTALL, AGENT, REGISTRATOR, CONTAINERS, RESOLVED];

/// Every unit that may be installed on a machine, including those that only come with certain user-data or
/// with a package.
pub const INSTALLED: [&str; 9] = [
    PACKAGES,
    INSTALL,
    AGENT,
    REGISTRATOR,
    CONTAINERS,
    RESOLVED,
    proxy::PROXY,
    template::TEMPLATE,
    reboot::REBOOT,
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
const PAUSE_MAX: u8 = 60;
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
    let key =
        spec.encrypt_file.iter().map(|path| EtcdFile { flag: "", path: path.to_string(), copy: KEY_COPY });
    etcd_files(spec).into_iter().chain(key).collect()
}

#[derive(Serialize)]
struct AgentValues<'a> {
    head: &'a str,
    #[serde(flatten)]
    directives: Directives,
    binary: &'a str,
    installs: bool,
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
    folder: &'a str,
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
    all_files(spec, manager, Agent::default())
}

/// Like [`unit_files`], but for a single machine.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn unit_files_at(spec: &Spec, place: Place<'_>) -> Result<Vec<UnitFile>, RenderError> {
    all_files(spec, Manager::Systemd, Agent { place: Some(place), ..Agent::default() })
}

/// Like [`unit_files`], for a machine that downloads the binary before its first boot. There is no install unit,
/// so the agent's unit checks the architecture.
pub(super) fn unit_files_after_download(spec: &Spec) -> Result<Vec<UnitFile>, RenderError> {
    let agent = Agent { architecture_check: spec.binary.architecture_check(), ..Agent::default() };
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
    Ok(files)
}

/// Sources of agent settings in addition to the spec.
#[derive(Default)]
struct Agent<'a> {
    place: Option<Place<'a>>,
    config_dir: &'a str,
    architecture_check: Option<String>,
}

fn all_files(spec: &Spec, manager: Manager, settings: Agent<'_>) -> Result<Vec<UnitFile>, RenderError> {
    let mut files = Vec::new();
    if let Some(text) = install(spec, manager)? {
        files.push(UnitFile { name: INSTALL, text });
    }
    files.push(UnitFile { name: AGENT, text: agent(spec, manager, settings)? });
    files.push(UnitFile { name: REGISTRATOR, text: registrator(spec, manager)? });
    if let Some(text) = resolved::containers_unit(spec, manager)? {
        files.push(UnitFile { name: CONTAINERS, text });
    }
    files.push(UnitFile { name: RESOLVED, text: resolved::unit(spec, manager)? });
    if spec.proxy {
        files.push(proxy::unit_file(spec, manager)?);
    }
    Ok(files)
}

fn agent(spec: &Spec, manager: Manager, settings: Agent<'_>) -> Result<String, RenderError> {
    let Agent { place, config_dir, architecture_check } = settings;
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
    if spec.encrypt_file.is_some() {
        add(&format!("-encrypt-file /run/corediscover-etcd/{KEY_COPY}"));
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
    let (folder, file) = binary.rsplit_once('/').unwrap_or(("", binary));
    render(
        "install",
        &InstallValues {
            binary,
            folder,
            file,
            url,
            sha512,
            downloads,
            architecture_check: spec.binary.architecture_check(),
            image,
            image_binary: IMAGE_BINARY_PATH,
            tries: TRIES,
            pause_max: PAUSE_MAX,
            ending: manager.ending(),
        },
    )
    .map(Some)
}

#[cfg(test)]
mod tests {
    use super::{Manager, UnitFile, unit_files};
    use crate::model::Spec;
    use crate::model::etcd::{Etcd, TlsFiles};
    use crate::model::spec::{AddressSource, NodeSource};

    fn text(spec: &Spec, manager: Manager, name: &str) -> String {
        let files = unit_files(spec, manager).unwrap();
        files.into_iter().find(|file| file.name == name).unwrap().text
    }

    #[test]
    fn agent_gets_flags_only_for_non_default_settings() {
        let spec = Spec {
            servers: "5".parse().unwrap(),
            datacenter: "ams".parse().unwrap(),
            domain: "corp.example".parse().unwrap(),
            address: AddressSource::Auto,
            node: NodeSource::MachineId,
            dns_port: "53".parse().unwrap(),
            client: vec!["127.0.0.1".parse().unwrap(), "172.17.0.1".parse().unwrap()],
            ..Spec::default()
        };
        let unit = text(&spec, Manager::Systemd, super::AGENT);
        assert!(
            unit.contains(
                "  -- -datacenter ams -node %m -domain corp.example -dns-port 53 -client \"127.0.0.1 172.17.0.1\"\n"
            ),
            "{unit}"
        );
        assert!(unit.contains("  --advertise auto \\\n") && unit.contains("  --expect 5 \\\n"), "{unit}");
        assert!(!unit.contains("/etc/environment"), "{unit}");
    }

    #[test]
    fn the_source_of_the_address_is_passed_to_the_agent() {
        for (source, written) in [
            ("private", "--advertise private "),
            ("interface:eth1", "--advertise interface:eth1 "),
            (
                r#"{{ GetAllInterfaces | include "name" "^e\\d%$" | attr 'address' }}"#,
                r#"--advertise '{{ GetAllInterfaces | include "name" "^e\\\\d%%$$" | attr \'address\' }}' "#,
            ),
        ] {
            let address = match source.parse() {
                Ok(address) => address,
                // This is not a valid template. Only its quotes matter for the test.
                Err(_) => AddressSource::Template(source.to_owned()),
            };
            let unit = text(&Spec { address, ..Spec::default() }, Manager::Systemd, super::AGENT);
            assert!(unit.contains(written), "{unit}");
            assert!(!unit.contains("/bin/sh") && !unit.contains("/etc/environment"), "{unit}");
        }
    }

    #[test]
    fn agent_gets_readable_copies_of_the_etcd_files() {
        let path = |name: &str| Some(format!("/etc/etcd/{name}").parse().unwrap());
        let files = TlsFiles { ca: path("ca.pem"), cert: path("a.crt"), key: path("a.key") };
        let endpoints = vec!["https://10.0.0.9".parse().unwrap()];
        let etcd = Etcd::new(endpoints, None, vec![], files).unwrap();
        let spec = Spec { etcd, etcd_user: path("user"), fleet: false, ..Spec::default() };
        let unit = text(&spec, Manager::Systemd, super::AGENT);
        // The agent's user cannot read files that are private to root.
        for line in [
            "DynamicUser=yes",
            "RuntimeDirectory=corediscover-etcd",
            "RuntimeDirectoryMode=0700",
            "ExecStartPre=+/usr/bin/install -m 0444 /etc/etcd/a.key /run/corediscover-etcd/key.pem",
            "ExecStartPre=+/usr/bin/install -m 0444 /etc/etcd/user /run/corediscover-etcd/user",
            "  --etcd https://10.0.0.9:2379 \\",
            "  --etcd-ca /run/corediscover-etcd/ca.pem \\",
            "  --etcd-cert /run/corediscover-etcd/cert.pem \\",
            "  --etcd-key /run/corediscover-etcd/key.pem \\",
            "  --etcd-user-file /run/corediscover-etcd/user \\",
        ] {
            assert!(unit.lines().any(|found| found == line), "{line} is not in: {unit}");
        }
    }

    #[test]
    fn units_end_with_either_x_fleet_or_install() {
        for UnitFile { name, text } in unit_files(&Spec::default(), Manager::Fleet).unwrap() {
            assert!(text.ends_with("\n\n[X-Fleet]\nGlobal=true\n") && !text.contains("[Install]"), "{name}");
        }
        for UnitFile { name, text } in unit_files(&Spec::default(), Manager::Systemd).unwrap() {
            assert!(text.ends_with("\n\n[Install]\nWantedBy=multi-user.target\n"), "{name}");
            assert!(!text.contains("X-Fleet"), "{name}");
        }
    }

    #[test]
    fn the_binary_is_downloaded_before_the_agent_starts() {
        let binary = format!("url=https://a.example/c%20d,sha512={}", "0".repeat(128)).parse().unwrap();
        let spec = Spec { binary, ..Spec::default() };
        assert!(
            text(&spec, Manager::Systemd, super::AGENT).contains("Requires=corediscover-install.service\n")
        );
        assert!(text(&spec, Manager::Systemd, super::INSTALL).contains("\"https://a.example/c%%20d\""));
        assert_eq!(unit_files(&Spec::default(), Manager::Systemd).unwrap().len(), 4);
    }

    #[test]
    fn the_list_of_units_is_complete_and_in_start_order() {
        let spec = Spec { binary: "image=corediscover:1".parse().unwrap(), ..Spec::default() };
        let names: Vec<&str> =
            unit_files(&spec, Manager::Systemd).unwrap().iter().map(|file| file.name).collect();
        assert_eq!(names, super::ALL);
    }

    #[test]
    fn proxy_is_opt_in_and_uses_the_local_agent() {
        let spec = Spec { proxy: true, client: vec!["10.0.0.7".parse().unwrap()], ..Spec::default() };
        for manager in [Manager::Systemd, Manager::Fleet] {
            let unit = text(&spec, manager, super::proxy::PROXY);
            let line = "/corediscover proxy --http-addr 10.0.0.7:8500 --run-dir /run/corediscover-proxy\n";
            assert!(unit.contains(line), "{unit}");
            // With a system call allow-list, HAProxy could not drop root without this line.
            assert_eq!(unit.contains("\nSystemCallFilter=@setuid\n"), manager == Manager::Systemd, "{unit}");
        }
        let usual = unit_files(&Spec::default(), Manager::Systemd).unwrap();
        assert!(usual.iter().all(|file| file.name != super::proxy::PROXY && !file.text.contains("@setuid")));
    }

    #[test]
    fn units_readme_describes_every_unit() {
        let readme = include_str!("../../../../units/README.md");
        let files = unit_files(&Spec::default(), Manager::Systemd).unwrap();
        let words: Vec<&str> = files.iter().map(|file| file.name.trim_end_matches(".service")).collect();
        assert!(readme.contains(&format!("systemctl enable --now {}`", words.join(" "))), "{readme}");
        for file in files {
            assert!(readme.contains(&format!("\n| `{}` | ", file.name)), "{} is not in the table", file.name);
        }
    }

    #[test]
    fn the_registrator_uses_an_address_that_the_agent_listens_on() {
        for (client, registry) in
            [("0.0.0.0", "127.0.0.1"), ("10.0.0.7", "10.0.0.7"), ("fd00::7", "[fd00::7]"), ("::", "[::1]")]
        {
            let spec = Spec { client: vec![client.parse().unwrap()], ..Spec::default() };
            let unit = text(&spec, Manager::Systemd, super::REGISTRATOR);
            assert!(unit.contains(&format!("registrator consul://{registry}:8500\n")), "{unit}");
        }
    }

    #[test]
    fn agent_gets_a_readable_copy_of_the_cluster_key() {
        let encrypt_file = Some("/etc/corediscover/cluster-key".parse().unwrap());
        let join = Etcd::new(vec![], None, vec!["10.0.0.1".parse().unwrap()], TlsFiles::default()).unwrap();
        for etcd in [Etcd::Local { discovery: None }, join] {
            let spec = Spec { etcd, encrypt_file: encrypt_file.clone(), fleet: false, ..Spec::default() };
            let unit = text(&spec, Manager::Systemd, super::AGENT);
            let copy = "/run/corediscover-etcd/cluster-key";
            let install = format!("install -m 0444 /etc/corediscover/cluster-key {copy}\n");
            assert!(unit.contains(&install), "{unit}");
            assert!(unit.contains(&format!(" -encrypt-file {copy}\n")), "{unit}");
        }
    }
}
