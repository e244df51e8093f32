//! Generates a Vagrantfile and units for trying out a cluster in virtual machines.
//!
//! The units are copied over SSH after the first boot. This works the same way on all boxes and avoids the
//! 1024-byte limit on Ignition configs under `VirtualBox`.

use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

use corediscover_resolver::model::{KEEP_SERVERS, PACKAGES};
use serde::Serialize;

use super::binary::{Binary, link_line};
use super::etcd::Etcd;
use super::format::OutputFile;
use super::key_file::KeyFile;
use super::network::KERNEL_HAS_WIREGUARD;
use super::render::{RenderError, render};
use super::spec::{SERVERS_DEFAULT, Spec, SpecError};
use super::units::{INSTALL, Manager, unit_files};

/// Address of the first machine: the first one in `VirtualBox`'s default network.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(172, 28, 128, 3);
/// The network of all machines. `VirtualBox` must be configured to allow it.
const NETWORK: Ipv4Addr = Ipv4Addr::new(172, 28, 128, 0);
const NETWORK_PREFIX: u32 = 24;
/// The file beside the Vagrantfile from which the cluster key is uploaded. The caller writes it with a private mode.
pub const KEY_COPY: &str = "cluster-key";
/// Maximum number of virtual machines, so that they fit on one host.
pub const MACHINES_MAX: u8 = 9;

/// Number of machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Machines(u8);

impl Machines {
    /// Checks that there are at least as many machines as servers. Otherwise they would wait for each other
    /// forever.
    ///
    /// # Errors
    /// If there are too few machines.
    pub fn check(self, spec: &Spec) -> Result<(), SpecError> {
        let servers = spec.servers.count();
        if servers > self.0 { Err(SpecError::FewMachines { machines: self.0, servers }) } else { Ok(()) }
    }

    fn addresses(self) -> impl Iterator<Item = Ipv4Addr> {
        (0..u32::from(self.0)).map(|n| Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + n))
    }
}

impl Default for Machines {
    fn default() -> Self {
        Self(SERVERS_DEFAULT)
    }
}

impl FromStr for Machines {
    type Err = SpecError;
    fn from_str(text: &str) -> Result<Self, SpecError> {
        match text.parse::<u8>() {
            Ok(count) if (1..=MACHINES_MAX).contains(&count) => Ok(Self(count)),
            _ => Err(SpecError::Machines(text.to_owned(), MACHINES_MAX)),
        }
    }
}

/// A validated Vagrant box name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct BoxName(String);

impl FromStr for BoxName {
    type Err = SpecError;
    fn from_str(text: &str) -> Result<Self, SpecError> {
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte);
        if text.is_empty() || !text.bytes().all(plain) {
            return Err(SpecError::BoxName(text.to_owned()));
        }
        Ok(Self(text.to_owned()))
    }
}

/// A custom box that replaces the default ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct OwnBox {
    pub name: BoxName,
    /// The download URL, if Vagrant cannot find the box by name.
    pub url: Option<String>,
}

#[derive(Serialize)]
struct Values<'a> {
    machines: Vec<Machine>,
    /// Path for the binary, if Vagrant has to copy it.
    brought: Option<UploadPath>,
    /// A command that puts the binary on the `PATH`.
    link: Option<String>,
    /// Whether the machines need HAProxy.
    proxy: bool,
    container_network: bool,
    kernel_has_wireguard: &'static str,
    key: Option<KeyFile>,
    key_copy: &'static str,
    units: Vec<&'static str>,
    /// The network of all machines.
    network: String,
    keep_servers: &'static str,
    resolver_packages: &'static str,
    own_box: Option<&'a OwnBox>,
}

#[derive(Serialize)]
struct Machine {
    name: String,
    address: String,
}

#[derive(Serialize)]
struct UploadPath {
    directory: String,
    file: String,
}

/// Generates the `Vagrantfile` and the files in `units/`. Without an external etcd, the machines find each
/// other by gossip. `own_box` replaces the default box.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn vagrant(
    spec: &Spec,
    machines: Machines,
    own_box: Option<&OwnBox>,
) -> Result<Vec<OutputFile>, RenderError> {
    let etcd = match &spec.etcd {
        Etcd::Local { .. } => {
            let join = machines.addresses().map(|address| IpAddr::V4(address).into()).collect();
            Etcd::Absent { join }
        }
        known => known.clone(),
    };
    let spec = Spec { etcd, ..spec.clone() };
    let brought = match &spec.binary {
        Binary::Path(path) => {
            let (directory, file) = path.rsplit_once('/').unwrap_or(("", path));
            Some(UploadPath { directory: directory.to_owned(), file: file.to_owned() })
        }
        Binary::Download { .. } | Binary::Image(_) | Binary::PerArchitecture(_) => None,
    };
    let units = unit_files(&spec, Manager::Systemd)?;
    let text = render(
        "vagrant",
        &Values {
            machines: (1..)
                .zip(machines.addresses())
                .map(|(number, address)| Machine {
                    name: format!("host-{number}"),
                    address: address.to_string(),
                })
                .collect(),
            brought,
            link: link_line(spec.binary_path()),
            proxy: spec.proxy,
            container_network: spec.network.is_enabled(),
            kernel_has_wireguard: KERNEL_HAS_WIREGUARD,
            key: KeyFile::of(&spec),
            key_copy: KEY_COPY,
            units: units.iter().map(|unit| unit.name).filter(|name| *name != INSTALL).collect(),
            network: format!("{NETWORK}/{NETWORK_PREFIX}"),
            keep_servers: KEEP_SERVERS,
            resolver_packages: PACKAGES,
            own_box,
        },
    )?;
    let mut files = vec![OutputFile::new("Vagrantfile", text)];
    files.extend(units.into_iter().map(|unit| OutputFile::new(format!("units/{}", unit.name), unit.text)));
    Ok(files)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::str::FromStr as _;

    use corediscover_base::address::AddressSource;

    use super::{BoxName, MACHINES_MAX, Machines, NETWORK, NETWORK_PREFIX, OwnBox, vagrant};
    use crate::model::Spec;

    #[test]
    fn machines_without_etcd_join_each_other() {
        let files = vagrant(&Spec::default(), "5".parse().unwrap(), None).unwrap();
        assert!(files[0].text.contains("\"host-5\" => \"172.28.128.7\""), "{}", files[0].text);
        let agent = &files.iter().find(|file| file.path == "units/corediscover-agent.service").unwrap().text;
        assert!(
            agent.contains("  -join 172.28.128.3 \\\n") && agent.contains("  -join 172.28.128.7 \\\n"),
            "{agent}"
        );
        assert!(agent.contains("  -bootstrap-expect 3 \\\n") && !agent.contains("--etcd"), "{agent}");
    }

    #[test]
    fn the_script_writes_the_variable_that_the_units_read() {
        for (source, variable) in [("private", "COREOS_PRIVATE_IPV4"), ("public", "COREOS_PUBLIC_IPV4")] {
            let address: AddressSource = source.parse().unwrap();
            assert_eq!(address.variable(), variable);
            let spec = Spec { address, ..Spec::default() };
            let files = vagrant(&spec, Machines::default(), None).unwrap();
            let agent = files.iter().find(|file| file.path == "units/corediscover-agent.service").unwrap();
            assert!(agent.text.contains(&format!("-advertise {source} ")), "{}", agent.text);
            let script: String =
                files[0].text.lines().filter(|line| line.contains(">>/etc/environment")).collect();
            assert!(script.contains(&format!("{variable}=%s")), "{script}");
        }
    }

    #[test]
    fn virtualbox_is_configured_for_the_network_of_all_machines() {
        let most = Machines::from_str(&MACHINES_MAX.to_string()).unwrap();
        let network = |address: Ipv4Addr| address.to_bits() >> (32 - NETWORK_PREFIX);
        assert!(most.addresses().all(|address| network(address) == network(NETWORK)));
        let line = format!("'* {NETWORK}/{NETWORK_PREFIX}' | sudo tee -a /etc/vbox/networks.conf");
        for (name, text) in [
            ("Vagrantfile", vagrant(&Spec::default(), most, None).unwrap().remove(0).text.as_str()),
            ("vagrant/README.md", include_str!("../../../../vagrant/README.md")),
            ("docs/provision.md", include_str!("../../../../docs/provision.md")),
        ] {
            assert!(text.contains(&line), "{name}");
        }
    }

    #[test]
    fn the_binary_is_copied_only_if_the_machine_does_not_download_it() {
        let text = |binary: &str| {
            let spec = Spec { binary: binary.parse().unwrap(), ..Spec::default() };
            vagrant(&spec, Machines::default(), None).unwrap().remove(0).text
        };
        assert!(text("path=/opt/bin/corediscover").contains("COREDISCOVER_BINARY"));
        assert!(!text("image=a:1").contains("COREDISCOVER_BINARY"));
    }

    #[test]
    fn installs_haproxy_if_apt_is_available() {
        let script = |proxy: bool| {
            vagrant(&Spec { proxy, ..Spec::default() }, Machines::default(), None).unwrap().remove(0).text
        };
        let line = "  command -v haproxy >/dev/null || ! command -v apt-get >/dev/null || missing=\"$missing haproxy\"\n";
        assert!(script(true).contains(line), "{}", script(true));
        assert!(!script(false).contains("haproxy"));
    }

    #[test]
    fn custom_box_replaces_the_default() {
        let text = |own_box: Option<&OwnBox>| {
            vagrant(&Spec::default(), Machines::default(), own_box).unwrap().remove(0).text
        };
        assert!(text(None).contains("? \"debian\" : \"flatcar\")"), "{}", text(None));
        let name = "ubuntu/jammy64".parse().unwrap();
        let own = text(Some(&OwnBox { name, url: Some("https://a.example/b.box".to_owned()) }));
        let line = "  \"own\" => [\"ubuntu/jammy64\", \"https://a.example/b.box\", \"vagrant\"],\n";
        assert!(own.contains(line) && own.contains("? \"debian\" : \"own\")"), "{own}");
        assert!("a\"b".parse::<BoxName>().is_err());
    }

    #[test]
    fn rejects_fewer_machines_than_servers() {
        let spec = Spec { servers: "5".parse().unwrap(), ..Spec::default() };
        assert!(Machines::default().check(&spec).unwrap_err().to_string().contains("5 servers"));
        for wrong in ["0", "10", "x"] {
            assert!(wrong.parse::<Machines>().is_err(), "{wrong}");
        }
    }
}
