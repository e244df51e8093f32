//! Saves a snapshot before `fleet down --purge` or `uninstall --purge` deletes the last copy of a cluster's data.

use std::fs::File;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use corediscover_base::shell::quote;
use corediscover_host::console::Console;
use corediscover_host::files::{MODE_PRIVATE, sync_folder};
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_snapshot::snapshot_file;

use crate::Machine;
use crate::model::departure::Leaving;
use crate::model::purge::snapshot_sources;

pub const WITHOUT: &str = "to delete the data without a snapshot, add --no-snapshot";

/// Saves a snapshot in `directory` for each cluster whose last servers are among `machines`.
pub(super) fn save(
    machines: &[Machine],
    leaving: &[Leaving<'_>],
    directory: &Path,
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let has_log = machines.iter().map(|machine| {
        machine.has_raft_log().with_context(|| format!("nothing was changed: {}", machine.target.name))
    });
    let has_log = has_log.collect::<anyhow::Result<Vec<bool>>>()?;
    for source in snapshot_sources(leaving, &has_log) {
        let name = &machines[source].target.name;
        let failed = format!("nothing was changed: {name} may have the last copy of its cluster's data");
        let snapshot = fetch(&machines[source], &leaving[source]).context(failed.clone())?;
        output.note(&format!("{name}: {}", store(directory, &snapshot).context(failed)?));
    }
    Ok(())
}

/// Writes a snapshot to a new file in `directory`, and returns the message for the operator.
pub fn store(directory: &Path, snapshot: &[u8]) -> anyhow::Result<String> {
    let path = write(directory, snapshot)
        .with_context(|| format!("cannot save a snapshot in {}", directory.display()))
        .hint(format!("choose a writable directory with --snapshot-dir; {WITHOUT}"))?;
    let path = path.display().to_string();
    Ok(format!(
        "saved and verified a snapshot of its cluster in {path}. It contains all KV entries and ACL tokens. The servers' \
         scheduled snapshots are deleted with their data. To rebuild the cluster, run `corediscover fleet up --restore {}`",
        quote(&path)
    ))
}

fn fetch(machine: &Machine, leaving: &Leaving<'_>) -> anyhow::Result<Vec<u8>> {
    if leaving.status["leader"] == "" {
        return Err(fault(
            "no snapshot can be taken, because the cluster has no leader",
            format!("start the servers that are down (`corediscover fleet doctor` lists them); {WITHOUT}"),
        ));
    }
    let remedy = if leaving.status.is_null() {
        "if its agent is still installed, start it there with `systemctl start corediscover-agent`; with ACLs, \
         pass a management token with --token-file"
    } else {
        "with ACLs, pass a management token with --token-file"
    };
    machine.snapshot().context("no snapshot can be taken").hint(format!("{remedy}; {WITHOUT}"))
}

/// Verifies a snapshot and writes it to a new file; returns the absolute path.
fn write(directory: &Path, snapshot: &[u8]) -> anyhow::Result<PathBuf> {
    snapshot_file::read(snapshot).context("the received snapshot is damaged")?;
    let directory = directory.canonicalize()?;
    let stem = format!("corediscover-{}", jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ"));
    let (path, mut file) = create(&directory, &stem)?;
    let mut store = || {
        file.write_all(snapshot)?;
        file.sync_all()?;
        sync_folder(&directory)?;
        ensure!(std::fs::read(&path)? == snapshot, "the file differs from what was written");
        Ok(())
    };
    // A partial file must not be mistaken for a backup.
    store().inspect_err(|_| drop(std::fs::remove_file(&path)))?;
    Ok(path)
}

/// Creates a private file whose name is not in use yet.
fn create(directory: &Path, stem: &str) -> std::io::Result<(PathBuf, File)> {
    let mut path = directory.join(format!("{stem}.snap"));
    let mut number = 1;
    loop {
        match File::options().write(true).create_new(true).mode(MODE_PRIVATE).open(&path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => number += 1,
            opened => return Ok((path, opened?)),
        }
        path = directory.join(format!("{stem}-{number}.snap"));
    }
}

#[cfg(test)]
mod tests {
    use super::{create, write};

    #[test]
    fn never_overwrites_a_file_or_saves_a_damaged_snapshot() {
        let directory = tempfile::tempdir().unwrap();
        write(directory.path(), b"not a snapshot").unwrap_err();
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
        for name in ["a.snap", "a-2.snap", "a-3.snap"] {
            assert_eq!(create(directory.path(), "a").unwrap().0, directory.path().join(name));
        }
    }
}
