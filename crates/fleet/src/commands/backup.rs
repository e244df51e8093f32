//! `fleet backup`, which fetches a fresh snapshot to the workstation, and the snapshot before an upgrade.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_backup::directory;
use corediscover_backup::model::names;
use corediscover_base::size;
use corediscover_catalog::state::Catalog;
use corediscover_host::console::{Console, EXIT_SUCCESS};
use corediscover_host::files::{MODE_PRIVATE, create_private_folder, remove_if_there, write_atomic};
use corediscover_host::hint::{WithHint as _, causes, fault};
use corediscover_host::{bounded, clock};
use corediscover_snapshot::snapshot_file;

use super::connected::Fleet;
use super::machines::MachineOptions;
use crate::Machine;
use crate::snapshot::SaveError;

/// The number of snapshots from upgrades that the workstation keeps for each cluster.
const UPGRADES_KEPT: usize = 5;

/// Takes and verifies a snapshot.
pub(super) fn fetch(machine: &Machine) -> anyhow::Result<(Vec<u8>, Catalog)> {
    let bytes = machine.snapshot()?;
    let catalog = snapshot_file::read(&bytes).context("the received snapshot is damaged")?.catalog;
    Ok((bytes, catalog))
}

pub fn run(machines: &MachineOptions, path: &Path, output: &mut dyn Console) -> anyhow::Result<u8> {
    if path.is_dir() {
        return Err(fault(format!("{} is a directory", path.display()), "name a file, such as cluster.snap"));
    }
    let fleet = Fleet::reach_listed(machines, output)?;
    let (bytes, catalog) = fleet.on_any(fetch).context("cannot take a snapshot").hint(
        "check the cluster with `corediscover fleet doctor`; with your own ACLs, pass a management token with --token-file",
    )?;
    check_replaceable(path, &catalog)?;
    write_atomic(path, &bytes, MODE_PRIVATE)?;
    let size = size::format(bytes.len() as u64);
    output.data(&format!("Saved and verified {} ({size}, index {})\n", path.display(), catalog.index()))?;
    output.note("note: the file contains all of the cluster's secrets, but no volumes and no images");
    Ok(EXIT_SUCCESS)
}

/// A nightly job must not replace the backup of a lost cluster with the snapshot of its blank successor.
fn check_replaceable(path: &Path, new: &Catalog) -> anyhow::Result<()> {
    let old = path.is_file().then(|| snapshot_file::read(&bounded::read_bulk(path).ok()?).ok()).flatten();
    match old.as_ref().and_then(|old| old.catalog.cluster()) {
        Some(id) if new.cluster() != Some(id) && !new.servers().predecessors.contains(id) => Err(fault(
            format!("{} was not replaced, because it is the backup of another cluster", path.display()),
            "choose another name, or move that file away. A rebuilt cluster counts as another cluster",
        )),
        _ => Ok(()),
    }
}

/// Saves a snapshot on the workstation before `fleet up` replaces the binary of `member`.
pub(super) fn before_upgrade(member: &Machine, output: &mut dyn Console) -> anyhow::Result<()> {
    let saved = match fetch(member) {
        Ok((bytes, catalog)) => keep(&bytes, &catalog),
        // The new binary may be the repair of a broken cluster, and an upgrade needs no management token.
        Err(error) if error.downcast_ref().is_some_and(SaveError::is_forbidden) || lacks_leader(member) => {
            output.note(&format!(
                "warning: upgrading without a snapshot, because none can be taken: {}",
                causes(&error)
            ));
            return Ok(());
        }
        Err(error) => Err(error),
    };
    let path = saved
        .context("nothing was changed: cannot save a snapshot before the upgrade")
        .hint("fix that, or add --no-snapshot. XDG_STATE_HOME selects the snapshot's directory")?;
    output.note(&format!(
        "saved a snapshot before the upgrade in {}; it contains the cluster's secrets",
        path.display()
    ));
    Ok(())
}

/// Whether the agent is down or reports no leader. A lost SSH connection shows neither.
fn lacks_leader(member: &Machine) -> bool {
    member.cluster_status().is_ok_and(|status| status["leader"].as_str().is_none_or(str::is_empty))
}

fn keep(bytes: &[u8], catalog: &Catalog) -> anyhow::Result<PathBuf> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let state = variable("XDG_STATE_HOME")
        .or_else(|| Some(variable("HOME")?.join(".local/state")))
        .unwrap_or_default();
    let mut cluster = catalog.cluster().map_or_default(ToString::to_string);
    cluster.retain(|character| character.is_ascii_alphanumeric() || character == '-');
    let directory = state.join("corediscover").join(directory::NAME).join(cluster);
    create_private_folder(&directory)?;
    let (name, earlier) =
        (names::format(clock::now(), catalog.index(), names::PLAIN), directory::list(&directory)?);
    write_atomic(&directory.join(&name), bytes, MODE_PRIVATE)?;
    for old in earlier.iter().rev().filter(|old| old.name != name).skip(UPGRADES_KEPT - 1) {
        remove_if_there(&directory.join(&old.name))?;
    }
    Ok(directory.join(name))
}
