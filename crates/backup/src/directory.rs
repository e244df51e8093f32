//! Writes, verifies and deletes the snapshots in a server's directory. All functions block.

use std::fs::File;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::{Context as _, anyhow, bail};
use corediscover_catalog::backups::{Settings, StoredSnapshot};
use corediscover_catalog::state::{Catalog, ServerQuery, ServerRows};
use corediscover_host::files::{MODE_PRIVATE, create_private_folder, remove_if_there, sync_folder};
use corediscover_snapshot::snapshot_file::{self, Meta, PackedSnapshot};

use crate::model::names;
use crate::model::retention::{Space, outdated};

/// The directory's name in the agent's data directory.
pub const NAME: &str = "snapshots";
/// A file has this name until it is verified.
const PARTIAL: &str = ".partial";
/// A sync of the Raft log can have to wait for all unwritten data of the file system, so the file is synced in pieces.
const SYNC_BYTES: usize = 1 << 20;

/// The snapshots, beginning with the oldest.
pub fn list(directory: &Path) -> anyhow::Result<Vec<StoredSnapshot>> {
    let entries = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.with_context(|| format!("cannot list {}", directory.display()))?,
    };
    let mut snapshots: Vec<_> = entries
        .flatten()
        .filter_map(|entry| {
            names::parse(entry.file_name().to_str()?, names::PLAIN, entry.metadata().ok()?.len())
        })
        .collect();
    snapshots.sort();
    Ok(snapshots)
}

/// Saves the catalog, and deletes the snapshots that are no longer kept.
pub fn save(
    directory: &Path,
    catalog: &Catalog,
    term: u64,
    settings: &Settings,
    now: i64,
) -> anyhow::Result<()> {
    let ServerRows::Snapshot(state) = catalog.server_query(&ServerQuery::Snapshot).rows else {
        bail!("cannot encode the catalog");
    };
    let meta = Meta::new(&state, catalog.index(), term, u128::from(now.unsigned_abs()) * 1000);
    let archive = snapshot_file::write(&meta, &state).context("cannot compress the snapshot")?;
    drop(state);

    create_private_folder(directory)?;
    remove(directory, PARTIAL)?;
    let disk = rustix::fs::statvfs(directory).context("cannot read the size of the file system")?;
    let space = Space {
        total: disk.f_blocks.saturating_mul(disk.f_frsize),
        free: disk.f_bavail.saturating_mul(disk.f_frsize),
    };
    let mut existing = list(directory)?;
    // A file from the future must not count as the newest.
    existing.sort_by_key(|snapshot| snapshot.time <= now);
    for old in
        space.make_room(&existing, archive.len() as u64, meta.size).map_err(|reason| anyhow!(reason))?
    {
        remove(directory, &old.name)?;
    }
    let name = names::format(now, meta.index, names::PLAIN);
    let written = write(directory, &name, archive);
    remove(directory, PARTIAL)?;
    written.with_context(|| format!("cannot write a snapshot in {}", directory.display()))?;
    outdated(&list(directory)?, &name, settings).iter().try_for_each(|old| remove(directory, &old.name))
}

fn write(directory: &Path, name: &str, archive: Vec<u8>) -> anyhow::Result<()> {
    let partial = directory.join(PARTIAL);
    let mut file = File::options().write(true).create_new(true).mode(MODE_PRIVATE).open(&partial)?;
    for piece in archive.chunks(SYNC_BYTES) {
        file.write_all(piece)?;
        file.sync_data()?;
    }
    drop(archive);
    PackedSnapshot::verify(std::fs::read(&partial)?.into()).context("the file failed its verification")?;
    std::fs::rename(&partial, directory.join(name))?;
    Ok(sync_folder(directory)?)
}

fn remove(directory: &Path, name: &str) -> anyhow::Result<()> {
    let path = directory.join(name);
    remove_if_there(&path).with_context(|| format!("cannot delete {}", path.display()))
}

/// Reads a snapshot, and checks that the disk has not damaged it.
pub fn read(directory: &Path, name: &str) -> anyhow::Result<Vec<u8>> {
    let path = directory.join(name);
    let bytes = std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
    snapshot_file::check_archive(&bytes).with_context(|| format!("{} is damaged", path.display()))?;
    Ok(bytes)
}
