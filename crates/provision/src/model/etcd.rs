//! Settings for how machines discover each other: through etcd, or by gossip with fixed addresses. Also
//! defines a URL type that is safe in units and YAML.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use corediscover_base::domain::is_domain_name;

pub use super::endpoint::{Endpoint, MachineFile, Tls, TlsFiles};
use super::spec::{Servers, SpecError};

/// Endpoint of the machine's own etcd.
pub const ETCD_LOCAL: &str = "http://127.0.0.1:2379";
/// Placeholder for a missing discovery URL. While it is present, `etcd2` fails to start and logs the reason.
pub const DISCOVERY_PLACEHOLDER: &str = "https://discovery.etcd.io/<token>";
/// Maximum URL length in bytes. The URL must fit on one unit line with every `%` doubled, and fleet rejects
/// lines of 2048 bytes.
pub const URL_BYTES_MAX: usize = 800;
/// Maximum number of etcd endpoints. They must all fit on one unit line.
pub const ENDPOINTS_MAX: usize = 16;
/// Maximum number of machines to join. One reachable machine is enough.
pub const PEERS_MAX: usize = 16;

/// A URL that needs no escaping in YAML, units or quoted shell words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url(String);

impl Url {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for Url {
    type Err = SpecError;
    fn from_str(text: &str) -> Result<Self, SpecError> {
        let fault = || SpecError::Url(text.to_owned());
        let rest =
            text.strip_prefix("https://").or_else(|| text.strip_prefix("http://")).ok_or_else(fault)?;
        let has_host = rest.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '[');
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~:/?#[]@!&()*+,;=%".contains(&byte);
        if has_host && text.len() <= URL_BYTES_MAX && text.bytes().all(plain) {
            Ok(Self(text.to_owned()))
        } else {
            Err(fault())
        }
    }
}

/// The address or host name of another machine. The port is always the gossip port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer(String);

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<IpAddr> for Peer {
    fn from(address: IpAddr) -> Self {
        Self(address.to_string())
    }
}

impl FromStr for Peer {
    type Err = SpecError;
    fn from_str(text: &str) -> Result<Self, SpecError> {
        let is_address = text.parse::<IpAddr>().is_ok();
        // A name of only digits and dots is a mistyped address.
        let is_number = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
        if is_address || (!is_number && is_domain_name(text)) {
            Ok(Self(text.to_owned()))
        } else {
            Err(SpecError::Peer(text.to_owned()))
        }
    }
}

/// How the machines find each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Etcd {
    /// Each machine runs etcd2, as on CoreOS. The members of etcd find each other with this discovery URL.
    Local {
        /// `None` writes [`DISCOVERY_PLACEHOLDER`], which the user has to replace before the first boot.
        discovery: Option<Url>,
    },
    /// An existing etcd.
    Given {
        endpoints: Vec<Endpoint>,
        /// TLS files on the machines; `None` without TLS.
        tls: Option<Tls<MachineFile>>,
    },
    /// No etcd: the servers find each other by gossip.
    Absent {
        /// Machines to join. The first N are the servers, where N is the configured server count. Only they
        /// may bootstrap the cluster.
        join: Vec<Peer>,
    },
}

impl Etcd {
    /// Validates the user's settings: at most one of `endpoints`, `discovery` and `join`, plus the TLS files.
    ///
    /// # Errors
    /// If more than one of the three is set, there are too many endpoints or machines, or the TLS files do
    /// not match the endpoints.
    pub fn new(
        endpoints: Vec<Endpoint>,
        discovery: Option<Url>,
        join: Vec<Peer>,
        files: TlsFiles<MachineFile>,
    ) -> Result<Self, SpecError> {
        let tls = files.for_endpoints(&endpoints)?;
        if !join.is_empty() {
            return match join.len() {
                _ if !endpoints.is_empty() || discovery.is_some() => Err(SpecError::JoinWithEtcd),
                1..=PEERS_MAX => Ok(Self::Absent { join }),
                count => Err(SpecError::PeerCount(count)),
            };
        }
        match (endpoints.len(), discovery) {
            (0, discovery) => Ok(Self::Local { discovery }),
            (_, Some(_)) => Err(SpecError::DiscoveryWithEndpoints),
            (1..=ENDPOINTS_MAX, None) => Ok(Self::Given { endpoints, tls }),
            (count, None) => Err(SpecError::EndpointCount(count)),
        }
    }

    /// The endpoints as the value of `--etcd`, separated by commas; `None` without etcd.
    pub fn endpoints(&self) -> Option<String> {
        match self {
            Self::Local { .. } => Some(ETCD_LOCAL.to_owned()),
            Self::Given { endpoints, .. } => {
                Some(endpoints.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
            }
            Self::Absent { .. } => None,
        }
    }

    /// The TLS files on the machines for an existing etcd.
    pub fn tls(&self) -> Option<&Tls<MachineFile>> {
        match self {
            Self::Given { tls, .. } => tls.as_ref(),
            Self::Local { .. } | Self::Absent { .. } => None,
        }
    }

    /// The machines to join that are servers; empty with etcd.
    pub fn servers(&self, servers: Servers) -> &[Peer] {
        let join = self.join();
        &join[..join.len().min(usize::from(servers.count()))]
    }

    /// The machines to join; empty with etcd.
    pub fn join(&self) -> &[Peer] {
        match self {
            Self::Absent { join } => join,
            Self::Local { .. } | Self::Given { .. } => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Endpoint, Etcd, Peer, TlsFiles, Url};
    use crate::model::SpecError;

    #[test]
    fn rejects_urls_that_need_escaping() {
        let kept = "https://releases.example.org:8443/corediscover%20v1?arch=x86_64&x=[1]";
        assert_eq!(kept.parse::<Url>().unwrap().as_str(), kept);
        for wrong in [
            "ftp://a/",
            "https://",
            "https:///x",
            "https://a/'",
            "https://a/ b",
            "https://a/$x",
            "https://a/\\",
        ] {
            assert!(wrong.parse::<Url>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn rejects_conflicting_settings_and_too_many_addresses() {
        let endpoint: Endpoint = "http://10.0.0.1:2379".parse().unwrap();
        let url: Url = "https://discovery.etcd.io/1".parse().unwrap();
        let new = |endpoints, discovery, join| Etcd::new(endpoints, discovery, join, TlsFiles::default());
        assert_eq!(new(vec![endpoint.clone()], Some(url), vec![]), Err(SpecError::DiscoveryWithEndpoints));
        assert_eq!(new(vec![endpoint.clone(); 17], None, vec![]), Err(SpecError::EndpointCount(17)));
        let peer: Peer = "10.0.0.1".parse().unwrap();
        assert_eq!(new(vec![endpoint], None, vec![peer.clone()]), Err(SpecError::JoinWithEtcd));
        assert_eq!(new(vec![], None, vec![peer; 17]), Err(SpecError::PeerCount(17)));
    }

    #[test]
    fn peer_is_an_ip_address_or_host_name() {
        for right in ["10.0.0.1", "fd00::1", "host-1", "a.example.org"] {
            assert_eq!(right.parse::<Peer>().unwrap().to_string(), right);
        }
        for wrong in ["", "10.0.0", "10.0.0.1:8301", "a b", "-a", "http://a"] {
            assert!(wrong.parse::<Peer>().is_err(), "{wrong}");
        }
    }
}
