//! Stores the bundles of applications on this machine.
//!
//! | path below `/var/lib/apps/.bundles/APP` | content |
//! |---|---|
//! | `ID/content` | the file or directory of a bundle |
//! | `DIGEST.version` | the ids of one version's bundles, one on each line; it exists only while all of them do |

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use corediscover_catalog::schedule::application::{bundle_directory, bundle_receipt};
use corediscover_host::files::{MODE_PRIVATE, read_text, remove_if_there, sync_folder, write_atomic};

use crate::model::hex_digest;
use crate::model::machine_call::BundlesByVersion;

/// A digest becomes a part of a path.
fn check_digest(digest: &str) -> anyhow::Result<()> {
    ensure!(
        digest.len() == 64 && digest.bytes().all(|byte| byte.is_ascii_hexdigit()),
        "{digest:?} is not a digest"
    );
    Ok(())
}

/// Returns the bundles that are missing.
pub(super) fn link(application: &str, versions: &BundlesByVersion) -> anyhow::Result<BTreeSet<String>> {
    let (directory, mut all_missing) = (PathBuf::from(bundle_directory(application)), BTreeSet::new());
    for (digest, ids) in versions {
        ids.iter().chain([digest]).try_for_each(|digest| check_digest(digest))?;
        let receipt = PathBuf::from(bundle_receipt(application, digest));
        let missing: Vec<String> = ids.iter().filter(|id| !directory.join(id).exists()).cloned().collect();
        if !missing.is_empty() {
            remove_if_there(&receipt)?;
        } else if !receipt.exists() {
            write_atomic(
                &receipt,
                ids.iter().map(|id| format!("{id}\n")).collect::<String>().as_bytes(),
                MODE_PRIVATE,
            )?;
        }
        all_missing.extend(missing);
    }
    Ok(all_missing)
}

/// The bundle appears completely or not at all.
pub(super) fn store(application: &str, id: &str, archive: &[u8]) -> anyhow::Result<()> {
    ensure!(hex_digest(archive) == id, "the archive has not arrived whole");
    let directory = PathBuf::from(bundle_directory(application));
    let partial = directory.join(format!("{id}.{}.partial", std::process::id()));
    let unpack = || {
        fs::create_dir_all(&partial)?;
        let mut archive = tar::Archive::new(archive);
        archive.set_preserve_permissions(true);
        archive.set_preserve_ownerships(true);
        archive.unpack(&partial)?;
        nix::unistd::syncfs(File::open(&partial)?)?;
        // Another command may have been faster.
        fs::rename(&partial, directory.join(id))
            .or_else(|error| if directory.join(id).exists() { Ok(()) } else { Err(error) })?;
        sync_folder(&directory)
    };
    let result = unpack();
    drop(fs::remove_dir_all(&partial));
    result.with_context(|| format!("cannot store the files in {}", directory.display()))
}

/// Deletes everything but these versions and their bundles.
pub(super) fn keep(application: &str, versions: &BTreeSet<String>) -> anyhow::Result<()> {
    let directory = PathBuf::from(bundle_directory(application));
    let mut kept = BTreeSet::new();
    for receipt in versions.iter().map(|digest| PathBuf::from(bundle_receipt(application, digest))) {
        if receipt.exists() {
            kept.extend(read_text(&receipt)?.lines().map(|id| directory.join(id)));
            kept.insert(receipt);
        }
    }
    let entries = fs::read_dir(&directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut unused: Vec<PathBuf> = entries.filter(|path| !kept.contains(path)).collect();
    // A receipt must never outlive one of its bundles.
    unused.sort_by_key(|path| path.is_dir());
    unused
        .iter()
        .try_for_each(|path| remove(path).with_context(|| format!("cannot delete {}", path.display())))
}

fn remove(path: &Path) -> std::io::Result<()> {
    if !path.is_dir() {
        return remove_if_there(path);
    }
    // A bundle that is half deleted must not count as present.
    let doomed = path.with_added_extension("deleted");
    fs::rename(path, &doomed).and_then(|()| fs::remove_dir_all(doomed))
}
