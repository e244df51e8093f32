//! Reads the output of `docker compose config`, whose forms differ a little between releases of Compose.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use corediscover_base::duration;
use serde_json::Value;

/// A project, after Compose has merged its files and replaced its variables.
#[derive(Debug, Clone, Default)]
pub struct Project {
    pub directory: PathBuf,
    pub model: Value,
    /// The same model before Compose has resolved relative paths, as far as it is known.
    pub unresolved: Value,
    /// Whether a bind mount without `create_host_path` needs an existing source. Releases of Compose differ in that.
    pub requires_sources: bool,
    /// The sources of the bind mounts that are written with `~`, each with that spelling.
    home_paths: BTreeMap<PathBuf, String>,
}

impl Project {
    /// Compose omits the extensions of services from its JSON, so they are taken from its YAML.
    pub fn new(directory: &Path, mut model: Value, yaml: Value) -> Self {
        for (name, service) in model["services"].as_object_mut().into_iter().flatten() {
            for (key, value) in
                entries(&yaml["services"][name.as_str()]).filter(|(key, _)| key.starts_with("x-"))
            {
                service[key] = value.clone();
            }
        }
        let project = Self { directory: directory.to_owned(), model, unresolved: yaml, ..Self::default() };
        let home_paths = project.binds().filter_map(|(service, mount)| {
            let written = project.written_source(service, mount).filter(|path| path.starts_with('~'))?;
            Some((mount["source"].as_str()?.into(), written.trim_end_matches('/').to_owned()))
        });
        Self { home_paths: home_paths.collect(), ..project }
    }

    pub fn name(&self) -> &str {
        self.model["name"].as_str().unwrap_or_default()
    }

    pub fn services(&self) -> impl Iterator<Item = (&str, &Value)> {
        entries(&self.model["services"])
    }

    /// All bind mounts, with the names of their services.
    fn binds(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.services()
            .flat_map(|(name, service)| items(&service["volumes"]).map(move |mount| (name, mount)))
            .filter(|(_, mount)| mount["type"] == "bind")
    }

    fn written_source(&self, service: &str, mount: &Value) -> Option<&str> {
        items(&self.unresolved["services"][service]["volumes"])
            .find(|other| other["target"] == mount["target"])
            .and_then(|other| other["source"].as_str())
    }

    /// Whether a bind mount names a path on the workstation, and not on the machines.
    pub fn is_local(&self, service: &str, mount: &Value) -> bool {
        let source = Path::new(mount["source"].as_str().unwrap_or_default());
        (self.directory.parent().is_some() && source.starts_with(&self.directory))
            || self.written_source(service, mount).is_some_and(|path| !path.starts_with('/'))
    }

    /// The bind mounts of paths on the workstation, with those paths.
    pub fn local_mounts(&self) -> impl Iterator<Item = (&Path, &Value)> {
        self.binds()
            .filter(|(service, mount)| self.is_local(service, mount))
            .filter_map(|(_, mount)| Some((Path::new(mount["source"].as_str()?), mount)))
    }

    /// Whether a missing source of a bind mount is an error. Otherwise, Docker creates a directory.
    pub fn requires_source(&self, mount: &Value) -> bool {
        mount["bind"]["create_host_path"].as_bool().map_or(self.requires_sources, |creates| !creates)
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

/// Undoes the doubling of `$`, with which Compose makes its output a valid Compose file.
pub fn unescaped(output: &str) -> String {
    output.replace("$$", "$")
}

pub fn entries(value: &Value) -> impl Iterator<Item = (&str, &Value)> {
    value.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value))
}

pub fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Whether a key has no effect with this value.
pub fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_unset),
        _ => false,
    }
}

/// A scalar as a string.
pub fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        _ => None,
    }
}

/// A list of scalars, or a single one.
pub fn texts(value: &Value) -> Vec<String> {
    items(value).filter_map(text).chain(text(value)).collect()
}

/// A map of scalars, without the keys that have no value.
pub fn text_map(value: &Value) -> BTreeMap<String, String> {
    entries(value).filter_map(|(key, value)| Some((key.to_owned(), text(value)?))).collect()
}

/// An integer. Compose prints sizes as strings.
pub fn integer(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| value.as_str()?.parse().ok())
}

pub fn nanoseconds(value: &Value) -> Option<i64> {
    duration::parse(value.as_str()?).ok()
}

/// A file mode, which newer releases print as an octal string.
pub fn mode(value: &Value) -> Option<u32> {
    match value {
        Value::String(text) => u32::from_str_radix(text, 8).ok(),
        other => other.as_u64()?.try_into().ok(),
    }
}
