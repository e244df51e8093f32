//! Addresses of agents, as in `CONSUL_HTTP_ADDR` and `-http-addr`.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;

/// Default port of the HTTP API.
pub const HTTP_PORT_DEFAULT: u16 = 8500;
/// Default port of `https://` addresses. It is the standard HTTPS port, because such an address is usually
/// served by a proxy.
const HTTPS_PORT_DEFAULT: u16 = 443;

/// The reason a string is not a valid address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// Neither a host with a port nor a supported URL.
    #[error(
        "`{0}` is not a valid agent address: use host:port, http://host:port, https://host:port or unix:///path/to/socket"
    )]
    Form(String),
}

/// The address of an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// Plain HTTP. An IPv6 address keeps its brackets.
    Http {
        /// Host name or address.
        host: String,
        /// TCP port.
        port: u16,
    },
    /// HTTP over TLS.
    Https {
        /// Host name or address.
        host: String,
        /// TCP port.
        port: u16,
    },
    /// HTTP over a unix socket.
    Unix(PathBuf),
}

impl Address {
    /// The base URL without a trailing slash. For a Unix socket the host is a placeholder.
    pub(super) fn base_url(&self) -> String {
        match self {
            Self::Http { host, port } => format!("http://{host}:{port}"),
            Self::Https { host, port } => format!("https://{host}:{port}"),
            Self::Unix(_) => "http://localhost".to_owned(),
        }
    }

    /// Whether this is a Unix socket or a loopback address, so that the agent is on this machine.
    pub fn is_here(&self) -> bool {
        match self {
            Self::Unix(_) => true,
            Self::Http { host, .. } | Self::Https { host, .. } => {
                let is_loopback = |address: IpAddr| address.is_loopback();
                host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(is_loopback)
            }
        }
    }

    /// Switches the address to TLS (`CONSUL_HTTP_SSL`). Unix socket addresses are unchanged.
    #[must_use]
    pub fn with_tls(self) -> Self {
        match self {
            Self::Http { host, port } => Self::Https { host, port },
            other => other,
        }
    }
}

impl Default for Address {
    /// The agent on this machine.
    fn default() -> Self {
        Self::Http { host: "127.0.0.1".to_owned(), port: HTTP_PORT_DEFAULT }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http { host, port } => write!(f, "http://{host}:{port}"),
            Self::Https { host, port } => write!(f, "https://{host}:{port}"),
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

impl FromStr for Address {
    type Err = AddressError;

    /// Parses `host`, `host:port`, `:port`, `http://host:port` (or `tcp://`), `https://host:port`, and
    /// `unix:///path`.
    fn from_str(text: &str) -> Result<Self, AddressError> {
        let wrong = || AddressError::Form(text.to_owned());
        if let Some(path) = text.strip_prefix("unix://") {
            return if path.starts_with('/') { Ok(Self::Unix(path.into())) } else { Err(wrong()) };
        }
        let encrypted = text.strip_prefix("https://");
        let default_port = if encrypted.is_some() { HTTPS_PORT_DEFAULT } else { HTTP_PORT_DEFAULT };
        let authority = encrypted
            .or_else(|| text.strip_prefix("http://"))
            .or_else(|| text.strip_prefix("tcp://"))
            .unwrap_or(text)
            .trim_end_matches('/');
        let (host, port) = split_port(authority, default_port).ok_or_else(wrong)?;
        let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]%".contains(&byte);
        if authority.is_empty() || !host.bytes().all(fits) {
            return Err(wrong());
        }
        let host = if host.is_empty() { "127.0.0.1" } else { host };
        let address = Self::Http { host: host.to_owned(), port };
        Ok(if encrypted.is_some() { address.with_tls() } else { address })
    }
}

/// Splits `host[:port]`, with an IPv6 address in brackets; `None` if the port is not a number.
fn split_port(authority: &str, default: u16) -> Option<(&str, u16)> {
    let host_end = if authority.starts_with('[') {
        authority.find(']')? + 1
    } else {
        authority.find(':').unwrap_or(authority.len())
    };
    let (host, rest) = authority.split_at(host_end);
    match rest.strip_prefix(':') {
        Some(port) => Some((host, port.parse().ok()?)),
        None if rest.is_empty() => Some((host, default)),
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::Address;

    #[test]
    fn addresses_are_parsed_as_in_consul() {
        for (text, read) in [
            ("10.0.0.1:8500", "http://10.0.0.1:8500"),
            ("http://agent:1234", "http://agent:1234"),
            ("http://agent:1234/", "http://agent:1234"),
            ("agent", "http://agent:8500"),
            (":8501", "http://127.0.0.1:8501"),
            ("[fd00::1]:8500", "http://[fd00::1]:8500"),
            ("[fd00::1]", "http://[fd00::1]:8500"),
            ("tcp://10.0.0.1:80", "http://10.0.0.1:80"),
            ("https://10.0.0.1:8501", "https://10.0.0.1:8501"),
            ("https://consul.example.com/", "https://consul.example.com:443"),
            ("unix:///run/agent.sock", "unix:///run/agent.sock"),
        ] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), read);
        }
    }

    #[test]
    fn an_agent_on_this_machine_is_recognised_by_its_address() {
        for (address, want) in [
            ("127.0.0.1:8500", true),
            ("localhost:8500", true),
            ("[::1]:8500", true),
            ("unix:///run/consul.sock", true),
            ("10.0.0.1:8500", false),
            ("consul:8500", false),
        ] {
            assert_eq!(address.parse::<Address>().unwrap().is_here(), want, "{address}");
        }
    }

    #[test]
    fn rejects_invalid_addresses_with_a_hint() {
        for text in [
            "",
            "http://",
            "https://",
            "https://http://a",
            "unix://relative",
            "a:port",
            "a:99999",
            "fd00::1",
            "a b:80",
            "ftp://a",
            "a/b",
        ] {
            let error = text.parse::<Address>().unwrap_err();
            assert!(error.to_string().contains("use host:port"), "{text}: {error}");
        }
    }
}
