//! The settings that federate a cluster with other datacenters. Clients get them too, because any client may be
//! promoted to a server.

use std::fmt;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::str::FromStr;

use corediscover_base::address::AddressSource;
use corediscover_base::names::Datacenter;

use super::etcd::{PEERS_MAX, Peer};
use super::spec::SpecError;
use super::yaml::quoted;

/// The environment variable that makes -1 the default of `ports.serf_wan`. A flag would override the operator's
/// configuration files, and an earlier release might reject it.
pub const CLOSED_VARIABLE: &str = "COREDISCOVER_WAN_CLOSED";
/// The file in which `fleet up` keeps these settings, in the format of a spec file. They are not in the machine's
/// settings file, because earlier releases reject unknown keys there.
pub const FILE: &str = "/etc/corediscover/wan.yaml";
/// Path at which a new version of the file is staged until the agent restarts.
pub const NEW_FILE: &str = "/etc/corediscover/.wan.yaml.new";
/// The environment variable that holds the path of the file.
pub const VARIABLE: &str = "COREDISCOVER_WAN_SETTINGS";
/// Name of the drop-in that sets the variable for the agent's unit.
pub const DROP_IN: &str = "corediscover-wan.conf";
/// The firewall requirement, for messages.
pub const FIREWALL_HINT: &str = "the servers of all datacenters must reach each other on port 8302/tcp. Allow that \
                                 port for all machines, because any client may replace a server";

/// The IP address or host name of a server to join, with an optional port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WanPeer(String);

impl fmt::Display for WanPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for WanPeer {
    type Err = SpecError;
    fn from_str(text: &str) -> Result<Self, SpecError> {
        let is_host = |host: &str| host.parse::<Peer>().is_ok();
        let is_port = |port: &str| !port.starts_with('+') && port.parse::<NonZeroU16>().is_ok();
        let is_valid = is_host(text)
            || text.split_once(':').is_some_and(|(host, port)| is_host(host) && is_port(port))
            || text.parse::<SocketAddr>().is_ok_and(|address| address.port() != 0);
        if is_valid { Ok(Self(text.to_owned())) } else { Err(SpecError::WanPeer(text.to_owned())) }
    }
}

/// The WAN settings of all machines in a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Wan {
    /// The servers to join. The list may include servers of the cluster itself.
    pub join: Vec<WanPeer>,
    /// Source of the address at which other datacenters reach a machine.
    pub advertise: Option<AddressSource>,
    /// Whether lookups return the WAN addresses of remote nodes.
    pub translate: Option<bool>,
    /// The datacenter that owns ACL policies, roles and global tokens.
    pub primary: Option<Datacenter>,
}

impl Wan {
    /// Whether the cluster joins other datacenters.
    pub fn federates(&self) -> bool {
        !self.join.is_empty()
    }

    /// Merges two sets of settings; values in `self` take precedence.
    #[must_use]
    pub fn over(self, below: Self) -> Self {
        Self {
            join: if self.join.is_empty() { below.join } else { self.join },
            advertise: self.advertise.or(below.advertise),
            translate: self.translate.or(below.translate),
            primary: self.primary.or(below.primary),
        }
    }

    /// Validates the length of the join list.
    ///
    /// # Errors
    /// If the list is too long.
    pub fn check(&self) -> Result<(), SpecError> {
        if self.join.len() > PEERS_MAX { Err(SpecError::WanPeerCount(self.join.len())) } else { Ok(()) }
    }

    /// Formats the settings that are set as lines of a spec file.
    pub fn text(&self) -> String {
        let peers: Vec<String> = self.join.iter().map(|peer| quoted(&peer.0)).collect();
        let pairs = [
            ("retry_join_wan", self.federates().then(|| format!("[{}]", peers.join(", ")))),
            ("advertise_wan", self.advertise.as_ref().map(|source| quoted(&source.to_string()))),
            ("translate_wan_addrs", self.translate.map(|translate| translate.to_string())),
            ("primary_datacenter", self.primary.as_ref().map(|name| quoted(name.as_str()))),
        ];
        pairs.into_iter().filter_map(|(name, value)| Some(format!("{name}: {}\n", value?))).collect()
    }

    /// Returns the unquoted words of each agent flag. `address` formats the address source.
    pub(super) fn flags(&self, address: impl Fn(&AddressSource) -> String) -> Vec<Vec<String>> {
        let flag = |name: &str, value: String| vec![name.to_owned(), value];
        let join = self.join.iter().map(|peer| flag("-retry-join-wan", peer.to_string()));
        join.chain(self.advertise.as_ref().map(|source| flag("-advertise-wan", address(source))))
            .chain((self.translate == Some(true)).then(|| vec!["-translate-wan-addrs".to_owned()]))
            .chain(self.primary.as_ref().map(|name| flag("-primary-datacenter", name.to_string())))
            .collect()
    }
}
