//! Decides who may do what at this agent. The HTTP API, DNS and the synchronisation of services ask here and nowhere else.
//!
//! Servers look into their catalog for the token of a request. Other agents ask a server and keep its answer for a
//! while (`acl.token_ttl`). While no server answers, they use the answers that they have (`acl.down_policy`).

mod caller;
mod dns;
mod known;
mod resolve;
mod store;
#[cfg(test)]
mod tests;
mod tokens;
mod upkeep;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context as _;
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::known::{Cache, Known};
use self::store::Store;
use self::tokens::OwnTokens;
use crate::agent::handle::{Consensus, Replica};
use crate::host::runtime;
use crate::model::acl::{DefaultPolicy, Permissions, Secret, Settings};

pub use caller::{Caller, Denied};
pub use dns::{DnsSight, Seen};
pub use tokens::TokenKind;
pub use upkeep::begun;

/// The ACLs of an agent. Cheap to clone; by default there are none, and everybody may do everything.
#[derive(Clone, Default)]
pub struct Acl(Option<Arc<Inner>>);

/// What the ACLs of an agent need.
pub struct Setup {
    /// Its configuration.
    pub settings: Settings,
    /// Whether tokens that the API gives it are kept in the data directory.
    pub keeps_tokens: bool,
    /// Whether everybody may do everything until the cluster has tokens.
    pub waits: bool,
    /// Its data directory.
    pub data_dir: Option<PathBuf>,
    /// The name of its node.
    pub node: String,
    /// Its datacenter.
    pub datacenter: String,
    /// Its copy of the catalog.
    pub replica: Arc<Replica>,
    /// For questions to servers.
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
    store: Store,
    known: Mutex<Cache>,
    waits: AtomicBool,
    dns: Arc<DnsSight>,
}

impl Acl {
    /// The ACLs that the configuration asks for, if it does.
    ///
    /// # Errors
    /// If the file with the agent's tokens cannot be read.
    pub fn new(setup: Setup) -> anyhow::Result<Self> {
        let Setup { settings, keeps_tokens, waits, data_dir, node, datacenter, replica, consensus } = setup;
        if !settings.enabled {
            return Ok(Self::default());
        }
        let (store, stored) = Store::open(data_dir.as_deref(), keeps_tokens)?;
        let mut known = Cache::default();
        for (secret, identity) in stored.identities {
            known.insert(secret, Arc::new(Known::remembered(identity)));
        }
        let tokens = OwnTokens::new(&settings.tokens, stored.tokens);
        let before = known.get(&tokens.first_of(&upkeep::FOR_DNS).hash());
        let by_default = Permissions::of([], settings.default_policy);
        let dns = DnsSight::new(replica.clone(), before.as_deref(), &by_default, waits);
        Ok(Self(Some(Arc::new(Inner {
            settings,
            node,
            datacenter,
            replica,
            consensus,
            tokens,
            tokens_changed: Notify::new(),
            store,
            known: Mutex::new(known),
            waits: AtomicBool::new(waits),
            dns: Arc::new(dns),
        }))))
    }

    /// Whether the configuration asks for ACLs.
    pub fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// Whether ACLs are enforced. They are not while the agent waits for its cluster to have tokens.
    pub fn is_in_force(&self) -> bool {
        self.in_force().is_some()
    }

    /// Whether a request needs a rule that allows it.
    pub fn denies_by_default(&self) -> bool {
        self.in_force().is_some_and(|acl| acl.settings.default_policy == DefaultPolicy::Deny)
    }

    /// Whether lists of keys need a permission of their own.
    pub fn has_key_list_policy(&self) -> bool {
        self.in_force().is_some_and(|acl| acl.settings.enable_key_list_policy)
    }

    /// Who sends a request with this token; without one, the agent's default token counts.
    ///
    /// # Errors
    /// If nobody has the token, or nobody can say whose it is.
    pub async fn caller(&self, secret: Secret) -> Result<Caller, Denied> {
        match self.in_force() {
            None => Ok(Caller::anybody(secret)),
            Some(acl) if secret.is_empty() => acl.own(TokenKind::Default).await,
            Some(acl) => Ok(Caller::new(secret.clone(), acl.resolve(&secret).await?)),
        }
    }

    /// Who the agent is in what it does by itself with the token for this purpose.
    ///
    /// # Errors
    /// As [`Acl::caller`].
    pub async fn own(&self, kind: TokenKind) -> Result<Caller, Denied> {
        match self.in_force() {
            None => Ok(Caller::anybody(Secret::default())),
            Some(acl) => acl.own(kind).await,
        }
    }

    /// Gives the agent another token.
    ///
    /// # Errors
    /// If it cannot be written to the data directory; it counts until the next start then.
    pub async fn set_token(&self, kind: TokenKind, token: Secret) -> anyhow::Result<()> {
        let Some(acl) = self.0.clone() else { return Ok(()) };
        acl.tokens.set(kind, token.clone());
        acl.tokens_changed.notify_one();
        let kept = runtime::spawn_blocking(move || acl.store.keep_token(kind, token));
        kept.await.context("the write was interrupted")?
    }

    /// What DNS answers from, if there are ACLs.
    pub fn dns(&self) -> Option<Arc<DnsSight>> {
        self.0.as_ref().map(|acl| acl.dns.clone())
    }

    fn in_force(&self) -> Option<&Inner> {
        self.0.as_deref().filter(|acl| !acl.waits.load(Ordering::Relaxed))
    }
}
