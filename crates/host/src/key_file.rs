//! Reads or creates a file with a cluster key on the operator's machine.

use std::fs::OpenOptions;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use anyhow::{Context as _, ensure};
use corediscover_base::cluster_key::ClusterKey;
use corediscover_base::text;

use crate::files::{MODE_PRIVATE, read_at_most};
use crate::new_key::new_key;

/// Maximum size of a key file.
const FILE_BYTES_MAX: u64 = 1 << 10;

/// Reads the key from a file that must exist.
pub fn read(path: &Path) -> anyhow::Result<ClusterKey> {
    parse(&read_at_most(path, FILE_BYTES_MAX)?.context("the file does not exist")?)
}

fn parse(bytes: &[u8]) -> anyhow::Result<ClusterKey> {
    Ok(text::decode(bytes)?.trim().parse()?)
}

/// Reads the key, or generates one if the file is missing or empty. Also returns whether the key is new.
pub fn read_or_create(path: &Path) -> anyhow::Result<(ClusterKey, bool)> {
    let mut options = OpenOptions::new();
    options.read(true).append(true).create(true).mode(MODE_PRIVATE).custom_flags(nix::libc::O_NOFOLLOW);
    // An existing key may be in a read-only file.
    let mut file = options
        .open(path)
        .or_else(|error| options.append(false).create(false).open(path).map_err(|_| error))?;
    let metadata = file.metadata()?;
    // In a shared directory such as /tmp, another user could have prepared the file.
    ensure!(
        metadata.is_file() && metadata.uid() == rustix::process::geteuid().as_raw(),
        "it is not a regular file of this user"
    );
    ensure!(metadata.mode() & 0o066 == 0, "other users can read or change it; run `chmod 600` on it");
    // Concurrent runs, as with `make -j`, must end up with the same key.
    file.lock()?;
    let mut bytes = Vec::new();
    (&file).take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    if !bytes.is_empty() {
        return Ok((parse(&bytes)?, false));
    }
    let key = new_key()?;
    file.write_all(format!("{}\n", key.to_base64()).as_bytes())?;
    file.sync_all()?;
    Ok((key, true))
}
