//! Identifies the content of the entries in a directory.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use crate::container::pinned_directory::PinnedDirectory;
use crate::model::local::SENT_BYTES_MAX;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase")]
pub(super) enum Entry {
    Directory,
    File {
        digest: String,
        mode: u32,
    },
    Link {
        target: PathBuf,
    },
    /// Anything that cannot have been sent.
    Other,
}

impl Entry {
    /// Returns `None` if the entry does not exist.
    pub(super) fn read(directory: &PinnedDirectory, name: &Path) -> io::Result<Option<Self>> {
        let metadata = match fs::symlink_metadata(directory.path(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            other => other?,
        };
        Ok(Some(if metadata.is_dir() {
            Self::Directory
        } else if metadata.is_symlink() {
            Self::Link { target: fs::read_link(directory.path(name))? }
        } else if metadata.is_file() && metadata.len() <= SENT_BYTES_MAX {
            Self::File {
                digest: digest(directory.read(name)?.take(SENT_BYTES_MAX))?,
                mode: metadata.mode() & 0o777,
            }
        } else {
            Self::Other
        }))
    }

    /// Many entrypoints change the modes of their files, which is no change of content.
    pub(super) fn has_content_of(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::File { digest, .. }, Self::File { digest: other, .. }) => digest == other,
            _ => self == other,
        }
    }
}

fn digest(mut reader: impl io::Read) -> io::Result<String> {
    let (mut context, mut buffer) = (Context::new(&SHA256), vec![0; 64 << 10]);
    while let count @ 1.. = reader.read(&mut buffer)? {
        context.update(&buffer[..count]);
    }
    Ok(context.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect())
}

/// All entries below a directory, by their relative paths. A directory precedes its entries.
pub(super) fn list(root: &PinnedDirectory) -> io::Result<BTreeMap<PathBuf, Entry>> {
    let (mut entries, mut pending) = (BTreeMap::new(), vec![PathBuf::new()]);
    while let Some(relative) = pending.pop() {
        let directory = root.descend(&relative)?;
        for child in fs::read_dir(directory.path(""))? {
            let name = child?.file_name();
            let Some(entry) = Entry::read(&directory, name.as_ref())? else { continue };
            pending.extend((entry == Entry::Directory).then(|| relative.join(&name)));
            entries.insert(relative.join(name), entry);
        }
    }
    Ok(entries)
}
