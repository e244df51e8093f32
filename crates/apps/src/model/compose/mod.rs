//! Reads the output of `docker compose config`, whose forms differ a little between releases of Compose.

mod backup;
mod definitions;
mod deploy;
mod extensions;
mod mount;
mod scalars;
mod service;

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use serde::Deserialize;
use serde_json::{Map, Value};

pub use self::backup::{Backup, BackupChoice, PAUSE_MILLIS};
pub use self::definitions::{FileDefinition, Network, Volume};
pub use self::deploy::{DeviceRequest, FailureAction};
use self::extensions::Extensions;
pub use self::extensions::{ROUTE_FORMS, Route};
pub use self::mount::{FileGrant, Mount, MountKind};
pub use self::scalars::{Integer, Mode, Text, Time, is_unset};
pub use self::service::{Device, Endpoint, Port, Service, Ulimit, seccomp_profile};
use super::{MOUNTS_MAX, Problem};

/// A project, after Compose has merged its files and replaced its variables.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Project {
    pub name: String,
    #[serde(skip)]
    pub services: BTreeMap<String, Service>,
    pub networks: BTreeMap<String, Network>,
    pub volumes: BTreeMap<String, Volume>,
    pub secrets: BTreeMap<String, FileDefinition>,
    pub configs: BTreeMap<String, FileDefinition>,
    /// The value of `x-together`.
    #[serde(skip)]
    pub together: Option<bool>,
    #[serde(skip)]
    pub directory: PathBuf,
    /// Whether a bind mount without `create_host_path` needs an existing source. Releases of Compose differ in that.
    #[serde(skip)]
    pub requires_sources: bool,
    /// All keys, including those that have no field.
    #[serde(skip)]
    pub document: Value,
    /// The sources of the bind mounts that are written with `~`, each with that spelling.
    #[serde(skip)]
    home_paths: BTreeMap<PathBuf, String>,
}

/// The paths of a project before Compose has resolved them.
#[derive(Default, Deserialize)]
#[serde(default)]
struct WrittenPaths {
    services: BTreeMap<String, WrittenMounts>,
    volumes: BTreeMap<String, Option<Volume>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct WrittenMounts {
    volumes: Vec<WrittenMount>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct WrittenMount {
    source: String,
    target: String,
}

impl Project {
    /// `yaml` is the same project without resolved paths, if Compose can print that. Only it has all extensions.
    pub fn new(directory: &Path, mut document: Value, yaml: &Value) -> Result<Self, Vec<Problem>> {
        copy_extensions(yaml, &mut document, 0);
        let mut project =
            Self::deserialize(&document).map_err(|error| vec![unreadable("the project", &error)])?;
        let mut problems = Vec::new();
        for (name, keys) in document.get("services").and_then(Value::as_object).into_iter().flatten() {
            match read_service(name, keys) {
                Ok(service) => drop(project.services.insert(name.clone(), service)),
                Err(problem) => problems.push(problem),
            }
        }
        match document.get("x-together").map(extensions::switch).transpose() {
            Ok(together) => project.together = together,
            Err(reason) => problems.push(Problem::new("x-together", reason, extensions::SWITCH_FIX)),
        }
        if !problems.is_empty() {
            return Err(problems);
        }
        (project.directory, project.document) = (directory.to_owned(), document);
        project.find_local_paths(&WrittenPaths::deserialize(yaml).unwrap_or_default());
        project.copy_volumes_from();
        Ok(project)
    }

    fn find_local_paths(&mut self, written: &WrittenPaths) {
        let (directory, home_paths) = (&self.directory, &mut self.home_paths);
        let mut is_local = |resolved: &Path, written: Option<&str>| {
            if let Some(spelling) = written.filter(|path| path.starts_with('~')) {
                home_paths.insert(resolved.to_owned(), spelling.trim_end_matches('/').to_owned());
            }
            (directory.parent().is_some() && resolved.starts_with(directory))
                || written.is_some_and(|path| !path.starts_with('/'))
        };
        for (name, service) in &mut self.services {
            let mounts = written.services.get(name).map_or(&[][..], |service| &service.volumes);
            for mount in service.volumes.iter_mut().filter(|mount| mount.kind == MountKind::Bind) {
                let source = mounts.iter().find(|other| other.target == mount.target);
                mount.is_local =
                    is_local(Path::new(&mount.source), source.map(|other| other.source.as_str()));
            }
        }
        for (key, volume) in &mut self.volumes {
            // Compose resolves the path only if the file names the driver.
            let Some(path) = volume.bound_path().map(|path| without_parents(&directory.join(path))) else {
                continue;
            };
            let spelling = written.volumes.get(key).and_then(|volume| volume.as_ref()?.bound_path());
            volume.local_path = is_local(&path, spelling).then_some(path);
        }
    }

    /// Gives each service the mounts of those in its `volumes_from`. Its own mounts take precedence.
    fn copy_volumes_from(&mut self) {
        for name in self.services.keys().cloned().collect::<Vec<_>>() {
            let mut mounts = self.services[&name].volumes.clone();
            for VolumeSource { service: other, read_only } in self.volume_sources(&name) {
                let theirs = self.services[other].volumes.iter();
                for mount in
                    theirs.filter(|mount| mount.kind != MountKind::Tmpfs && mount.copied_from.is_none())
                {
                    // Past the limit, the project is refused anyway.
                    if mounts.len() <= MOUNTS_MAX && mounts.iter().all(|own| own.target != mount.target) {
                        let read_only = read_only || mount.read_only;
                        mounts.push(Mount {
                            read_only,
                            copied_from: Some(other.to_owned()),
                            ..mount.clone()
                        });
                    }
                }
            }
            self.services.entry(name).or_default().volumes = mounts;
        }
    }

    /// The services whose volumes a service gets through `volumes_from`, also indirectly.
    pub fn volume_sources(&self, service: &str) -> Vec<VolumeSource<'_>> {
        let mut found: Vec<VolumeSource<'_>> = Vec::new();
        let mut pending = vec![VolumeSource { service, read_only: false }];
        while let Some(heir) = pending.pop() {
            for entry in &self.services[heir.service].volumes_from {
                let (name, access) = entry.split_once(':').unwrap_or((entry, "rw"));
                if self.services.contains_key(name) && found.iter().all(|known| known.service != name) {
                    found.push(VolumeSource { service: name, read_only: heir.read_only || access == "ro" });
                    pending.extend(found.last().copied());
                }
            }
        }
        found
    }

    /// Turns the volumes that are bound to a local path into bind mounts, except those that `is_kept` names.
    pub fn unwrap_bound_volumes(&mut self, is_kept: impl Fn(&str) -> bool) {
        let mounts = self.services.values_mut().flat_map(|service| &mut service.volumes);
        for mount in mounts.filter(|mount| mount.kind == MountKind::Volume) {
            if let Some(Volume { name, local_path: Some(path), .. }) = self.volumes.get(&mount.source)
                && !is_kept(name.as_ref().unwrap_or(&mount.source))
            {
                (mount.kind, mount.is_local) = (MountKind::Bind, true);
                (mount.bind.create_host_path, mount.volume.nocopy) = (Some(true), false);
                mount.source = path.to_string_lossy().into_owned();
            }
        }
    }

    /// The name of a service's image, which Compose derives from the project if the service is only built.
    pub fn image_source(&self, service: &str) -> String {
        self.services[service].image.clone().unwrap_or_else(|| format!("{}-{service}", self.name))
    }

    /// The name that Docker has for a network.
    pub fn network_name(&self, key: &str) -> String {
        let name = self.networks.get(key).and_then(|network| network.name.clone());
        name.unwrap_or_else(|| self.default_network_name(key))
    }

    fn default_network_name(&self, key: &str) -> String {
        format!("{}_{key}", self.name)
    }

    /// Whether other projects can name the network too.
    pub fn is_network_shared(&self, key: &str) -> bool {
        self.network_name(key) != self.default_network_name(key)
            || self.networks.get(key).is_some_and(|network| network.external.0)
    }

    /// Whether a service runs once in each deployment.
    pub fn is_job(&self, name: &str) -> bool {
        let service = &self.services[name];
        let mut dependencies = self.services.values().filter_map(|other| other.depends_on.get(name));
        service.extensions.job == Some(true)
            || service.deploy.mode.as_deref() == Some("replicated-job")
            || dependencies.any(service::Dependency::awaits_completion)
    }

    /// Whether a missing source of a bind mount is an error. Otherwise, Docker creates a directory.
    pub fn requires_source(&self, mount: &Mount) -> bool {
        mount.bind.create_host_path.map_or(self.requires_sources, |creates| !creates)
    }

    /// A local path as the operator would write it.
    pub fn relative(&self, path: &Path) -> String {
        if let Some(written) = self.home_paths.get(path) {
            return written.clone();
        }
        let mut ancestors = self.directory.ancestors().enumerate();
        let Some((up, rest)) = ancestors.find_map(|(up, base)| Some((up, path.strip_prefix(base).ok()?)))
        else {
            return path.display().to_string();
        };
        let start = if up == 0 { "./".to_owned() } else { "../".repeat(up) };
        format!("{start}{}", rest.display()).trim_end_matches('/').to_owned()
    }
}

/// An entry of `volumes_from`.
#[derive(Debug, Clone, Copy)]
pub struct VolumeSource<'a> {
    pub service: &'a str,
    pub read_only: bool,
}

/// The error names the key, because serde's own message may quote a secret instead.
fn read_service(name: &str, keys: &Value) -> Result<Service, Problem> {
    let empty = Map::new();
    let keys = keys.as_object().unwrap_or(&empty);
    let service = Service::deserialize(keys).map_err(|error| {
        let is_unreadable = |key: &&String| {
            Service::deserialize(Map::from_iter([((*key).clone(), keys[*key].clone())])).is_err()
        };
        let key = keys.keys().find(is_unreadable).map_or("", String::as_str);
        let reason =
            if key == "environment" { "a value is not a string".to_owned() } else { error.to_string() };
        unreadable(&format!("services.{name}.{key}"), &reason)
    })?;
    Ok(Service { extensions: Extensions::read(name, keys)?, ..service })
}

fn unreadable(place: &str, reason: &dyn std::fmt::Display) -> Problem {
    Problem::new(place, reason, "correct the value. If it is valid, try another release of Compose")
}

/// Compose omits most extensions from its JSON. They are copied down to the sections of a service, such as `deploy`.
fn copy_extensions(yaml: &Value, json: &mut Value, depth: usize) {
    const DEPTH_MAX: usize = 4;
    if let (Value::Array(from), Value::Array(to)) = (yaml, &mut *json) {
        return from.iter().zip(to).for_each(|(value, inner)| copy_extensions(value, inner, depth));
    }
    let (Value::Object(from), Value::Object(to)) = (yaml, json) else { return };
    for (key, value) in from {
        if let Some(inner) = to.get_mut(key).filter(|_| depth < DEPTH_MAX) {
            copy_extensions(value, inner, depth + 1);
        } else if key.starts_with("x-") && depth != 1 {
            to.entry(key).or_insert_with(|| value.clone());
        }
    }
}

/// Removes each `..` together with the component before it, as Compose does.
pub fn without_parents(path: &Path) -> PathBuf {
    let mut cleaned = PathBuf::new();
    for component in path.components() {
        if component == Component::ParentDir {
            cleaned.pop();
        } else {
            cleaned.push(component);
        }
    }
    cleaned
}

/// Undoes the doubling of `$`, with which Compose makes its output a valid Compose file.
pub fn unescaped(output: &str) -> String {
    output.replace("$$", "$")
}
