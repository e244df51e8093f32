//! An agent's report on its listeners and certificates, for `doctor` and `status`. It contains no secrets.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The query parameter of `GET /v1/agent/self` that requests the report.
pub const PARAMETER: &str = "protection";
/// The key of the report in `DebugConfig`.
pub const KEY: &str = "Protection";

/// The listeners of an agent, and the credentials that protect them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Protection {
    pub listeners: Vec<Listener>,
    /// One entry for each service that has TLS settings.
    pub certificates: Vec<Certificates>,
    pub rejections: Vec<Rejection>,
    /// The permissions, such as `key:read`, that a request without a token has for at least one name. `None` if
    /// the agent needs a server to determine them and cannot reach one.
    pub anonymous: Option<Vec<String>>,
}

/// The purpose of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Service {
    Gossip,
    Rpc,
    Http,
    Https,
    Dns,
    /// The port for other datacenters.
    Wan,
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Gossip => "gossip",
            Self::Rpc => "RPC",
            Self::Http => "HTTP",
            Self::Https => "HTTPS",
            Self::Dns => "DNS",
            Self::Wan => "WAN",
        })
    }
}

/// A socket on which the agent listens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Listener {
    pub service: Service,
    /// An IP address with a port, or the path of a Unix socket.
    pub address: String,
}

/// The result of inspecting the TLS files of one service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Certificates {
    pub service: Service,
    /// Whether callers must present a certificate.
    pub verify_incoming: bool,
    /// The agent's certificate, as it is on disk now.
    pub own: Option<Validity>,
    /// The certificate that the agent loaded at its start or last reload.
    pub loaded: Option<Validity>,
    /// The intermediate and CA certificates.
    pub authorities: Vec<Validity>,
    pub defects: Vec<Defect>,
}

/// The validity period of a certificate, in Unix time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Validity {
    pub file: String,
    pub not_before: i64,
    pub not_after: i64,
}

/// A problem with a TLS file, other than its validity period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Defect {
    pub kind: DefectKind,
    pub file: String,
    /// The message of the operating system or the TLS library.
    pub detail: String,
}

/// The kinds of defects, which have different fixes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DefectKind {
    Missing,
    /// The process that inspected the file lacks permission to read it.
    Unreadable,
    /// The private key is world-readable.
    Exposed,
    /// No configured CA has signed the certificate.
    Untrusted,
    /// The certificate lacks the name or the key usage of a server.
    NotForServers,
    /// The key usage does not allow the certificate in outgoing connections.
    NotForClients,
    /// The file is damaged or unsupported, or the certificate does not match its key.
    #[serde(other)]
    Unusable,
}

/// A recent connection to a server that failed because of a certificate or the cluster key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Rejection {
    /// The server's RPC address.
    pub server: String,
    /// Whether the cause is the cluster key, and not a certificate.
    pub is_about_key: bool,
    pub error: String,
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "this agent cannot connect to the server {}: {}", self.server, self.error)
    }
}
