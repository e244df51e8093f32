//! Reads a backup into directories of this machine. It runs as root, at the request of `app restore`.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use corediscover_catalog::volume_backups::{Access, Backup, Part, SetName, StoredCopy};
use corediscover_host::hint::fault;
use corediscover_host::{runtime, web};
use serde::{Deserialize, Serialize};

use crate::paths;
use crate::restic::{Address, Program, Purpose, Restic};

/// The directory next to a destination into which restic writes.
const UNFINISHED: &str = "unfinished";

/// A backup, and the secrets that open its repositories.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Source {
    pub access: Access,
    pub set: SetName,
    pub backup: Backup,
}

/// The files whose modification time was after the year 2262. restic counts nanoseconds in 64 bits, so it dates them before 1902.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Misdated {
    pub count: u64,
    /// The path of one of them within the data.
    pub example: String,
}

/// Receives the events of a fetch. An error ends the fetch.
pub trait Observer {
    /// The number of bytes of the current part that have been written.
    fn progress(&mut self, bytes: u64) -> anyhow::Result<()>;
    /// A copy has failed, and the next one is tried.
    fn skipped(&mut self, reason: &str) -> anyhow::Result<()>;
    /// These files have lost their modification times.
    fn misdated(&mut self, files: &Misdated) -> anyhow::Result<()>;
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
                Ok(misdated) => {
                    if misdated.count > 0 {
                        observer.misdated(&misdated)?;
                    }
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
            "fix one of these causes, or choose an earlier backup with `app restore --at`",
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
fn check_size(top: &Path, expected: Part) -> anyhow::Result<Misdated> {
    let mut misdated = Misdated::default();
    let (mut found, mut pending) = (Part::default(), vec![top.to_owned()]);
    while let Some(path) = pending.pop() {
        let metadata = fs::symlink_metadata(&path).context("the snapshot lacks the data")?;
        found.files += 1;
        if metadata.mtime() <= i32::MIN.into() {
            misdated = Misdated {
                count: misdated.count + 1,
                example: path.strip_prefix(top)?.display().to_string(),
            };
        }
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
    Ok(misdated)
}
