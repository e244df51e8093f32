//! The services and checks on disk: one file per service with its checks, one per check of the node, and one file
//! with the status of all checks.
//!
//! Files are written atomically. An unreadable file is renamed and logged, and the agent starts without it.

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_base::secret::Secret;
use corediscover_catalog::state::{Service, Status};
use corediscover_catalog::sync::CheckRegistration;
use corediscover_host::files::{
    MODE_PRIVATE, create_private_folder, read_if_there, remove_if_there, sync_folder, write_atomic,
};
use corediscover_host::versioned::{Format, VersionedError};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The directory for the services registered with this agent.
pub const SERVICES_DIR: &str = "services";
/// The directory for node checks and for the file with the status of all checks.
pub const CHECKS_DIR: &str = "checks";
/// The format of [`ServiceRecord`]s.
const SERVICE_FORMAT: Format = Format::new(1);
/// The format of [`CheckRecord`]s.
const CHECK_FORMAT: Format = Format::new(1);
/// The format of the list of [`StateRecord`]s.
const STATES_FORMAT: Format = Format::new(1);
/// Maximum length in bytes of an unshortened file name. File systems allow 255, including the extension.
const FILE_NAME_BYTES_MAX: usize = 160;
/// The characters of an id that are escaped in its file name. Changing the set would rename stored files.
const ESCAPED_IN_FILE_NAME: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b':');

/// How a check was created, so that it can be created again.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum CheckOrigin {
    /// Registered by a client or a configuration file.
    Registered(Box<CheckRegistration>),
    /// Maintenance of a service, or of the node if `service_id` is empty.
    Maintenance { service_id: String, reason: String },
}

impl CheckOrigin {
    /// Whether the check was registered, as opposed to being a maintenance check.
    pub(super) fn is_registered(&self) -> bool {
        matches!(self, Self::Registered(_))
    }

    /// Whether the check runs a command on this machine.
    pub(super) fn runs_command(&self) -> bool {
        match self {
            Self::Registered(registration) => registration.definition.kind.runs_command(),
            Self::Maintenance { .. } => false,
        }
    }
}

/// The content of a service's file. If `service` is `None`, it holds the checks that clients added to a
/// configured service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct ServiceRecord {
    pub(super) service_id: String,
    pub(super) service: Option<Service>,
    pub(super) checks: Vec<CheckOrigin>,
    /// See [`corediscover_catalog::sync::ServiceRegistration::token`].
    #[serde(default, skip_serializing_if = "Secret::is_empty")]
    pub(super) token: Secret,
}

/// The file of a check that belongs to the node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct CheckRecord {
    pub(super) check: CheckOrigin,
}

/// The last status of a check.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct StateRecord {
    pub(super) check_id: String,
    pub(super) status: Status,
    pub(super) output: String,
    /// For TTL checks: the time at which the status expires, in milliseconds since the Unix epoch.
    pub(super) expires: Option<u64>,
}

/// All records on disk.
#[derive(Debug, Default)]
pub(super) struct Loaded {
    pub(super) services: Vec<ServiceRecord>,
    pub(super) checks: Vec<CheckRecord>,
    pub(super) states: Vec<StateRecord>,
}

/// The directories that hold the records.
#[derive(Debug)]
pub(super) struct Store {
    services: PathBuf,
    checks: PathBuf,
    states: PathBuf,
}

impl Store {
    /// Creates the directories if necessary, and reads the records.
    pub(super) fn open(data_dir: &Path) -> anyhow::Result<(Self, Loaded)> {
        let checks = data_dir.join(CHECKS_DIR);
        let store = Self { services: data_dir.join(SERVICES_DIR), states: checks.join("state"), checks };
        for dir in [&store.services, &store.checks, &store.states] {
            create_private_folder(dir)?;
        }
        let loaded = Loaded {
            services: read_all(&store.services, SERVICE_FORMAT)?,
            checks: read_all(&store.checks, CHECK_FORMAT)?,
            states: read_all::<Vec<StateRecord>>(&store.states, STATES_FORMAT)?
                .into_iter()
                .flatten()
                .collect(),
        };
        Ok((store, loaded))
    }

    pub(super) fn put_service(&self, record: &ServiceRecord) -> anyhow::Result<()> {
        if record.service.is_none() && record.checks.is_empty() {
            return remove(&self.services, &record.service_id);
        }
        write(&self.services, SERVICE_FORMAT, &record.service_id, record)
    }

    pub(super) fn put_check(&self, check_id: &str, record: Option<&CheckRecord>) -> anyhow::Result<()> {
        match record {
            Some(record) => write(&self.checks, CHECK_FORMAT, check_id, record),
            None => remove(&self.checks, check_id),
        }
    }

    pub(super) fn put_states(&self, states: &[StateRecord]) -> anyhow::Result<()> {
        write(&self.states, STATES_FORMAT, "all", &states)
    }
}

fn write(dir: &Path, format: Format, id: &str, record: &impl Serialize) -> anyhow::Result<()> {
    let bytes = format.encode(record).with_context(|| format!("cannot encode {id:?}"))?;
    write_atomic(&dir.join(file_name(id)), &bytes, MODE_PRIVATE)
}

fn remove(dir: &Path, id: &str) -> anyhow::Result<()> {
    let path = dir.join(file_name(id));
    remove_if_there(&path)
        .and_then(|()| sync_folder(dir))
        .with_context(|| format!("cannot remove {}", path.display()))
}

/// Reads all records in a directory, and renames corrupt files.
fn read_all<T: DeserializeOwned>(dir: &Path, format: Format) -> anyhow::Result<Vec<T>> {
    let mut records = Vec::new();
    let entries = fs::read_dir(dir).with_context(|| format!("cannot list {}", dir.display()))?;
    let mut paths = Vec::new();
    for entry in entries {
        let path = entry.with_context(|| format!("cannot list {}", dir.display()))?.path();
        match path.extension().and_then(OsStr::to_str) {
            Some("json") => paths.push(path),
            // A crash interrupted this write; the old file still exists.
            Some("new") => {
                remove_if_there(&path).with_context(|| format!("cannot remove {}", path.display()))?;
            }
            _ => {}
        }
    }
    paths.sort();
    for path in paths {
        let Some(bytes) = read_if_there(&path)? else { continue };
        match format.decode(&bytes) {
            Ok(record) => records.push(record),
            Err(newer @ VersionedError::Newer { .. }) => return Err(newer.about(&path, "")),
            Err(VersionedError::Damaged(error)) => set_aside(&path, &error),
        }
    }
    Ok(records)
}

fn set_aside(path: &Path, error: &serde_json::Error) {
    let aside = path.with_extension("json.corrupt");
    match fs::rename(path, &aside) {
        Ok(()) => {
            tracing::error!(
                "{} is corrupt and was set aside as {}: {error}",
                path.display(),
                aside.display()
            );
        }
        Err(rename) => {
            tracing::error!("{} is corrupt ({error}) and could not be set aside: {rename}", path.display());
        }
    }
}

/// Derives a file name from any id. Special characters are percent-encoded, and an overlong name is truncated
/// and ends in a hash.
fn file_name(id: &str) -> String {
    let mut name = utf8_percent_encode(id, ESCAPED_IN_FILE_NAME).to_string();
    if name.len() > FILE_NAME_BYTES_MAX {
        name.truncate(FILE_NAME_BYTES_MAX - 33);
        let _infallible = write!(name, "-{:032x}", fnv1a(id.as_bytes()));
    }
    name.push_str(".json");
    name
}

/// The 128-bit FNV-1a hash (draft-eastlake-fnv); collisions between the ids of one machine are practically
/// impossible.
fn fnv1a(bytes: &[u8]) -> u128 {
    bytes.iter().fold(0x6c62_272e_07bb_0142_62b8_2175_6295_c58d, |hash: u128, byte| {
        (hash ^ u128::from(*byte)).wrapping_mul(0x0000_0000_0100_0000_0000_0000_0000_013b)
    })
}

#[cfg(test)]
mod tests {
    use super::file_name;

    #[test]
    fn different_ids_have_different_file_names() {
        assert_eq!(file_name("web-1"), "web-1.json");
        assert_eq!(file_name("host:web:80"), "host:web:80.json");
        assert_eq!(file_name("../etc/é"), "%2E%2E%2Fetc%2F%C3%A9.json");
        let long = "x".repeat(5000);
        assert!(file_name(&long).len() < 200);
        assert_ne!(file_name(&long), file_name(&format!("{long}y")));
    }
}
