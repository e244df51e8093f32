//! Partial settings from flags or a spec file. Filling in the defaults turns them into a [`Spec`].

use std::net::IpAddr;

use corediscover_base::address::AddressSource;
use corediscover_base::names::Datacenter;
use corediscover_catalog::schedule::signer::Signer;

use super::acme::AcmeOptions;
use super::binary::Binary;
use super::etcd::{Endpoint, Etcd, MachineFile, Peer, TlsFiles, Url};
use super::format::Format;
use super::network::NetworkOptions;
use super::spec::{DnsPort, Domain, NodeSource, Servers, Spec, SpecError};
use super::system::{System, Systemd};
use super::wan::Wan;

/// Optional settings, named after the flags and the keys of `corediscover.yaml`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Draft {
    /// Number of servers in the cluster.
    pub servers: Option<Servers>,
    /// Endpoints of an existing etcd.
    pub etcd: Vec<Endpoint>,
    /// Paths on the machines of the TLS files for etcd.
    pub etcd_files: TlsFiles<MachineFile>,
    /// Path on the machines of the file with the etcd credentials.
    pub etcd_user: Option<MachineFile>,
    /// Path on the machines of the file with the cluster key.
    pub encrypt_file: Option<MachineFile>,
    /// Whether the agents require a cluster key and deny requests by default.
    pub secure: Option<bool>,
    /// Discovery URL for the machines' own etcd2.
    pub discovery: Option<Url>,
    /// Machines to join, if there is no etcd.
    pub join: Vec<Peer>,
    /// Whether the machines run fleet.
    pub fleet: Option<bool>,
    /// Whether the machines run the reverse proxy.
    pub proxy: Option<bool>,
    /// Whether the machines run the units that the scheduler assigns to them.
    pub scheduler: Option<bool>,
    /// The keys that may sign those units at first.
    pub signers: Vec<Signer>,
    /// How the machines get the binary.
    pub binary: Option<Binary>,
    pub datacenter: Option<Datacenter>,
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
    /// The machines' operating system. Only flags can set it, because a spec file may cover several systems.
    pub system: Option<System>,
    /// Federation with other datacenters.
    pub wan: Wan,
    /// The container network.
    pub network: NetworkOptions,
    /// The proxy's automatic certificates.
    pub acme: AcmeOptions,
}

impl Draft {
    /// Merges two drafts; values in `self` take precedence. `etcd`, `discovery` and `join` are treated as one
    /// setting: if `self` sets any of them, all three are ignored in `below`, along with its etcd TLS and
    /// credentials files.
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
            secure: self.secure.or(below.secure),
            discovery,
            join,
            fleet: self.fleet.or(below.fleet),
            proxy: self.proxy.or(below.proxy),
            scheduler: self.scheduler.or(below.scheduler),
            signers: if self.signers.is_empty() { below.signers } else { self.signers },
            binary: self.binary.or(below.binary),
            datacenter: self.datacenter.or(below.datacenter),
            domain: self.domain.or(below.domain),
            advertise: self.advertise.or(below.advertise),
            node: self.node.or(below.node),
            dns_port: self.dns_port.or(below.dns_port),
            client: if self.client.is_empty() { below.client } else { self.client },
            systemd: self.systemd.or(below.systemd),
            system: self.system.or(below.system),
            wan: self.wan.over(below.wan),
            network: self.network.over(below.network),
            acme: self.acme.over(below.acme),
        }
    }

    /// Builds the spec. Missing settings get the defaults for the systems that use `format`.
    ///
    /// # Errors
    /// When settings contradict each other, or the format does not support one of them.
    pub fn into_spec(self, format: Format) -> Result<Spec, SpecError> {
        self.network.check(format)?;
        self.acme.check(self.proxy == Some(true))?;
        let etcd = Etcd::new(self.etcd, self.discovery, self.join, self.etcd_files)?;
        self.wan.check()?;
        let secure = self.secure.unwrap_or_default();
        let scheduler = self.scheduler.unwrap_or_default();
        if scheduler && format == Format::Compose {
            return Err(SpecError::SchedulerInContainer);
        }
        if scheduler == self.signers.is_empty() && self.scheduler != Some(false) {
            return Err(SpecError::SchedulerSigners);
        }
        let is_usual =
            !secure && !scheduler && format == Format::CloudConfig && matches!(etcd, Etcd::Local { .. });
        let fleet = format.has_fleet() && self.fleet.unwrap_or(is_usual);
        if matches!(etcd, Etcd::Absent { .. }) {
            if fleet {
                return Err(SpecError::FleetWithoutEtcd);
            }
            if self.etcd_user.is_some() {
                return Err(SpecError::UserWithoutEtcd);
            }
        }
        // Our password does not protect fleet's keys: etcd v2's guest role may write everything by default.
        if secure && fleet && etcd.tls().is_none_or(|tls| tls.identity.is_none()) {
            return Err(SpecError::FleetWithOpenEtcd);
        }
        let servers = self.servers.unwrap_or_default();
        let peers = etcd.join().len();
        if peers > 0 && peers < usize::from(servers.count()) {
            return Err(SpecError::FewPeers { peers, servers: servers.count() });
        }
        let is_for_containers = format == Format::Compose;
        if is_for_containers && !matches!(self.binary, None | Some(Binary::Image(_))) {
            return Err(SpecError::NeedsImage);
        }
        let proxy = self.proxy.unwrap_or_default();
        if is_for_containers && proxy {
            return Err(SpecError::ProxyInContainer);
        }
        let systemd = self.systemd.unwrap_or_else(|| format.usual_systemd(fleet));
        let system = self.system.unwrap_or_default();
        let mut binary = self.binary.unwrap_or_else(|| format.usual_binary());
        // A spec file contains the default path regardless of the system.
        if binary == Binary::default() {
            binary = Binary::Path(system.binary_path().to_owned());
        }
        Ok(Spec {
            servers,
            etcd,
            etcd_user: self.etcd_user,
            encrypt_file: self.encrypt_file,
            secure,
            key: None,
            fleet,
            proxy,
            scheduler,
            signers: self.signers,
            binary,
            datacenter: self.datacenter.unwrap_or_default(),
            domain: self.domain.unwrap_or_default(),
            address: self.advertise.unwrap_or_else(|| format.usual_address()),
            node: self.node.unwrap_or_default(),
            dns_port: self.dns_port.unwrap_or_else(|| DnsPort::usual(systemd, system)),
            client: self.client,
            systemd,
            system,
            wan: self.wan,
            network: self.network,
            acme: self.acme,
        })
    }
}

#[cfg(test)]
mod tests {
    use corediscover_base::address::AddressSource;
    use corediscover_resolver::model::Mode;

    use super::Draft;
    use crate::model::endpoint::TlsError;
    use crate::model::etcd::{Etcd, TlsFiles};
    use crate::model::format::Format;
    use crate::model::spec::SpecError;

    #[test]
    fn flags_override_the_file_and_etcd_replaces_the_discovery_url() {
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
    fn tls_requires_a_ca_and_overriding_etcd_drops_tls_files() {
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
    fn overriding_etcd_drops_its_credentials_file() {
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
        assert!(join.clone().over(file).into_spec(Format::Units).is_ok(), "--join drops the etcd user");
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
    fn default_dns_port_works_with_the_resolver_of_each_format() {
        // The last Container Linux release, and hence fleet, had systemd 241. The other systems have newer
        // versions.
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
    fn fedora_coreos_puts_the_binary_where_units_may_execute_it() {
        let system = Some("fedora-coreos".parse().unwrap());
        // The spec file printed for any format contains the default path.
        for binary in [None, Some("path=/opt/bin/corediscover"), Some("image=a:1")] {
            let binary = binary.map(|text| text.parse().unwrap());
            let spec = Draft { binary, system, ..Draft::default() }.into_spec(Format::Ignition).unwrap();
            assert_eq!(spec.binary_path(), "/usr/local/bin/corediscover");
            assert_eq!(spec.dns_port.number(), 53, "the resolver may only use port 53 over TCP");
        }
        let binary = Some("path=/opt/bin/corediscover".parse().unwrap());
        let refused = Format::Ignition.check_flags(&Draft { binary, system, ..Draft::default() });
        assert!(refused.unwrap_err().to_string().contains("use path=/usr/local/bin/corediscover"));
    }

    #[test]
    fn rejects_settings_that_the_format_does_not_support() {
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
