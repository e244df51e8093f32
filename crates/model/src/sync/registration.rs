//! Services and checks as they are registered at an agent: over HTTP, in configuration files, or from its own disk.

use serde::{Deserialize, Serialize};

use crate::acl::Secret;
use crate::catalog::{Service, Status};
use crate::health::CheckDefinition;

/// A service to register, already validated.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ServiceRegistration {
    /// The service; its indexes are ignored.
    pub service: Service,
    /// Its checks. Their `service_id` is the id of this service.
    pub checks: Vec<CheckRegistration>,
    /// Whether checks of the service that are not listed are removed.
    pub replace_existing_checks: bool,
    /// The ACL token with which it is written to the catalog; if empty, one of the agent's.
    #[serde(default, skip_serializing_if = "Secret::is_empty")]
    pub token: Secret,
}

/// A check to register, already validated.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CheckRegistration {
    /// Unique on the node.
    pub check_id: String,
    /// Its name.
    pub name: String,
    /// Notes for people.
    pub notes: String,
    /// Id of the service instance that it belongs to, or empty.
    pub service_id: String,
    /// Status to begin with. With `None`, a new check begins as critical, and a known check keeps its status.
    pub status: Option<Status>,
    /// How it is checked.
    pub definition: CheckDefinition,
    /// The ACL token with which it is written to the catalog; if empty, that of its service, or one of the agent's.
    #[serde(default, skip_serializing_if = "Secret::is_empty")]
    pub token: Secret,
}
