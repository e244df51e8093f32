//! Reads a backup into directories of this machine. It runs as root, at the request of `app restore`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail, ensure};
use corediscover_catalog::volume_backups::{
    Access, Backup, Part, RECIPE_FILE, Recipe, SetName, StoredCopy, part_name,
};
use corediscover_host::files::{MODE_PRIVATE, read_text, write_atomic};
use corediscover_host::hint::fault;
use corediscover_host::{runtime, web};
use serde::{Deserialize, Serialize};

use crate::model::DUMP_FILE;
use crate::paths;
use crate::restic::{Address, Program, Purpose, Restic};

/// The directory next to a destination into which restic writes.
const UNFINISHED: &str = "unfinished";
const ERROR_LINES_MAX: usize = 10;

/// A backup, and the secrets that open its repositories.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Source {
    pub access: Access,
    pub set: SetName,
    pub backup: Backup,
}

/// Receives the events of a fetch. An error ends the fetch.
pub trait Observer {
    /// The number of bytes of the current part that have been written.
    fn progress(&mut self, bytes: u64) -> anyhow::Result<()>;
    /// A copy has failed, and the next one is tried.
    fn skipped(&mut self, reason: &str) -> anyhow::Result<()>;
}

impl Source {
    /// Creates `destination` from the first copy that can be read whole. Only root may have access to its parent.
    pub fn fetch(&self, part: &str, destination: &Path, observer: &mut dyn Observer) -> anyhow::Result<()> {
        let expected =
            self.backup.parts.get(part).with_context(|| format!("the backup has no part {part}"))?;
        let unfinished = destination.with_file_name(UNFINISHED);
        let (program, runtime) = (Program::find()?, runtime::build().context("cannot start the runtime")?);
        let check_room =
            |bytes| paths::space(destination.parent().unwrap_or(destination))?.check_restore(bytes);
        // The size includes the holes of sparse files. If restic keeps those, only the restore shows whether the data fits.
        check_room(if program.restores_holes() { 0 } else { expected.bytes })?;
        let mut read = |copy: &StoredCopy| {
            paths::remove(&unfinished)?;
            let address =
                Address::reach(runtime.handle(), &self.access, &self.set, &copy.repository, Purpose::Read)?;
            let restic = Restic::new(program.clone(), address, &self.access, &self.set)?;
            restic.restore(&copy.snapshot, part, &unfinished, &mut |bytes| {
                check_room(0).and_then(|()| observer.progress(bytes.min(expected.bytes)))
            })?;
            check_size(&unfinished.join(part), *expected)
        };
        let mut errors = Vec::new();
        for copy in self.copies() {
            match read(copy) {
                Ok(()) => {
                    fs::rename(unfinished.join(part), destination)
                        .context("cannot rename the restored data")?;
                    errors.iter().try_for_each(|error: &String| observer.skipped(error))?;
                    return paths::remove(&unfinished);
                }
                Err(error) => errors.push(format!("{}: {}", copy.repository.place, web::message(&error))),
            }
        }
        Err(fault(
            format!("no copy of the backup {} can be read:\n  {}", self.backup.id, errors.join("\n  ")),
            "fix one of these causes, or choose an earlier backup with --at",
        ))
    }

    /// The copies that can be reached come first, and among those the machines before the bucket.
    fn copies(&self) -> Vec<&StoredCopy> {
        let mut copies: Vec<&StoredCopy> = self.backup.copies.iter().collect();
        copies.sort_by_key(|copy| copy.repository.place.node().is_none());
        copies.sort_by_key(|copy| !self.access.is_available(&copy.repository.place));
        copies
    }
}

/// restic exits with status 0 if a snapshot lacks the requested files, so the result is compared with the capture.
fn check_size(top: &Path, expected: Part) -> anyhow::Result<()> {
    let (mut found, mut pending) = (Part::default(), vec![top.to_owned()]);
    while let Some(path) = pending.pop() {
        let metadata = fs::symlink_metadata(&path).context("the snapshot lacks the data")?;
        found.files += 1;
        found.bytes += if metadata.is_file() { metadata.len() } else { 0 };
        for entry in metadata.is_dir().then(|| fs::read_dir(&path)).transpose()?.into_iter().flatten() {
            pending.push(entry?.path());
        }
    }
    ensure!(
        found == expected,
        "the snapshot has {} files with {} bytes, but the capture had {} files with {} bytes",
        found.files,
        found.bytes,
        expected.files,
        expected.bytes
    );
    Ok(())
}

/// Runs the restore command of a fetched dump in a new container without a network. `destinations` has the empty volumes
/// that the command fills, by the name of each part.
pub fn load_dump(dump: &Path, image: &str, destinations: &BTreeMap<String, PathBuf>) -> anyhow::Result<()> {
    let recipe: Recipe = serde_json::from_str(&read_text(&dump.join(RECIPE_FILE))?)
        .ok()
        .context("cannot parse the backup's commands")?;
    let (program, arguments) = recipe.restore.split_first().context("the backup has no restore command")?;
    let mut command = Command::new("docker");
    command.args(["run", "--rm", "--interactive", "--network=none", "--log-driver=none", "--no-healthcheck"]);
    for mount in &recipe.mounts {
        // A mount inside another one has no part of its own.
        if let Some(path) = destinations.get(&part_name(&mount.source)) {
            command.arg(format!("--volume={}:{}:z", path.canonicalize()?.display(), mount.target));
        }
    }
    // The command writes about as much as it reads, on the disk of the live data.
    paths::space(dump)?.check_restore(fs::metadata(dump.join(DUMP_FILE))?.len())?;
    // An environment file cannot hold a value with several lines, and a command line must not hold secrets.
    let variables =
        recipe.environment.iter().filter(|variable| variable.contains('=') && !variable.contains('\n'));
    let environment = dump.join("environment");
    write_atomic(
        &environment,
        variables.map(|variable| format!("{variable}\n")).collect::<String>().as_bytes(),
        MODE_PRIVATE,
    )?;
    command.arg("--env-file").arg(environment).arg(format!("--user={}", recipe.user));
    command.arg(format!("--entrypoint={program}")).args(["--", image]).args(arguments);
    let output =
        command.stdin(File::open(dump.join(DUMP_FILE))?).stdout(std::process::Stdio::null()).output();
    let output = output.context("cannot run docker")?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        let lines: Vec<&str> = errors.lines().collect();
        let tail = lines[lines.len().saturating_sub(ERROR_LINES_MAX)..].join("\n  ");
        bail!("the restore command of x-backup failed ({}):\n  {tail}", output.status);
    }
    let has_content = |path: &PathBuf| match fs::read_dir(path) {
        Ok(mut entries) => entries.next().is_some(),
        Err(_) => path.metadata().is_ok_and(|found| found.len() > 0),
    };
    ensure!(
        destinations.values().all(has_content),
        "the restore command of x-backup has written nothing to the volumes"
    );
    Ok(())
}
