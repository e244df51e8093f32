//! Persists the tokens set through the API and the resolved identities of the agent's own tokens, so that DNS
//! works after a restart while no server is reachable.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_base::secret::{Secret, SecretHash};
use corediscover_catalog::acl::Identity;
use corediscover_host::files::{MODE_PRIVATE, read_if_there, write_atomic};
use corediscover_host::versioned::Format;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::tokens::TokenKind;

/// The file name in the data directory.
const FILE: &str = "acl.json";
const FORMAT: Format = Format::new(1);

/// The content of the file.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Stored {
    pub(super) tokens: BTreeMap<TokenKind, Secret>,
    pub(super) identities: Vec<(SecretHash, Identity)>,
}

/// The token file. An agent without a data directory stores nothing.
pub(super) struct Store {
    path: Option<PathBuf>,
    keeps_tokens: bool,
    stored: Mutex<Stored>,
}

impl Store {
    /// Reads the file. Stored tokens are ignored unless token persistence is enabled.
    pub(super) fn open(data_dir: Option<&Path>, keeps_tokens: bool) -> anyhow::Result<(Self, Stored)> {
        let path = data_dir.map(|data_dir| data_dir.join(FILE));
        let bytes = path.as_deref().map(read_if_there).transpose()?.flatten();
        let mut stored = Stored::default();
        if let (Some(path), Some(bytes)) = (&path, bytes) {
            let advice = "remove the file; tokens that were set through the API must then be set again";
            stored = FORMAT.decode(&bytes).map_err(|error| error.about_secrets(path, advice))?;
        }
        if !keeps_tokens {
            stored.tokens.clear();
        }
        Ok((Self { path, keeps_tokens, stored: Mutex::new(stored.clone()) }, stored))
    }

    /// Persists a token that was set through the API.
    pub(super) fn keep_token(&self, kind: TokenKind, token: Secret) -> anyhow::Result<()> {
        if self.keeps_tokens { self.change(|stored| _ = stored.tokens.insert(kind, token)) } else { Ok(()) }
    }

    /// Persists the resolved identities of the agent's tokens.
    pub(super) fn keep_identities(&self, identities: Vec<(SecretHash, Identity)>) -> anyhow::Result<()> {
        self.change(|stored| stored.identities = identities)
    }

    fn change(&self, change: impl FnOnce(&mut Stored)) -> anyhow::Result<()> {
        let Some(path) = &self.path else { return Ok(()) };
        let mut stored = self.stored.lock();
        let mut next = stored.clone();
        change(&mut next);
        if next == *stored {
            return Ok(());
        }
        let bytes = FORMAT.encode(&next).context("cannot encode the agent's tokens")?;
        write_atomic(path, &bytes, MODE_PRIVATE)?;
        *stored = next;
        Ok(())
    }
}

/// Replaces the tokens that were set through the API. The agent's ACLs must not have been created yet.
pub fn persist_tokens(
    data_dir: &Path,
    tokens: impl Iterator<Item = (TokenKind, Secret)>,
) -> anyhow::Result<()> {
    Store::open(Some(data_dir), true)?.0.change(|stored| stored.tokens = tokens.collect())
}
