//! The entries of a service's `volumes`, `secrets` and `configs`.

use std::path::Path;

use serde::Deserialize;

use super::scalars::{Integer, Mode, Text};

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Mount {
    #[serde(rename = "type")]
    pub kind: MountKind,
    /// A path, or the key of a volume. It is empty for an anonymous volume.
    pub source: String,
    pub target: String,
    pub read_only: bool,
    pub bind: BindOptions,
    pub volume: VolumeOptions,
    pub tmpfs: TmpfsOptions,
    /// Whether the source is a path on the workstation, and not on the machines.
    #[serde(skip)]
    pub is_local: bool,
    /// The service from which `volumes_from` has copied the mount.
    #[serde(skip)]
    pub copied_from: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MountKind {
    #[default]
    Volume,
    Bind,
    Tmpfs,
    #[serde(other)]
    Other,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct BindOptions {
    pub selinux: Option<String>,
    pub propagation: Option<String>,
    pub create_host_path: Option<bool>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct VolumeOptions {
    pub nocopy: bool,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct TmpfsOptions {
    pub size: Option<Integer>,
    pub mode: Option<Mode>,
}

impl Mount {
    /// The path on the workstation, if the mount has one.
    pub fn local_path(&self) -> Option<&Path> {
        self.is_local.then(|| Path::new(&self.source))
    }

    pub fn is_docker_socket(&self) -> bool {
        self.kind == MountKind::Bind && self.source.ends_with("/docker.sock")
    }

    /// The options in the syntax of `docker run --volume`.
    pub fn options(&self) -> Vec<&str> {
        let mut options = vec![if self.read_only { "ro" } else { "rw" }];
        options.extend(self.bind.selinux.as_deref());
        options.extend(self.bind.propagation.as_deref());
        options.extend(self.volume.nocopy.then_some("nocopy"));
        options
    }
}

/// A service's access to a secret or a config.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct FileGrant {
    pub source: String,
    pub target: Option<String>,
    pub uid: Option<Text>,
    pub gid: Option<Text>,
    pub mode: Option<Mode>,
}
