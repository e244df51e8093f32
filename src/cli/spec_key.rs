//! Finds or generates the cluster key for `--secure` and for federation.
//!
//! The key is kept in a file on the operator's machine, so that all documents for one cluster get the same key.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_base::cluster_key::ClusterKey;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_host::key_file::{read, read_or_create};
use corediscover_provision::model::format::Format;
use corediscover_provision::model::spec::KEY_FILE;

use super::Output;

/// The name of the default key file.
const DEFAULT_NAME: &str = "corediscover.key";
const ADVICE: &str = "pass a file with the key to --key-file: `corediscover keygen` prints a key for a new cluster, and \
                      `sudo corediscover keyring --print` prints that of a running cluster";

/// The file with the key.
pub(super) enum KeySource {
    /// The value of `--key-file`. It must exist, so that a typing error does not result in a second key.
    Given(PathBuf),
    /// The file beside the spec file or in the current directory, which is created on first use.
    Default(PathBuf),
}

impl KeySource {
    pub(super) fn new(key_file: Option<PathBuf>, spec_file: Option<&Path>) -> Self {
        // A spec from a pipe or from /dev/stdin has no directory in which a key would last.
        let spec_file = spec_file.filter(|path| path.is_file() && !path.starts_with("/dev"));
        let default =
            || spec_file.map_or_else(|| DEFAULT_NAME.into(), |path| path.with_file_name(DEFAULT_NAME));
        key_file.map_or_else(|| Self::Default(default()), Self::Given)
    }

    /// The path of the file, if the file is or would be created somewhere in `directory`.
    pub(super) fn within(&self, directory: &Path) -> Option<PathBuf> {
        let (Self::Given(path) | Self::Default(path)) = self;
        let path = std::path::absolute(path).ok()?;
        path.parent()?.canonicalize().ok()?.starts_with(directory.canonicalize().ok()?).then_some(path)
    }

    /// Fails if a key would be generated although the file `copy`, to which it would be written, exists.
    pub(super) fn refuse_new_key_over(&self, copy: &Path) -> anyhow::Result<()> {
        match self {
            Self::Default(path) if !path.exists() && copy.exists() => Err(other_key(copy)),
            _ => Ok(()),
        }
    }

    /// Returns the key, and prints where it is from and how it reaches the machines.
    pub(super) fn load(&self, format: Format, output: &mut Output) -> anyhow::Result<ClusterKey> {
        let (path, loaded) = match self {
            Self::Given(path) => (path, read(path).map(|key| (key, false))),
            Self::Default(path) => (path, read_or_create(path)),
        };
        let name = std::path::absolute(path).unwrap_or_else(|_| path.clone()).display().to_string();
        let (key, is_new) =
            loaded.with_context(|| format!("cannot use {name} for the cluster key")).hint(ADVICE)?;
        output.note(&if is_new {
            format!(
                "note: generated the key of a NEW cluster in {name}. Keep that file for later runs, and out of version \
                 control. For machines of an existing cluster, pass its key with --key-file"
            )
        } else {
            format!("note: using the cluster key in {name}")
        });
        match format {
            Format::CloudConfig | Format::CloudInit | Format::Ignition | Format::Butane => output.note(
                "note: the output contains the cluster key, so keep it secret. Most clouds let every user and container \
                 read user-data from their metadata service: block that, or deliver the key yourself with --encrypt-file",
            ),
            Format::Units | Format::Compose | Format::Sysext => output.note(&format!(
                "note: the output does not contain the key, because every user can read it. Copy the key file to each \
                 machine before the agent starts: `sudo install -DT -m 0600 FILE {KEY_FILE}`"
            )),
            Format::Vagrant => {}
        }
        Ok(key)
    }
}

/// Fails if writing `key` to `path` would destroy anything else, which may be the only copy of a cluster's key.
pub(super) fn refuse_other_key(path: &Path, key: &ClusterKey) -> anyhow::Result<()> {
    if !path.exists() || read(path).is_ok_and(|found| found == *key) {
        return Ok(());
    }
    Err(other_key(path))
}

fn other_key(path: &Path) -> anyhow::Error {
    fault(
        format!("{} exists and does not contain this cluster key", path.display()),
        "pass that file to --key-file to keep its key, or remove it",
    )
}

/// Reads the file of `--key-file`.
pub(super) fn read_given(path: &Path) -> anyhow::Result<ClusterKey> {
    read(path).with_context(|| format!("cannot use {} for the cluster key", path.display())).hint(ADVICE)
}
