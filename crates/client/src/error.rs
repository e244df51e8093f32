//! The errors of requests to the agent.

use corediscover_catalog::acl::MachineToken;
use corediscover_host::tls;

use super::Address;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// Not connected, connection lost, or timeout. The agent may or may not have handled the request.
    #[error("cannot reach the agent at {address}")]
    Unreachable {
        /// The agent's address.
        address: Address,
        /// The network error.
        source: reqwest::Error,
    },
    /// The agent responded with a status other than 2xx. The message matches Consul's Go client, because
    /// scripts search for it.
    #[error("Unexpected response code: {code} ({body})")]
    Status {
        /// The HTTP status.
        code: u16,
        /// The agent's error message.
        body: String,
    },
    /// The response does not have the format that the API specifies.
    #[error("cannot parse the agent's response to {path}")]
    Answer {
        /// The requested path.
        path: String,
        /// The JSON error.
        source: serde_json::Error,
    },
    /// The name is `.` or `..`, which a URL treats as a relative path segment.
    #[error("the name `{0}` cannot be used in a URL")]
    Name(String),
    /// The machine's certificates cannot be read.
    #[error("cannot set up TLS")]
    Tls(#[source] anyhow::Error),
    /// The agent's host name cannot be resolved.
    #[error("cannot resolve {0}")]
    Lookup(String, #[source] std::io::Error),
    /// The HTTP client cannot be created.
    #[error("cannot build the HTTP client")]
    Build(#[source] reqwest::Error),
    /// The token has characters that are not allowed in an HTTP header.
    #[error("the token contains characters that are not allowed in an HTTP header")]
    Token,
    /// The agent's security mode is `on`, and the required machine token is missing.
    #[error(
        "this machine is secured, and its `{0}` token is not available, so results would be incomplete. The agent \
         writes the token once the cluster has a leader, and corediscover-tokens.service passes it to the units; \
         run `sudo corediscover doctor`, or set COREDISCOVER_DATA_DIR if the agent has another data directory"
    )]
    NoMachineToken(MachineToken),
}

impl ClientError {
    /// The HTTP status, if the agent responded.
    pub fn code(&self) -> Option<u16> {
        match self {
            Self::Status { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether ACLs denied the request, because the token does not exist or lacks a permission.
    pub fn is_forbidden(&self) -> bool {
        self.code() == Some(403)
    }

    /// Whether the agent did not respond.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Self::Unreachable { .. })
    }

    /// Whether the agent is reachable, but one side rejected the other's certificate.
    pub fn is_about_tls(&self) -> bool {
        matches!(self, Self::Unreachable { source, .. } if tls::is_cause(source))
    }
}
