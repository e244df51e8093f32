//! The file with what an agent keeps about tokens: those that the API gave it, and whose its own are, so that DNS answers after a
//! restart without servers.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_host::files::{MODE_PRIVATE, read_if_there, write_atomic};
use corediscover_host::versioned::Format;
use corediscover_model::acl::{Identity, Secret, SecretHash};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::tokens::TokenKind;

/// The file in the data directory.
const FILE: &str = "acl.json";
const FORMAT: Format = Format::new(1);

/// The content of the file.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Stored {
    pub(super) tokens: BTreeMap<TokenKind, Secret>,
    pub(super) identities: Vec<(SecretHash, Identity)>,
}

/// The file. Without a data directory nothing is kept.
pub(super) struct Store {
    path: Option<PathBuf>,
    keeps_tokens: bool,
    stored: Mutex<Stored>,
}

impl Store {
    /// Reads the file. Tokens in it count only if the configuration lets the agent keep them.
    pub(super) fn open(data_dir: Option<&Path>, keeps_tokens: bool) -> anyhow::Result<(Self, Stored)> {
        let path = data_dir.map(|data_dir| data_dir.join(FILE));
        let bytes = path.as_deref().map(read_if_there).transpose()?.flatten();
        let mut stored = Stored::default();
        if let (Some(path), Some(bytes)) = (&path, bytes) {
            let advice = "remove the file; tokens that the API gave to this agent have to be given again";
            stored = FORMAT.decode(&bytes).map_err(|error| error.about_secrets(path, advice))?;
        }
        if !keeps_tokens {
            stored.tokens.clear();
        }
        Ok((Self { path, keeps_tokens, stored: Mutex::new(stored.clone()) }, stored))
    }

    /// Keeps a token that the API gave to the agent.
    pub(super) fn keep_token(&self, kind: TokenKind, token: Secret) -> anyhow::Result<()> {
        if self.keeps_tokens { self.change(|stored| _ = stored.tokens.insert(kind, token)) } else { Ok(()) }
    }

    /// Keeps whose the agent's tokens are.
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
