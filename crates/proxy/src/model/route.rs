//! The URLs and ports that lead to instances, and their keys in HAProxy's map.
//!
//! HAProxy finds the longest key that is a prefix of a string that it builds from the request:
//!
//! | key | matches |
//! |---|---|
//! | `NAME.` | a service's name in any domain |
//! | `HOST./PATH/` | a host |
//! | `/PATH/` | any host |
//! | `:PORT:HOST./PATH/` | a host or wildcard with this port, or with any port if `PORT` is empty |
//!
//! The leading colon keeps a lookup of the last form from finding a service's name.

use std::fmt;

/// A URL prefix or port that leads to instances.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Route {
    /// A service's name in any domain.
    Name(String),
    Url {
        /// A host name that may contain one `*`; empty for any host.
        host: String,
        /// The port in the URL; `None` for any port.
        port: Option<u16>,
        /// The path without a trailing slash, so the root is empty.
        path: String,
    },
    /// A TCP port.
    Port(u16),
}

impl Route {
    /// All URLs at a host.
    pub(super) fn host(host: String) -> Self {
        Self::Url { host, port: None, path: String::new() }
    }

    /// The part that an application reserves: a whole host or a TCP port. A route without a host reserves only
    /// itself, because a default route must leave the paths of other services alone.
    pub(super) fn origin(&self) -> Self {
        match self {
            Self::Url { host, .. } if !host.is_empty() => Self::host(host.clone()),
            other => other.clone(),
        }
    }

    pub(super) fn is_wildcard(&self) -> bool {
        matches!(self, Self::Url { host, .. } if host.contains('*'))
    }

    /// The route's keys in the map. Wildcards rank between hosts and names, so if any route has a wildcard,
    /// each host needs a second key that can be looked up apart from the names.
    pub(super) fn keys(&self, has_wildcards: bool) -> Vec<String> {
        match self {
            Self::Port(_) => Vec::new(),
            Self::Name(name) => vec![format!("{name}.")],
            Self::Url { host, path, .. } if host.is_empty() => vec![format!("{path}/")],
            Self::Url { host, port: Some(port), path } => vec![format!(":{port}:{host}.{path}/")],
            Self::Url { host, port: None, path } => {
                let plain = (!self.is_wildcard()).then(|| format!("{host}.{path}/"));
                plain.into_iter().chain(has_wildcards.then(|| format!("::{host}.{path}/"))).collect()
            }
        }
    }

    /// A name for HAProxy's statistics.
    pub(super) fn label(&self) -> String {
        if let Self::Port(port) = self {
            return format!("tcp:{port}");
        }
        let allowed = |character: char| match character {
            '/' => ':',
            other if other.is_ascii_alphanumeric() || "-_.:".contains(other) => other,
            _ => '_',
        };
        let label: String = self.to_string().trim_end_matches(['/', ':', '.']).chars().map(allowed).collect();
        if label.is_empty() { "any".to_owned() } else { label }
    }
}

/// Writes the route in the syntax of tags.
impl fmt::Display for Route {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => write!(out, "{name}.*/"),
            Self::Port(port) => write!(out, ":{port}"),
            Self::Url { host, port, path } => {
                let port = port.map_or_default(|port| format!(":{port}"));
                write!(out, "{host}{port}{}", if path.is_empty() { "/" } else { path })
            }
        }
    }
}
