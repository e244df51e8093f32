//! Bind mounts of paths on the workstation. `model::local` has decided how each is treated.

use std::path::Path;

use corediscover_scheduler::model::unit_data::Store;

use super::Builder;
use super::mounts::KEY;
use crate::model::Problem;
use crate::model::compose::Mount;
use crate::model::container::SyncedDirectory;
use crate::model::data::{ChangedFile, FirstContent};
use crate::model::local::{Choice, LocalPath, Treatment};

impl<'a> Builder<'a> {
    pub(super) fn add_local(&mut self, path: &Path, mount: &Mount) -> Result<(), Problem> {
        let local = &self.inputs.local.mounted[path];
        let shown = &local.shown;
        if local.treatment == Treatment::Sent
            && local.choice != Some(Choice::Files)
            && self.changed_file(mount).is_some()
        {
            return Err(self.problem(
                KEY,
                format!("a container has changed {shown}, and its next version would start with the file on this computer"),
                format!(
                    "to keep the container's file as data, pass `--data {shown}`. If the changes are not needed, pass \
                     `--files {shown}`"
                ),
            ));
        }
        self.remember(local, mount);
        for text in &local.notes {
            self.path_notes.insert(format!("volumes: {shown} {text}"));
        }
        match local.treatment {
            Treatment::Data => self.add_local_data(path, local, mount),
            Treatment::Synced => self.add_synced(local, mount),
            Treatment::Sent => self.add_sent(path, local, mount),
        }
    }

    fn remember(&mut self, local: &LocalPath, mount: &Mount) {
        let (remembered, shown) = (&mut self.description.remembered, &local.shown);
        if let Some(choice) = local.choice.filter(|choice| ![Choice::Data, Choice::Upload].contains(choice)) {
            remembered.sent.insert(shown.clone(), choice);
        }
        if local.treatment == Treatment::Synced || (local.treatment == Treatment::Data && local.is_adopted) {
            remembered.origins.insert(shown.clone(), local.on_machine.clone());
        }
        if let Some(ownership) = local.ownership {
            remembered.owners.insert(shown.clone(), ownership);
            self.container.owners.insert(mount.target.clone(), ownership);
        }
    }

    fn changed_file(&self, mount: &Mount) -> Option<&'a ChangedFile> {
        self.inputs.changed_files.iter().find(|file| file.service == self.name && file.target == mount.target)
    }

    fn add_local_data(&mut self, path: &Path, local: &LocalPath, mount: &Mount) -> Result<(), Problem> {
        let (LocalPath { shown, on_machine, files, .. }, root) = (local, local.files.root());
        let first_content = match local.choice {
            Some(Choice::Upload) if root.is_none() => {
                return Err(self.problem(
                    KEY,
                    format!("{shown} does not exist, so it cannot be uploaded"),
                    "use --data",
                ));
            }
            Some(Choice::Upload) => Some(FirstContent::Upload(path.to_owned())),
            _ => self.changed_file(mount).cloned().map(FirstContent::Changed),
        };
        // Adopted data exists, and the workstation need not even know whether it is a file.
        match root.filter(|_| files.is_file()) {
            _ if local.is_adopted => {}
            Some(file) => drop(self.container.data_files.insert(on_machine.clone(), file.portable_mode())),
            None => self.container.data_directories.extend((!mount.read_only).then(|| on_machine.clone())),
        }
        let seems_a_file = Path::new(&mount.target).extension().is_some_and(|end| end != "d");
        if let Some(first_content) = first_content {
            self.first_contents.insert(Store::Path(on_machine.clone()), first_content);
        } else if root.is_none() && seems_a_file && local.choice == Some(Choice::Empty) {
            let text = "does not exist, so as in Compose it becomes a directory, and not a file";
            self.path_notes.insert(format!("volumes: {shown} {text}"));
        }
        self.add_data(on_machine, &mount.target, &mount.options())
    }

    fn add_synced(&mut self, local: &'a LocalPath, mount: &Mount) -> Result<(), Problem> {
        let LocalPath { shown, on_machine, .. } = local;
        if self.container.synced.iter().all(|synced| synced.destination != *on_machine) {
            let source = self.send(local)?;
            self.container.synced.push(SyncedDirectory {
                source,
                destination: on_machine.clone(),
                untracked: local.untracked.clone(),
            });
            self.container.data_directories.insert(on_machine.clone());
        }
        self.needs_format_2 = true;
        self.path_notes.insert(format!(
            "volumes: {shown} is data on one machine, which gets your changes at each deployment. If no container writes \
             to it, `:ro` lets its services run anywhere"
        ));
        self.add_data(on_machine, &mount.target, &mount.options())
    }

    fn add_sent(&mut self, path: &Path, local: &'a LocalPath, mount: &Mount) -> Result<(), Problem> {
        let shown = &local.shown;
        let remark = match local.files.root() {
            None if self.project.requires_source(mount) => {
                return Err(self.problem(
                    KEY,
                    format!("{shown} does not exist"),
                    "create it, or correct its path",
                ));
            }
            _ if !mount.read_only => Some(
                "is sent to each replica, and the next version starts without the container's changes to it",
            ),
            None => Some("does not exist, so as in Compose the container gets an empty directory"),
            _ if !path.starts_with(&self.project.directory) => {
                Some("is read on this computer, and sent to each replica")
            }
            _ => None,
        };
        self.path_notes.extend(remark.map(|remark| format!("volumes: {shown} {remark}")));
        let mut options = mount.options();
        // Many services may mount one bundle, so it cannot have the private label of one.
        options.retain(|option| !option.eq_ignore_ascii_case("z"));
        options.push("z");
        let source = self.send(local)?;
        self.bind(KEY, &source, &mount.target, &options)
    }
}
