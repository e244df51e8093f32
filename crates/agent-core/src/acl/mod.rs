//! ACL enforcement in the agent. The HTTP API, DNS and anti-entropy sync all authorize through this module.
//!
//! An agent enforces the cluster's policy, or its own configuration where that is stricter.
//!
//! Servers resolve a request's token from their own catalog. Clients query a server and cache the result until
//! their replica reports a change to the token. While no server is reachable, they use cached results
//! according to `acl.down_policy`.

mod audit;
mod caller;
mod cluster_policy;
mod dns;
mod federated;
mod known;
mod machine_files;
mod machine_tokens;
mod policy_file;
mod readable;
mod resolve;
mod revocation;
mod security;
mod store;
mod table_rows;
#[cfg(test)]
mod tests;
mod tokens;
mod upkeep;

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{Enforcement, Level, Settings};
use corediscover_catalog::state::tables::acl::{AclEnforcement, AclSecurity};
use corediscover_host::runtime;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use self::audit::AuditLog;
pub use self::audit::{Auditor, Peer, RequestSource};
pub use self::caller::{Caller, Denied};
use self::cluster_policy::State;
pub use self::dns::{DnsFilter, DnsView};
pub use self::federated::{PrimaryDatacenter, or_anonymous};
use self::known::{Cache, ResolvedToken};
pub use self::machine_tokens::MachineTokenTask;
pub use self::policy_file::PolicyFile;
use self::policy_file::Remembered;
pub use self::readable::{Readable, Reading, Subject};
use self::security::LocalTokens;
use self::store::Store;
pub use self::store::persist_tokens;
pub use self::table_rows::TableRows;
use self::tokens::OwnTokens;
pub use self::tokens::TokenKind;
use crate::cluster::{Consensus, Replica};

/// An agent's ACL state. Cheap to clone. The default value has ACLs disabled and allows everything.
#[derive(Clone, Default)]
pub struct Acl(Option<Arc<Inner>>);

/// Inputs for creating an [`Acl`].
pub struct Setup {
    /// The ACL configuration.
    pub settings: Settings,
    /// Whether tokens set through the API are persisted in the data directory.
    pub keeps_tokens: bool,
    pub data_dir: Option<PathBuf>,
    pub node: String,
    pub datacenter: String,
    /// The agent's replica of the catalog.
    pub replica: Arc<Replica>,
    /// Used to query servers.
    pub consensus: Arc<dyn Consensus>,
}

struct Inner {
    settings: Settings,
    node: String,
    datacenter: String,
    replica: Arc<Replica>,
    consensus: Arc<dyn Consensus>,
    tokens: OwnTokens,
    tokens_changed: Notify,
    security: LocalTokens,
    /// Notifies waiting requests when one of the agent's tokens is replaced.
    token_replaced: watch::Sender<()>,
    audit: Arc<AuditLog>,
    store: Store,
    known: Mutex<Cache>,
    state: watch::Sender<State>,
    dns: Arc<DnsFilter>,
    primary: std::sync::OnceLock<Box<dyn PrimaryDatacenter>>,
}

impl Inner {
    fn state(&self) -> State {
        *self.state.borrow()
    }
}

impl Acl {
    /// Creates ACL state from the agent's own configuration, ignoring the cluster's policy.
    ///
    /// # Errors
    /// If the file with the agent's tokens cannot be read.
    pub fn new(setup: Setup) -> anyhow::Result<Self> {
        if setup.settings.enabled || setup.settings.secure {
            Self::under(setup, Remembered { policy: Some(Enforcement::default()), ..Remembered::default() })
        } else {
            Ok(Self::default())
        }
    }

    /// Creates ACL state for a cluster member. [`Acl::follow_cluster_policy`] keeps it up to date.
    ///
    /// # Errors
    /// Same as [`Acl::new`].
    pub fn of_member(setup: Setup, file: &PolicyFile) -> anyhow::Result<Self> {
        Self::under(setup, file.at_start)
    }

    fn under(setup: Setup, remembered: Remembered) -> anyhow::Result<Self> {
        let Setup { settings, keeps_tokens, data_dir, node, datacenter, replica, consensus } = setup;
        let (store, stored) = Store::open(data_dir.as_deref(), keeps_tokens)?;
        let mut known = Cache::default();
        for (secret, identity) in stored.identities {
            known.insert(secret, Arc::new(ResolvedToken::unconfirmed(secret, identity)));
        }
        let state = State {
            own: Enforcement::of(&settings),
            cluster: replica
                .load()
                .table::<AclEnforcement>()
                .policy
                .stricter(remembered.policy.unwrap_or_default()),
            is_known: remembered.policy.is_some(),
            is_secure: settings.secure,
            cluster_mode: replica.load().table::<AclSecurity>().mode.max(remembered.mode),
            has_unchecked_registrations: remembered.has_unchecked_registrations
                || (remembered.policy.is_none() && !settings.secure),
        };
        let acl = Inner {
            tokens: OwnTokens::new(&settings.tokens, stored.tokens),
            dns: Arc::new(DnsFilter::new(replica.clone())),
            settings,
            node,
            datacenter,
            replica,
            consensus,
            tokens_changed: Notify::new(),
            security: LocalTokens::new(),
            token_replaced: watch::Sender::new(()),
            store,
            known: Mutex::new(known),
            audit: Arc::default(),
            primary: std::sync::OnceLock::new(),
            state: watch::Sender::new(state),
        };
        acl.set_dns_without_server(state);
        Ok(Self(Some(Arc::new(acl))))
    }

    /// Whether the configuration or the cluster's policy enables ACLs.
    pub fn is_in_force(&self) -> bool {
        self.enforced().is_on()
    }

    /// Whether a request needs a rule that allows it.
    pub fn denies_by_default(&self) -> bool {
        self.enforced().level == Level::Deny
    }

    /// Whether listing KV keys requires the `list` permission.
    pub fn has_key_list_policy(&self) -> bool {
        self.enforced().key_list_policy
    }

    /// Resolves a request's token. An empty token selects the agent's default token.
    ///
    /// # Errors
    /// If the token does not exist, or no server is reachable to resolve it.
    pub async fn caller(&self, secret: Secret) -> Result<Caller, Denied> {
        match self.in_force() {
            None => Ok(Caller::anybody(secret)),
            Some(acl) if acl.only_audits() => Box::pin(acl.tolerant_caller(secret)).await,
            Some(acl) if secret.is_empty() => acl.own(TokenKind::Default).await,
            Some(acl) => Ok(Caller::new(secret.clone(), acl.identify(&secret).await?)),
        }
    }

    /// Resolves the agent's own token of this kind, for operations that the agent initiates.
    ///
    /// # Errors
    /// Same as [`Acl::caller`].
    pub async fn own(&self, kind: TokenKind) -> Result<Caller, Denied> {
        match self.in_force() {
            None => Ok(Caller::anybody(Secret::default())),
            Some(acl) => acl.own(kind).await,
        }
    }

    /// The secret with which the agent acts for its node; empty if it has none.
    pub fn agent_token(&self) -> Secret {
        self.0.as_ref().map_or_default(|acl| acl.tokens.first_of(&[TokenKind::Agent, TokenKind::Default]))
    }

    /// The secret of the management token that this agent creates whenever it is the leader and the token is missing.
    pub fn initial_management(&self) -> Option<&Secret> {
        let settings = &self.0.as_ref()?.settings;
        settings.tokens.initial_management.as_ref().filter(|_| settings.enabled || settings.secure)
    }

    /// Replaces one of the agent's tokens.
    ///
    /// # Errors
    /// If the token cannot be written to the data directory. It then applies only until the agent restarts.
    pub async fn set_token(&self, kind: TokenKind, token: Secret) -> anyhow::Result<()> {
        let Some(acl) = self.0.clone() else { return Ok(()) };
        acl.tokens.set(kind, token.clone());
        acl.tokens_changed.notify_one();
        acl.token_replaced.send_replace(());
        let kept = runtime::spawn_blocking(move || acl.store.keep_token(kind, token));
        kept.await.context("the write was interrupted")?
    }

    /// The part of the catalog that DNS serves; `None` for the default value, which never enforces ACLs.
    pub fn dns(&self) -> Option<Arc<DnsFilter>> {
        self.0.as_ref().map(|acl| acl.dns.clone())
    }

    fn in_force(&self) -> Option<&Inner> {
        self.0.as_deref().filter(|_| self.is_in_force())
    }

    fn enforced(&self) -> Enforcement {
        self.0.as_ref().map_or_default(|acl| acl.state().enforced())
    }
}
