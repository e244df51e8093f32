//! The permission that a route needs.

use corediscover_agent_core::acl::{Caller, Denied};
use corediscover_catalog::acl::{Access, Resource};

/// The permission that a route needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Permission {
    /// No permission is needed, because no rule protects anything in the request or response. The token is
    /// not resolved.
    Anyone,
    /// Any caller may use the route. The response is built from the part of the catalog that the caller may
    /// read.
    Visible,
    /// The handler checks the permission for each item in the request and the response.
    PerItem,
    /// `acl = "read"`
    AclRead,
    /// `acl = "write"`
    AclWrite,
    /// `agent = "read"` for this node
    AgentRead,
    /// `agent = "write"` for this node
    AgentWrite,
    /// `event = "write"` for the event in the path
    EventWrite,
    /// `key = "write"` for the key in the path
    KeyWrite,
    /// `keyring = "read"`
    KeyringRead,
    /// `keyring = "write"`
    KeyringWrite,
    /// `node = "write"` for this node
    NodeWrite,
    /// `operator = "read"`
    OperatorRead,
    /// `operator = "write"`
    OperatorWrite,
}

impl Permission {
    /// Rejects a caller who lacks this permission. `node` is this agent's node, and `parameter` is the path
    /// parameter.
    pub(crate) fn check(self, caller: &Caller, node: &str, parameter: &str) -> Result<(), Denied> {
        let (resource, access) = match self {
            Self::Anyone | Self::Visible | Self::PerItem => return Ok(()),
            Self::AclRead => (Resource::Acl, Access::Read),
            Self::AclWrite => (Resource::Acl, Access::Write),
            Self::AgentRead => (Resource::Agent(node), Access::Read),
            Self::AgentWrite => (Resource::Agent(node), Access::Write),
            Self::EventWrite => (Resource::Event(parameter), Access::Write),
            Self::KeyWrite => (Resource::Key(parameter), Access::Write),
            Self::KeyringRead => (Resource::Keyring, Access::Read),
            Self::KeyringWrite => (Resource::Keyring, Access::Write),
            Self::NodeWrite => (Resource::Node(node), Access::Write),
            Self::OperatorRead => (Resource::Operator, Access::Read),
            Self::OperatorWrite => (Resource::Operator, Access::Write),
        };
        caller.check(resource, access)
    }
}
