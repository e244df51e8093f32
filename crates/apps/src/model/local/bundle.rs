//! Packs files that are too large for the log. The archive travels over SSH, and the unit's attachments have its digest.

use std::io;
use std::path::Path;

use corediscover_catalog::schedule::application::bundle_directory;
use corediscover_catalog::schedule::attachments::Content;
use tar::{Builder, EntryType, Header};

use super::tree::{EntryKind, Tree};
use crate::model::hex_digest;

/// The name of the file or directory in the archive.
const CONTENT: &str = "content";
/// Some programs take a time of 0 for a missing file, so this is 2000-01-01.
const MODIFIED: u64 = 946_684_800;

#[derive(Debug, Clone)]
pub struct Bundle {
    /// The SHA-256 of the archive.
    pub id: String,
    pub archive: Content,
}

impl Bundle {
    /// Equal files give equal archives.
    pub fn pack(tree: &Tree) -> io::Result<Self> {
        let mut archive = Builder::new(Vec::new());
        for (name, entry) in &tree.entries {
            let (mut header, path) = (Header::new_gnu(), Path::new(CONTENT).join(name));
            let (owner, path) = (entry.portable_owner(), path.components().as_path());
            header.set_mode(entry.portable_mode());
            header.set_uid(owner.user.into());
            header.set_gid(owner.group.into());
            header.set_mtime(MODIFIED);
            header.set_size(0);
            match &entry.kind {
                EntryKind::Directory => {
                    header.set_entry_type(EntryType::Directory);
                    archive.append_data(&mut header, path, io::empty())?;
                }
                EntryKind::File { content, .. } => {
                    header.set_entry_type(EntryType::Regular);
                    header.set_size(content.0.len() as u64);
                    archive.append_data(&mut header, path, &content.0[..])?;
                }
                EntryKind::Link { target } => {
                    header.set_entry_type(EntryType::Symlink);
                    archive.append_link(&mut header, path, target)?;
                }
                EntryKind::Unusable(reason) => return Err(io::Error::other(reason.clone())),
            }
        }
        let archive = archive.into_inner()?;
        Ok(Self { id: hex_digest(&archive), archive: Content(archive.into()) })
    }

    /// The place of the content on a machine.
    pub fn path(&self, application: &str) -> String {
        format!("{}/{}/{CONTENT}", bundle_directory(application), self.id)
    }
}
