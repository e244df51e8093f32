//! The ports and routes through which a service is reachable from outside its networks.

use std::fmt;
use std::net::IpAddr;

use corediscover_catalog::acme::HostName;

/// `target` is the container's port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exposure {
    /// An HTTP route of the proxy, as `HOST/PATH`. The route `/` gets the requests that match no other.
    Route { route: String, target: u16 },
    /// A TCP port that the proxy opens on every machine.
    Port { port: u16, target: u16 },
    /// A port that Docker opens on the replica's machine. With 0, Docker chooses one.
    Host { address: Option<IpAddr>, port: u16, protocol: String, target: u16 },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct MachinePort<'a> {
    pub port: u16,
    pub protocol: &'a str,
}

impl Exposure {
    pub(super) fn encode(&self) -> String {
        match self {
            Self::Route { route, target } => format!("route {route} {target}"),
            Self::Port { port, target } => format!("port {port} {target}"),
            Self::Host { address, port, protocol, target } => {
                let address = address.map_or_else(|| "*".to_owned(), |address| address.to_string());
                format!("host {address} {port} {protocol} {target}")
            }
        }
    }

    pub(super) fn decode(text: &str) -> Option<Self> {
        Some(match text.split(' ').collect::<Vec<_>>()[..] {
            ["route", route, target] => Self::Route { route: route.to_owned(), target: target.parse().ok()? },
            ["port", port, target] => Self::Port { port: port.parse().ok()?, target: target.parse().ok()? },
            ["host", address, port, protocol, target] => Self::Host {
                address: address.parse().ok(),
                port: port.parse().ok()?,
                protocol: protocol.to_owned(),
                target: target.parse().ok()?,
            },
            _ => return None,
        })
    }

    /// The tag that requests the route from the proxy.
    pub fn tag(&self) -> Option<String> {
        match self {
            Self::Route { route, .. } => Some(format!("urlprefix-{route}")),
            Self::Port { port, .. } => Some(format!("urlprefix-:{port} proto=tcp")),
            Self::Host { .. } => None,
        }
    }

    /// The container's port.
    pub fn target(&self) -> u16 {
        let (Self::Route { target, .. } | Self::Port { target, .. } | Self::Host { target, .. }) = self;
        *target
    }

    /// The fixed port that it occupies on a machine.
    pub fn socket(&self) -> Option<MachinePort<'_>> {
        match self {
            Self::Port { port, .. } => Some(MachinePort { port: *port, protocol: "tcp" }),
            Self::Host { port: port @ 1.., protocol, .. } => Some(MachinePort { port: *port, protocol }),
            _ => None,
        }
    }

    /// The exact host name of a route, for which a CA could issue a certificate.
    pub fn host_name(&self) -> Option<HostName> {
        let Self::Route { route, .. } = self else { return None };
        route.split(['/', ':']).next()?.parse().ok()
    }

    pub fn is_host(&self) -> bool {
        matches!(self, Self::Host { .. })
    }

    /// Whether both cannot work on one machine.
    pub fn collides_with(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Route { route, .. }, Self::Route { route: other, .. }) => route == other,
            (Self::Host { address: Some(own), .. }, Self::Host { address: Some(other), .. })
                if own != other =>
            {
                false
            }
            _ => self.socket().is_some() && self.socket() == other.socket(),
        }
    }

    /// Whether the proxy would stop serving this tag of a service that belongs to no application.
    pub fn displaces(&self, tag: &str) -> bool {
        let Self::Route { route, .. } = self else { return false };
        let theirs = tag.split_whitespace().next().and_then(|word| word.strip_prefix("urlprefix-"));
        theirs.and_then(reserved_part).is_some_and(|part| Some(part) == reserved_part(route))
    }

    /// The key in the Compose file that declares it.
    pub fn key(&self) -> &'static str {
        match self {
            Self::Route { route, .. } if route != "/" => "x-routes",
            _ => "ports",
        }
    }
}

/// The host of `[HOST[:PORT]]/PATH`, or the path if the route applies to all hosts.
fn reserved_part(route: &str) -> Option<String> {
    let (authority, path) = route.split_once('/')?;
    Some(match authority.split(':').next()? {
        "" | "*" => format!("/{}", path.trim_end_matches('/')),
        host => host.to_ascii_lowercase(),
    })
}

impl fmt::Display for Exposure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Route { route, .. } if route.starts_with('/') => write!(f, "http://ANY-MACHINE{route}"),
            Self::Route { route, .. } => write!(f, "http://{route}"),
            Self::Port { port, .. } => write!(f, "port {port}/tcp on every machine"),
            Self::Host { address, port, protocol, .. } => {
                match port {
                    0 => write!(f, "a random {protocol} port")?,
                    port => write!(f, "port {port}/{protocol}")?,
                }
                address.map_or(Ok(()), |address| write!(f, " of {address}"))?;
                f.write_str(" on the machine of each replica")
            }
        }
    }
}
