//! Log messages that explain why a port is not registered, or not exactly as configured.

use std::fmt;

use corediscover_base::container::facts::Port;

use crate::mistake::Mistake;
use crate::violation::Violation;

/// A reason why a port or setting is not registered as configured. The first variants use
/// gliderlabs/registrator's messages.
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
        id: String,
    },
    /// `SERVICE_CHECK_TTL` is not a duration. The port is not registered, because without its check the
    /// service would always pass.
    Ttl { port: Port, value: String },
    /// A setting is invalid. The service is registered with the default.
    Setting {
        /// The key, in lower case and without `SERVICE_`.
        key: &'static str,
        value: String,
        /// A description of the valid values.
        expected: &'static str,
    },
    /// Consul would reject this metadata key. The service is registered without it.
    Meta { key: String, reason: &'static str },
    /// The container is being stopped, and its services are deregistered before it exits.
    Stopping(Port),
    /// `SERVICE_IGNORE=false`: the port is registered, unlike with gliderlabs/registrator.
    NotIgnored(Port),
    /// A key that seems to be meant for a check has no effect. The service is registered without it.
    CheckKey {
        /// The key as it was written.
        key: String,
        mistake: Mistake,
    },
    /// The service's ID or name is `.` or `..`, or has such a part between slashes. URLs and etcd's v2 keys
    /// resolve these parts, so a request to remove the service would go to another path.
    DotSegment {
        port: Port,
        /// `SERVICE_ID` or `SERVICE_NAME`.
        key: &'static str,
        value: String,
    },
    /// Secure mode does not allow the service or its check. The port is not registered, because without its
    /// check the service would always pass.
    Confined { port: Port, violation: Violation },
}

impl Remark {
    /// Whether this remark means that the port or container is not registered.
    pub fn is_ignored(&self) -> bool {
        !matches!(
            self,
            Self::Meta { .. } | Self::NotIgnored(_) | Self::Setting { .. } | Self::CheckKey { .. }
        )
    }
}

impl fmt::Display for Remark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoPorts => f.write_str("no published ports"),
            Self::NotPublished(port) => write!(f, "port {} not published on host", port.number),
            Self::Asked(port) => write!(f, "service on port {}", port.number),
            Self::NotNamed => f.write_str("--explicit is set, but the container has no SERVICE_NAME"),
            Self::NoName(port) => write!(
                f,
                "port {port} has no service name: the image was specified by ID and has no tag; set SERVICE_NAME"
            ),
            Self::Unreachable { port, address } if address.is_empty() => {
                write!(f, "port {port} has no address; set this machine's address with --ip")
            }
            Self::Unreachable { port, address } => write!(
                f,
                "port {port} is at {address}, which no other machine can reach; publish it elsewhere or set \
                 this machine's address with --ip"
            ),
            Self::NoOwnAddress(port) => write!(f, "port {port}: the container has no address of its own"),
            Self::SameId { port, id } => write!(f, "port {port}: another service has the id {id}"),
            Self::Ttl { port, value } => write!(
                f,
                "port {port}: SERVICE_CHECK_TTL is `{value}`, which is not a duration; use a value such as `30s`"
            ),
            Self::Setting { key, value, expected } => write!(
                f,
                "ignoring invalid SERVICE_{} `{value}`; expected {expected}",
                key.to_ascii_uppercase()
            ),
            Self::CheckKey { key, mistake } => write!(f, "ignoring {key}: {mistake}; {}", mistake.remedy()),
            Self::DotSegment { port, key, value } => write!(
                f,
                "port {port}: {key} is `{value}`, but a URL cannot name `.` or `..`; choose another value"
            ),
            Self::Confined { port, violation } => {
                write!(f, "port {port} is refused in secure mode: {violation}; {}", violation.remedy())
            }
            Self::Stopping(port) => write!(f, "port {port}: the container is being stopped"),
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
