//! The callers that the security mode treats specially: root, the agent's own watches, and requests without a token.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use corediscover_base::names::uuid_text;
use corediscover_base::secret::{Secret, SecretHash};
use corediscover_catalog::acl::{DownPolicy, Identity, Level, Permissions, SecurityMode, SecurityStatus};
use corediscover_catalog::state::tables::acl::TokenIds;
use parking_lot::Mutex;

use super::known::ResolvedToken;
use super::{Acl, Denied, Inner, TokenKind};

/// The state of this machine's tokens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TokenState {
    /// No secret is on disk.
    Absent,
    /// Tokens are being registered, replaced or removed, so their files may hold secrets that do not work.
    Changing,
    /// All tokens are registered and in their files.
    Ready,
}

/// The tokens that this agent resolves without a server.
pub(super) struct LocalTokens {
    root: ArcSwapOption<(SecretHash, Arc<ResolvedToken>)>,
    /// Identifies configured watches that have no token. It never leaves the process.
    watches: (Secret, SecretHash),
    state: Mutex<TokenState>,
}

impl LocalTokens {
    pub(super) fn new() -> Self {
        let secret = Secret::from(uuid_text(rand::random()));
        let hash = secret.hash();
        Self { root: ArcSwapOption::empty(), watches: (secret, hash), state: Mutex::new(TokenState::Absent) }
    }

    pub(super) fn is_for_watches(&self, secret: &Secret) -> bool {
        secret.hash() == self.watches.1
    }

    pub(super) fn state(&self) -> TokenState {
        *self.state.lock()
    }

    pub(super) fn set_state(&self, state: TokenState) {
        *self.state.lock() = state;
    }

    pub(super) fn set_root(&self, ids: Option<&TokenIds>) {
        self.root.store(
            ids.map(|ids| Arc::new((ids.secret.hash(), unrestricted(&ids.accessor_id, "Local root")))),
        );
    }

    fn root(&self, secret: SecretHash) -> Option<Arc<ResolvedToken>> {
        self.root.load().as_deref().filter(|(hash, _)| *hash == secret).map(|(_, token)| token.clone())
    }
}

fn unrestricted(accessor_id: &str, description: &str) -> Arc<ResolvedToken> {
    Arc::new(ResolvedToken::remembered(Identity {
        accessor_id: accessor_id.to_owned(),
        description: description.to_owned(),
        permissions: Permissions::all(),
        expires_at: None,
    }))
}

impl Acl {
    /// The mode and policy that this agent enforces, and the state of its machine tokens.
    pub fn security_status(&self) -> SecurityStatus {
        let mode = self.security_mode();
        let tokens_ready = self.0.as_ref().is_some_and(|acl| match acl.security.state() {
            TokenState::Absent => false,
            // Callers wait until this value agrees with the mode, which must not happen during a change.
            TokenState::Changing => mode == SecurityMode::Off,
            TokenState::Ready => true,
        });
        SecurityStatus { mode, default_policy: self.enforced().level, tokens_ready }
    }

    /// The settings that determine a caller's permissions, besides its token.
    pub fn mode_and_policy(&self) -> (SecurityMode, Level) {
        (self.security_mode(), self.enforced().level)
    }

    /// The value of `acl.anonymous_reboot_lock`.
    pub fn allows_anonymous_reboot_lock(&self) -> bool {
        self.0.as_ref().is_some_and(|acl| acl.settings.anonymous_reboot_lock)
    }

    /// The token for a configured watch that has none. Its permissions follow the mode, even during a blocking query.
    pub fn watch_token(&self) -> Secret {
        self.0.as_ref().map_or_default(|acl| acl.security.watches.0.clone())
    }
}

impl Inner {
    /// Resolves the token in a request.
    pub(super) async fn identify(&self, secret: &Secret) -> Result<Arc<ResolvedToken>, Denied> {
        let hash = secret.hash();
        if let Some(root) = self.security.root(hash) {
            return Ok(root);
        }
        if secret.expose() == Secret::ANONYMOUS {
            return self.resolve_implicit(secret).await;
        }
        if hash != self.security.watches.1 {
            return self.resolve(secret).await;
        }
        let (state, default) = (self.state(), self.tokens.of(TokenKind::Default));
        // A watch handler runs as the agent's user, who can read root's token anyway.
        let is_trusted = match state.mode() {
            SecurityMode::Off => false,
            SecurityMode::Audit => state.configured().level == Level::Off,
            SecurityMode::On => state.configured().level == Level::Off || default.is_empty(),
        };
        if is_trusted {
            Ok(unrestricted("agent-watches", "Configured watches"))
        } else {
            self.resolve_implicit(&default).await
        }
    }

    /// Resolves a token that the agent uses for DNS or for a request without a token.
    pub(super) async fn resolve_implicit(&self, secret: &Secret) -> Result<Arc<ResolvedToken>, Denied> {
        loop {
            let mode = self.state().mode();
            let known = self.resolve_stored(secret).await?;
            // The default policy of one mode with the discovery rules of another would hide every service.
            if self.state().mode() == mode {
                return Ok(if mode == SecurityMode::On { Arc::new(known.with_discovery()) } else { known });
            }
        }
    }

    /// Resolves a token from the configuration or a prepared query. Such a token was ignored while the cluster had no
    /// ACLs, so a nonexistent one must not break DNS when the security mode enables them.
    pub(super) async fn resolve_stored(&self, secret: &Secret) -> Result<Arc<ResolvedToken>, Denied> {
        match self.resolve(secret).await {
            Err(Denied::NotFound) if !self.state().configured().is_on() => {
                self.resolve(&Secret::default()).await
            }
            resolved => resolved,
        }
    }

    /// The configured down policy, except that a secured cluster never accepts unknown tokens.
    pub(super) fn down_policy(&self) -> DownPolicy {
        match self.settings.down_policy {
            DownPolicy::Allow if self.state().mode() != SecurityMode::Off => DownPolicy::ExtendCache,
            configured => configured,
        }
    }
}
