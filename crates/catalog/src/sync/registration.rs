//! Services and checks as registered with an agent: over HTTP, in configuration files, or from its data
//! directory.

use corediscover_base::secret::Secret;
use serde::{Deserialize, Serialize};

use crate::health::CheckDefinition;
use crate::state::{Service, Status};

/// A service to register, already validated.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ServiceRegistration {
    /// The service; its indexes are ignored.
    pub service: Service,
    /// Its checks. Their `service_id` is the id of this service.
    pub checks: Vec<CheckRegistration>,
    /// Whether checks of the service that are not listed are removed.
    pub replace_existing_checks: bool,
    /// The ACL token for writing it to the catalog; if empty, one of the agent's tokens is used.
    #[serde(default, skip_serializing_if = "Secret::is_empty")]
    pub token: Secret,
}

/// A check to register, already validated.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CheckRegistration {
    /// The check's id, unique on the node.
    pub check_id: String,
    pub name: String,
    /// Human-readable notes.
    pub notes: String,
    /// Id of the service instance that it belongs to, or empty.
    pub service_id: String,
    /// The initial status. With `None`, a new check starts as critical, and an existing check keeps its status.
    pub status: Option<Status>,
    /// How the check runs.
    pub definition: CheckDefinition,
    /// The ACL token for writing it to the catalog; if empty, the service's token or one of the agent's is
    /// used.
    #[serde(default, skip_serializing_if = "Secret::is_empty")]
    pub token: Secret,
}
