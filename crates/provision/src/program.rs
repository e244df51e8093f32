//! In-memory cache of the served binary and its digest, reloaded when the file changes.
//!
//! The previous binary is kept too, for machines whose user-data has its digest.
//!
//! Each response is served from a single in-memory copy, so a change to the file during a download cannot mix
//! old and new content.

use std::fs::{File, Metadata};
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use corediscover_base::architecture::{Architecture, NotAProgram};
use corediscover_host::hint;
use parking_lot::Mutex;
use ring::digest::{SHA512, digest};

/// Maximum file size in bytes, about twice the size of an unoptimised build, which must be able to serve itself.
const PROGRAM_BYTES_MAX: u64 = 512 << 20;
/// Maximum number of attempts to read a file that keeps changing.
const READS_MAX: usize = 3;

/// One version of the file.
#[derive(Debug, Clone)]
pub struct Snapshot {
    /// The file's content.
    pub content: Bytes,
    /// The content's SHA-512 in hexadecimal digits.
    pub digest: Arc<str>,
    stamp: Stamp,
}

/// File attributes that show whether it was replaced or changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Stamp {
    device: u64,
    inode: u64,
    bytes: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

impl Stamp {
    fn of(found: &Metadata) -> Self {
        Self {
            device: found.dev(),
            inode: found.ino(),
            bytes: found.size(),
            modified: (found.mtime(), found.mtime_nsec()),
            changed: (found.ctime(), found.ctime_nsec()),
        }
    }
}

/// The binary's path and its cached versions.
#[derive(Debug)]
pub struct Program {
    path: PathBuf,
    /// The architecture of the first version. Later versions must have the same.
    architecture: Result<Architecture, NotAProgram>,
    known: Mutex<Versions>,
}

#[derive(Debug)]
struct Versions {
    last: Snapshot,
    /// The version before the last change.
    before: Option<Snapshot>,
}

impl Versions {
    fn with_digest(&self, digest: &str) -> Option<Snapshot> {
        let all = std::iter::once(&self.last).chain(&self.before);
        all.into_iter().find(|snapshot| &*snapshot.digest == digest).cloned()
    }
}

impl Program {
    /// Reads the file for the first time.
    ///
    /// # Errors
    /// If the file cannot be served.
    pub fn open(path: PathBuf) -> anyhow::Result<Self> {
        let known = Versions { last: read(&path)?, before: None };
        let architecture = Architecture::of_elf(&known.last.content);
        // A script may be a wrapper for the binary. No machine can run a file in the other known formats.
        if let Err(reason @ NotAProgram::OtherFormat(_)) = architecture
            && !known.last.content.starts_with(b"#!")
        {
            return Err(hint::fault(
                format!("cannot use {}: {reason}", path.display()),
                "pass the static binary, such as corediscover-VERSION-linux-ARCH from a release",
            ));
        }
        Ok(Self { path, architecture, known: Mutex::new(known) })
    }

    /// The architecture in the file's ELF header.
    ///
    /// # Errors
    /// If the file is not a binary for a supported architecture.
    pub fn architecture(&self) -> anyhow::Result<Architecture> {
        self.architecture
            .with_context(|| format!("cannot determine the architecture of {}", self.path.display()))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Reads a new version of the file. Machines must never get a binary for another architecture.
    fn read_again(&self) -> anyhow::Result<Snapshot> {
        let snapshot = read(&self.path)?;
        if let Ok(architecture) = self.architecture {
            ensure!(
                Architecture::of_elf(&snapshot.content) == Ok(architecture),
                "{} is no longer a binary for {architecture}",
                self.path.display()
            );
        }
        Ok(snapshot)
    }

    /// Returns the current version, reloading the file if it has changed. While a new file is still being
    /// copied, returns the last complete version.
    ///
    /// # Errors
    /// If the file is missing.
    pub fn look(&self) -> anyhow::Result<Snapshot> {
        let found =
            std::fs::metadata(&self.path).with_context(|| format!("cannot stat {}", self.path.display()))?;
        let mut known = self.known.lock();
        if known.last.stamp != Stamp::of(&found) {
            let now = match self.read_again() {
                Ok(now) => now,
                Err(error) => {
                    tracing::warn!("serving the last complete binary: {}", hint::causes(&error));
                    return Ok(known.last.clone());
                }
            };
            tracing::info!(sha512 = &*now.digest, "{} has changed", self.path.display());
            let last = std::mem::replace(&mut known.last, now);
            if last.digest != known.last.digest {
                known.before = Some(last);
            }
        }
        Ok(known.last.clone())
    }

    /// The current or previous version with this digest.
    ///
    /// # Errors
    /// Same as [`Program::look`], unless the digest is already cached.
    pub fn with_digest(&self, digest: &str) -> anyhow::Result<Option<Snapshot>> {
        if let Some(found) = self.known.lock().with_digest(digest) {
            return Ok(Some(found));
        }
        self.look()?;
        Ok(self.known.lock().with_digest(digest))
    }
}

fn read(path: &Path) -> anyhow::Result<Snapshot> {
    let name = path.display();
    for _ in 0..READS_MAX {
        let mut file = File::open(path).with_context(|| format!("cannot open {name}"))?;
        let before = file.metadata().with_context(|| format!("cannot stat {name}"))?;
        ensure!(before.is_file(), "{name} is not a file");
        ensure!(before.size() > 0, "{name} is empty");
        ensure!(before.size() <= PROGRAM_BYTES_MAX, "{name} is larger than {PROGRAM_BYTES_MAX} bytes");
        let mut content = Vec::new();
        file.by_ref()
            .take(PROGRAM_BYTES_MAX + 1)
            .read_to_end(&mut content)
            .with_context(|| format!("cannot read {name}"))?;
        let after = file.metadata().with_context(|| format!("cannot stat {name}"))?;
        let stamp = Stamp::of(&before);
        if stamp == Stamp::of(&after) && content.len() as u64 == stamp.bytes {
            ensure!(
                !is_incomplete(&content),
                "{name} is incomplete: it is still being copied, or the copy was interrupted"
            );
            let digest: String =
                digest(&SHA512, &content).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
            return Ok(Snapshot { content: content.into(), digest: digest.into(), stamp });
        }
    }
    bail!("{name} is being written to")
}

/// Whether an ELF binary is truncated, judging by the section header table, which linkers put at the end
/// (elf(5)). A slow copy cannot be detected otherwise, because the file is stable between writes.
fn is_incomplete(content: &[u8]) -> bool {
    // Only 64-bit little-endian ELF files are checked.
    if !content.starts_with(b"\x7fELF\x02\x01") {
        return false;
    }
    let end = || {
        let start = u64::from_le_bytes(content.get(0x28..0x30)?.try_into().ok()?);
        let entry_bytes = u16::from_le_bytes(content.get(0x3a..0x3c)?.try_into().ok()?);
        let entries = u16::from_le_bytes(content.get(0x3c..0x3e)?.try_into().ok()?);
        start.checked_add(u64::from(entry_bytes) * u64::from(entries))
    };
    end().is_none_or(|end| end > content.len() as u64)
}

#[cfg(test)]
mod tests {
    use corediscover_host::files::{MODE_PUBLIC, write_atomic};

    use super::Program;

    #[test]
    fn detects_a_replaced_file_and_keeps_the_previous_version() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("program");
        write_atomic(&path, b"abc", MODE_PUBLIC).unwrap();
        let program = Program::open(path.clone()).unwrap();
        let first = program.look().unwrap();
        // The example from FIPS 180-4.
        assert!(first.digest.starts_with("ddaf35a193617abacc417349ae204131") && first.digest.len() == 128);
        write_atomic(&path, b"abd", MODE_PUBLIC).unwrap();
        let second = program.look().unwrap();
        assert_ne!(first.digest, second.digest);
        assert_eq!((&first.content[..], &second.content[..]), (&b"abc"[..], &b"abd"[..]));
        std::fs::remove_file(&path).unwrap();
        assert!(program.look().is_err());
        for snapshot in [&first, &second] {
            let found = program.with_digest(&snapshot.digest).unwrap().unwrap();
            assert_eq!(found.content, snapshot.content, "a cached version is still served by digest");
        }
        write_atomic(&path, b"abe", MODE_PUBLIC).unwrap();
        program.look().unwrap();
        assert!(program.with_digest(&first.digest).unwrap().is_none(), "only the last two are kept");
        assert!(program.with_digest(&second.digest).unwrap().is_some());
    }

    #[test]
    fn serves_the_last_complete_binary_during_a_copy() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("program");
        let whole = std::fs::read("/bin/sh").unwrap();
        write_atomic(&path, b"old", MODE_PUBLIC).unwrap();
        let program = Program::open(path.clone()).unwrap();
        let old = program.look().unwrap();
        for length in [0, 6, whole.len() / 2, whole.len() - 1] {
            write_atomic(&path, &whole[..length], MODE_PUBLIC).unwrap();
            assert_eq!(program.look().unwrap().digest, old.digest, "{length}");
        }
        let error = Program::open(path.clone()).unwrap_err().to_string();
        assert!(error.contains("is incomplete"), "{error}");
        write_atomic(&path, &whole, MODE_PUBLIC).unwrap();
        assert_eq!(program.look().unwrap().content, whole);
        assert!(
            program.with_digest(&old.digest).unwrap().is_some(),
            "partial copies must not evict the old version"
        );
    }

    #[test]
    fn rejects_directories_and_empty_or_missing_files() {
        let dir = tempfile::tempdir().unwrap();
        let error = Program::open(dir.path().to_owned()).unwrap_err().to_string();
        assert!(error.ends_with("is not a file"), "{error}");
        let empty = dir.path().join("empty");
        write_atomic(&empty, b"", MODE_PUBLIC).unwrap();
        assert!(Program::open(empty).unwrap_err().to_string().ends_with("is empty"));
        assert!(Program::open(dir.path().join("none")).is_err());
    }
}
