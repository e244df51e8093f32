//! Describes the content of a Consul snapshot, and the parts of it that are not imported.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

/// The findings of a conversion. It contains no secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// The records by the name of their type.
    pub records: BTreeMap<String, RecordStats>,
    pub left_out: Vec<LeftOut>,
    /// The ids of the policies and roles that are left out, and the accessor ids of such tokens, in lower case.
    pub left_out_ids: BTreeSet<String>,
    pub locks: Vec<Lock>,
    /// Whether a token other than the anonymous one is imported.
    pub has_tokens: bool,
    /// Empty if no node in the snapshot names its datacenter.
    pub datacenter: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RecordStats {
    pub count: usize,
    pub bytes: usize,
}

/// An item that is not imported.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct LeftOut {
    /// The name of its record type.
    #[serde(rename = "Type")]
    pub kind: String,
    pub reason: String,
    /// Empty if the item has no name.
    pub name: String,
}

impl LeftOut {
    /// The kind of item in the words of Consul's documentation, which does not use the names of record types.
    pub fn title(&self) -> &str {
        match self.kind.as_str() {
            "Register" => "Node, service or check",
            "KVS" => "KV entry",
            "ACL" => "Legacy token",
            "ACLToken" => "Token",
            "ACLPolicy" => "Policy",
            "ACLRole" => "Role",
            "ACLAuthMethod" => "Auth method",
            "ACLBindingRule" => "Binding rule",
            "PreparedQuery" => "Prepared query",
            "ConfigEntry" => "Config entry",
            "Autopilot" => "Autopilot configuration",
            "ConnectCA" => "CA certificate",
            "ServiceVirtualIP" => "Virtual IP address",
            "PeeringTrustBundle" => "Peering trust bundle",
            "PeeringSecret" => "Peering secret",
            other => other,
        }
    }

    /// Whether items of this kind come and go in normal operation.
    pub fn is_transient(&self) -> bool {
        matches!(self.kind.as_str(), "Session" | "Register")
    }
}

/// A KV entry that a session has locked. The lock is not imported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Lock {
    pub key: String,
    /// The session's name.
    pub session: String,
    pub node: String,
}
