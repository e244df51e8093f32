//! Decides how each local path is treated, from the listings alone.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use corediscover_base::size;
use corediscover_catalog::schedule::attachments::BYTES_MAX;

use super::{
    Choice, DATA_DIRECTORY, EntryKind, LocalPath, LocalPaths, Owner, ROOT, SENT_BYTES_MAX, Treatment, Tree,
};
use crate::model::compose::{Project, Service};
use crate::model::container::Ownership;
use crate::model::unit::Description;
use crate::model::{Problem, enumerate};

const LOOSE_TEXTS_MAX: usize = 16;

/// Everything besides the project and its files that the decisions depend on.
#[derive(Debug, Clone, Copy)]
pub struct Circumstances<'a> {
    /// The flags, by the path that [`Project::relative`] returns.
    pub choices: &'a BTreeMap<String, Choice>,
    /// The application's versions and anchors. The first decision about a path in this list stays in effect.
    pub earlier: &'a [Description],
    /// The sources of the containers that are being adopted, by the same key as `choices`.
    pub adopted: &'a BTreeMap<String, AdoptedPath>,
    /// The id of the operator's user.
    pub own_user: u32,
}

/// The source that a container of Compose mounts in place of a local path.
#[derive(Debug, Clone)]
pub struct AdoptedPath {
    pub source: String,
    /// The names of its files, unless there are too many.
    pub names: Option<BTreeSet<String>>,
}

/// The services that mount one path.
#[derive(Default)]
struct Users<'a> {
    all: BTreeSet<&'a str>,
    writers: BTreeSet<&'a str>,
}

struct Decider<'a> {
    project: &'a Project,
    circumstances: Circumstances<'a>,
    trees: &'a BTreeMap<PathBuf, Tree>,
    users: BTreeMap<&'a Path, Users<'a>>,
    result: LocalPaths,
}

/// `trees` has a listing for each of [`super::mounted_paths`]. The result has all problems at once.
pub fn decide(
    project: &Project,
    trees: &BTreeMap<PathBuf, Tree>,
    circumstances: Circumstances<'_>,
) -> LocalPaths {
    let mut users: BTreeMap<&Path, Users<'_>> = BTreeMap::new();
    for (name, service) in &project.services {
        for mount in &service.volumes {
            let Some(path) = mount.local_path() else { continue };
            let users = users.entry(path).or_default();
            users.all.insert(name);
            users.writers.extend((!mount.read_only).then_some(name.as_str()));
        }
    }
    // A path that is only read follows the written paths around it.
    let mut paths: Vec<&Path> = users.keys().copied().collect();
    paths.sort_by_key(|path| users[path].writers.is_empty());
    let mut decider = Decider { project, circumstances, trees, users, result: LocalPaths::default() };
    for path in &paths {
        let local = decider.treat(path);
        decider.result.mounted.insert((*path).to_owned(), local);
    }
    for path in paths {
        decider.select_files(path);
    }
    decider.check_size();
    decider.result
}

impl<'a> Decider<'a> {
    fn treat(&mut self, path: &'a Path) -> LocalPath {
        let shown = self.project.relative(path);
        let default_place = default_place(&self.project.name, &shown);
        let mut earlier = self.circumstances.earlier.iter();
        let origin = earlier.find_map(|version| version.remembered.origins.get(&shown));
        let adopted = self.circumstances.adopted.get(&shown).filter(|adopted| {
            let is_complete = adopted.names.as_ref().is_some_and(|names| {
                let tree = &self.trees[path];
                tree.root().is_some() && names.iter().all(|name| tree.entries.contains_key(name))
            });
            // A path that is only read stays on the server if it has files that the workstation lacks.
            !self.users[path].writers.is_empty() || !is_complete || self.overlapping_data(path).is_some()
        });
        let on_machine = adopted.map(|adopted| &adopted.source).or(origin).unwrap_or(&default_place).clone();
        let for_adoption = || {
            let has_tracked =
                self.trees[path].content().any(|(name, entry)| name != ROOT && entry.is_tracked);
            adopted.map(|_| if has_tracked { Choice::Tracked } else { Choice::Data })
        };
        let choice = self.circumstances.choices.get(&shown).copied();
        let choice = choice.or_else(for_adoption).or_else(|| self.stored_choice(&shown, &on_machine));
        let was_empty = choice == Some(Choice::Empty);
        // A directory such as `./dags` is often empty at first, and gets its files later.
        let has_configuration = was_empty && !self.trees[path].is_empty() && self.is_configuration(path);
        let choice = if has_configuration { Some(Choice::Configuration) } else { choice };
        let is_adopted = on_machine != default_place;
        let mut local = LocalPath { shown, choice, on_machine, is_adopted, ..LocalPath::default() };
        local.treatment = match choice {
            Some(choice) => self.treatment(path, choice, is_adopted || was_empty || origin.is_some()),
            None => self.by_content(path, &mut local),
        };
        local.ownership = self.ownership(path, &local);
        local
    }

    fn stored_choice(&self, shown: &str, on_machine: &str) -> Option<Choice> {
        self.circumstances.earlier.iter().find_map(|version| {
            let is_data = version.mounts.iter().any(|mount| mount.source == on_machine);
            version.remembered.sent.get(shown).copied().or(is_data.then_some(Choice::Data))
        })
    }

    /// `has_data` is true if a machine already has data for the path.
    fn treatment(&self, path: &Path, choice: Choice, has_data: bool) -> Treatment {
        let users = &self.users[path];
        let services = || users.all.iter().map(|name| &self.project.services[*name]);
        let is_written = !users.writers.is_empty() || self.overlapping_data(path).is_some();
        let is_shared = users.all.len() > 1 || self.overlapping_data(path).is_some();
        let can_sync = !self.trees[path].is_file() && services().all(Service::may_be_pinned);
        let is_synced = match choice {
            Choice::Data | Choice::Upload | Choice::Empty => return Treatment::Data,
            Choice::Files => is_written && is_shared,
            Choice::Tracked | Choice::Configuration if has_data => is_written || self.is_adopted_reader(path),
            // The replicas of a single service are meant to spread.
            Choice::Tracked | Choice::Configuration => {
                is_written && (is_shared || services().all(|service| service.replicas() < 2))
            }
        };
        match (is_synced, can_sync) {
            (true, true) => Treatment::Synced,
            // A copy of the workstation's files must not replace existing data.
            (true, false) if has_data && choice != Choice::Files => Treatment::Data,
            _ => Treatment::Sent,
        }
    }

    /// Whether the path is only read, and stays on the server from which it was adopted.
    fn is_adopted_reader(&self, path: &Path) -> bool {
        let shown = self.project.relative(path);
        let is_read = |version: &Description| {
            let origin = version.remembered.origins.get(&shown);
            origin.is_some_and(|origin| !origin.starts_with(DATA_DIRECTORY))
        };
        self.circumstances.adopted.contains_key(&shown) || self.circumstances.earlier.iter().any(is_read)
    }

    fn by_content(&mut self, path: &'a Path, local: &mut LocalPath) -> Treatment {
        let (tree, is_written) = (&self.trees[path], !self.users[path].writers.is_empty());
        // A backup service that reads `./data` must see what a database writes to `./data/db`.
        let data = self.overlapping_data(path);
        let inherited = data.filter(|(other, _)| path.starts_with(other) && !tree.is_file());
        let inherited = inherited.filter(|(_, parent)| parent.treatment == Treatment::Synced);
        if !is_written && data.is_none() {
            return Treatment::Sent;
        } else if tree.is_empty() {
            local.choice = (!tree.is_file()).then_some(Choice::Empty);
            return Treatment::Data;
        } else if tree.is_file() && tree.bytes() <= BYTES_MAX as u64 {
            local.choice = self.is_new_database(path, &local.shown).then_some(Choice::Upload);
            return if local.choice.is_some() { Treatment::Data } else { Treatment::Sent };
        } else if let Some((_, parent)) = inherited {
            local.choice = parent.choice;
        } else if self.mounts_each_file(path) {
            local.notes.push("starts empty, because each of its files has its own mount".to_owned());
            return Treatment::Data;
        } else if self.is_configuration(path) {
            local.choice = Some(Choice::Configuration);
        }
        if let Some(choice) = local.choice {
            return self.treatment(path, choice, false);
        }
        let doubt = match data.filter(|_| !is_written) {
            Some((_, data)) => format!("it overlaps {}, which is data on a machine", data.shown),
            None => "a container may write to it".to_owned(),
        };
        self.request_choice(path, local, &doubt);
        Treatment::Data
    }

    /// An upload must not replace the copy that a running version may have changed.
    fn is_new_database(&self, path: &Path, shown: &str) -> bool {
        let mut services = self.users[path].all.iter().map(|name| &self.project.services[*name]);
        self.trees[path].root().is_some_and(|root| root.is_database)
            && services.all(|service| service.may_be_pinned() && service.replicas() < 2)
            && self.circumstances.earlier.iter().all(|version| !version.remembered.owners.contains_key(shown))
    }

    fn request_choice(&mut self, path: &Path, local: &LocalPath, doubt: &str) {
        let (LocalPath { shown, on_machine, .. }, untracked) = (local, self.untracked(path));
        let has_tracked = self.trees[path].content().any(|(_, entry)| entry.is_tracked);
        let (content, tracked) = if has_tracked {
            let names = enumerate(untracked.into_iter());
            (
                format!("files that git does not track ({names})"),
                format!("pass `--tracked {shown}` to leave them out, or "),
            )
        } else {
            ("content on this computer".to_owned(), String::new())
        };
        let read_only =
            if self.users[path].writers.is_empty() { "" } else { "make the mount read-only, or " };
        let fix = format!(
            "if it is configuration, {read_only}{tracked}pass `--files {shown}`. If it is data, pass `--upload {shown}` \
             to copy it once to {on_machine} on the service's machine, or `--data {shown}` to start empty"
        );
        self.refuse(path, format!("{shown} has {content}, and {doubt}"), fix);
    }

    fn refuse(&mut self, path: &Path, reason: String, fix: String) {
        let service = self.users[path].all.first().copied().unwrap_or_default();
        self.result.problems.push(Problem::in_service(service, "volumes", reason, fix));
    }

    /// A written path above or below `path` that is on a machine.
    fn overlapping_data(&self, path: &Path) -> Option<(&Path, &LocalPath)> {
        let decided = self.result.mounted.iter().map(|(other, local)| (other.as_path(), local));
        decided.filter(|(other, _)| *other != path && !self.users[other].writers.is_empty()).find(
            |(other, local)| {
                (path.starts_with(other) || other.starts_with(path)) && local.treatment != Treatment::Sent
            },
        )
    }

    /// The files that git does not track, apart from those that have their own mount.
    fn untracked(&self, path: &Path) -> Vec<&'a str> {
        let is_accounted_for = |name: &str| {
            let file = path.join(name);
            file.ancestors().take_while(|inner| *inner != path).any(|inner| self.users.contains_key(inner))
        };
        let untracked =
            self.trees[path].content().filter(|(name, entry)| !entry.is_tracked && !is_accounted_for(name));
        untracked.map(|(name, _)| name.as_str()).collect()
    }

    fn is_configuration(&self, path: &Path) -> bool {
        self.untracked(path).len() == self.loose_texts(path).len() && !self.trees[path].is_truncated
    }

    /// The untracked files that look like configuration. Many of them look like data.
    fn loose_texts(&self, path: &Path) -> BTreeSet<String> {
        let texts =
            self.untracked(path).into_iter().filter(|name| self.trees[path].entries[*name].is_loose_text);
        let texts: BTreeSet<String> = texts.map(str::to_owned).collect();
        if texts.len() > LOOSE_TEXTS_MAX { BTreeSet::new() } else { texts }
    }

    /// Whether a service mounts both a directory and each of the files in it.
    fn mounts_each_file(&self, path: &Path) -> bool {
        let tree = &self.trees[path];
        let mounts_all = |service: &&str| {
            let mounts = |name: &String| {
                self.users.get(path.join(name).as_path()).is_some_and(|users| users.all.contains(service))
            };
            tree.content().all(|(name, _)| mounts(name))
        };
        !tree.is_file() && !tree.is_truncated && self.users[path].all.iter().any(mounts_all)
    }

    /// With Compose, a container can write if its user owns the checkout, or if the operator has changed the owner.
    fn ownership(&self, path: &Path, local: &LocalPath) -> Option<Ownership> {
        let (users, earlier) = (&self.users[path], self.circumstances.earlier);
        let first = earlier.iter().find_map(|version| version.remembered.owners.get(&local.shown)).copied();
        let has_data = |version: &Description| {
            // An anchor, which has no image, stores no owners.
            !version.image.source.is_empty()
                && version.mounts.iter().any(|mount| mount.source == local.on_machine)
        };
        match local.treatment {
            Treatment::Sent if users.writers.is_empty() => return None,
            Treatment::Data | Treatment::Synced if earlier.iter().any(has_data) => return first,
            _ => {}
        }
        let root = self.trees[path].root().filter(|root| !matches!(root.kind, EntryKind::Unusable(_)))?;
        let (Owner { user, group }, mode) = (root.owner, root.portable_mode());
        let is_checkout = user == self.circumstances.own_user;
        let is_fixed = user != 0 && (!is_checkout || users.all.len() > 1);
        // Another operator's checkout has another owner, which must not restart anything.
        let own = Ownership { user, group, is_fixed, mode };
        Some(Ownership { mode, ..first.filter(|_| is_checkout).unwrap_or(own) })
    }

    /// Keeps the entries that are sent, and notes those that are not.
    fn select_files(&mut self, path: &'a Path) {
        let (mut files, local) = (self.trees[path].clone(), &self.result.mounted[path]);
        let (shown, mut notes, mut loose) = (local.shown.clone(), Vec::new(), BTreeSet::new());
        if local.treatment == Treatment::Data {
            if !files.is_empty() && local.choice.is_some_and(|choice| choice != Choice::Upload) {
                notes.push(self.unsent_note(local));
            }
            files.entries.retain(|name, _| name == ROOT);
        } else if let Some(choice @ (Choice::Tracked | Choice::Configuration)) = local.choice {
            loose = if choice == Choice::Tracked { BTreeSet::new() } else { self.loose_texts(path) };
            let omitted = enumerate(self.untracked(path).into_iter().filter(|name| !loose.contains(*name)));
            if !omitted.is_empty() {
                notes.push(format!("is sent without these files, which git does not track: {omitted}"));
            }
            if !loose.is_empty() {
                let names = enumerate(loose.iter());
                notes.push(format!("is sent with {names}, although git does not track that; `--tracked {shown}` leaves it out"));
            }
            let had_content = !files.is_empty();
            files = files.only_tracked_and(&loose);
            // The deployment would delete all files that earlier ones have sent.
            if had_content && files.is_empty() {
                let fix = format!(
                    "deploy from a git checkout, or pass `--files {shown}` to send all of its content"
                );
                self.refuse(path, format!("git tracks no file in {shown}"), fix);
            }
        }
        let local = &self.result.mounted[path];
        if local.treatment == Treatment::Synced {
            for (other, inner) in self.result.mounted.iter().filter(|(other, _)| *other != path) {
                if let (Ok(relative), Treatment::Data) = (other.strip_prefix(path), inner.treatment) {
                    files.remove(relative);
                }
            }
        }
        if let Some(reason) = files.obstacle().filter(|_| local.treatment != Treatment::Data) {
            self.refuse(path, format!("{shown} cannot be sent: {reason}"), too_large(&shown));
        }
        if let Some(local) = self.result.mounted.get_mut(path) {
            (local.files, local.untracked) = (files, loose);
            local.notes.append(&mut notes);
        }
    }

    fn unsent_note(&self, LocalPath { shown, on_machine, is_adopted, .. }: &LocalPath) -> String {
        if self.circumstances.choices.contains_key(shown) && !is_adopted {
            return format!(
                "is not sent, so new data starts empty; `--upload {shown}` starts with its content"
            );
        }
        format!(
            "is data in {on_machine} on the machine, so its content here is not sent; `--tracked {shown}` or \
             `--files {shown}` changes that"
        )
    }

    fn check_size(&mut self) {
        let sent = || self.result.mounted.iter().filter(|(_, local)| local.treatment != Treatment::Data);
        let total = sent().map(|(_, local)| local.files.bytes()).fold(0, u64::saturating_add);
        let largest = sent().max_by_key(|(_, local)| local.files.bytes()).filter(|_| total > SENT_BYTES_MAX);
        if let Some((path, LocalPath { shown, files, .. })) = largest {
            let [total, own, limit] = [total, files.bytes(), SENT_BYTES_MAX].map(size::format);
            let reason = format!(
                "the files to send have {total}, of which {shown} has {own}, but the limit is {limit}"
            );
            self.refuse(&path.clone(), reason, too_large(shown));
        }
    }
}

fn too_large(shown: &str) -> String {
    format!(
        "copy it into the image with `build:`. If it is data, pass `--upload {shown}` or `--data {shown}`"
    )
}

/// The place of a local path's data on a machine. It must not depend on the location of the checkout.
fn default_place(application: &str, shown: &str) -> String {
    let parts = shown.split('/').filter_map(|part| match part {
        "" | "." => None,
        ".." => Some("_parent"),
        "~" => Some("_home"),
        name => Some(name),
    });
    [DATA_DIRECTORY, application].into_iter().chain(parts).collect::<Vec<_>>().join("/")
}
