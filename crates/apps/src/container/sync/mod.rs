//! Copies sent files into a directory of data, as `git pull` would on a server that runs Compose.
//!
//! A manifest outside the directory lists what was sent last. A file is written only if it has changed on the
//! workstation since then, so the containers' own changes stay. If both have changed a tracked text file, the
//! container's version is kept in `/var/lib/apps/.sent/APP/SERVICE/changed-TIME-INSTANCE`.

mod copier;
mod entries;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Context as _;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_host::files::{MODE_PRIVATE, read_if_there, write_atomic};
use corediscover_host::versioned::Format;
use serde::{Deserialize, Serialize};

use self::copier::{remove_if_unchanged, sync};
use self::entries::Entry;
use super::now;
use super::pinned_directory::PinnedDirectory;
use super::sent_files::service_directory;
use crate::model::container::{ContainerFile, SyncedDirectory};
use crate::model::local::sent_directory;
use crate::model::short_digest;

const FORMAT: Format = Format::new(1);
/// No service has a name that begins with a dot.
const MANIFEST_PREFIX: &str = ".manifest-";

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Manifest {
    directory: PathBuf,
    /// Identifies the directory, which a move or a restore replaces.
    inode: u64,
    created: Option<SystemTime>,
    entries: BTreeMap<PathBuf, Entry>,
    /// See [`SyncedDirectory::untracked`].
    untracked: BTreeSet<PathBuf>,
    /// The entries that the first sync has created.
    added: BTreeSet<PathBuf>,
    /// The warnings that no deployment has printed yet.
    warnings: Vec<String>,
}

impl Manifest {
    fn read(path: &Path) -> anyhow::Result<Option<Self>> {
        let decode =
            |bytes: Vec<u8>| FORMAT.decode(&bytes).map_err(|error| error.about(path, "delete the file"));
        read_if_there(path)?.map(decode).transpose()
    }

    fn write(&self, path: &Path) -> anyhow::Result<()> {
        write_atomic(path, &FORMAT.encode(self)?, MODE_PRIVATE)
    }
}

/// Several services may start with one directory at once.
fn lock(application: &str) -> anyhow::Result<File> {
    let directory = PathBuf::from(sent_directory(application));
    fs::create_dir_all(&directory)?;
    let file = File::create(directory.join(".lock"))?;
    file.lock()?;
    Ok(file)
}

fn manifests(application: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(sent_directory(application)).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(MANIFEST_PREFIX))
        .map(|entry| entry.path())
        .collect()
}

pub(super) fn sync_all(name: &UnitName<'_>, file: &ContainerFile) -> anyhow::Result<()> {
    for synced @ SyncedDirectory { destination, .. } in &file.synced {
        let _lock = lock(name.application)?;
        let manifest = format!(
            "{}/{MANIFEST_PREFIX}{}",
            sent_directory(name.application),
            short_digest(destination, 16)
        );
        let conflicts = service_directory(name).join(format!("changed-{}-{}", now(), name.instance));
        sync(synced, manifest.as_ref(), &conflicts)
            .with_context(|| format!("cannot copy the sent files to {destination}"))?;
    }
    Ok(())
}

/// Returns a warning for each file whose content differs from what the operator may expect.
pub(super) fn take_warnings(application: &str) -> anyhow::Result<Vec<String>> {
    let (_lock, mut warnings) = (lock(application)?, Vec::new());
    for path in manifests(application) {
        if let Some(mut manifest) = Manifest::read(&path)?.filter(|manifest| !manifest.warnings.is_empty()) {
            warnings.append(&mut manifest.warnings);
            manifest.write(&path)?;
        }
    }
    Ok(warnings)
}

/// Removes the files that a failed adoption has added, which may be the cause of its failure.
pub(super) fn take_back(application: &str) -> anyhow::Result<()> {
    manifests(application).iter().try_for_each(|path| remove_added(path))
}

fn remove_added(path: &Path) -> anyhow::Result<()> {
    let Manifest { directory, entries, added, .. } = Manifest::read(path)?.unwrap_or_default();
    if let Ok(root) = PinnedDirectory::open(&directory) {
        for (path, entry) in entries.iter().rev().filter(|(path, _)| added.contains(*path)) {
            remove_if_unchanged(&root, path, entry)?;
        }
    }
    Ok(fs::remove_file(path)?)
}

/// Fills a new directory.
pub(super) fn copy_once(source: &Path, destination: &Path, manifest: &Path) -> anyhow::Result<()> {
    let [source, shown] = [source, destination].map(|path| path.to_string_lossy().into_owned());
    let directory = SyncedDirectory { source, destination: shown, untracked: BTreeSet::new() };
    sync(&directory, manifest, destination).with_context(|| format!("cannot fill {}", destination.display()))
}

/// Deletes the files that are still as they were sent, and returns whether any others remain.
pub(super) fn remove_unchanged(directory: &Path, manifest: &Path) -> anyhow::Result<bool> {
    let (root, sent) = (PinnedDirectory::open(directory)?, Manifest::read(manifest)?.unwrap_or_default());
    for (path, entry) in sent.entries.iter().rev() {
        remove_if_unchanged(&root, path, entry)?;
    }
    Ok(fs::read_dir(directory)?.next().is_some())
}
