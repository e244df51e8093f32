//! Why a port is not registered, or not exactly as configured: lines for the log.

use std::fmt;

use super::facts::Port;

/// See the module. The texts of the first variants are gliderlabs/registrator's.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Remark {
    /// The container has no ports.
    NoPorts,
    /// The port is exposed, but not published on the host.
    NotPublished(Port),
    /// `SERVICE_IGNORE` is set.
    Asked(Port),
    /// `-explicit` is set, but the container sets no service name.
    NotNamed,
    /// The image was given by its id and has no tag, so the service has no name.
    NoName(Port),
    /// Other machines cannot reach the port's address.
    Unreachable {
        /// The port.
        port: Port,
        /// The address; empty if there is none.
        address: String,
    },
    /// `-internal` is set, but the container has no address.
    NoOwnAddress(Port),
    /// Another service has the same id.
    SameId {
        /// The port that is not registered.
        port: Port,
        /// The id.
        id: String,
    },
    /// The time to live is no duration. Without its check, the service would always pass.
    Ttl {
        /// The port.
        port: Port,
        /// The value.
        value: String,
    },
    /// The setting of a check is not valid. The service is registered with the default.
    Setting {
        /// The key, in lower case and without `SERVICE_`.
        key: &'static str,
        /// Its value.
        value: String,
        /// What is expected.
        expected: &'static str,
    },
    /// Consul would refuse this metadata key. The service is registered without it.
    Meta {
        /// The key.
        key: String,
        /// The reason.
        reason: &'static str,
    },
    /// The container was told to stop, and its services are deregistered before it ends.
    Stopping(Port),
    /// `SERVICE_IGNORE=false`: the port is registered, unlike with gliderlabs/registrator.
    NotIgnored(Port),
}

impl Remark {
    /// Whether the port or container is not registered because of this.
    pub fn is_ignored(&self) -> bool {
        !matches!(self, Self::Meta { .. } | Self::NotIgnored(_) | Self::Setting { .. })
    }
}

impl fmt::Display for Remark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoPorts => f.write_str("no published ports"),
            Self::NotPublished(port) => write!(f, "port {} not published on host", port.number),
            Self::Asked(port) => write!(f, "service on port {}", port.number),
            Self::NotNamed => f.write_str("no SERVICE_NAME, and -explicit was given"),
            Self::NoName(port) => write!(
                f,
                "port {port} has no service name: the image was given by its id and has no tag; set SERVICE_NAME"
            ),
            Self::Unreachable { port, address } if address.is_empty() => {
                write!(f, "port {port} has no address; set this machine's address with -ip")
            }
            Self::Unreachable { port, address } => write!(
                f,
                "port {port} is at {address}, which no other machine can reach; publish it elsewhere or give \
                 this machine's address with -ip"
            ),
            Self::NoOwnAddress(port) => write!(f, "port {port}: the container has no address of its own"),
            Self::SameId { port, id } => write!(f, "port {port}: another service has the id {id}"),
            Self::Ttl { port, value } => write!(
                f,
                "port {port}: SERVICE_CHECK_TTL is `{value}`, which is no duration; write for example `30s`"
            ),
            Self::Setting { key, value, expected } => write!(
                f,
                "SERVICE_{} is `{value}` and is not used; write {expected}",
                key.to_ascii_uppercase()
            ),
            Self::Stopping(port) => write!(f, "port {port}: the container was told to stop"),
            Self::Meta { key, reason } => write!(f, "metadata `{key}` is not registered: {reason}"),
            Self::NotIgnored(port) => {
                write!(
                    f,
                    "port {port} is registered, because SERVICE_IGNORE is false (gliderlabs/registrator would ignore the port)"
                )
            }
        }
    }
}
