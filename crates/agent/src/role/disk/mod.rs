//! Reads a machine's role from its data directory. The Raft log is the only source of truth (invariant I3).
//!
//! A machine with a Raft directory is a server, regardless of its flags. When it stops being one, the
//! directory is archived, never deleted. If it becomes a server again it gets a new Raft id, because the log
//! and vote of the old id are gone. The number of times that this has happened is the machine's server
//! generation, called `life` in the code.

use std::path::Path;

use anyhow::Context as _;
use corediscover_election::Incarnation;
use corediscover_host::disk::{Disk, is_full};
use corediscover_host::files::{MODE_PRIVATE, read_if_there_on, write_atomic_on};
use corediscover_host::hint::WithHint as _;
use corediscover_host::versioned::Format;
use corediscover_raft::consensus;
use serde::{Deserialize, Serialize};

/// File with the current server generation. Absent in generation 0.
const LIFE_FILE: &str = "raft-life.json";
const LIFE_FORMAT: Format = Format::new(1);

/// Content of [`LIFE_FILE`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    life: u32,
}

/// The role of a machine at its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StartupRole {
    /// The current server generation; 0 if the machine has never stopped being a server.
    pub(crate) life: u32,
    /// Whether the machine starts as a server.
    pub(crate) server: bool,
    /// Whether the machine is a server because of its flags, which applies only in generation 0.
    pub(crate) by_flags: bool,
}

/// Determines the machine's role. `flags` is whether the agent is configured as a server, which applies only
/// in generation 0.
pub(crate) fn startup_role(
    disk: &dyn Disk,
    data: Option<&Path>,
    flags: bool,
    incarnation: &Incarnation,
) -> anyhow::Result<StartupRole> {
    let Some(data) = data else { return Ok(StartupRole { life: 0, server: flags, by_flags: flags }) };
    let life = load(disk, data)?;
    let dir = data.join(consensus::FOLDER);
    if let Some(owner) = consensus::owner_of(disk, &dir)?
        && life > 0
        && owner == incarnation.node_id_in_life(life - 1)
    {
        // A crash interrupted `retire` between its two steps.
        archive(disk, data, life - 1)?;
    }
    let successor = consensus::owner_of(disk, &data.join(consensus::NEXT_FOLDER))?;
    if life > 0 && successor == Some(incarnation.node_id_in_life(life)) && !is_there(disk, &dir)? {
        // A crash interrupted `succeed`; nothing else leaves this state.
        install_successor(disk, data)?;
    } else if let Err(error) = forget_successor(disk, data) {
        // Leftovers of an incomplete recovery. A later generation would mistake them for its own log, so they
        // must be removed. The current generation can run with them, but cannot end until they are removed.
        if !(is_there(disk, &dir)? && lacks_room(&error)) {
            return Err(error);
        }
        tracing::warn!(
            error = format!("{error:#}"),
            "cannot remove the files of an incomplete recovery: the disk is full"
        );
    }
    let there = is_there(disk, &dir)?;
    let by_flags = flags && life == 0;
    Ok(StartupRole { life, server: there || by_flags, by_flags })
}

/// Whether the machine has ever stopped being a server, so that its flags do not determine its role.
pub(crate) fn is_past_first_life(disk: &dyn Disk, data: &Path) -> anyhow::Result<bool> {
    Ok(load(disk, data)? > 0)
}

fn load(disk: &dyn Disk, data: &Path) -> anyhow::Result<u32> {
    let path = data.join(LIFE_FILE);
    let Some(bytes) = read_if_there_on(disk, &path)? else { return Ok(0) };
    let advice = "start with an empty data directory: the file cannot be restored, and without it this \
        server could vote twice";
    let record: Record = LIFE_FORMAT.decode(&bytes).map_err(|error| error.about(&path, advice))?;
    Ok(record.life)
}

/// Ends a server generation by archiving the Raft directory, which must be closed. Returns the next generation.
pub(crate) fn retire(disk: &dyn Disk, data: Option<&Path>, life: u32) -> anyhow::Result<u32> {
    let Some(data) = data else { return following(life) };
    // Do this before writing the generation: otherwise the files of an incomplete recovery would be taken for
    // the next generation's log.
    forget_successor(disk, data)?;
    end(disk, data, life)
}

/// Ends a server generation and installs the prepared successor cluster's directory in place of the archived
/// one. The change is final once the next generation is written; after a crash, [`startup_role`] completes it.
pub(super) fn succeed(disk: &dyn Disk, data: &Path, life: u32) -> anyhow::Result<u32> {
    let next = end(disk, data, life)?;
    install_successor(disk, data)?;
    Ok(next)
}

fn following(life: u32) -> anyhow::Result<u32> {
    life.checked_add(1).context("this machine's server generation counter has overflowed")
}

fn end(disk: &dyn Disk, data: &Path, life: u32) -> anyhow::Result<u32> {
    let next = following(life)?;
    // Write the generation first: a Raft id whose log may be gone must never be used again.
    let bytes = LIFE_FORMAT.encode(&Record { life: next })?;
    write_atomic_on(disk, &data.join(LIFE_FILE), &bytes, MODE_PRIVATE)?;
    archive(disk, data, life)?;
    Ok(next)
}

/// Whether a step failed because the disk is full.
fn lacks_room(error: &anyhow::Error) -> bool {
    error.chain().filter_map(|cause| cause.downcast_ref()).any(is_full)
}

fn is_there(disk: &dyn Disk, path: &Path) -> anyhow::Result<bool> {
    disk.exists(path).with_context(|| format!("cannot access {}", path.display()))
}

/// Removes the files of a recovery that was not completed.
fn forget_successor(disk: &dyn Disk, data: &Path) -> anyhow::Result<()> {
    let next = data.join(consensus::NEXT_FOLDER);
    if !is_there(disk, &next)? {
        return Ok(());
    }
    tracing::warn!(folder = %next.display(), "removing the files of an incomplete recovery");
    disk.remove_folder(&next)
        .with_context(|| format!("cannot remove {}", next.display()))
        .hint("repair the disk and start the agent again; no data is lost")?;
    disk.sync_folder(data).with_context(|| format!("cannot sync {}", data.display()))
}

/// Renames the successor cluster's prepared directory to the Raft directory, which must already be archived.
fn install_successor(disk: &dyn Disk, data: &Path) -> anyhow::Result<()> {
    let (next, dir) = (data.join(consensus::NEXT_FOLDER), data.join(consensus::FOLDER));
    disk.rename(&next, &dir)
        .with_context(|| format!("cannot move {} to {}", next.display(), dir.display()))?;
    disk.sync_folder(data).with_context(|| format!("cannot sync {}", data.display()))
}

fn archive(disk: &dyn Disk, data: &Path, life: u32) -> anyhow::Result<()> {
    let dir = data.join(consensus::FOLDER);
    let away = data.join(format!("{}.retired-{life}", consensus::FOLDER));
    match disk.rename(&dir, &away) {
        Ok(()) => {
            tracing::info!(from = %dir.display(), to = %away.display(), "archived the Raft directory");
            disk.sync_folder(data).with_context(|| format!("cannot sync {}", data.display()))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error)
            .with_context(|| format!("cannot move {} to {}", dir.display(), away.display()))
            .hint("free disk space or repair the disk, then start the agent again; no data is lost"),
    }
}

#[cfg(test)]
mod tests;
