//! Stores this machine's tokens: one file for the agent itself, and one file with a bare secret for each user.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_catalog::acl::{Identity, MachineToken};
use corediscover_catalog::state::tables::acl::MachineSecrets;
use corediscover_host::files::{
    MODE_PRIVATE, create_private_folder, read_if_there, remove_if_there, write_atomic,
};
use corediscover_host::versioned::{Format, VersionedError};
use serde::{Deserialize, Serialize};

const FILE: &str = "machine-tokens.json";
const FORMAT: Format = Format::new(1);

/// The content of the agent's file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Stored {
    pub(super) secrets: MachineSecrets,
    /// The permissions of the registered tokens, which units need after a restart without servers.
    pub(super) identities: BTreeMap<MachineToken, Identity>,
}

/// The files in one data directory. All methods block.
#[derive(Clone)]
pub(super) struct MachineFiles(pub(super) PathBuf);

impl MachineFiles {
    pub(super) fn load(&self) -> anyhow::Result<Option<Stored>> {
        let path = self.0.join(FILE);
        match read_if_there(&path)?.map(|bytes| FORMAT.decode(&bytes)).transpose() {
            Ok(stored) => Ok(stored),
            Err(newer @ VersionedError::Newer { .. }) => Err(newer.about(&path, "")),
            // The parser's message could quote a secret.
            Err(VersionedError::Damaged(_)) => {
                tracing::warn!("{} is damaged; this machine's tokens are replaced", path.display());
                Ok(None)
            }
        }
    }

    /// Writes the agent's file, and the secrets that work at this agent. Removes the other secrets.
    pub(super) fn save(&self, stored: &Stored) -> anyhow::Result<()> {
        write_if_changed(&self.0.join(FILE), &FORMAT.encode(stored)?)?;
        create_private_folder(&self.0.join(MachineToken::DIRECTORY))?;
        for (kind, ids) in &stored.secrets.tokens {
            if *kind == MachineToken::Root || stored.identities.contains_key(kind) {
                write_if_changed(&kind.path(&self.0), ids.secret.expose().as_bytes())?;
            } else {
                remove(&kind.path(&self.0))?;
            }
        }
        Ok(())
    }

    /// Removes all files. The agent's file is last, so that a restart completes an interrupted removal.
    pub(super) fn clear(&self) -> anyhow::Result<()> {
        MachineToken::ALL.iter().try_for_each(|kind| remove(&kind.path(&self.0)))?;
        remove(&self.0.join(FILE))
    }
}

fn write_if_changed(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    if read_if_there(path).is_ok_and(|found| found.as_deref() == Some(bytes)) {
        return Ok(());
    }
    write_atomic(path, bytes, MODE_PRIVATE)
}

fn remove(path: &Path) -> anyhow::Result<()> {
    remove_if_there(path).with_context(|| format!("cannot remove {}", path.display()))
}
