//! The flags of `fleet backup`.

use std::path::PathBuf;

/// Arguments of `backup`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// File to write, which only you can read; an existing one is replaced.
    pub(super) file: PathBuf,
}
