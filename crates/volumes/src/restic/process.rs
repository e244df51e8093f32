//! Runs one restic process, and ends it if it makes no progress.
//!
//! restic repeats a failed request for a quarter of an hour, and version 0.14 does so even after a refusal.

use std::collections::VecDeque;
use std::io::{BufRead as _, BufReader, Read};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A process that reads less than [`STALL_BYTES`] in this time waits for a connection that is dead.
const STALL_TIME: Duration = Duration::from_mins(3);
const STALL_BYTES: u64 = 16 << 10;
/// So many repeated requests within [`RETRY_WINDOW`] show that the server is gone, unless they come in one short burst.
const RETRIES_MAX: usize = 20;
const RETRY_WINDOW: Duration = Duration::from_mins(2);
const BURST_TIME: Duration = Duration::from_mins(1);
/// The statuses with which a holder refuses a machine, or reports its full disk.
const REFUSALS: [&str; 2] = ["403 Forbidden", "507 Insufficient Storage"];
/// The time in which restic can remove its lock.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
const OUTPUT_BYTES_MAX: u64 = 16 << 20;
const LINES_KEPT: usize = 30;

/// Receives the number of bytes that the process has written. An error ends the process.
pub(crate) type Progress<'a> = &'a mut dyn FnMut(u64) -> anyhow::Result<()>;

/// restic has exited by itself with an error, or has reported a pack that is missing or truncated.
#[derive(Debug, thiserror::Error)]
#[error("restic failed: {}", self.summary())]
pub(crate) struct Failure {
    lines: Vec<String>,
}

impl Failure {
    /// The exit status distinguishes the causes only since version 0.17.
    fn mentions(error: &anyhow::Error, phrases: &[&str]) -> bool {
        let mut lines = error.downcast_ref::<Self>().into_iter().flat_map(|failure| &failure.lines);
        lines.any(|line| phrases.iter().any(|phrase| line.contains(phrase)))
    }

    pub(crate) fn is_locked(error: &anyhow::Error) -> bool {
        Self::mentions(error, &["repository is already locked"])
    }

    /// Whether a lock could not be taken, for whatever reason.
    pub(super) fn concerns_a_lock(error: &anyhow::Error) -> bool {
        Self::mentions(error, &["unable to create lock", "already locked"])
            || error.to_string().contains("<lock/")
    }

    /// Whether a check has found files with wrong content, as opposed to a lack of memory or of access.
    pub(crate) fn is_damage(error: &anyhow::Error) -> bool {
        let phrases = [
            "repository contains errors",
            "LoadIndex returned errors",
            "ciphertext verification failed",
            "ciphertext too short",
            "invalid data returned",
            "wrong password or no key found",
            "config file has zero size",
            "Fatal: Unmarshal",
        ];
        Self::mentions(error, &phrases)
            || error
                .downcast_ref::<Self>()
                .is_some_and(|failure| failure.lines.iter().any(|line| is_lost_pack(line)))
    }

    /// The first line usually has the cause, and the fatal one the consequence.
    fn summary(&self) -> String {
        let first = self.lines.first().map_or("it printed no message", String::as_str);
        match self.lines.iter().skip(1).rfind(|line| line.contains("Fatal")) {
            Some(fatal) => format!("{fatal} ({first})"),
            None => first.to_owned(),
        }
    }
}

/// A check prints these lines first. Version 0.14 then tries to read each of the packs for a minute.
fn is_lost_pack(line: &str) -> bool {
    line.starts_with("pack ")
        && (line.ends_with(": does not exist") || line.contains(": unexpected file size"))
}

#[derive(Default)]
struct Errors {
    lines: VecDeque<String>,
    retries: VecDeque<Instant>,
    is_refused: bool,
    lost_pack: Option<String>,
}

/// Returns the standard output.
pub(super) fn run(mut command: Command, progress: Progress<'_>) -> anyhow::Result<String> {
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("cannot run restic")?;
    let (stdout, stderr) = child.stdout.take().zip(child.stderr.take()).context("restic has no output")?;
    let (errors, mut output) = (Mutex::new(Errors::default()), Vec::new());
    let status = std::thread::scope(|scope| {
        scope.spawn(|| stdout.take(OUTPUT_BYTES_MAX).read_to_end(&mut output));
        scope.spawn(|| collect(stderr, &errors));
        watch(&mut child, &errors, progress).inspect_err(|_| stop(&mut child))
    })?;
    match status.code() {
        Some(0) => Ok(String::from_utf8_lossy(&output).into_owned()),
        // Status 3 means that a snapshot lacks some files, so it is a failure too.
        Some(_) => bail!(Failure { lines: errors.into_inner().lines.into() }),
        None => bail!("restic was killed ({status}), perhaps for lack of memory"),
    }
}

fn collect(stderr: impl Read, errors: &Mutex<Errors>) {
    for line in BufReader::new(stderr).split(b'\n').map_while(Result::ok) {
        let (line, mut errors) = (String::from_utf8_lossy(&line).trim().to_owned(), errors.lock());
        if line.contains("retrying after") {
            errors.retries.push_back(Instant::now());
            errors.is_refused |= REFUSALS.iter().any(|status| line.contains(status));
        }
        if is_lost_pack(&line) {
            errors.lost_pack = Some(line.clone());
        }
        if errors.lines.len() >= LINES_KEPT {
            errors.lines.remove(1);
        }
        errors.lines.extend(Some(line).filter(|line| !line.is_empty()));
    }
}

fn watch(child: &mut Child, errors: &Mutex<Errors>, progress: Progress<'_>) -> anyhow::Result<ExitStatus> {
    let (mut last_read, mut last_progress) = (0, Instant::now());
    loop {
        if let Some(status) = child.try_wait().context("cannot wait for restic")? {
            return Ok(status);
        }
        let counters = std::fs::read_to_string(format!("/proc/{}/io", child.id())).unwrap_or_default();
        let counter = |name: &str| {
            counters.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok())
        };
        // A kernel without these counters cannot show a stall.
        if counter("rchar:").is_none_or(|read| read >= last_read + STALL_BYTES) {
            (last_read, last_progress) = (counter("rchar:").unwrap_or_default(), Instant::now());
        }
        if last_progress.elapsed() > STALL_TIME {
            bail!("restic has made no progress for {} minutes", STALL_TIME.as_secs() / 60);
        }
        progress(counter("wchar:").unwrap_or_default())?;
        let mut errors = errors.lock();
        if let Some(line) = errors.lost_pack.take() {
            bail!(Failure { lines: vec![line] });
        }
        errors.retries.retain(|time| time.elapsed() < RETRY_WINDOW);
        let is_lasting = errors
            .retries
            .front()
            .zip(errors.retries.back())
            .is_some_and(|(first, last)| *last - *first > BURST_TIME);
        if errors.is_refused || (errors.retries.len() >= RETRIES_MAX && is_lasting) {
            bail!("restic's requests keep failing: {}", errors.lines.back().map_or("", String::as_str));
        }
        drop(errors);
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn stop(child: &mut Child) {
    // These calls fail only if the process has already exited.
    kill_process(Pid::from_child(child), Signal::INT).unwrap_or_default();
    let begin = Instant::now();
    while begin.elapsed() < STOP_TIMEOUT && matches!(child.try_wait(), Ok(None)) {
        std::thread::sleep(POLL_INTERVAL);
    }
    drop(child.kill());
    drop(child.wait());
}

#[cfg(test)]
mod tests {
    use super::Failure;

    #[test]
    fn truncated_config_is_damage_but_a_refused_request_is_not() {
        let is_damage = |line: &str| Failure::is_damage(&Failure { lines: vec![line.to_owned()] }.into());
        assert!(is_damage(
            "Fatal: config cannot be loaded: trying to decrypt invalid data: ciphertext too short"
        ));
        assert!(!is_damage("Fatal: unable to open config file: Stat: Access Denied."));
    }
}
