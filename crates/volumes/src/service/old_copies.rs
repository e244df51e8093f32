//! Looks after the data that a restore has replaced while this machine was away.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use corediscover_catalog::volume_backups::{Access, SetChange};
use corediscover_scheduler::guard;
use corediscover_scheduler::model::guard::Request;
use corediscover_scheduler::model::unit_data::Store;

use super::workers::LocalSet;
use crate::agent::Agent;

/// Marks such data as outdated, so that no deployment adopts it, and reports whether it has writes that nobody has given up.
pub(super) fn retire(agent: &Agent, node: &str, access: &Access) -> anyhow::Result<()> {
    let stores_of =
        |sources: &BTreeSet<String>| sources.iter().filter_map(|source| Store::of_source(source)).collect();
    for (name, set) in &access.sets {
        if let Some(stores) = set.diverged.get(node).map(stores_of) {
            let reports = guard::serve(&Request::Inspect { stores })?;
            if reports.iter().all(|report| report.has_content != Some(true) && report.unmounted.is_none()) {
                agent.change(name, SetChange::Retired { node: node.to_owned() })?;
            }
        }
        let Some(stores): Option<Vec<Store>> = set.left_behind.get(node).map(stores_of) else { continue };
        if LocalSet::all()?.contains_key(name) {
            continue;
        }
        let paths =
            stores.iter().filter_map(|store| guard::path_of(store).transpose()).collect::<Result<_, _>>()?;
        let has_diverged = access.is_extended && was_written_after(paths, set.since);
        guard::serve(&Request::Retire { stores, current_node: set.node.clone() })?;
        tracing::warn!(
            "{name} was restored on {}, so the data on this machine is outdated; it is kept",
            set.node
        );
        let node = node.to_owned();
        agent.change(
            name,
            if has_diverged { SetChange::Diverged { node } } else { SetChange::Retired { node } },
        )?;
    }
    Ok(())
}

/// A program can set a file's modification time, but not the time of its last change.
fn was_written_after(mut pending: Vec<PathBuf>, time: i64) -> bool {
    while let Some(path) = pending.pop() {
        let Ok(found) = fs::symlink_metadata(&path) else { continue };
        if found.ctime() > time {
            return true;
        }
        if found.is_dir() {
            pending.extend(fs::read_dir(&path).into_iter().flatten().flatten().map(|entry| entry.path()));
        }
    }
    false
}
