//! Persists the cluster's ACL policy, so that a member can enforce it after a restart while no server is
//! reachable.

use std::path::{Path, PathBuf};

use corediscover_catalog::acl::{Enforcement, SecurityMode};
use corediscover_host::data_dir::has_cluster_state;
use corediscover_host::disk::{Disk, HostDisk};
use corediscover_host::files::{MODE_PRIVATE, read_if_there, read_if_there_on, write_atomic};
use corediscover_host::versioned::{Format, VersionedError};
use serde::{Deserialize, Serialize};

const FILE: &str = "acl-policy.json";
const FORMAT: Format = Format::new(1);

/// The content of the file.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Remembered {
    /// `None` until the agent has reached a server.
    #[serde(deserialize_with = "Option::deserialize")]
    pub(super) policy: Option<Enforcement>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) mode: SecurityMode,
    /// See [`super::Acl::has_unchecked_registrations`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) has_unchecked_registrations: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The policy file. An agent without a data directory stores nothing.
#[derive(Clone)]
pub struct PolicyFile {
    path: Option<PathBuf>,
    /// The content at the agent's start.
    pub(super) at_start: Remembered,
}

impl PolicyFile {
    /// Reads the file, or creates it. Call this before the agent writes its other state, which would make a new data directory
    /// look like that of an earlier release.
    ///
    /// # Errors
    /// If the file cannot be read, or a later release wrote it.
    pub fn open(data_dir: Option<&Path>) -> anyhow::Result<Self> {
        let Some(data_dir) = data_dir else {
            return Ok(Self { path: None, at_start: Remembered::default() });
        };
        let path = data_dir.join(FILE);
        let Some(bytes) = read_if_there(&path)? else {
            // Earlier releases followed their own configuration. An upgraded agent keeps serving that way until it reaches a server.
            let policy = has_cluster_state(&HostDisk, data_dir).then(Enforcement::default);
            let at_start = Remembered { policy, ..Remembered::default() };
            let file = Self { path: Some(path), at_start };
            file.save(at_start);
            return Ok(file);
        };
        let at_start = match FORMAT.decode::<Remembered>(&bytes) {
            Ok(stored) => stored,
            Err(newer @ VersionedError::Newer { .. }) => return Err(newer.about(&path, "")),
            Err(VersionedError::Damaged(error)) => {
                tracing::warn!(
                    "{} is damaged ({error}); this agent serves nothing from the catalog until it reaches a server",
                    path.display()
                );
                Remembered::default()
            }
        };
        Ok(Self { path: Some(path), at_start })
    }

    /// Whether the cluster was secured when this agent last ran.
    pub fn was_secured(disk: &dyn Disk, data_dir: &Path) -> bool {
        let bytes = read_if_there_on(disk, &data_dir.join(FILE)).ok().flatten();
        let stored = bytes.and_then(|bytes| FORMAT.decode::<Remembered>(&bytes).ok());
        stored.is_some_and(|stored| stored.mode == SecurityMode::On)
    }

    /// Writes the file; returns whether that succeeded. Blocks. A full disk must not stop the agent, so a failure is only logged.
    pub(super) fn save(&self, content: Remembered) -> bool {
        let Some(path) = &self.path else { return true };
        let bytes = FORMAT.encode(&content).map_err(anyhow::Error::from);
        let written = bytes.and_then(|bytes| write_atomic(path, &bytes, MODE_PRIVATE));
        written.inspect_err(|error| tracing::warn!("cannot save the cluster's ACL policy: {error:#}")).is_ok()
    }
}
