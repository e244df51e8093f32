//! The validated definition of a health check.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// How a probe uses TLS.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeTls {
    /// The name that the server's certificate must have; empty for the host that is asked.
    pub server_name: String,
    /// Do not verify certificates.
    pub skip_verify: bool,
}

/// The kind of a check, with its settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckKind {
    /// A client reports the status, and must repeat that within the time to live.
    Ttl {
        /// Time until the check becomes critical without a new report.
        ttl: Duration,
    },
    /// An HTTP request. 2xx means passing, 429 warning, and all else critical.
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
        /// Also a TLS handshake.
        #[serde(default)]
        tls: Option<ProbeTls>,
    },
    /// An empty datagram. Critical only if the port is closed.
    Udp {
        /// `host:port`.
        address: String,
    },
    /// A question of the gRPC health checking protocol.
    Grpc {
        /// `host:port` for the whole server, or `host:port/service`.
        target: String,
        /// Without it in clear text.
        tls: Option<ProbeTls>,
    },
    /// A ping of HTTP/2.
    H2Ping {
        /// `host:port`.
        address: String,
        /// Without it in clear text.
        tls: Option<ProbeTls>,
    },
    /// A command on this machine. Exit code 0 means passing, 1 warning, and all else critical.
    Script {
        /// The program and its arguments.
        args: Vec<String>,
    },
    /// The same in a container.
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
        /// Id of the service; empty for the node alone.
        service: String,
    },
    /// A unit of this machine's systemd.
    OsService {
        /// The unit's name.
        name: String,
    },
}

impl CheckKind {
    /// Consul's name of the kind, for `Type`.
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

    /// Whether whoever registers the check chooses a command that this machine runs.
    pub fn runs_command(&self) -> bool {
        matches!(self, Self::Script { .. } | Self::Docker { .. })
    }

    /// The service of the agent's own node whose health this is.
    pub fn own_alias(&self) -> Option<&str> {
        match self {
            Self::Alias { node, service } if node.is_empty() => Some(service),
            _ => None,
        }
    }

    /// Whether the agent has to look for the result. The others follow from reports and from other checks.
    pub fn is_probed(&self) -> bool {
        !matches!(self, Self::Ttl { .. }) && self.own_alias().is_none()
    }
}

/// A valid check definition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckDefinition {
    /// Its kind.
    pub kind: CheckKind,
    /// Time between two runs, at least 1 s; zero where nothing runs.
    pub interval: Duration,
    /// Longest time of one run; `None` is the kind's default (10 s, for commands 30 s).
    pub timeout: Option<Duration>,
    /// Successes in a row until it passes; 0 means at once.
    pub success_before_passing: u32,
    /// Failures in a row until it warns.
    pub failures_before_warning: u32,
    /// Failures in a row until it is critical.
    pub failures_before_critical: u32,
    /// Remove the service after the check has been critical for this time, at least 1 minute.
    pub deregister_critical_service_after: Option<Duration>,
    /// Largest output in bytes, if the agent's limit is not lower.
    pub output_max_size: Option<usize>,
}

impl CheckDefinition {
    /// Most bytes of output to keep at an agent that keeps this many at most: all outputs are in the memory of every agent.
    pub fn output_max(&self, of_agent: usize) -> usize {
        self.output_max_size.map_or(of_agent, |own| own.min(of_agent))
    }
}
