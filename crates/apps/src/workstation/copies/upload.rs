//! Packs a local path into a tar archive.

use std::fs::{self, File, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_host::hint::fault;
use tar::{Builder, Header};

use super::names_content;

/// The directory in the archive that has the source, under its own name.
const PARENT: &str = "source";

pub struct Upload {
    path: PathBuf,
    /// The path in the archive.
    name: String,
    is_content: bool,
}

impl Upload {
    pub fn new(path: &Path, follows_link: bool) -> anyhow::Result<Self> {
        let written = path.to_string_lossy();
        let is_content = names_content(&written);
        let own_name = path.file_name().filter(|_| !is_content).map(|name| name.to_string_lossy());
        let name = own_name.map_or_else(|| PARENT.to_owned(), |name| format!("{PARENT}/{name}"));
        let metadata = if follows_link { fs::metadata(path) } else { fs::symlink_metadata(path) };
        let kind = metadata.with_context(|| format!("cannot read {written}"))?.file_type();
        if !(kind.is_file() || kind.is_dir() || kind.is_symlink()) {
            return Err(fault(
                format!("{written} is neither a file nor a directory"),
                "save its content in a file first",
            ));
        }
        let path = if follows_link { path.canonicalize()? } else { path.to_owned() };
        Ok(Self { path, name, is_content })
    }

    /// The argument for `docker cp`, relative to the unpacked archive.
    pub fn source(&self) -> String {
        if self.is_content { format!("{}/.", self.name) } else { self.name.clone() }
    }

    pub fn write(&self, writer: impl Write) -> anyhow::Result<()> {
        let mut archive = Builder::new(writer);
        archive.follow_symlinks(false);
        let mut pending = vec![(self.path.clone(), PathBuf::from(&self.name))];
        while let Some((path, name)) = pending.pop() {
            let mut add = || {
                let metadata = fs::symlink_metadata(&path)?;
                append(&mut archive, &path, &name, &metadata)?;
                if metadata.is_dir() {
                    for entry in fs::read_dir(&path)? {
                        let entry = entry?;
                        pending.push((entry.path(), name.join(entry.file_name())));
                    }
                }
                io::Result::Ok(())
            };
            add().with_context(|| format!("cannot send {}", path.display()))?;
        }
        Ok(archive.finish()?)
    }
}

fn append(
    archive: &mut Builder<impl Write>,
    path: &Path,
    name: &Path,
    metadata: &Metadata,
) -> io::Result<()> {
    if metadata.is_file() {
        let mut header = Header::new_gnu();
        header.set_metadata(metadata);
        archive.append_data(&mut header, name, Exactly { file: File::open(path)?, remaining: metadata.len() })
    } else if metadata.file_type().is_socket() {
        // A tar archive cannot have a socket, and Docker skips it too.
        Ok(())
    } else {
        archive.append_path_with_name(path, name)
    }
}

/// Reads as many bytes as the header has announced. Any other number would corrupt the rest of the archive.
struct Exactly {
    file: File,
    remaining: u64,
}

impl Read for Exactly {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = (&self.file).take(self.remaining).read(buffer)?;
        if count == 0 && self.remaining > 0 && !buffer.is_empty() {
            return Err(io::Error::other("it has become shorter while it was being read"));
        }
        self.remaining -= count as u64;
        Ok(count)
    }
}
