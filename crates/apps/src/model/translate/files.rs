//! The files that travel with a service: as attachments if they fit, and otherwise in bundles.

use std::collections::BTreeMap;
use std::path::Path;

use corediscover_catalog::schedule::attachments::{
    AttachedFile, BYTES_MAX, Content, DIRECTORY, FILES_MAX, check_file_name,
};

use super::Builder;
use super::mounts::KEY;
use crate::model::Problem;
use crate::model::compose::{FileDefinition, FileGrant, Mode, Text};
use crate::model::local::{EntryKind, LocalPath, ROOT, Tree};

/// The room among the attachments that bind mounts leave for the container's settings.
const RESERVED_BYTES: usize = 128 << 10;
const RESERVED_FILES: usize = 8;

impl<'a> Builder<'a> {
    /// The content of a secret, a config or a profile.
    pub(super) fn local_file(&self, key: &str, path: &Path) -> Result<&'a Content, Problem> {
        let shown = self.project.relative(path);
        let root = self.inputs.local.files.get(path).and_then(Tree::root);
        Err(match root.map(|root| &root.kind) {
            Some(EntryKind::File { content, .. }) => return Ok(content),
            None => {
                self.problem(key, format!("{shown} does not exist"), "create the file, or correct its path")
            }
            Some(EntryKind::Unusable(reason)) => {
                self.problem(key, format!("{shown} cannot be sent: {reason}"), "use a small, readable file")
            }
            Some(_) => self.problem(key, format!("{shown} is a directory"), "name a file"),
        })
    }

    fn next_attachment(&self) -> String {
        format!("files/{}", self.attachments.files.len() + self.container.directories.len())
    }

    /// Sends the files of a bind mount, and returns their path on the machine.
    pub(super) fn send(&mut self, local: &'a LocalPath) -> Result<String, Problem> {
        // The project is refused anyway, and its files have not been read.
        if !self.inputs.local.problems.is_empty() {
            return Ok(String::new());
        }
        let (tree, shown, name) = (&local.files, &local.shown, self.next_attachment());
        if self.can_attach(&name, tree) {
            return Ok(self.attach(&name, tree));
        }
        let bundle = local.bundle().map_err(|reason| {
            self.problem(
                KEY,
                format!("{shown} cannot be sent: {reason}"),
                "copy it into the image with `build:`",
            )
        })?;
        (self.description.has_bundles, self.needs_format_2) = (true, true);
        self.bundles.push(bundle.clone());
        Ok(bundle.path(&self.project.name))
    }

    /// Attachments have neither links nor the modes and owners of directories.
    fn can_attach(&self, name: &str, tree: &Tree) -> bool {
        let files = || tree.entries.iter().filter(|(_, entry)| !entry.is_directory());
        let names: usize = tree.entries.keys().map(|relative| name.len() + relative.len()).sum();
        let bytes = ((self.attachments.bytes() + names) as u64).saturating_add(tree.bytes());
        bytes <= (BYTES_MAX - RESERVED_BYTES) as u64
            && self.attachments.files.len() + files().count() <= FILES_MAX - RESERVED_FILES
            && !tree.has_special_directory()
            && files().all(|(relative, entry)| {
                !matches!(entry.kind, EntryKind::Link { .. })
                    && check_file_name(&joined(name, relative)).is_ok()
            })
    }

    fn attach(&mut self, name: &str, tree: &Tree) -> String {
        let path = format!("{DIRECTORY}/%n/{name}");
        if !tree.is_file() {
            self.container.directories.push(path.clone());
        }
        for (relative, entry) in &tree.entries {
            let below = format!("{relative}/");
            let has_children =
                tree.entries.range(below.clone()..).next().is_some_and(|(next, _)| next.starts_with(&below));
            if let Some(file) = entry.attached_file() {
                self.attachments.files.insert(joined(name, relative), file);
            } else if relative != ROOT && !has_children {
                self.container.directories.push(joined(&path, relative));
            }
        }
        path
    }

    pub(super) fn add_secrets(&mut self) -> Result<(), Problem> {
        let (service, project) = (self.service, self.project);
        self.add_grants("secrets", "/run/secrets", &service.secrets, &project.secrets)?;
        self.add_grants("configs", "/", &service.configs, &project.configs)
    }

    fn add_grants(
        &mut self,
        key: &str,
        directory: &str,
        grants: &[FileGrant],
        definitions: &BTreeMap<String, FileDefinition>,
    ) -> Result<(), Problem> {
        for FileGrant { source, target, uid, gid, mode } in grants {
            // The table of keys refuses an external one.
            let Some(definition) = definitions.get(source).filter(|definition| !definition.external.0) else {
                continue;
            };
            let id = |field: &str, id: &Option<Text>| {
                id.as_ref().map_or(Ok(0), |id| id.0.parse()).map_err(|_| {
                    self.problem(
                        key,
                        format!("the {field} of {source} is not a number"),
                        "use the numeric id",
                    )
                })
            };
            let file = AttachedFile {
                content: self.content_of(key, source, definition)?,
                mode: mode.map_or(0o444, |Mode(mode)| mode & 0o777),
                owner: id("uid", uid)?,
                group: id("gid", gid)?,
            };
            let (name, target) =
                (self.next_attachment(), Path::new(directory).join(target.as_ref().unwrap_or(source)));
            // The label lets the container read the file under SELinux, and has no effect elsewhere.
            self.bind(key, &format!("{DIRECTORY}/%n/{name}"), &target.to_string_lossy(), &["ro", "z"])?;
            self.attachments.files.insert(name, file);
        }
        Ok(())
    }

    fn content_of(&self, key: &str, source: &str, definition: &FileDefinition) -> Result<Content, Problem> {
        if let Some(path) = &definition.file {
            return self.local_file(key, path).cloned();
        }
        let text = match &definition.environment {
            Some(variable) => self.inputs.variables.get(variable).ok_or_else(|| {
                let reason = format!("the variable {variable} is not set");
                Problem::new(
                    format!("{key}.{source}.environment"),
                    reason,
                    "set it in your shell, or in .env",
                )
            })?,
            None => &definition.content,
        };
        Ok(Content(text.clone().into()))
    }
}

fn joined(parent: &str, relative: &str) -> String {
    if relative == ROOT { parent.to_owned() } else { format!("{parent}/{relative}") }
}
