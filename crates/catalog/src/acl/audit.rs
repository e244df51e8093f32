//! The body of `GET /v1/agent/audit`: the requests that security mode `on` would refuse or filter.

use serde::{Deserialize, Serialize};

use super::ANONYMOUS;

/// The accessor id that is reported for a token that does not exist.
pub const UNKNOWN_TOKEN: &str = "unknown";

/// The audit of one agent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AuditReport {
    /// When the audit began or was last cleared, in RFC 3339 format.
    pub since: String,
    /// The number of requests that are missing because the list was full.
    pub dropped: u64,
    pub requests: Vec<AuditedRequest>,
}

/// Requests of one program to one route that lack the same permission.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AuditedRequest {
    pub method: String,
    /// The path pattern, such as `/v1/kv/*`. The path itself may contain a secret.
    pub route: String,
    /// The client's IP address, `unix` for a Unix socket, or `agent` for the agent's own work.
    pub source: String,
    /// The user who owns the client's socket; empty unless the client is on the agent's machine.
    pub user: String,
    pub user_agent: String,
    /// The token's accessor id, or [`UNKNOWN_TOKEN`].
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    /// Such as `key:write`; empty if the only problem is that the token does not exist.
    pub permission: String,
    /// The resource's name. A final `*` stands for several names with this prefix.
    pub name: String,
    pub count: u64,
    /// In RFC 3339 format.
    pub last_seen: String,
}

impl AuditedRequest {
    /// The headings of [`AuditedRequest::cells`].
    pub const COLUMNS: [&str; 8] =
        ["Source", "User", "Program", "Token", "Request", "Needs", "Count", "Last seen"];

    /// A table row. Clients choose some of the values, so control characters are escaped.
    pub fn cells(&self) -> [String; 8] {
        let token = if self.accessor_id == ANONYMOUS { "none" } else { &self.accessor_id };
        let escaped =
            |cell: &str| if cell.is_empty() { "-".to_owned() } else { cell.escape_debug().to_string() };
        [
            escaped(&self.source),
            escaped(&self.user),
            escaped(&self.user_agent),
            escaped(token),
            escaped(format!("{} {}", self.method, self.route).trim()),
            self.needs(),
            self.count.to_string(),
            escaped(&self.last_seen),
        ]
    }

    /// Describes the missing permission, such as `key:write on "app/leader"`.
    pub fn needs(&self) -> String {
        match (self.permission.as_str(), self.name.as_str()) {
            ("", _) => "a token that exists".to_owned(),
            (permission, "") => permission.escape_debug().to_string(),
            (permission, name) => format!("{} on {name:?}", permission.escape_debug()),
        }
    }
}
