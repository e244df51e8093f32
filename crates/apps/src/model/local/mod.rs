//! The paths on the workstation that a project mounts. Each is sent with its services, is data on a machine, or both.

mod bundle;
mod choice;
mod remembered;
mod tree;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::OnceLock;

pub use corediscover_catalog::schedule::application::DATA_DIRECTORY;

pub use self::bundle::Bundle;
pub use self::choice::{AdoptedPath, Circumstances, decide};
pub use self::remembered::{Remembered, anonymous_key};
pub use self::tree::{Entry, EntryKind, Owner, ROOT, Tree};
use super::Problem;
use super::compose::{Mount, Project};
use super::container::Ownership;

/// The size of all files that one application sends. The workstation has them in memory.
pub const SENT_BYTES_MAX: u64 = 256 << 20;
/// The number of files and directories in one path that is sent.
pub const ENTRIES_MAX: usize = 20_000;

/// The directory for the sent files to which an application's containers may write. No application has such a name.
pub fn sent_directory(application: &str) -> String {
    format!("{DATA_DIRECTORY}/.sent/{application}")
}

/// The operator's decision about a local path that a service may write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Choice {
    /// It is data on the service's machine, and starts empty.
    Data,
    /// It is data, which starts with the content on the workstation.
    Upload,
    /// Its whole content is sent.
    Files,
    /// The files that git tracks are sent.
    Tracked,
    /// Those files are sent, and a few small text files beside them, such as settings with a password. No flag selects it.
    Configuration,
    /// It is data because it was empty, and becomes [`Self::Configuration`] once it looks like that. No flag selects it.
    Empty,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Treatment {
    /// It is data on one machine.
    #[default]
    Data,
    /// Each replica gets its own copy.
    Sent,
    /// It is data on one machine, into which each deployment copies the files that have changed on the workstation.
    Synced,
}

#[derive(Debug, Clone, Default)]
pub struct LocalPath {
    /// The path as the operator would write it.
    pub shown: String,
    pub treatment: Treatment,
    /// The choice of a flag, of an earlier deployment or of git's index.
    pub choice: Option<Choice>,
    /// The place of the data, unless the path is only sent.
    pub on_machine: String,
    /// Whether that place is where Compose has kept the data.
    pub is_adopted: bool,
    /// The entries to send. Data has only its root.
    pub files: Tree,
    /// The sent files that git does not track, if the choice is [`Choice::Configuration`].
    pub untracked: BTreeSet<String>,
    pub ownership: Option<Ownership>,
    pub notes: Vec<String>,
    bundle: OnceLock<Result<Bundle, String>>,
}

impl LocalPath {
    /// Many services may mount one path, so it is packed only once.
    pub fn bundle(&self) -> Result<&Bundle, &String> {
        self.bundle.get_or_init(|| Bundle::pack(&self.files).map_err(|error| error.to_string())).as_ref()
    }
}

#[derive(Debug, Clone, Default)]
pub struct LocalPaths {
    /// The sources of bind mounts.
    pub mounted: BTreeMap<PathBuf, LocalPath>,
    /// The files of secrets, configs and seccomp profiles.
    pub files: BTreeMap<PathBuf, Tree>,
    pub problems: Vec<Problem>,
}

/// The sources of the bind mounts that are on the workstation.
pub fn mounted_paths(project: &Project) -> BTreeSet<PathBuf> {
    let mounts = project.services.values().flat_map(|service| &service.volumes);
    mounts.filter_map(Mount::local_path).map(PathBuf::from).collect()
}

/// The keys of [`LocalPaths::files`].
pub fn file_paths(project: &Project) -> BTreeSet<PathBuf> {
    let mut paths = BTreeSet::new();
    for service in project.services.values() {
        let secrets = service.secrets.iter().filter_map(|grant| project.secrets.get(&grant.source));
        let configs = service.configs.iter().filter_map(|grant| project.configs.get(&grant.source));
        paths.extend(secrets.chain(configs).filter_map(|definition| definition.file.clone()));
        paths.extend(service.seccomp_profiles().map(|path| project.directory.join(path)));
    }
    paths
}
