//! Support for the directories and environment variables of Consul's official container image. Consul's image
//! turns them into flags in an entrypoint script; the corediscover image has no shell, so the agent reads
//! them itself.

use std::env::{self, VarError};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use corediscover_host::files::read_text;
use corediscover_host::hint::fault;
use corediscover_host::interfaces;

use crate::dialect::Dialect;
use crate::file::parse_file;
use crate::fragment::Fragment;
use crate::paths::{files_of, read_entry, read_paths};

/// Set by the corediscover image. Without it the variables below have no effect, as with Consul's binary.
const IN_IMAGE: &str = "COREDISCOVER_IN_IMAGE";
const LOCAL_CONFIG: &str = "CONSUL_LOCAL_CONFIG";
/// Consul's image writes `CONSUL_LOCAL_CONFIG` to this file, so the name decides its precedence among the files.
const LOCAL_CONFIG_FILE: &str = "local.json";
const CONSUL_CONFIG: &str = "/consul/config";
const OWN_CONFIG: &str = "/config";
/// The image's own file in that directory, and its content.
const DEFAULTS_FILE: &str = "/config/agent.json";
const DEFAULTS: &str = include_str!("../../../packaging/image/agent.json");
const OWN_DATA: &str = "/data";
/// A data directory that contains any of these entries has been used by an agent.
const STATE: [&str; 4] = ["agent.lock", "peers.json", "raft", "replica"];

/// Settings passed to the container using the conventions of Consul's image.
pub struct ConsulImage {
    config_dir: Option<PathBuf>,
    data_dir: Option<PathBuf>,
    local_config: Option<String>,
}

impl ConsulImage {
    /// Whether this process runs in a container of the corediscover image.
    pub fn is_active() -> bool {
        matches!(variable(IN_IMAGE), Ok(Some(_)))
    }

    /// Reads the variables and directories. Returns `None` outside the corediscover image.
    pub fn detect() -> anyhow::Result<Option<Self>> {
        if variable(IN_IMAGE)?.is_none() {
            return Ok(None);
        }
        Ok(Some(Self {
            config_dir: directory("CONSUL_CONFIG_DIR", CONSUL_CONFIG)?,
            data_dir: directory("CONSUL_DATA_DIR", "/consul/data")?,
            local_config: variable(LOCAL_CONFIG)?,
        }))
    }

    /// Reads the configuration. Later sources override earlier ones: `/config`, Consul's configuration
    /// directory, the remaining `paths`, `hcl`, and finally the settings that Consul's entrypoint passes as
    /// flags. `has_data_flag` is true if `-data-dir` was given.
    pub fn read(
        &self,
        paths: &[PathBuf],
        dialect: Option<Dialect>,
        hcl: Fragment,
        has_data_flag: bool,
    ) -> anyhow::Result<Fragment> {
        // Consul's image has the directory even if nothing is mounted there, and writes the variable to the file.
        let (directory, is_absent) = (Path::new(CONSUL_CONFIG), !exists(Path::new(CONSUL_CONFIG))?);
        let is_implied = |path: &PathBuf| {
            is_absent && path == directory
                || self.local_config.is_some() && *path == directory.join(LOCAL_CONFIG_FILE)
        };
        let paths: Vec<PathBuf> = paths.iter().filter(|path| !is_implied(path)).cloned().collect();
        let previous_data = hcl.data_dir.clone().or(read_paths(&paths, dialect)?.data_dir);
        let mut merged = if self.config_dir.is_none() && self.local_config.is_none() {
            read_over_defaults(&paths, dialect)?
        } else {
            self.read_files(&paths, dialect)?
        }
        .merge(hcl);
        if !has_data_flag {
            self.choose_data_dir(previous_data.unwrap_or_else(|| OWN_DATA.into()), &mut merged)?;
        }
        merged.bind_addr = address("CONSUL_BIND", "bind", &mut merged.warnings)?.or(merged.bind_addr);
        merged.client_addr = address("CONSUL_CLIENT", "client", &mut merged.warnings)?.or(merged.client_addr);
        for name in ["CONSUL_UID", "CONSUL_GID"] {
            if variable(name)?.is_some() {
                let advice =
                    "choose the agent's user with `docker run --user`, or with `user:` in a Compose file";
                merged.warnings.push(format!("{name} has no effect: {advice}"));
            }
        }
        Ok(merged)
    }

    fn read_files(&self, paths: &[PathBuf], dialect: Option<Dialect>) -> anyhow::Result<Fragment> {
        let (own, given): (Vec<PathBuf>, Vec<PathBuf>) =
            paths.iter().cloned().partition(|path| path == Path::new(OWN_CONFIG));
        // Command lines often name Consul's directory, or a file in it, explicitly. Avoid reading any file
        // twice.
        let position = given.iter().position(|path| Some(path) == self.config_dir.as_ref());
        let (before, after) = position.map_or((&[][..], &given[..]), |at| (&given[..at], &given[at + 1..]));
        let mut merged = read_over_defaults(&own, dialect)?.merge(read_paths(before, dialect)?);
        let mut local =
            self.local_config.as_deref().map(|json| parse_file(LOCAL_CONFIG, Dialect::Json, json));
        for file in self.config_dir.as_deref().map(files_of).transpose()?.unwrap_or_default() {
            let name = file.file_name().unwrap_or_default();
            if name >= LOCAL_CONFIG_FILE {
                merged = merged.merge(local.take().transpose()?.unwrap_or_default());
            }
            let is_replaced = name == LOCAL_CONFIG_FILE && self.local_config.is_some();
            if !is_replaced && !given.contains(&file) {
                merged = merged.merge(read_entry(&file, dialect)?);
            }
        }
        Ok(merged.merge(local.transpose()?.unwrap_or_default()).merge(read_paths(after, dialect)?))
    }

    /// Sets the data directory. `previous` is the directory that would be used without Consul's conventions.
    /// If it holds state, it stays in use, because a server that moved to an empty directory would lose its
    /// data.
    fn choose_data_dir(&self, previous: PathBuf, merged: &mut Fragment) -> anyhow::Result<()> {
        let wanted = self.data_dir.clone().or(merged.data_dir.take()).unwrap_or_else(|| previous.clone());
        let keeps_previous = wanted != previous && has_state(&previous)?;
        if keeps_previous {
            let (previous, wanted) = (previous.display(), wanted.display());
            merged.warnings.push(format!(
                "{wanted} is not used, because {previous} already holds this agent's state. To switch directories, stop the \
                 container and move the content of {previous} to {wanted}"
            ));
        }
        merged.data_dir = Some(if keeps_previous { previous } else { wanted });
        Ok(())
    }
}

/// Like [`read_paths`], but all other files take precedence over the image's defaults.
fn read_over_defaults(paths: &[PathBuf], dialect: Option<Dialect>) -> anyhow::Result<Fragment> {
    let mut merged = Fragment::default();
    for path in paths {
        if path != Path::new(OWN_CONFIG) || !path.is_dir() {
            merged = merged.merge(read_paths(std::slice::from_ref(path), dialect)?);
            continue;
        }
        for file in files_of(path)? {
            let fragment = read_entry(&file, dialect)?;
            // A user may have mounted another file there.
            let is_default = file == Path::new(DEFAULTS_FILE) && read_text(&file)? == DEFAULTS;
            merged = if is_default { fragment.merge(merged) } else { merged.merge(fragment) };
        }
    }
    Ok(merged)
}

fn has_state(directory: &Path) -> anyhow::Result<bool> {
    for name in STATE {
        if exists(&directory.join(name))? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether `path` exists. Errors other than "not found" are returned, because treating the path as absent
/// could start an agent without its ACLs or its data.
fn exists(path: &Path) -> anyhow::Result<bool> {
    match path.symlink_metadata() {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Returns the directory in the environment variable `name`, or else `default` if it exists. The corediscover
/// image has no `/consul`, so `default` exists only if a user has mounted or copied it there.
fn directory(name: &str, default: &str) -> anyhow::Result<Option<PathBuf>> {
    match variable(name)? {
        Some(path) => Ok(Some(path.into())),
        None => Ok(exists(Path::new(default))?.then(|| default.into())),
    }
}

/// Reads an environment variable, treating an empty one as unset. Errors omit the value, which may contain
/// tokens.
fn variable(name: &str) -> anyhow::Result<Option<String>> {
    match env::var(name) {
        Ok(value) => Ok(Some(value).filter(|value| !value.is_empty())),
        Err(VarError::NotPresent) => Ok(None),
        Err(VarError::NotUnicode(_)) => bail!("{name} is not valid UTF-8"),
    }
}

/// Returns the address for `-flag`. Consul's entrypoint adds the variable `name` to the command line, and otherwise
/// derives the flag from `NAME_INTERFACE`.
fn address(name: &str, flag: &str, warnings: &mut Vec<String>) -> anyhow::Result<Option<String>> {
    if let Some(words) = variable(name)? {
        if let Some(address) = flag_value(&words, flag) {
            return Ok(Some(address.to_owned()));
        }
        warnings.push(format!(
            "{name} is ignored, because it does not have the form `-{flag}=ADDRESS`. Pass other flags in the container's command"
        ));
    }
    let address = interface_address(&format!("{name}_INTERFACE"))?;
    // The entrypoint uses this name only internally, but it looks like a setting.
    if address.is_none() && variable(&format!("{name}_ADDRESS"))?.is_some() {
        warnings.push(format!(
            "{name}_ADDRESS has no effect, as in Consul's image: set {name} to `-{flag}=ADDRESS`"
        ));
    }
    Ok(address)
}

/// The value of `-flag`, if `words` consists of that flag alone.
fn flag_value<'a>(words: &'a str, flag: &str) -> Option<&'a str> {
    let rest = words.trim().strip_prefix('-')?.trim_start_matches('-').strip_prefix(flag)?;
    let value = rest.strip_prefix(['=', ' '])?.trim_start();
    (!value.is_empty() && !value.contains(char::is_whitespace)).then_some(value)
}

/// Returns the first IPv4 address of the interface named in the environment variable `name`.
fn interface_address(name: &str) -> anyhow::Result<Option<String>> {
    let Some(interface) = variable(name)? else { return Ok(None) };
    let Some((address, _)) = interfaces::network(&interface)? else {
        return Err(fault(
            format!("{name}: the container has no interface `{interface}` with an IPv4 address"),
            "`corediscover address` lists the interfaces and their addresses",
        ));
    };
    Ok(Some(address.to_string()))
}

#[cfg(test)]
mod tests {
    use super::flag_value;

    #[test]
    fn variable_must_hold_exactly_its_flag() {
        for words in ["-bind=10.0.0.1", "--bind=10.0.0.1", " -bind  10.0.0.1 "] {
            assert_eq!(flag_value(words, "bind"), Some("10.0.0.1"), "{words}");
        }
        for words in ["10.0.0.1", "-bind", "-bind=", "-binder=a", "-client=10.0.0.1", "-bind=10.0.0.1 -ui"] {
            assert_eq!(flag_value(words, "bind"), None, "{words}");
        }
    }
}
