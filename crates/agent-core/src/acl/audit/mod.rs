//! Security mode `audit`. A request's [`Caller`] carries an [`Auditor`] with the permissions that it would have in
//! mode `on`, and each check that only those permissions fail is recorded.
//!
//! - A listing of which nothing would be readable is recorded even while it has no rows.
//! - Blocking queries return early when the audit begins, so that their next request is recorded.
//! - If the cluster had no ACLs before, a token that does not exist keeps working until the mode is `on`.
//! - A request whose token cannot be resolved, because no server is reachable, is not recorded.

mod log;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use corediscover_base::secret::Secret;
use corediscover_catalog::acl::audit::{AuditReport, UNKNOWN_TOKEN};
use corediscover_catalog::acl::{Access, DefaultPolicy, Identity, Permissions, Resource, SecurityMode};
use corediscover_host::socket_owner;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

pub(super) use self::log::AuditLog;
use self::log::{Client, Entry, RequestKind};
use super::caller::permission_and_name;
use super::known::ResolvedToken;
use super::resolve::RESPONSE_TIMEOUT;
use super::{Acl, Caller, Denied, Inner, TokenKind};

const USER_AGENT_BYTES_MAX: usize = 128;

/// The other end of an API connection.
#[derive(Debug, Clone, Copy)]
pub enum Peer {
    Tcp {
        client: SocketAddr,
        listener: Option<SocketAddr>,
    },
    Unix {
        uid: Option<u32>,
    },
    /// A watch in the agent's configuration.
    Agent,
    OtherDatacenter,
}

impl Peer {
    /// The UID of the client's socket; `None` if it is unknown, or the socket is on another machine or in a container.
    pub fn local_user(self) -> Option<u32> {
        self.identify().1
    }

    fn identify(self) -> Client {
        match self {
            Self::Tcp { client, listener } => {
                let uid = listener.and_then(|listener| {
                    // A connection to one of the machine's addresses normally comes from that address.
                    let ip = if listener.ip().is_unspecified() { client.ip() } else { listener.ip() };
                    socket_owner::of_client(client, SocketAddr::new(ip, listener.port()))
                });
                (client.ip().to_canonical().to_string(), uid)
            }
            Self::Unix { uid } => ("unix".to_owned(), uid),
            Self::Agent => ("agent".to_owned(), None),
            Self::OtherDatacenter => ("another datacenter".to_owned(), None),
        }
    }
}

/// The facts about a request that help an operator to find its program.
pub struct RequestSource<'a> {
    pub method: &'static str,
    pub route: &'static str,
    pub peer: Peer,
    pub user_agent: &'a [u8],
}

/// Records the permissions that one request would lack in mode `on`.
pub struct Auditor {
    log: Arc<AuditLog>,
    cleared: watch::Receiver<()>,
    method: &'static str,
    route: &'static str,
    peer: Peer,
    user_agent: String,
    accessor_id: String,
    current: Permissions,
    /// The permissions in mode `on`.
    pub strict: Permissions,
    /// The entry of each missing permission, so that the request is counted once.
    entries: Mutex<BTreeMap<String, Option<Arc<Mutex<Entry>>>>>,
}

impl Auditor {
    /// Records an access that is allowed now, but not in mode `on`.
    pub fn note(&self, resource: Resource<'_>, access: Access) {
        if !self.strict.allows(resource, access) && self.current.allows(resource, access) {
            self.record(resource, access);
        }
    }

    /// Records a missing permission that only mode `on` checks.
    pub fn note_requirement(&self, resource: Resource<'_>, access: Access) {
        if !self.strict.allows(resource, access) {
            self.record(resource, access);
        }
    }

    /// Records a read of all names that begin with the resource's name, none of which is readable in mode `on`.
    pub fn note_listing(&self, prefix: Resource<'_>) {
        if self.current.allows(prefix, Access::Read) {
            let (permission, name) = permission_and_name(prefix, Access::Read);
            self.add(permission, name, true);
        }
    }

    /// Records a missing permission without checking it.
    pub fn record(&self, resource: Resource<'_>, access: Access) {
        let (permission, name) = permission_and_name(resource, access);
        self.add(permission, name, matches!(resource, Resource::KeyPrefix(_)));
    }

    /// Records a token that does not exist, unless the request is already listed.
    pub fn note_unknown_token(&self) {
        if self.accessor_id == UNKNOWN_TOKEN && self.entries.lock().is_empty() {
            self.add(String::new(), "", false);
        }
    }

    fn add(&self, permission: String, name: &str, is_prefix: bool) {
        let mut entries = self.entries.lock();
        let entry = entries.entry(permission).or_insert_with_key(|permission| {
            let kind = RequestKind {
                user_agent: self.user_agent.clone(),
                accessor_id: self.accessor_id.clone(),
                route: self.route,
                method: self.method,
                permission: permission.clone(),
            };
            self.log.count(self.peer.identify(), kind)
        });
        if let Some(entry) = entry {
            entry.lock().add_name(name, is_prefix);
        }
    }

    /// Completes when the list was cleared while it had an entry for this request.
    pub(crate) async fn forgotten(&self) {
        let mut cleared = self.cleared.clone();
        while cleared.changed().await.is_ok() && self.entries.lock().is_empty() {}
    }
}

impl Acl {
    /// In mode `audit`, gives the caller an [`Auditor`].
    pub fn audited<'a>(&self, caller: Caller, source: impl FnOnce() -> RequestSource<'a>) -> Caller {
        let (Some(identity), Some(acl)) = (caller.identity(), &self.0) else { return caller };
        // The accessor id is empty if the route needs no token, or if no server could resolve the token.
        if identity.accessor_id.is_empty() || acl.state().mode() != SecurityMode::Audit {
            return caller;
        }
        let RequestSource { method, route, peer, user_agent } = source();
        let current = identity.permissions.clone();
        let is_watch = matches!(peer, Peer::Agent) && *caller.secret() == self.watch_token();
        let is_trusted = is_watch && acl.tokens.of(TokenKind::Default).is_empty();
        let strict = if is_trusted || current.is_under(DefaultPolicy::Deny) {
            current.clone()
        } else if is_watch || ["", Secret::ANONYMOUS].contains(&caller.secret().expose()) {
            current.with_discovery()
        } else {
            current.with_default(DefaultPolicy::Deny)
        };
        let auditor = Auditor {
            log: acl.audit.clone(),
            cleared: acl.audit.cleared.subscribe(),
            method,
            route,
            peer,
            user_agent: String::from_utf8_lossy(&user_agent[..user_agent.len().min(USER_AGENT_BYTES_MAX)])
                .into_owned(),
            accessor_id: identity.accessor_id.clone(),
            strict,
            current,
            entries: Mutex::default(),
        };
        caller.with_auditor(auditor)
    }

    pub fn audit_report(&self) -> AuditReport {
        self.0.as_ref().map_or_else(|| AuditLog::default().report(), |acl| acl.audit.report())
    }

    pub fn clear_audit(&self) {
        if let Some(acl) = &self.0 {
            acl.audit.clear();
        }
    }
}

impl Inner {
    /// Whether ACLs are enabled only because of the audit.
    pub(super) fn only_audits(&self) -> bool {
        let state = self.state();
        state.mode() == SecurityMode::Audit && !state.configured().is_on()
    }

    /// Without ACLs, any token worked and needed no server. To keep it that way, a token that cannot be resolved
    /// gets the default policy, which anyone has without a token.
    pub(super) async fn tolerant_caller(&self, secret: Secret) -> Result<Caller, Denied> {
        let resolving = async {
            if secret.is_empty() {
                self.own(TokenKind::Default).await
            } else {
                self.identify(&secret).await.map(|known| Caller::new(secret.clone(), known))
            }
        };
        let wait = if self.consensus.freshness().known_leader { Duration::MAX } else { 2 * RESPONSE_TIMEOUT };
        let resolved = timeout(wait, resolving).await.unwrap_or(Err(Denied::NoServer));
        match resolved {
            // The mode may have become `on` during the wait.
            Err(denied) if self.only_audits() => {
                let identity = Identity {
                    accessor_id: if denied == Denied::NotFound {
                        UNKNOWN_TOKEN.to_owned()
                    } else {
                        String::new()
                    },
                    description: String::new(),
                    permissions: Permissions::of([], DefaultPolicy::Allow),
                    expires_at: None,
                };
                Ok(Caller::new(secret, Arc::new(ResolvedToken::remembered(identity))))
            }
            resolved => resolved,
        }
    }
}
