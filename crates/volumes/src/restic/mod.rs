//! Runs the program restic on one repository. All functions block.

mod address;
mod process;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use corediscover_base::secret::Secret;
use corediscover_catalog::volume_backups::{Access, Backup, SetName};
use corediscover_host::files::read_if_there;
use serde::Deserialize;
use tokio::runtime::Handle;

pub(crate) use self::address::{Address, Purpose, upload_password};
pub(crate) use self::process::Failure;
use self::process::Progress;
use crate::model::snapshots::{self, Listed};
use crate::model::version::Version;
use crate::model::{INSTALL_RESTIC, PROGRAM_DIRECTORIES};
use crate::paths;

/// The time for which a backup waits for a prune.
const LOCK_TIMEOUT: Duration = Duration::from_mins(5);
const LOCK_RETRY_DELAY: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(crate) struct Program {
    path: PathBuf,
    version: Version,
}

impl Program {
    pub(crate) fn restores_holes(&self) -> bool {
        self.version.restores_holes()
    }

    pub(crate) fn find() -> anyhow::Result<Self> {
        let mut paths = PROGRAM_DIRECTORIES.iter().map(|directory| Path::new(directory).join("restic"));
        let path = paths
            .find(|path| path.exists())
            .with_context(|| format!("restic is not installed; {INSTALL_RESTIC}"))?;
        let output = Command::new(&path)
            .arg("version")
            .output()
            .with_context(|| format!("cannot run {}", path.display()))?;
        match Version::supported(&String::from_utf8_lossy(&output.stdout)) {
            Some(version) => Ok(Self { path, version }),
            None => bail!(
                "{} is too old; copy the static binary of restic 0.14 or later to /opt/bin/restic",
                path.display()
            ),
        }
    }
}

pub(crate) struct Restic {
    program: Program,
    address: Address,
    password: Secret,
}

/// A line of `restic backup --json`. Only the last one has an id.
#[derive(Deserialize)]
struct Summary {
    snapshot_id: String,
}

impl Restic {
    pub(crate) fn new(
        program: Program,
        address: Address,
        access: &Access,
        set: &SetName,
    ) -> anyhow::Result<Self> {
        let password = access.passwords.get(set.application());
        let password = password.with_context(|| format!("the cluster has no password for {set}"))?.clone();
        Ok(Self { program, address, password })
    }

    fn command(&self, arguments: &[&str]) -> anyhow::Result<Command> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let mut command = Command::new("nice");
        // No variable of the caller may select another repository, a proxy or other credentials.
        command.env_clear().env("PATH", "/usr/bin:/bin").env("TZ", "UTC").env("TMPDIR", paths::state("tmp")?);
        command.env("RESTIC_PASSWORD", self.password.expose()).env("RESTIC_PROGRESS_FPS", "0.01");
        command.env("RESTIC_CACHE_DIR", paths::state("cache")?);
        // The other half of the cores belongs to the services.
        command.env("GOMAXPROCS", cores.div_ceil(2).to_string());
        command.arg(&self.program.path).arg("--cleanup-cache");
        self.address.apply(&mut command);
        command.args(arguments);
        Ok(command)
    }

    fn run(&self, arguments: &[&str]) -> anyhow::Result<String> {
        process::run(self.command(arguments)?, &mut |_| Ok(()))
    }

    /// Repeats a command while another one has locked the repository, and removes the locks of those that were killed.
    fn run_when_unlocked(&self, arguments: &[&str], directory: &Path) -> anyhow::Result<String> {
        let begin = Instant::now();
        loop {
            let mut command = self.command(arguments)?;
            command.current_dir(directory);
            match process::run(command, &mut |_| Ok(())) {
                Err(error) if Failure::is_locked(&error) && begin.elapsed() < LOCK_TIMEOUT => {
                    std::thread::sleep(LOCK_RETRY_DELAY);
                    self.unlock()?;
                }
                result => return result,
            }
        }
    }

    /// Whether the bucket lacks this repository. restic reports any error as a missing repository, and the `init`
    /// of version 0.14 would then replace the key of an existing one.
    pub(crate) fn is_absent(&self) -> bool {
        self.address.leftovers.is_some()
    }

    /// Creates the repository of a bucket locally, and uploads its two files. The `init` of restic 0.14 fails with credentials
    /// that are restricted to a prefix, because it looks up the bucket itself.
    pub(crate) fn init_bucket(&self, runtime: &Handle) -> anyhow::Result<()> {
        let bucket = self.address.bucket.as_ref().context("the repository is not in a bucket")?;
        // restic could open such a key, which does not fit the new repository.
        self.address.leftovers.iter().flatten().try_for_each(|key| runtime.block_on(bucket.delete(key)))?;
        let directory =
            tempfile::tempdir_in(paths::state("tmp")?).context("cannot create a temporary directory")?;
        let (program, password) = (self.program.clone(), self.password.clone());
        Self { program, password, address: Address::local(directory.path()) }.init()?;
        let keys =
            paths::names_in(&directory.path().join("keys")).into_iter().map(|name| format!("keys/{name}"));
        for name in keys.chain(["config".to_owned()]) {
            let content = read_if_there(&directory.path().join(&name))?;
            runtime.block_on(
                bucket.put_as_is(&name, content.with_context(|| format!("restic has written no {name}"))?),
            )?;
        }
        Ok(())
    }

    pub(crate) fn init(&self) -> anyhow::Result<()> {
        self.run(&["init", "--repository-version=2"]).map(drop)
    }

    /// Removes the locks whose process has ended on this machine, or that have not been renewed for 30 minutes.
    pub(crate) fn unlock(&self) -> anyhow::Result<()> {
        self.run(&["unlock"]).map(drop)
    }

    /// Stores the parts in `directory`, and returns the snapshot's id.
    pub(crate) fn backup(&self, set: &SetName, backup: &Backup, directory: &Path) -> anyhow::Result<String> {
        let time =
            jiff::Timestamp::from_second(backup.time)?.strftime("--time=%Y-%m-%d %H:%M:%S").to_string();
        // The host name selects the parent snapshot, so it must not change when the service moves.
        let host = format!("--host={}.{}", set.application(), set.label());
        let tags = format!("--tag={}", snapshots::tags(backup).join(","));
        let output = self.run_when_unlocked(&["backup", "--json", &time, &host, &tags, "."], directory)?;
        let summary = output.lines().rev().find_map(|line| serde_json::from_str::<Summary>(line).ok());
        Ok(summary.context("restic has not printed the id of a snapshot")?.snapshot_id)
    }

    pub(crate) fn snapshots(&self) -> anyhow::Result<Vec<Listed>> {
        let output = self.run(&["snapshots", "--json", "--no-lock"])?;
        let listed: Option<Vec<Listed>> =
            serde_json::from_str(&output).context("cannot parse restic's snapshots")?;
        Ok(listed.unwrap_or_default())
    }

    /// Removes snapshots, and then the data that no other one needs. A prune writes before it deletes, and `room` limits that.
    pub(crate) fn forget(&self, snapshots: &[String], room: Option<u64>) -> anyhow::Result<()> {
        let limit = room.map(|bytes| format!("--max-repack-size={bytes}"));
        let rest = limit.iter().chain(snapshots).map(String::as_str);
        self.run(&["forget", "--quiet", "--prune"].into_iter().chain(rest).collect::<Vec<_>>()).map(drop)
    }

    /// Reads one part in `parts` of the data. It takes no lock, so the caller must not prune meanwhile.
    pub(crate) fn check(&self, part: i64, parts: i64) -> anyhow::Result<()> {
        self.run(&[
            "check",
            "--quiet",
            "--no-lock",
            "--no-cache",
            &format!("--read-data-subset={part}/{parts}"),
        ])
        .map(drop)
    }

    /// Writes `target/PART`, and reads it back. `progress` receives the number of bytes written so far.
    pub(crate) fn restore(
        &self,
        snapshot: &str,
        part: &str,
        target: &Path,
        progress: Progress<'_>,
    ) -> anyhow::Result<()> {
        let (include, target) = (format!("--include=/{part}"), format!("--target={}", target.display()));
        let mut arguments = vec!["restore", "--verify", "--no-cache", &include, &target];
        arguments.extend(self.program.restores_holes().then_some("--sparse"));
        let mut run = |options: &[&str]| {
            process::run(self.command(&[&arguments[..], options, &["--", snapshot]].concat())?, progress)
                .map(drop)
        };
        // A predecessor's bucket belongs to another cluster, whose prune a lock would block.
        if self.address.is_foreign {
            return run(&["--no-lock"]);
        }
        // The lock only keeps a prune from disturbing the restore, so a dead machine's lock or a read-only disk must not prevent it.
        run(&[])
            .or_else(|error| if Failure::concerns_a_lock(&error) { run(&["--no-lock"]) } else { Err(error) })
    }
}
