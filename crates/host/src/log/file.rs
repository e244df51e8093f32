//! A log file that is rotated by size or age. File names follow Consul: `consul.log` is the current file, and
//! `consul-1797822158000000000.log` was rotated at that timestamp.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context as _;

/// The file name to use if the configured path is a directory.
const NAME_DEFAULT: &str = "consul.log";
/// Group-readable, like other log files.
const MODE: u32 = 0o640;

/// A log file's path and rotation settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileSettings {
    /// The file, or a directory.
    pub path: PathBuf,
    /// Size in bytes at which the file is rotated; `None` for no limit.
    pub bytes_max: Option<u64>,
    /// Age at which the file is rotated.
    pub age_max: Duration,
    /// How many rotated files are kept; `None` for all.
    pub kept_max: Option<usize>,
}

/// The open file.
pub(super) struct RotatingFile {
    settings: FileSettings,
    path: PathBuf,
    file: File,
    bytes: u64,
    since: SystemTime,
}

impl RotatingFile {
    /// Opens the file, or creates it and its directory.
    pub(super) fn open(settings: FileSettings) -> anyhow::Result<Self> {
        let given = &settings.path;
        let is_directory = given.is_dir() || given.as_os_str().as_encoded_bytes().ends_with(b"/");
        let path = if is_directory { given.join(NAME_DEFAULT) } else { given.clone() };
        if let Some(dir) = path.parent() {
            std::fs::create_dir_all(dir)
                .with_context(|| format!("cannot create the directory {}", dir.display()))?;
        }
        let (file, bytes, since) = open(&path).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(Self { settings, path, file, bytes, since })
    }

    fn is_due(&self) -> bool {
        let is_old = self.since.elapsed().is_ok_and(|age| age >= self.settings.age_max);
        self.bytes > 0 && (is_old || self.settings.bytes_max.is_some_and(|max| self.bytes >= max))
    }

    fn replace(&mut self) -> io::Result<()> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        let (before, after) = self.name_parts();
        std::fs::rename(&self.path, self.path.with_file_name(format!("{before}{now}{after}")))?;
        (self.file, self.bytes, self.since) = open(&self.path)?;
        self.remove_old()
    }

    /// The prefix and suffix around the timestamp in the name of a rotated file.
    fn name_parts(&self) -> (String, String) {
        let text = |part: Option<&std::ffi::OsStr>| part.unwrap_or_default().to_string_lossy().into_owned();
        let extension = self.path.extension().map_or_else(|| "log".to_owned(), |ending| text(Some(ending)));
        (format!("{}-", text(self.path.file_stem())), format!(".{extension}"))
    }

    fn remove_old(&self) -> io::Result<()> {
        let Some(kept) = self.settings.kept_max else { return Ok(()) };
        let (before, after) = self.name_parts();
        let mut replaced: Vec<(u128, PathBuf)> = Vec::new();
        let dir = self.path.parent().filter(|dir| !dir.as_os_str().is_empty());
        for entry in std::fs::read_dir(dir.unwrap_or(Path::new(".")))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let time = name.strip_prefix(&before).and_then(|rest| rest.strip_suffix(&after));
            if let Some(time) = time.and_then(|time| time.parse().ok()) {
                replaced.push((time, entry.path()));
            }
        }
        replaced.sort();
        let surplus = replaced.len().saturating_sub(kept);
        replaced[..surplus].iter().try_for_each(|(_, path)| std::fs::remove_file(path))
    }
}

fn open(path: &Path) -> io::Result<(File, u64, SystemTime)> {
    let file = File::options().append(true).create(true).mode(MODE).open(path)?;
    let metadata = file.metadata()?;
    let since = metadata.created().or_else(|_| metadata.modified())?;
    Ok((file, metadata.len(), since))
}

impl Write for RotatingFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.is_due() && self.replace().is_err() {
            // If rotation fails, keep writing to the same file so that no line is lost. Retry once it has
            // grown by the limit again.
            (self.bytes, self.since) = (0, SystemTime::now());
        }
        self.file.write_all(line)?;
        self.bytes += line.len() as u64;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::path::Path;
    use std::time::Duration;

    use super::{FileSettings, RotatingFile};

    fn settings(path: &Path, kept_max: Option<usize>) -> FileSettings {
        let age_max = Duration::from_hours(24);
        FileSettings { path: path.to_owned(), bytes_max: Some(10), age_max, kept_max }
    }

    fn texts(dir: &Path) -> Vec<String> {
        let mut names: Vec<_> = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
        names.sort();
        names.iter().map(|path| std::fs::read_to_string(path).unwrap()).collect()
    }

    #[test]
    fn rotates_a_full_file_and_removes_the_oldest_files() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = RotatingFile::open(settings(&dir.path().join("a.log"), Some(2))).unwrap();
        for line in ["first line\n", "second line\n", "third line\n", "fourth\n", "5\n"] {
            file.write_all(line.as_bytes()).unwrap();
        }
        assert_eq!(texts(dir.path()), ["second line\n", "third line\n", "fourth\n5\n"]);
    }

    #[test]
    fn directory_path_uses_consul_log_and_appends_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        for line in ["one\n", "two\n"] {
            RotatingFile::open(settings(dir.path(), None)).unwrap().write_all(line.as_bytes()).unwrap();
        }
        assert_eq!(std::fs::read_to_string(dir.path().join("consul.log")).unwrap(), "one\ntwo\n");
    }
}
