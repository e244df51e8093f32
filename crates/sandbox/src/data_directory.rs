//! The directory in which the machines keep their data and logs.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_host::files::create_private_folder;
use corediscover_host::hint::WithHint as _;

/// The directory with the data of all machines.
pub(crate) struct DataDirectory {
    path: PathBuf,
    remove: bool,
}

impl DataDirectory {
    /// Uses `path`, which is kept afterwards.
    pub(crate) fn keep(path: &Path) -> anyhow::Result<Self> {
        create_private_folder(path).hint("choose another directory with --data-dir")?;
        let path = path.canonicalize().with_context(|| format!("cannot use {}", path.display()))?;
        Ok(Self { path, remove: false })
    }

    /// Creates a temporary directory that is deleted when this value is dropped.
    pub(crate) fn temporary() -> anyhow::Result<Self> {
        // The name is random and must not exist yet, so that no other user can have prepared the directory.
        let path = std::env::temp_dir().join(format!("corediscover-up-{}", uuid::Uuid::new_v4()));
        create_private_folder(&path).hint("choose another directory with --data-dir")?;
        Ok(Self { path, remove: true })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for DataDirectory {
    fn drop(&mut self) {
        if self.remove
            && let Err(error) = std::fs::remove_dir_all(&self.path)
        {
            tracing::warn!("cannot remove {}: {error}", self.path.display());
        }
    }
}
