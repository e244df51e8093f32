//! A PID file, for users and scripts that send signals to this process.

use std::path::{Path, PathBuf};

use super::files::{MODE_PUBLIC, remove_if_there, write_atomic};

/// The file. It is removed when this value is dropped.
#[derive(Debug)]
pub struct PidFile(PathBuf);

impl PidFile {
    /// Writes this process's PID to `path`.
    ///
    /// # Errors
    /// If the file cannot be written; the error names the path.
    pub fn write(path: &Path) -> anyhow::Result<Self> {
        write_atomic(path, format!("{}\n", std::process::id()).as_bytes(), MODE_PUBLIC)?;
        Ok(Self(path.to_owned()))
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        if let Err(error) = remove_if_there(&self.0) {
            tracing::warn!("cannot remove {}: {error}", self.0.display());
        }
    }
}
