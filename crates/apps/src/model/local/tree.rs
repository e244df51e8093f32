//! The content of a path on the workstation.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use corediscover_catalog::schedule::attachments::{AttachedFile, Content};

/// The key of the path itself among its entries.
pub const ROOT: &str = "";
/// The files that only keep an empty directory in git.
const PLACEHOLDERS: [&str; 7] =
    [".gitkeep", ".gitignore", ".keep", ".empty", "README", "README.md", "README.txt"];

/// A file or a directory. It has no entries if the path does not exist.
#[derive(Debug, Clone, Default)]
pub struct Tree {
    /// By their path relative to the [`ROOT`].
    pub entries: BTreeMap<String, Entry>,
    /// Whether there are more entries than were listed. Those that git tracks are listed first.
    pub is_truncated: bool,
}

#[derive(Debug, Clone, Default)]
pub struct Entry {
    pub kind: EntryKind,
    pub mode: u32,
    pub owner: Owner,
    /// Whether git tracks the file, or a file in the directory.
    pub is_tracked: bool,
    /// Whether the operator has given it another owner than that of the tree's root.
    pub has_own_owner: bool,
    /// Whether it is a small text file that git does not track, in a directory with tracked files.
    pub is_loose_text: bool,
    /// Whether it is the root of its tree, and an SQLite database.
    pub is_database: bool,
}

#[derive(Debug, Clone, Default)]
pub enum EntryKind {
    #[default]
    Directory,
    /// The content is read only after all sizes have been checked, and only if the file is sent.
    File {
        bytes: u64,
        content: Content,
    },
    Link {
        target: String,
    },
    /// It cannot be sent, for this reason.
    Unusable(String),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Owner {
    pub user: u32,
    pub group: u32,
}

impl Entry {
    /// The mode on the machines. The umask of a public file must not make two workstations deploy different versions.
    pub fn portable_mode(&self) -> u32 {
        let executable = if self.mode & 0o100 == 0 { 0 } else { 0o111 };
        match self.mode {
            mode if mode & 0o004 == 0 => mode,
            mode if mode & 0o002 == 0 => 0o644 | executable,
            _ => 0o666 | executable,
        }
    }

    /// The owner on the machines, which only matters for a private file, or if the operator has chosen it.
    pub fn portable_owner(&self) -> Owner {
        if self.mode & 0o004 == 0 || self.has_own_owner { self.owner } else { Owner::default() }
    }

    pub fn attached_file(&self) -> Option<AttachedFile> {
        let (EntryKind::File { content, .. }, owner) = (&self.kind, self.portable_owner()) else {
            return None;
        };
        Some(AttachedFile {
            content: content.clone(),
            mode: self.portable_mode(),
            owner: owner.user,
            group: owner.group,
        })
    }

    pub fn is_directory(&self) -> bool {
        matches!(self.kind, EntryKind::Directory)
    }
}

impl Tree {
    pub fn root(&self) -> Option<&Entry> {
        self.entries.get(ROOT)
    }

    pub fn is_file(&self) -> bool {
        self.root().is_some_and(|root| matches!(root.kind, EntryKind::File { .. }))
    }

    /// The names of everything but the directories and the placeholders.
    pub fn content(&self) -> impl Iterator<Item = (&String, &Entry)> {
        self.entries.iter().filter(|(name, entry)| match entry.kind {
            EntryKind::Directory => false,
            EntryKind::File { bytes, .. } if *name == ROOT => bytes > 0,
            _ => !PLACEHOLDERS.iter().any(|end| name.ends_with(end)),
        })
    }

    pub fn is_empty(&self) -> bool {
        !self.is_truncated && self.content().next().is_none()
    }

    pub fn bytes(&self) -> u64 {
        let size = |entry: &Entry| if let EntryKind::File { bytes, .. } = entry.kind { bytes } else { 0 };
        self.entries.values().map(size).fold(0, u64::saturating_add)
    }

    /// Whether a subdirectory has another mode or owner than the root.
    pub fn has_special_directory(&self) -> bool {
        let Some(root) = self.root() else { return false };
        let mut directories = self.entries.values().filter(|entry| entry.is_directory());
        directories.any(|entry| entry.has_own_owner || entry.portable_mode() != root.portable_mode())
    }

    /// The reason why it cannot be sent.
    pub fn obstacle(&self) -> Option<String> {
        let unusable = self.entries.iter().find_map(|(name, entry)| match &entry.kind {
            EntryKind::Unusable(reason) if name == ROOT => Some(reason.clone()),
            EntryKind::Unusable(reason) => Some(format!("{name}: {reason}")),
            _ => None,
        });
        unusable
            .or_else(|| self.is_truncated.then(|| format!("it has more than {} files", super::ENTRIES_MAX)))
    }

    /// Removes a path with everything below it.
    pub fn remove(&mut self, relative: &Path) {
        self.entries.retain(|name, _| !Path::new(name).starts_with(relative));
    }

    #[must_use]
    pub fn only_tracked_and(mut self, others: &BTreeSet<String>) -> Self {
        self.entries.retain(|name, entry| {
            entry.is_tracked || name == ROOT || others.iter().any(|other| Path::new(other).starts_with(name))
        });
        // The listing ends among the tracked files only if they alone reach the limit.
        Self { is_truncated: self.is_truncated && self.entries.len() >= super::ENTRIES_MAX, ..self }
    }
}
