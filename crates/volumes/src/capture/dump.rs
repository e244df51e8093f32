//! Captures a set with its dump command, for data that is too large to copy during a pause.
//!
//! The staging directory gets the command's output, the recipe, and an empty copy of each volume with its owner and mode.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write as _};
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::attachments::DIRECTORY;
use corediscover_catalog::volume_backups::{DeclaredSet, Part, RECIPE_FILE, Recipe};
use corediscover_host::clock;
use corediscover_host::files::{MODE_PRIVATE, create_private_folder, read_text, write_atomic};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::leftovers::Marker;
use super::{Captured, Sources, metadata};
use crate::model::{DUMP_FILE, DUMP_PART};
use crate::paths;

/// A command that prints nothing for this long has hung.
const SILENCE_MAX: Timespec = Timespec { tv_sec: 1800, tv_nsec: 0 };
const ERROR_BYTES_MAX: usize = 300;

pub(super) fn capture(set: &DeclaredSet, sources: &Sources, directory: PathBuf) -> anyhow::Result<Captured> {
    let unit = UnitName::parse(&set.unit).context("the set has no replica")?;
    let text = read_text(&Path::new(DIRECTORY).join(&set.unit).join(RECIPE_FILE))?;
    let mut recipe: Recipe =
        serde_json::from_str(&text).ok().context("cannot parse the commands of x-backup")?;
    for mount in &mut recipe.mounts {
        mount.source = mount.source.replace("%i", unit.instance);
    }
    let mut parts = BTreeMap::new();
    for (part, data) in &sources.0 {
        create_empty(&data.path, &directory.join(part))
            .with_context(|| format!("cannot copy the owner of {}", data.path.display()))?;
        parts.insert(part.clone(), Part { bytes: 0, files: 1 });
    }
    let (dump, stored) = (directory.join(DUMP_PART), serde_json::to_vec(&recipe)?);
    create_private_folder(&dump)?;
    write_atomic(&dump.join(RECIPE_FILE), &stored, MODE_PRIVATE)?;
    // The dump has at least the writes from before this time.
    let time = clock::now();
    let bytes = run(&unit.container(), &recipe.dump, &dump)?;
    parts.insert(DUMP_PART.to_owned(), Part { bytes: bytes + stored.len() as u64, files: 3 });
    Ok(Captured { directory, time, pause: Duration::ZERO, generation: sources.generation(), parts })
}

fn create_empty(source: &Path, target: &Path) -> std::io::Result<()> {
    let original = File::open(source)?;
    let found = original.metadata()?;
    let copy = if found.is_dir() {
        fs::create_dir(target).and_then(|()| File::open(target))
    } else {
        File::create(target)
    };
    metadata::copy(&original, &found, &copy?)
}

/// Returns the length of the output.
fn run(container: &str, command: &[String], directory: &Path) -> anyhow::Result<u64> {
    let marker = Marker::new();
    let mut child = Command::new("docker")
        .args(["exec", &marker.docker_option(), "--", container])
        .args(command)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("cannot run docker")?;
    let (output, errors) =
        child.stdout.take().zip(child.stderr.take()).context("the command has no output")?;
    let mut tail = Vec::new();
    let saved = std::thread::scope(|scope| {
        scope.spawn(|| tail = read_tail(errors));
        save(output, directory).inspect_err(|_| drop(child.kill()))
    });
    let status = child.wait().context("cannot wait for docker")?;
    // The client has no exit code if something else has killed it.
    if (saved.is_err() || status.code().is_none())
        && let Err(error) = marker.end_processes(container)
    {
        tracing::warn!("the dump command may still run in {container}: {error:#}");
    }
    let bytes = saved.context("cannot save the output of the dump command")?;
    if !status.success() {
        let tail = String::from_utf8_lossy(&tail);
        ensure!(
            !["is not running", "No such container"]
                .iter()
                .any(|phrase| tail.contains(phrase) && tail.contains("daemon")),
            "a dump needs the running service"
        );
        // The output may contain secrets, and the error is shown to readers of the status and sent as an alert.
        tracing::warn!("the dump command of {container} printed: {}", tail.escape_debug());
        anyhow::bail!(
            "the dump command failed ({status}); `journalctl -u app-backups` on its machine shows its messages"
        );
    }
    ensure!(bytes > 0, "the dump command printed nothing, but it must write the data to standard output");
    Ok(bytes)
}

/// Reads all messages, and keeps only their end, because a command can print any amount of them.
fn read_tail(mut errors: impl Read) -> Vec<u8> {
    let (mut tail, mut buffer) = (Vec::new(), [0; 4096]);
    while let Ok(count @ 1..) = errors.read(&mut buffer) {
        tail.extend_from_slice(&buffer[..count]);
        tail.drain(..tail.len().saturating_sub(ERROR_BYTES_MAX));
    }
    tail
}

fn save(mut output: ChildStdout, directory: &Path) -> anyhow::Result<u64> {
    let (mut file, mut buffer, mut bytes) = (File::create(directory.join(DUMP_FILE))?, vec![0; 1 << 20], 0);
    loop {
        let ready = poll(&mut [PollFd::new(&output, PollFlags::IN)], Some(&SILENCE_MAX))?;
        ensure!(ready > 0, "it has printed nothing for {} minutes", SILENCE_MAX.tv_sec / 60);
        let count = output.read(&mut buffer)?;
        if count == 0 {
            return Ok(bytes);
        }
        paths::check_room(directory, count as u64)?;
        file.write_all(&buffer[..count])?;
        bytes += count as u64;
    }
}
