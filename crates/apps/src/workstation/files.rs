//! Reads a local file or directory, and stops as soon as it exceeds the limits of attachments.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use corediscover_catalog::schedule::attachments::{AttachedFile, BYTES_MAX, Content, FILES_MAX};

use crate::model::translate::{LocalPath, LocalTree};

pub fn read_local(path: &Path) -> LocalPath {
    let read = || {
        let mut walk = Walk { root: path.canonicalize()?, tree: LocalTree::default(), bytes: 0, entries: 0 };
        if path.is_dir() {
            walk.directory(path, "")?;
            return Ok(LocalPath::Directory(walk.tree));
        }
        let metadata = fs::metadata(path)?;
        if metadata.is_file() && metadata.len() > BYTES_MAX as u64 {
            return Ok(LocalPath::LargeFile { mode: metadata.mode() & 0o777 });
        }
        walk.file(path).map(LocalPath::File)
    };
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => LocalPath::Missing,
        _ => read().unwrap_or_else(|error: io::Error| LocalPath::Unusable(error.to_string())),
    }
}

struct Walk {
    root: std::path::PathBuf,
    tree: LocalTree,
    bytes: usize,
    /// Directories count too, which ends a loop of links.
    entries: usize,
}

impl Walk {
    fn directory(&mut self, path: &Path, relative: &str) -> io::Result<()> {
        let before = self.entries;
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            self.entries += 1;
            if self.entries > FILES_MAX {
                return Err(io::Error::other(format!("it has more than {FILES_MAX} files")));
            }
            let name =
                entry.file_name().into_string().map_err(|_| io::Error::other("a name in it is not UTF-8"))?;
            let (path, name) = (entry.path(), format!("{relative}{name}"));
            let in_entry = |error: io::Error| io::Error::other(format!("{name}: {error}"));
            // In the container, such a link would not lead to this computer's file either.
            if !path.canonicalize().map_err(in_entry)?.starts_with(&self.root) {
                return Err(io::Error::other(format!("the link {name} leads outside it")));
            }
            if path.is_dir() {
                self.directory(&path, &format!("{name}/"))?;
            } else {
                let file = self.file(&path).map_err(in_entry)?;
                self.tree.files.insert(name, file);
            }
        }
        if self.entries == before && !relative.is_empty() {
            self.tree.empty_directories.push(relative.trim_end_matches('/').to_owned());
            self.tree.empty_directories.sort();
        }
        Ok(())
    }

    fn file(&mut self, path: &Path) -> io::Result<AttachedFile> {
        let metadata = fs::metadata(path)?;
        // Opening a FIFO would block.
        if !metadata.is_file() {
            return Err(io::Error::other("it is a FIFO, socket or device"));
        }
        let mut content = Vec::new();
        self.bytes +=
            File::open(path)?.take((BYTES_MAX - self.bytes) as u64 + 1).read_to_end(&mut content)?;
        if self.bytes > BYTES_MAX {
            return Err(io::Error::other("it exceeds the limit of 1 MiB"));
        }
        let (content, mode) = (Content(content.into()), metadata.mode() & 0o777);
        // The owner and the umask of a public file must not make two workstations deploy different versions.
        Ok(if mode & 0o004 == 0 {
            AttachedFile { content, mode, owner: metadata.uid(), group: metadata.gid() }
        } else {
            AttachedFile { content, mode: if mode & 0o100 == 0 { 0o644 } else { 0o755 }, owner: 0, group: 0 }
        })
    }
}
