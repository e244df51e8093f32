//! Lists the local paths of a project, and then reads the files that are sent.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use corediscover_catalog::schedule::attachments::{BYTES_MAX, Content};
use corediscover_host::files::read_at_most;

use super::git;
use crate::model::Problem;
use crate::model::compose::Project;
use crate::model::local::{
    Circumstances, ENTRIES_MAX, Entry, EntryKind, LocalPaths, Owner, ROOT, SENT_BYTES_MAX, Treatment, Tree,
    decide, file_paths, mounted_paths,
};

const LOOSE_TEXT_BYTES_MAX: u64 = 64 << 10;
/// The number of untracked files in one directory that are read to find out whether they are text.
const EXAMINED_FILES_MAX: usize = 64;

/// No content is kept before the sizes of all mounted paths have been checked.
pub fn read_local(project: &Project, circumstances: Circumstances<'_>) -> LocalPaths {
    let listing = |path: PathBuf| (path.clone(), list(&path));
    let trees: BTreeMap<PathBuf, Tree> = mounted_paths(project).into_iter().map(listing).collect();
    let mut local = decide(project, &trees, circumstances);
    let sent = local.mounted.iter_mut().filter(|(_, one)| one.treatment != Treatment::Data);
    for (path, one) in sent {
        if local.problems.is_empty() {
            read_contents(path, &mut one.files);
            let problem = |reason| {
                Problem::new("volumes", format!("{} cannot be sent: {reason}", one.shown), "make it readable")
            };
            local.problems.extend(one.files.obstacle().map(problem));
        }
    }
    let mut budget = SENT_BYTES_MAX;
    for path in file_paths(project) {
        let mut tree = Tree::default();
        tree.entries.extend(root_entry(&path).map(|root| (ROOT.to_owned(), root)));
        match budget.checked_sub(tree.bytes()).filter(|_| tree.bytes() <= BYTES_MAX as u64) {
            Some(rest) => budget = rest,
            None => drop(tree.entries.insert(ROOT.to_owned(), unusable(&"it exceeds the limit of 1 MiB"))),
        }
        read_contents(&path, &mut tree);
        local.files.insert(path, tree);
    }
    local
}

fn unusable(reason: &dyn std::fmt::Display) -> Entry {
    Entry { kind: EntryKind::Unusable(reason.to_string()), ..Entry::default() }
}

/// Docker follows a link that is itself the source of a mount.
fn root_entry(path: &Path) -> Option<Entry> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        _ => Some(describe(path, fs::metadata(path))),
    }
}

fn describe(path: &Path, metadata: io::Result<fs::Metadata>) -> Entry {
    let entry = metadata.and_then(|metadata| {
        let kind = if metadata.is_dir() {
            EntryKind::Directory
        } else if metadata.is_file() {
            EntryKind::File { bytes: metadata.len(), content: Content::default() }
        } else if metadata.is_symlink() {
            let target = fs::read_link(path)?.into_os_string().into_string();
            EntryKind::Link { target: target.map_err(|_| io::Error::other("its target is not UTF-8"))? }
        } else {
            return Err(io::Error::other("it is a FIFO, socket or device"));
        };
        let owner = Owner { user: metadata.uid(), group: metadata.gid() };
        Ok(Entry { kind, mode: metadata.mode() & 0o777, owner, ..Entry::default() })
    });
    entry.unwrap_or_else(|error| unusable(&error))
}

fn list(path: &Path) -> Tree {
    let Some(root) = root_entry(path) else { return Tree::default() };
    let mut walk = Walk { root: path.canonicalize().unwrap_or(path.to_owned()), tree: Tree::default() };
    if root.is_directory() {
        walk.add_tracked();
        let owner = root.owner.user;
        walk.tree.entries.insert(ROOT.to_owned(), root);
        walk.add_all();
        for entry in walk.tree.entries.values_mut() {
            entry.has_own_owner = ![0, owner].contains(&entry.owner.user);
        }
        walk.find_loose_texts();
    } else {
        // A small file is sent whether or not git tracks it.
        let is_tracked = matches!(root.kind, EntryKind::File { bytes, .. } if bytes > BYTES_MAX as u64)
            && git::is_tracked(&walk.root);
        let is_database = matches!(root.kind, EntryKind::File { .. }) && is_sqlite(&walk.root);
        walk.tree.entries.insert(ROOT.to_owned(), Entry { is_tracked, is_database, ..root });
    }
    walk.tree
}

/// The header is specified in <https://www.sqlite.org/fileformat.html>.
fn is_sqlite(path: &Path) -> bool {
    let mut header = [0; 16];
    File::open(path).and_then(|mut file| file.read_exact(&mut header)).is_ok()
        && header == *b"SQLite format 3\0"
}

struct Walk {
    root: PathBuf,
    tree: Tree,
}

impl Walk {
    /// Returns `None` when the listing is full.
    fn add(&mut self, name: &str) -> Option<&mut Entry> {
        if self.tree.entries.len() >= ENTRIES_MAX && !self.tree.entries.contains_key(name) {
            self.tree.is_truncated = true;
            return None;
        }
        let path = self.root.join(name);
        Some(
            self.tree
                .entries
                .entry(name.to_owned())
                .or_insert_with(|| describe(&path, fs::symlink_metadata(&path))),
        )
    }

    fn add_tracked(&mut self) {
        for file in git::tracked_files(&self.root) {
            // The index still lists a file that was deleted, or whose directory has become a link.
            let path = self.root.join(&file);
            let has_real_parent =
                path.parent().is_some_and(|parent| parent.canonicalize().is_ok_and(|real| real == parent));
            if !has_real_parent || path.symlink_metadata().is_err() {
                continue;
            }
            let parents = file.match_indices('/').map(|(end, _)| &file[..end]);
            for name in parents.chain([file.as_str()]) {
                let Some(entry) = self.add(name) else { return };
                entry.is_tracked = true;
            }
        }
    }

    fn add_all(&mut self) {
        let mut pending = vec![ROOT.to_owned()];
        while let Some(directory) = pending.pop() {
            if let Err(error) = self.add_children(&directory, &mut pending) {
                let is_tracked = self.tree.entries[&directory].is_tracked;
                self.tree.entries.insert(directory, Entry { is_tracked, ..unusable(&error) });
            }
        }
    }

    fn find_loose_texts(&mut self) {
        if !self.tree.content().any(|(_, entry)| entry.is_tracked) {
            return;
        }
        let is_small = |entry: &Entry| matches!(entry.kind, EntryKind::File { bytes, .. } if bytes <= LOOSE_TEXT_BYTES_MAX);
        let files = self.tree.entries.iter_mut().filter(|(_, entry)| !entry.is_tracked && is_small(entry));
        for (name, entry) in files.take(EXAMINED_FILES_MAX) {
            let content = read_at_most(&self.root.join(name), LOOSE_TEXT_BYTES_MAX).ok().flatten();
            entry.is_loose_text =
                content.is_some_and(|bytes| !bytes.contains(&0) && str::from_utf8(&bytes).is_ok());
        }
    }

    fn add_children(&mut self, directory: &str, pending: &mut Vec<String>) -> io::Result<()> {
        for child in fs::read_dir(self.root.join(directory))? {
            let name = child?
                .file_name()
                .into_string()
                .map_err(|_| io::Error::other("a name in it is not UTF-8"))?;
            // It has the history and perhaps a token, and it changes with every `git status`.
            if name == ".git" {
                continue;
            }
            let name = if directory == ROOT { name } else { format!("{directory}/{name}") };
            let Some(entry) = self.add(&name) else {
                pending.clear();
                break;
            };
            pending.extend(entry.is_directory().then_some(name));
        }
        Ok(())
    }
}

/// Marks the files that cannot be read as unusable.
fn read_contents(root: &Path, tree: &mut Tree) {
    for (name, entry) in &mut tree.entries {
        let EntryKind::File { bytes, content } = &mut entry.kind else { continue };
        let (path, mut buffer) = (if name == ROOT { root.to_owned() } else { root.join(name) }, Vec::new());
        match File::open(path).and_then(|file| file.take(*bytes + 1).read_to_end(&mut buffer)) {
            Ok(count) if count as u64 == *bytes => *content = Content(buffer.into()),
            Ok(_) => *entry = unusable(&"it has changed while it was read"),
            Err(error) => *entry = unusable(&error),
        }
    }
}
