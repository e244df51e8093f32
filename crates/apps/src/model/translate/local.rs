//! Bind mounts of paths on the workstation: each is either data on a machine, or files that travel.

use std::collections::BTreeSet;
use std::path::Path;

use corediscover_catalog::schedule::attachments::AttachedFile;
use corediscover_scheduler::model::unit_data::Store;
use serde_json::Value;

use super::mounts::{KEY, options};
use super::{Builder, Choice, LocalPath};
use crate::model::Problem;
use crate::model::compose::items;
use crate::model::data::{ChangedFile, FirstContent};

/// Each application has a subdirectory for the data of its relative bind mounts.
pub const DATA_DIRECTORY: &str = "/var/lib/apps";

/// The directory for the sent files to which an application's containers may write. No application has such a name.
pub fn sent_directory(application: &str) -> String {
    format!("{DATA_DIRECTORY}/.sent/{application}")
}

impl<'a> Builder<'a> {
    pub(super) fn add_local(&mut self, path: &Path, mount: &Value, target: &str) -> Result<(), Problem> {
        if self.decision(path).is_none() && self.changed_file(target).is_some() {
            let shown = self.project.relative(path);
            return Err(self.problem(
                KEY,
                format!("a container has changed {shown}, and its next version would start with the file on this computer"),
                format!(
                    "to keep the container's file as data, pass `--data {shown}`. If the changes are not needed, pass \
                     `--files {shown}`"
                ),
            ));
        }
        match self.choose(path)? {
            Choice::Data | Choice::Upload => self.add_local_data(path, mount, target),
            Choice::Files => self.add_local_files(path, mount, target),
        }
    }

    fn changed_file(&self, target: &str) -> Option<&'a ChangedFile> {
        self.inputs.changed_files.iter().find(|file| file.service == self.name && file.target == target)
    }

    fn first_content(&self, path: &Path, target: &str) -> Result<Option<FirstContent>, Problem> {
        let shown = self.project.relative(path);
        if self.inputs.choices.get(&shown) != Some(&Choice::Upload) {
            return Ok(self.changed_file(target).cloned().map(FirstContent::Changed));
        }
        if matches!(self.local(path), LocalPath::Missing) {
            return Err(self.problem(
                KEY,
                format!("{shown} does not exist, so it cannot be uploaded"),
                "use --data",
            ));
        }
        Ok(Some(FirstContent::Upload(path.to_owned())))
    }

    fn add_local_data(&mut self, path: &Path, mount: &Value, target: &str) -> Result<(), Problem> {
        let (shown, on_machine) = (self.project.relative(path), self.data_path(path));
        let content = self.local(path);
        let first_content = self.first_content(path, target)?;
        if let LocalPath::File(AttachedFile { mode, .. }) | LocalPath::LargeFile { mode } = content {
            self.container.data_files.insert(on_machine.clone(), *mode);
        } else if mount["read_only"] != true {
            self.container.data_directories.insert(on_machine.clone());
        }
        let seems_a_file = Path::new(target).extension().is_some_and(|end| end != "d");
        if let Some(first_content) = first_content {
            self.first_contents.insert(Store::Path(on_machine.clone()), first_content);
        } else if matches!(content, LocalPath::Missing) && seems_a_file {
            let text = "does not exist, so as in Compose it becomes a directory, and not a file";
            self.note(KEY, format!("{shown} {text}"));
        } else if !content.is_empty() {
            let text = if self.inputs.choices.contains_key(&shown) {
                format!("is not sent, so new data starts empty; `--upload {shown}` starts with its content")
            } else if self.mounts_each_file(path) {
                "starts empty, because each of its files has its own mount".to_owned()
            } else {
                format!(
                    "is data on the machine, so its content here is not sent; `--files {shown}` changes that"
                )
            };
            self.note(KEY, format!("{shown} {text}"));
        }
        self.add_data(&on_machine, target, &options(mount))
    }

    fn add_local_files(&mut self, path: &Path, mount: &Value, target: &str) -> Result<(), Problem> {
        let (shown, content) = (self.project.relative(path), self.local(path));
        if let Some(reason) = content.obstacle() {
            let fix = format!(
                "copy it into the image with `build:`. If it is data, pass `--upload {shown}` or `--data {shown}`"
            );
            return Err(self.problem(KEY, format!("{shown} cannot be sent: {reason}"), fix));
        }
        let remark = match content {
            LocalPath::Missing if self.project.requires_source(mount) => {
                return Err(self.problem(
                    KEY,
                    format!("{shown} does not exist"),
                    "create it, or correct its path",
                ));
            }
            _ if mount["read_only"] != true => Some(
                "is sent to each replica, and the next version starts without the container's changes to it",
            ),
            LocalPath::Missing => {
                Some("does not exist, so as in Compose the container gets an empty directory")
            }
            _ if !path.starts_with(&self.project.directory) || self.overlapping_data(path).is_some() => {
                Some("is read on this computer, and sent to each replica")
            }
            _ => None,
        };
        if let Some(remark) = remark {
            self.note(KEY, format!("{shown} {remark}"));
        }
        let mut options = options(mount);
        if !options.iter().any(|option| option.eq_ignore_ascii_case("z")) {
            options.push("z");
        }
        let source = self.attach(KEY, content)?;
        self.bind(KEY, &source, target, &options)
    }

    fn choose(&mut self, path: &Path) -> Result<Choice, Problem> {
        let shown = self.project.relative(path);
        if let Some(choice) = self.decision(path) {
            self.description.sent.extend((choice == Choice::Files).then_some(shown));
            return Ok(choice);
        }
        let (doubt, or_read_only) = if self.written_paths().contains(path) {
            ("a container may write to it".to_owned(), "make the mount read-only, or ")
        } else if let Some(data) = self.overlapping_data(path) {
            // A backup service that reads `./data` must see what a database writes to `./data/db`.
            (format!("it overlaps {}, which is data on a machine", self.project.relative(data)), "")
        } else {
            return Ok(Choice::Files);
        };
        self.choice_by_content(path).ok_or_else(|| {
            let fix = format!(
                "if it is configuration, {or_read_only}pass `--files {shown}`. If it is data, pass `--upload {shown}` \
                 to copy it once to {} on the service's machine, or `--data {shown}` to start empty",
                self.data_path(path)
            );
            self.problem(KEY, format!("{shown} has content on this computer, and {doubt}"), fix)
        })
    }

    /// The choice of a flag, or else that of an earlier deployment.
    fn decision(&self, path: &Path) -> Option<Choice> {
        let (shown, on_machine) = (self.project.relative(path), self.data_path(path));
        let stored = self.inputs.earlier.iter().find_map(|version| {
            let was_data = version.mounts.iter().any(|mount| mount.source == on_machine);
            if version.sent.contains(&shown) { Some(Choice::Files) } else { was_data.then_some(Choice::Data) }
        });
        let given = self.inputs.choices.get(&shown);
        given.map(|choice| if *choice == Choice::Files { Choice::Files } else { Choice::Data }).or(stored)
    }

    /// Returns `None` if the content could be either configuration or data.
    fn choice_by_content(&self, path: &Path) -> Option<Choice> {
        match self.local(path) {
            content if content.is_empty() => Some(Choice::Data),
            LocalPath::File(_) => Some(Choice::Files),
            _ => self.mounts_each_file(path).then_some(Choice::Data),
        }
    }

    /// Whether a service mounts both a directory and each of the files in it.
    fn mounts_each_file(&self, path: &Path) -> bool {
        let LocalPath::Directory(tree) = self.local(path) else { return false };
        self.project.services().any(|(_, service)| {
            let mounts = |path: &Path| {
                items(&service[KEY]).any(|mount| mount["source"].as_str().map(Path::new) == Some(path))
            };
            mounts(path) && tree.files.keys().all(|name| mounts(&path.join(name)))
        })
    }

    fn written_paths(&self) -> BTreeSet<&'a Path> {
        let written = self.project.local_mounts().filter(|(_, mount)| mount["read_only"] != true);
        written.map(|(path, _)| path).collect()
    }

    /// A path above or below `path` in which a service keeps data.
    fn overlapping_data(&self, path: &Path) -> Option<&'a Path> {
        self.written_paths().into_iter().find(|other| {
            (path.starts_with(other) || other.starts_with(path))
                && self.decision(other).or_else(|| self.choice_by_content(other)) == Some(Choice::Data)
        })
    }

    /// The place of a local path's data on a machine. It must not depend on the location of the checkout.
    fn data_path(&self, path: &Path) -> String {
        let relative = self.project.relative(path);
        let parts = relative.split('/').filter_map(|part| match part {
            "" | "." => None,
            ".." => Some("_parent"),
            "~" => Some("_home"),
            name => Some(name),
        });
        [DATA_DIRECTORY, self.project.name()].into_iter().chain(parts).collect::<Vec<_>>().join("/")
    }
}
