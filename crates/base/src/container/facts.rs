//! The data of one container, as Docker reports it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

/// Length of a short container id, as Docker's commands show it.
const SHORT_ID_CHARACTERS: usize = 12;

/// A container, or a systemd unit that is registered like one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Facts {
    /// Full id.
    pub id: String,
    /// Name without the leading slash.
    pub name: String,
    /// The image as written in `docker run`; empty if it was given by its id.
    pub image: String,
    /// The tags of an image that was given by its id.
    pub image_tags: Vec<String>,
    /// Start time (RFC 3339 in UTC, which sorts by time).
    pub started_at: String,
    pub state: State,
    /// State of its HEALTHCHECK, if it has one.
    pub health: Option<Health>,
    /// `NAME=value` entries, in order.
    pub environment: Vec<String>,
    pub labels: BTreeMap<String, String>,
    /// Ports that the image or the user exposed.
    pub exposed: BTreeSet<Port>,
    /// Ports in Docker's network settings. A port without a binding is exposed, but not published.
    pub published: BTreeMap<Port, Vec<Binding>>,
    pub network: NetworkMode,
    /// The container's address in each network, by network name. Empty addresses are omitted.
    pub addresses: BTreeMap<String, String>,
    /// The container's address in each of the cluster's networks, by the network's name in the cluster.
    pub cluster_networks: BTreeMap<String, String>,
}

impl Facts {
    /// See [`short_id`].
    pub fn short_id(&self) -> &str {
        short_id(&self.id)
    }
}

/// Returns the first twelve characters of a container ID. Unit names are returned unchanged.
pub fn short_id(id: &str) -> &str {
    let is_number = id.bytes().all(|byte| byte.is_ascii_hexdigit());
    id.get(..SHORT_ID_CHARACTERS).filter(|_| is_number).unwrap_or(id)
}

/// State of a container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum State {
    /// The container is running, and its services are registered.
    #[default]
    Running,
    /// The container is paused. Its services stay registered, but in maintenance mode.
    Paused,
    /// The container is being stopped, but is still running.
    Stopping,
    /// The container has exited with this code. A restart policy may start it again.
    Exited(i64),
    /// The container has not started yet or is being removed, and has no services.
    Away,
}

impl State {
    /// Whether the container's services are registered in this state.
    pub fn offers_services(self) -> bool {
        matches!(self, Self::Running | Self::Paused | Self::Stopping)
    }

    /// Whether the container has failed, in which case `-deregister on-success` keeps its services. As in
    /// gliderlabs/registrator, exit codes of 128 and above mean that a signal stopped it, which is not a
    /// failure.
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Exited(code) if code != 0 && code & 128 == 0)
    }
}

/// State of Docker's HEALTHCHECK.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Health {
    pub status: HealthStatus,
    /// Output of the last probe.
    pub output: String,
}

/// Status of Docker's HEALTHCHECK.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HealthStatus {
    /// No result yet.
    Starting,
    /// The last probe succeeded.
    Healthy,
    /// The configured number of probes has failed in a row.
    Unhealthy,
}

/// Network mode of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum NetworkMode {
    /// The default bridge.
    #[default]
    Bridge,
    /// The host's network.
    Host,
    /// No network.
    None,
    /// The network of another container, with that container's address if it has one.
    Container(Option<String>),
    /// A user-defined network.
    Named(String),
}

/// The transport protocol of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    Tcp,
    Udp,
    Sctp,
}

impl Protocol {
    /// The name in Docker's API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        }
    }
}

/// A port of a container, `80/tcp`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Port {
    pub number: u16,
    pub protocol: Protocol,
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.protocol.as_str())
    }
}

/// The error for a string that is not a port.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a port such as 80/tcp")]
pub struct PortError(String);

impl FromStr for Port {
    type Err = PortError;
    fn from_str(text: &str) -> Result<Self, PortError> {
        let wrong = || PortError(text.to_owned());
        let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let protocol = match protocol {
            "tcp" => Protocol::Tcp,
            "udp" => Protocol::Udp,
            "sctp" => Protocol::Sctp,
            _ => return Err(wrong()),
        };
        Ok(Self { number: number.parse().map_err(|_| wrong())?, protocol })
    }
}

/// The host address and port on which a container port is published.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Binding {
    /// The host's address; empty for all addresses.
    pub address: String,
    /// The host's port.
    pub port: u16,
}
