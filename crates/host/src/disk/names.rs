//! The directory tree of a simulated disk, and changes to it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

pub(super) type FileId = u64;

#[derive(Debug, Clone)]
pub(super) enum NameChange {
    Set(PathBuf, FileId),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
    RemoveDirectory(PathBuf),
}

/// The files and directories of a disk by name.
#[derive(Debug, Clone, Default)]
pub(super) struct Tree {
    pub(super) names: BTreeMap<PathBuf, FileId>,
    pub(super) dirs: BTreeSet<PathBuf>,
}

/// The new path of `path` after `from` was renamed to `to`.
fn moved(path: &Path, from: &Path, to: &Path) -> Option<PathBuf> {
    path.strip_prefix(from)
        .ok()
        .map(|rest| if rest.as_os_str().is_empty() { to.to_owned() } else { to.join(rest) })
}

impl NameChange {
    pub(super) fn apply(&self, tree: &mut Tree) {
        match self {
            Self::Set(path, file) => drop(tree.names.insert(path.clone(), *file)),
            Self::Rename(from, to) if tree.dirs.contains(from) => {
                for path in tree.dirs.extract_if(.., |path| path.starts_with(from)).collect::<Vec<_>>() {
                    tree.dirs.extend(moved(&path, from, to));
                }
                let inside = tree.names.extract_if(.., |path, _| path.starts_with(from)).collect::<Vec<_>>();
                for (path, file) in inside {
                    tree.names.extend(moved(&path, from, to).map(|path| (path, file)));
                }
            }
            Self::Rename(from, to) => {
                if let Some(file) = tree.names.remove(from) {
                    tree.names.insert(to.clone(), file);
                }
            }
            Self::Remove(path) => drop(tree.names.remove(path)),
            Self::RemoveDirectory(dir) => {
                tree.names.retain(|path, _| !path.starts_with(dir));
                tree.dirs.retain(|path| !path.starts_with(dir));
            }
        }
    }

    /// Adjusts the change after its directory was renamed.
    pub(super) fn follow(&mut self, from: &Path, to: &Path) {
        let paths: &mut [&mut PathBuf] = match self {
            Self::Set(path, _) | Self::Remove(path) | Self::RemoveDirectory(path) => &mut [path],
            Self::Rename(first, second) => &mut [first, second],
        };
        for path in paths {
            if let Some(now) = moved(path, from, to) {
                **path = now;
            }
        }
    }

    pub(super) fn is_in(&self, dir: &Path) -> bool {
        match self {
            Self::Set(path, _) | Self::Remove(path) | Self::RemoveDirectory(path) | Self::Rename(_, path) => {
                path.parent() == Some(dir)
            }
        }
    }
}
