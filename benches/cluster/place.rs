//! The environment of a benchmark run: a temporary directory, loopback addresses, and polling with a timeout.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::{Seek as _, SeekFrom, Write as _};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};

/// Timeout for starting anything.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Number of 512-byte writes for measuring the disk.
const SYNCS: usize = 200;

/// The temporary directory and address allocator of this run. The directory is removed on drop.
pub(crate) struct Sandbox {
    dir: PathBuf,
    next: Cell<u16>,
    /// The load average of the last minute at the start; above 0.5 the machine is too busy for reliable figures.
    pub(crate) busy: String,
}

impl Sandbox {
    pub(crate) fn new() -> Result<Self> {
        let dir = std::env::temp_dir().join(format!("corediscover-bench-{}", std::process::id()));
        fs::create_dir(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let load = fs::read_to_string("/proc/loadavg")?;
        let busy = load.split(' ').next().unwrap_or_default().to_owned();
        Ok(Self { dir, next: Cell::new(1), busy })
    }

    fn number(&self) -> u16 {
        self.next.replace(self.next.get() + 1)
    }

    /// A loopback address that is unused in this run.
    pub(crate) fn address(&self) -> Ipv4Addr {
        let run = 226 + u8::try_from(std::process::id() % 24).unwrap_or_default();
        loop {
            let [high, low] = self.number().to_be_bytes();
            if low != 0 {
                return Ipv4Addr::new(127, run, high, low);
            }
        }
    }

    /// Creates an empty directory.
    pub(crate) fn dir(&self, name: &str) -> Result<PathBuf> {
        let dir = self.dir.join(format!("{name}-{}", self.number()));
        fs::create_dir(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        Ok(dir)
    }

    /// Creates a file with this content.
    pub(crate) fn file(&self, name: &str, text: &[u8]) -> Result<PathBuf> {
        let path = self.dir(name)?.join(name);
        File::create(&path)?.write_all(text).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(path)
    }

    /// Median time of a durable 512-byte write on the disk that holds the data directories.
    pub(crate) fn sync_time(&self) -> Result<Duration> {
        let mut file = File::create(self.file("sync", &[])?)?;
        file.write_all(&vec![0; 64 * 1024])?;
        file.sync_all()?;
        let mut times = Vec::with_capacity(SYNCS);
        for number in 0..SYNCS {
            file.seek(SeekFrom::Start(u64::try_from(number % 128)? * 512))?;
            let start = Instant::now();
            file.write_all(&[1; 512])?;
            file.sync_data()?;
            times.push(start.elapsed());
        }
        times.sort();
        Ok(times[SYNCS / 2])
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.dir) {
            super::say(&format!("cannot remove {}: {error}", self.dir.display()));
        }
    }
}

/// The last lines of a log, for error messages.
pub(crate) fn tail(log: &Path) -> String {
    let text = fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(5)..].join("\n")
}

/// Calls `look` until it returns a value.
pub(crate) async fn eventually<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> Result<T> {
    let end = Instant::now() + START_TIMEOUT;
    loop {
        if let Some(value) = look().await {
            return Ok(value);
        }
        if Instant::now() > end {
            bail!("timed out after {START_TIMEOUT:?} waiting until {what}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
