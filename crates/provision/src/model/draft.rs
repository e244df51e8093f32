//! The settings that a user gave in flags or a file. Missing ones are filled with defaults, which makes a [`Spec`].

use std::net::IpAddr;

use corediscover_model::names::Datacenter;

use super::binary::Binary;
use super::etcd::{Endpoint, Etcd, MachineFile, Peer, TlsFiles, Url};
use super::format::Format;
use super::spec::{AddressSource, DnsPort, Domain, NodeSource, Servers, Spec, SpecError};
use super::system::{System, Systemd};

/// Optional settings, named as the flags and the keys of `corediscover.yaml`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Draft {
    /// Number of servers in the cluster.
    pub servers: Option<Servers>,
    /// Endpoints of an existing etcd.
    pub etcd: Vec<Endpoint>,
    /// TLS files for it, on the machines.
    pub etcd_files: TlsFiles<MachineFile>,
    /// File with a user for it, on the machines.
    pub etcd_user: Option<MachineFile>,
    /// File with the cluster key, on the machines.
    pub encrypt_file: Option<MachineFile>,
    /// Discovery URL for the machines' own etcd2.
    pub discovery: Option<Url>,
    /// Machines to join, if there is no etcd.
    pub join: Vec<Peer>,
    /// Whether the machines run fleet.
    pub fleet: Option<bool>,
    /// Whether the machines run the reverse proxy.
    pub proxy: Option<bool>,
    /// How the machines get the binary.
    pub binary: Option<Binary>,
    /// The datacenter's name.
    pub datacenter: Option<Datacenter>,
    /// The DNS domain.
    pub domain: Option<Domain>,
    /// Source of a machine's address.
    pub advertise: Option<AddressSource>,
    /// Source of a machine's node name.
    pub node: Option<NodeSource>,
    /// The agent's DNS port.
    pub dns_port: Option<DnsPort>,
    /// Addresses for HTTP and DNS.
    pub client: Vec<IpAddr>,
    /// The oldest systemd among the machines.
    pub systemd: Option<Systemd>,
    /// The machines' operating system. Only flags set it, because a file may be for several systems.
    pub system: Option<System>,
}

impl Draft {
    /// Merges two drafts; values in `self` take precedence. `etcd`, `discovery` and `join` count as one setting: if `self` has
    /// one of them, those of `below` are ignored, and so are the files for its etcd.
    #[must_use]
    pub fn over(self, below: Self) -> Self {
        let meets = !self.etcd.is_empty() || self.discovery.is_some() || !self.join.is_empty();
        let (etcd, discovery, join, files_below) = if meets {
            (self.etcd, self.discovery, self.join, None)
        } else {
            (below.etcd, below.discovery, below.join, Some((below.etcd_files, below.etcd_user)))
        };
        let (tls_below, user_below) = files_below.unwrap_or_default();
        Self {
            servers: self.servers.or(below.servers),
            etcd,
            etcd_files: self.etcd_files.or(tls_below),
            etcd_user: self.etcd_user.or(user_below),
            encrypt_file: self.encrypt_file.or(below.encrypt_file),
            discovery,
            join,
            fleet: self.fleet.or(below.fleet),
            proxy: self.proxy.or(below.proxy),
            binary: self.binary.or(below.binary),
            datacenter: self.datacenter.or(below.datacenter),
            domain: self.domain.or(below.domain),
            advertise: self.advertise.or(below.advertise),
            node: self.node.or(below.node),
            dns_port: self.dns_port.or(below.dns_port),
            client: if self.client.is_empty() { below.client } else { self.client },
            systemd: self.systemd.or(below.systemd),
            system: self.system.or(below.system),
        }
    }

    /// Makes the spec. Missing settings get the usual values for the systems that use `format`.
    ///
    /// # Errors
    /// When settings contradict each other, or the format does not support one of them.
    pub fn into_spec(self, format: Format) -> Result<Spec, SpecError> {
        let etcd = Etcd::new(self.etcd, self.discovery, self.join, self.etcd_files)?;
        let is_usual = format == Format::CloudConfig && matches!(etcd, Etcd::Local { .. });
        let fleet = format.has_fleet() && self.fleet.unwrap_or(is_usual);
        if matches!(etcd, Etcd::Absent { .. }) {
            if fleet {
                return Err(SpecError::FleetWithoutEtcd);
            }
            if self.etcd_user.is_some() {
                return Err(SpecError::UserWithoutEtcd);
            }
        }
        let servers = self.servers.unwrap_or_default();
        let peers = etcd.join().len();
        if peers > 0 && peers < usize::from(servers.count()) {
            return Err(SpecError::FewPeers { peers, servers: servers.count() });
        }
        let is_for_containers = format == Format::Compose;
        if is_for_containers && matches!(self.binary, Some(Binary::Path(_) | Binary::Download { .. })) {
            return Err(SpecError::NeedsImage);
        }
        let proxy = self.proxy.unwrap_or_default();
        if is_for_containers && proxy {
            return Err(SpecError::ProxyInContainer);
        }
        let systemd = self.systemd.unwrap_or_else(|| format.usual_systemd(fleet));
        let system = self.system.unwrap_or_default();
        let mut binary = self.binary.unwrap_or_else(|| format.usual_binary());
        // A spec file names the usual path for all systems.
        if binary == Binary::default() {
            binary = Binary::Path(system.binary_path().to_owned());
        }
        Ok(Spec {
            servers,
            etcd,
            etcd_user: self.etcd_user,
            encrypt_file: self.encrypt_file,
            fleet,
            proxy,
            binary,
            datacenter: self.datacenter.unwrap_or_default(),
            domain: self.domain.unwrap_or_default(),
            address: self.advertise.unwrap_or_else(|| format.usual_address()),
            node: self.node.unwrap_or_default(),
            dns_port: self.dns_port.unwrap_or_else(|| DnsPort::usual(systemd, system)),
            client: self.client,
            systemd,
            system,
        })
    }
}

#[cfg(test)]
mod tests {
    use corediscover_resolver::model::Mode;

    use super::Draft;
    use crate::model::endpoint::TlsError;
    use crate::model::etcd::{Etcd, TlsFiles};
    use crate::model::format::Format;
    use crate::model::spec::{AddressSource, SpecError};

    #[test]
    fn flags_override_the_file_and_a_new_etcd_replaces_the_discovery_url() {
        let file = Draft {
            servers: Some("5".parse().unwrap()),
            discovery: Some("https://discovery.example/1".parse().unwrap()),
            dns_port: Some("53".parse().unwrap()),
            ..Draft::default()
        };
        let flags = Draft {
            servers: Some("3".parse().unwrap()),
            etcd: vec!["http://10.0.0.1:2379".parse().unwrap()],
            ..Draft::default()
        };
        let spec = flags.clone().over(file).into_spec(Format::CloudConfig).unwrap();
        assert_eq!(spec.servers.count(), 3);
        assert_eq!(spec.dns_port.number(), 53);
        assert_eq!(spec.etcd, Etcd::Given { endpoints: flags.etcd, tls: None });
    }

    #[test]
    fn an_etcd_with_tls_needs_a_ca_file_and_another_etcd_does_not_inherit_its_files() {
        let file = |path: &str| Some(path.parse().unwrap());
        let closed = Draft { etcd: vec!["https://10.0.0.9".parse().unwrap()], ..Draft::default() };
        for format in Format::ALL {
            let refused = closed.clone().into_spec(format);
            assert_eq!(refused, Err(SpecError::Tls(TlsError::NoAuthority)), "{format:?}");
        }
        let files = TlsFiles { ca: file("/etc/etcd/ca.pem"), ..TlsFiles::default() };
        let whole = Draft { etcd_files: files.clone(), ..closed };
        assert!(whole.clone().into_spec(Format::Units).is_ok());
        let flags = Draft { etcd: vec!["http://10.0.0.1".parse().unwrap()], ..Draft::default() };
        assert!(
            flags.over(whole.clone()).into_spec(Format::Units).is_ok(),
            "the CA file was for the other etcd"
        );
        let (cert, key) = (file("/etc/etcd/cert.pem"), file("/etc/etcd/key.pem"));
        let flags = Draft { etcd_files: TlsFiles { ca: None, cert, key }, ..Draft::default() };
        let spec = flags.over(whole).into_spec(Format::Units).unwrap();
        assert!(spec.etcd.tls().is_some_and(|tls| tls.identity.is_some()));
    }

    #[test]
    fn a_user_belongs_to_one_etcd() {
        let user = Some("/etc/corediscover/etcd-user".parse().unwrap());
        let etcd = |url: &str| vec![url.parse().unwrap()];
        let file = Draft { etcd: etcd("http://10.0.0.9"), etcd_user: user.clone(), ..Draft::default() };
        assert_eq!(Draft::default().over(file.clone()).into_spec(Format::Units).unwrap().etcd_user, user);
        let other = Draft { etcd: etcd("http://10.0.0.1"), ..Draft::default() };
        assert_eq!(other.over(file.clone()).into_spec(Format::Units).unwrap().etcd_user, None);
        let join = Draft {
            join: vec!["10.0.0.1".parse().unwrap()],
            servers: Some("1".parse().unwrap()),
            ..Draft::default()
        };
        assert!(join.clone().over(file).into_spec(Format::Units).is_ok(), "it was for the etcd of the file");
        let both = Draft { etcd_user: user, ..join };
        assert_eq!(both.into_spec(Format::Units), Err(SpecError::UserWithoutEtcd));
    }

    #[test]
    fn defaults_depend_on_the_format() {
        for format in Format::ALL {
            let spec = Draft::default().into_spec(format).unwrap();
            assert_eq!(spec.fleet, format == Format::CloudConfig, "{format:?}");
            let from_file = matches!(format, Format::CloudConfig | Format::Vagrant);
            assert_eq!(spec.address == AddressSource::Private, from_file, "{format:?}");
        }
    }

    #[test]
    fn each_formats_default_dns_port_works_with_its_systems_resolver() {
        // The last Container Linux, and so fleet, had systemd 241. The other systems have newer versions.
        for (format, fleet, systemd, version) in [
            (Format::CloudConfig, None, None, 241),
            (Format::CloudConfig, Some(false), None, 241),
            (Format::Ignition, None, None, 252),
            (Format::Units, None, None, 252),
            (Format::Units, Some(true), None, 241),
            (Format::CloudInit, None, Some("237"), 237),
        ] {
            let systemd = systemd.map(|number| number.parse().unwrap());
            let draft = Draft { fleet, systemd, ..Draft::default() };
            let port = draft.into_spec(format).unwrap().dns_port.number();
            assert!(Mode::choose(None, version, port).is_ok(), "{format:?}, {fleet:?}: {port}");
        }
    }

    #[test]
    fn on_fedora_coreos_the_binary_is_where_units_may_execute_it() {
        let system = Some("fedora-coreos".parse().unwrap());
        // The printed spec file of any format names the usual path.
        for binary in [None, Some("path=/opt/bin/corediscover"), Some("image=a:1")] {
            let binary = binary.map(|text| text.parse().unwrap());
            let spec = Draft { binary, system, ..Draft::default() }.into_spec(Format::Ignition).unwrap();
            assert_eq!(spec.binary_path(), "/usr/local/bin/corediscover");
            assert_eq!(spec.dns_port.number(), 53, "the resolver may use no other port over TCP");
        }
        let binary = Some("path=/opt/bin/corediscover".parse().unwrap());
        let refused = Format::Ignition.check_flags(&Draft { binary, system, ..Draft::default() });
        assert!(refused.unwrap_err().to_string().contains("use path=/usr/local/bin/corediscover"));
    }

    #[test]
    fn settings_that_a_format_does_not_support_are_refused() {
        let one = "1".parse().unwrap();
        let join = Draft { join: vec!["10.0.0.1".parse().unwrap()], servers: Some(one), ..Draft::default() };
        let few = Draft { servers: None, ..join.clone() };
        assert_eq!(few.into_spec(Format::Units), Err(SpecError::FewPeers { peers: 1, servers: 3 }));
        assert!(join.clone().into_spec(Format::CloudConfig).is_ok_and(|spec| !spec.fleet));
        let fleet = Draft { fleet: Some(true), ..join };
        assert_eq!(fleet.clone().into_spec(Format::Units), Err(SpecError::FleetWithoutEtcd));
        assert!(fleet.into_spec(Format::Ignition).is_ok_and(|spec| !spec.fleet));
        let path = Draft { binary: Some("path=/opt/bin/x".parse().unwrap()), ..Draft::default() };
        assert_eq!(path.clone().into_spec(Format::Compose), Err(SpecError::NeedsImage));
        assert!(matches!(Format::Sysext.check_flags(&path), Err(SpecError::HoldsBinary(_))));
        let proxy = Draft { proxy: Some(true), ..Draft::default() };
        assert!(proxy.clone().into_spec(Format::Units).is_ok_and(|spec| spec.proxy));
        let refused = proxy.into_spec(Format::Compose).unwrap_err();
        assert_eq!(refused, SpecError::ProxyInContainer);
        let way = "`docker cp corediscover-agent:/bin/corediscover /usr/local/bin/ && corediscover proxy`";
        assert!(refused.to_string().contains(way), "{refused}");
        let off = Draft { proxy: Some(false), ..Draft::default() };
        assert!(off.into_spec(Format::Compose).is_ok_and(|spec| !spec.proxy));
    }
}
