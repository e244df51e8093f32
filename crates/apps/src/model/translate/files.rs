//! The files that travel with a service: secrets, configs and small local bind mounts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use corediscover_catalog::schedule::attachments::{AttachedFile, Content, DIRECTORY, check_file_name};
use serde_json::Value;

use super::Builder;
use crate::model::Problem;
use crate::model::compose::{Project, integer, items, mode, texts};

/// The content of a path on the workstation.
#[derive(Debug, Clone)]
pub enum LocalPath {
    Missing,
    File(AttachedFile),
    Directory(LocalTree),
    /// A regular file that exceeds the limit of attachments.
    LargeFile {
        mode: u32,
    },
    /// It cannot travel, for this reason.
    Unusable(String),
}

/// The paths are relative to the directory.
#[derive(Debug, Clone, Default)]
pub struct LocalTree {
    pub files: BTreeMap<String, AttachedFile>,
    pub empty_directories: Vec<String>,
}

impl LocalPath {
    /// Whether it has no content, except for the files that keep an empty directory in git.
    pub(super) fn is_empty(&self) -> bool {
        let is_placeholder =
            |name: &String| [".gitkeep", ".gitignore", ".keep"].iter().any(|end| name.ends_with(end));
        match self {
            Self::Missing => true,
            Self::File(file) => file.content.0.is_empty(),
            Self::Directory(tree) => tree.files.keys().all(is_placeholder),
            Self::LargeFile { .. } | Self::Unusable(_) => false,
        }
    }

    /// The reason why it cannot travel.
    pub(super) fn obstacle(&self) -> Option<&str> {
        match self {
            Self::LargeFile { .. } => Some("it exceeds the limit of 1 MiB"),
            Self::Unusable(reason) => Some(reason),
            _ => None,
        }
    }
}

/// The paths on the workstation that a translation needs.
pub fn local_paths(project: &Project) -> BTreeSet<PathBuf> {
    let mut paths: BTreeSet<PathBuf> = project.local_mounts().map(|(path, _)| path.to_owned()).collect();
    for (_, service) in project.services() {
        for kind in ["secrets", "configs"] {
            let sources = items(&service[kind]).filter_map(|entry| entry["source"].as_str());
            paths.extend(
                sources.filter_map(|source| project.model[kind][source]["file"].as_str()).map(PathBuf::from),
            );
        }
        for option in texts(&service["security_opt"]) {
            if let Some(("seccomp", path)) = option.split_once(['=', ':']) {
                paths.insert(project.directory.join(path));
            }
        }
    }
    paths
}

impl<'a> Builder<'a> {
    pub(super) fn local(&self, path: &Path) -> &'a LocalPath {
        self.inputs.paths.get(path).unwrap_or(&LocalPath::Missing)
    }

    pub(super) fn local_file(&self, key: &str, path: &Path) -> Result<&'a AttachedFile, Problem> {
        let shown = self.project.relative(path);
        match self.local(path) {
            LocalPath::File(file) => Ok(file),
            LocalPath::Missing => Err(self.problem(
                key,
                format!("{shown} does not exist"),
                "create the file, or correct its path",
            )),
            LocalPath::Directory(_) => {
                Err(self.problem(key, format!("{shown} is a directory"), "name a file"))
            }
            other => Err(self.problem(
                key,
                format!("{shown} cannot be sent: {}", other.obstacle().unwrap_or_default()),
                "use a small, readable file",
            )),
        }
    }

    /// Attaches a file or a directory, and returns its path on the machine.
    pub(super) fn attach(&mut self, key: &str, content: &LocalPath) -> Result<String, Problem> {
        let name = format!("files/{}", self.attachments.files.len() + self.container.directories.len());
        let path = format!("{DIRECTORY}/%n/{name}");
        match content {
            LocalPath::File(file) => drop(self.attachments.files.insert(name, file.clone())),
            LocalPath::Directory(LocalTree { files, empty_directories }) => {
                for (relative, file) in files {
                    let name = format!("{name}/{relative}");
                    check_file_name(&name).map_err(|reason| self.problem(key, reason, "rename the file"))?;
                    self.attachments.files.insert(name, file.clone());
                }
                self.container.directories.push(path.clone());
                self.container
                    .directories
                    .extend(empty_directories.iter().map(|relative| format!("{path}/{relative}")));
            }
            LocalPath::Missing | LocalPath::LargeFile { .. } | LocalPath::Unusable(_) => {
                self.container.directories.push(path.clone());
            }
        }
        Ok(path)
    }

    pub(super) fn add_secrets(&mut self) -> Result<(), Problem> {
        for (kind, directory) in [("secrets", "/run/secrets"), ("configs", "/")] {
            for entry in items(&self.service[kind]) {
                let source = entry["source"].as_str().unwrap_or_default();
                let Some(content) = self.content_of(kind, source)? else { continue };
                let id = |key: &str| match &entry[key] {
                    Value::Null => Ok(0),
                    value => integer(value).and_then(|id| u32::try_from(id).ok()).ok_or_else(|| {
                        self.problem(
                            kind,
                            format!("the {key} of {source} is not a number"),
                            "use the numeric id",
                        )
                    }),
                };
                let mode = mode(&entry["mode"]).unwrap_or(0o444) & 0o777;
                let file = AttachedFile { content, mode, owner: id("uid")?, group: id("gid")? };
                let path = self.attach(kind, &LocalPath::File(file))?;
                let target = Path::new(directory).join(entry["target"].as_str().unwrap_or(source));
                // The label lets the container read the file under SELinux, and has no effect elsewhere.
                self.bind(kind, &path, &target.to_string_lossy(), &["ro", "z"])?;
            }
        }
        Ok(())
    }

    /// Returns `None` for a definition that the table of keys refuses.
    fn content_of(&self, kind: &str, source: &str) -> Result<Option<Content>, Problem> {
        let definition = &self.project.model[kind][source];
        if let Some(path) = definition["file"].as_str() {
            return Ok(Some(self.local_file(kind, Path::new(path))?.content.clone()));
        }
        let text = match definition["environment"].as_str() {
            Some(variable) => self.inputs.variables.get(variable).map(String::as_str).ok_or_else(|| {
                let reason = format!("the variable {variable} is not set");
                Problem::new(
                    format!("{kind}.{source}.environment"),
                    reason,
                    "set it in your shell, or in .env",
                )
            })?,
            None if definition["external"] == true => return Ok(None),
            None => definition["content"].as_str().unwrap_or_default(),
        };
        Ok(Some(Content(text.to_owned().into())))
    }
}
