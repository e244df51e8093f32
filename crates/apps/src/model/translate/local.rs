//! Bind mounts of paths on the workstation: each is either data on a machine, or files that travel.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;

use super::mounts::{KEY, options};
use super::{Builder, Choice, LocalPath};
use crate::model::Problem;
use crate::model::compose::items;

/// Each application has a subdirectory for the data of its relative bind mounts.
pub const DATA_DIRECTORY: &str = "/var/lib/apps";

impl<'a> Builder<'a> {
    pub(super) fn add_local(&mut self, path: &Path, mount: &Value, target: &str) -> Result<(), Problem> {
        match self.choose(path)? {
            Choice::Data => self.add_local_data(path, mount, target),
            Choice::Files => self.add_local_files(path, mount, target),
        }
    }

    fn add_local_data(&mut self, path: &Path, mount: &Value, target: &str) -> Result<(), Problem> {
        let (shown, on_machine) = (self.project.relative(path), self.data_path(path));
        let content = self.local(path);
        if let LocalPath::File(file) = content {
            self.container.data_files.insert(on_machine.clone(), file.mode);
        } else if mount["read_only"] != true {
            self.container.data_directories.insert(on_machine.clone());
        }
        let seems_a_file = Path::new(target).extension().is_some_and(|end| end != "d");
        if matches!(content, LocalPath::Missing) && seems_a_file {
            let text = "does not exist, so as in Compose it becomes a directory, and not a file";
            self.note(KEY, format!("{shown} {text}"));
        } else if !content.is_empty() && !self.inputs.choices.contains_key(&shown) {
            let text = if self.mounts_each_file(path) {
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
        let remark = match content {
            LocalPath::Unusable(reason) => {
                let fix = format!(
                    "copy it into the image with `build:`, or pass `--data {shown}` to start with an empty directory"
                );
                return Err(self.problem(KEY, format!("{shown} cannot be sent: {reason}"), fix));
            }
            LocalPath::Missing if self.project.requires_source(mount) => {
                return Err(self.problem(
                    KEY,
                    format!("{shown} does not exist"),
                    "create it, or correct its path",
                ));
            }
            _ if mount["read_only"] != true => {
                Some("is sent to each replica, and the container's changes to it are not kept")
            }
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
                "if it is configuration, {or_read_only}pass `--files {shown}`. If it is data, pass `--data {shown}`, \
                 which uploads nothing and uses {} on the service's machine",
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
        self.inputs.choices.get(&shown).copied().or(stored)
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
