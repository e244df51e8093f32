//! The validated definition of a health check.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// How a probe uses TLS.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeTls {
    /// The name that the server's certificate must have; if empty, the target's host name.
    pub server_name: String,
    /// Do not verify certificates.
    pub skip_verify: bool,
}

/// The kind of a check, with its settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckKind {
    /// A client reports the status, and must report again before the TTL expires.
    Ttl {
        /// Time until the check becomes critical without a new report.
        ttl: Duration,
    },
    /// An HTTP request. 2xx is passing, 429 is warning, and anything else is critical.
    Http {
        /// The whole URL.
        url: String,
        /// `GET` when empty.
        method: String,
        /// Header fields.
        header: BTreeMap<String, Vec<String>>,
        /// Request body.
        body: String,
        /// Do not follow redirects.
        disable_redirects: bool,
        /// Do not verify certificates.
        tls_skip_verify: bool,
        /// The name that the server's certificate must have; empty for the host of the URL.
        #[serde(default)]
        tls_server_name: String,
    },
    /// A TCP connection.
    Tcp {
        /// `host:port`.
        address: String,
        /// If set, also perform a TLS handshake.
        #[serde(default)]
        tls: Option<ProbeTls>,
    },
    /// An empty datagram. Critical only if the port is closed.
    Udp {
        /// `host:port`.
        address: String,
    },
    /// A request using the gRPC health checking protocol.
    Grpc {
        /// `host:port` for the whole server, or `host:port/service`.
        target: String,
        /// TLS settings; `None` for plaintext.
        tls: Option<ProbeTls>,
    },
    /// An HTTP/2 ping.
    H2Ping {
        /// `host:port`.
        address: String,
        /// TLS settings; `None` for plaintext.
        tls: Option<ProbeTls>,
    },
    /// A command on this machine. Exit code 0 is passing, 1 is warning, and anything else is critical.
    Script {
        /// The program and its arguments.
        args: Vec<String>,
    },
    /// A command in a container, with the same exit codes as `Script`.
    Docker {
        /// The container's id or name.
        container: String,
        /// The program and its arguments.
        args: Vec<String>,
    },
    /// The health of another service or node.
    Alias {
        /// The service's node; empty for the agent's own.
        node: String,
        /// The service ID; empty to alias the node itself.
        service: String,
    },
    /// A local systemd unit.
    OsService {
        /// The unit's name.
        name: String,
    },
}

impl CheckKind {
    /// Returns Consul's name for this kind, as shown in a check's `Type` field.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Ttl { .. } => "ttl",
            Self::Http { .. } => "http",
            Self::Tcp { .. } => "tcp",
            Self::Udp { .. } => "udp",
            Self::Grpc { .. } => "grpc",
            Self::H2Ping { .. } => "h2ping",
            Self::Script { .. } => "script",
            Self::Docker { .. } => "docker",
            Self::Alias { .. } => "alias",
            Self::OsService { .. } => "os_service",
        }
    }

    /// Whether the check runs a user-supplied command on this machine.
    pub fn runs_command(&self) -> bool {
        matches!(self, Self::Script { .. } | Self::Docker { .. })
    }

    /// Returns the aliased service ID if this is an alias check on the local node.
    pub fn own_alias(&self) -> Option<&str> {
        match self {
            Self::Alias { node, service } if node.is_empty() => Some(service),
            _ => None,
        }
    }

    /// Whether the agent's check runner produces the result. TTL checks and local aliases are updated by
    /// other means.
    pub fn is_probed(&self) -> bool {
        !matches!(self, Self::Ttl { .. }) && self.own_alias().is_none()
    }
}

/// A valid check definition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckDefinition {
    pub kind: CheckKind,
    /// Time between runs, at least 1 s; zero for kinds that are not run periodically.
    pub interval: Duration,
    /// Timeout of one run; `None` uses the default (10 s, or 30 s for commands).
    pub timeout: Option<Duration>,
    /// Consecutive successes before the check becomes passing; 0 means immediately.
    pub success_before_passing: u32,
    /// Consecutive failures before the check becomes warning.
    pub failures_before_warning: u32,
    /// Consecutive failures before the check becomes critical.
    pub failures_before_critical: u32,
    /// Deregister the service once the check has been critical for this long (at least 1 minute).
    pub deregister_critical_service_after: Option<Duration>,
    /// Maximum output size in bytes. The agent's limit applies if it is lower.
    pub output_max_size: Option<usize>,
}

impl CheckDefinition {
    /// Returns the effective output limit. A check cannot exceed the agent's limit, because every agent keeps
    /// all outputs in memory.
    pub fn output_max(&self, of_agent: usize) -> usize {
        self.output_max_size.map_or(of_agent, |own| own.min(of_agent))
    }
}
