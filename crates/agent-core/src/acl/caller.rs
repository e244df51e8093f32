//! The authenticated caller of a request, and the errors for denied requests.

use std::fmt;
use std::sync::Arc;

use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{ANONYMOUS, Access, Identity, Permissions, Resource};
use corediscover_catalog::state::{Catalog, Command, Extent, Visible};

use super::audit::Auditor;
use super::known::ResolvedToken;
use super::readable::{Reading, Subject};
use crate::cluster::Replica;

/// The caller of a request. The default value has no permissions.
#[derive(Clone)]
pub struct Caller {
    /// The token in the request.
    secret: Secret,
    /// `None` if ACLs are disabled, which allows everything.
    known: Option<Arc<ResolvedToken>>,
    /// Present only in security mode `audit`.
    auditor: Option<Arc<Auditor>>,
}

impl Default for Caller {
    fn default() -> Self {
        Self { secret: Secret::default(), known: Some(Arc::new(ResolvedToken::nobody())), auditor: None }
    }
}

impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.known.as_ref().map(|known| known.identity.accessor_id.as_str());
        f.debug_tuple("Caller").field(&name).finish()
    }
}

impl Caller {
    /// A caller with all permissions, for use when ACLs are disabled.
    pub fn anybody(secret: Secret) -> Self {
        Self { secret, known: None, auditor: None }
    }

    pub(super) fn new(secret: Secret, known: Arc<ResolvedToken>) -> Self {
        Self { secret, known: Some(known), auditor: None }
    }

    pub(super) fn with_auditor(self, auditor: Auditor) -> Self {
        Self { auditor: Some(Arc::new(auditor)), ..self }
    }

    /// The same caller, for repeating a check that the audit has already recorded.
    #[must_use]
    pub fn without_auditor(&self) -> Self {
        Self { auditor: None, ..self.clone() }
    }

    pub fn auditor(&self) -> Option<&Auditor> {
        self.auditor.as_deref()
    }

    /// During an audit, records this access if security mode `on` would deny it.
    pub fn audit(&self, resource: Resource<'_>, access: Access) {
        if let Some(auditor) = &self.auditor {
            auditor.note(resource, access);
        }
    }

    /// Whether ACLs are enforced, so that results may have to be filtered.
    pub fn is_restricted(&self) -> bool {
        self.known.is_some()
    }

    /// The caller's permissions; `None` if ACLs are disabled.
    pub fn permissions(&self) -> Option<&Permissions> {
        self.known.as_ref().map(|known| &known.identity.permissions)
    }

    /// The caller's resolved token; `None` if ACLs are disabled.
    pub fn identity(&self) -> Option<&Identity> {
        self.known.as_ref().map(|known| &known.identity)
    }

    pub(super) fn token(&self) -> Option<&ResolvedToken> {
        self.known.as_deref()
    }

    /// The index at which this agent last saw the caller's permissions change; 0 if it never did.
    pub fn changed_at(&self) -> u64 {
        self.token().map_or(0, |token| token.origin.changed_at)
    }

    /// The token in the request; empty if it has none.
    pub fn secret(&self) -> &Secret {
        &self.secret
    }

    /// Whether the caller has this access to a resource.
    pub fn allows(&self, resource: Resource<'_>, access: Access) -> bool {
        self.known.as_ref().is_none_or(|known| known.identity.permissions.allows(resource, access))
    }

    /// Like [`Caller::allows`], but returns the reason for a denial, and is audited.
    ///
    /// # Errors
    /// If access is denied.
    pub fn check(&self, resource: Resource<'_>, access: Access) -> Result<(), Denied> {
        self.audit(resource, access);
        match &self.known {
            Some(known) if !known.identity.permissions.allows(resource, access) => {
                Err(Denied::lacks(&known.identity, resource, access))
            }
            _ => Ok(()),
        }
    }

    /// Like [`Caller::check`], for a resource whose name comes from stored data instead of the request. The
    /// reason contains the name only if the caller may read the resource.
    ///
    /// # Errors
    /// If access is denied.
    pub fn check_stored(&self, resource: Resource<'_>, access: Access) -> Result<(), Denied> {
        self.check(resource, access).map_err(|denied| match denied {
            Denied::Lacks(lack) if !self.allows(resource, Access::Read) => {
                Denied::Lacks(Lack { name: String::new(), ..lack })
            }
            denied => denied,
        })
    }

    /// Ties a command to the `catalog` in which it was authorized; see [`Catalog::guard`].
    ///
    /// A caller with `acl` write can grant itself any permission, and is exempt. Other tokens could otherwise make an
    /// operator's write fail by changing its target continually.
    pub fn guard(&self, catalog: &Catalog, command: Command) -> Command {
        if self.allows(Resource::Acl, Access::Write) { command } else { catalog.guard(command) }
    }

    /// Reads one subject of the current catalog. `index` returns the subject's index in the unfiltered catalog.
    /// `client_index` is the index of a blocking query, or 0.
    pub fn read(
        &self,
        replica: &Replica,
        subject: &Subject,
        client_index: u64,
        index: impl Fn(&Catalog) -> u64,
    ) -> Reading {
        match &self.known {
            Some(known) => {
                // This agent returned that index itself, when the permissions changed.
                let client_index = if client_index == self.changed_at() { 0 } else { client_index };
                known.sights.stamps.read(replica, &known.identity.permissions, subject, client_index, index)
            }
            None => Reading::in_full(replica, None, subject, index),
        }
    }

    /// Returns the current catalog, filtered by the caller's permissions. This may visit every row.
    pub fn look(&self, replica: &Replica, extent: Extent) -> Visible {
        match &self.known {
            Some(known) => Visible::new(replica.snapshot(), &known.identity.permissions, extent),
            None => Visible::all(replica.snapshot()),
        }
    }
}

/// The reason a request is denied. The messages follow Consul's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The token does not exist.
    #[error("ACL not found")]
    NotFound,
    /// The token does not exist, and the cluster has never had a management token.
    #[error(
        "ACL system must be bootstrapped before making any requests that require authorization: ACL not found"
    )]
    NotBootstrapped,
    /// No server is reachable to resolve the token. `doctor` matches on "no server answers".
    #[error("Permission denied: no server answers, and this agent has not cached the token")]
    NoServer,
    /// A new member has not learned the cluster's ACL policy yet. Consul clients retry on "No cluster leader".
    #[error(
        "No cluster leader: this agent has not reached a leader yet, so it does not know the cluster's ACL \
         policy. See `journalctl -u corediscover-agent` for why it has not joined"
    )]
    PolicyUnknown,
    /// The token lacks a permission.
    #[error("Permission denied: {0}")]
    Lacks(Lack),
}

/// A permission that a token does not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lack {
    accessor_id: String,
    /// Such as `key:write`.
    permission: String,
    /// The resource name; empty for unnamed and hidden resources.
    name: String,
    /// Whether the token has the permission for the same name in lowercase.
    allows_lowercase: bool,
}

impl Denied {
    fn lacks(identity: &Identity, resource: Resource<'_>, access: Access) -> Self {
        let (permission, name) = permission_and_name(resource, access);
        let lowercase = name.to_ascii_lowercase();
        let allows_lowercase = match resource {
            Resource::Service(_) => identity.permissions.allows(Resource::Service(&lowercase), access),
            Resource::Node(_) => identity.permissions.allows(Resource::Node(&lowercase), access),
            _ => false,
        };
        let accessor_id = identity.accessor_id.clone();
        Self::Lacks(Lack { accessor_id, permission, name: name.to_owned(), allows_lowercase })
    }
}

impl fmt::Display for Lack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { accessor_id, permission, name, allows_lowercase } = self;
        let is_anonymous = accessor_id == ANONYMOUS;
        if is_anonymous {
            f.write_str("anonymous token")?;
        } else {
            write!(f, "token with AccessorID '{accessor_id}'")?;
        }
        write!(f, " lacks permission '{permission}'")?;
        if !name.is_empty() {
            write!(f, " on {name:?}")?;
            if *allows_lowercase {
                write!(
                    f,
                    ". It has this permission for {:?}, but ACLs are case-sensitive, and identities and binding rules \
                     grant lowercase names. Use the lowercase name, or add a rule for this spelling",
                    name.to_ascii_lowercase()
                )?;
            }
        }
        if is_anonymous {
            f.write_str(". The anonymous token is used implicitly when a request does not specify a token.")?;
        }
        Ok(())
    }
}

/// Returns a permission such as `key:write`, and the resource's name.
pub(super) fn permission_and_name(resource: Resource<'_>, access: Access) -> (String, &str) {
    let (kind, name) = words(resource);
    let access = match access {
        Access::Deny => "deny",
        Access::Read => "read",
        Access::List => "list",
        Access::Write => "write",
    };
    (format!("{kind}:{access}"), name)
}

/// Returns the resource's kind, as spelled in ACL rules, and its name.
fn words(resource: Resource<'_>) -> (&'static str, &str) {
    match resource {
        Resource::Acl => ("acl", ""),
        Resource::Agent(name) => ("agent", name),
        Resource::Event(name) => ("event", name),
        Resource::Key(name) | Resource::KeyPrefix(name) => ("key", name),
        Resource::Keyring => ("keyring", ""),
        Resource::Mesh => ("mesh", ""),
        Resource::Node(name) => ("node", name),
        Resource::Operator => ("operator", ""),
        Resource::Peering => ("peering", ""),
        Resource::Query(name) => ("query", name),
        Resource::Service(name) => ("service", name),
        Resource::Session(name) => ("session", name),
    }
}
