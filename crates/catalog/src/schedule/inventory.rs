//! The memory, images and abilities that a machine reports, and the images that operators have pushed.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The ability of an executor to install attached files and logins.
pub const ATTACHMENTS: &str = "attachments";
/// The ability of an executor to report images.
pub const IMAGES: &str = "images";
/// The ability of a machine to run the units of `corediscover deploy`.
pub const APPLICATIONS: &str = "applications";
/// The ability of a machine to keep a container between its runs, and to guard its data.
pub const LASTING_CONTAINERS: &str = "lasting-containers";
/// The ability of a machine to read a container's file in format 2, and to isolate internal networks.
pub const CONTAINER_FORMAT_2: &str = "container-format-2";
/// The ability of a machine to take and to hold the backups of volumes.
pub const VOLUME_BACKUPS: &str = "volume-backups";
/// The ability of an executor to apply new rules to a replica without restarting it.
pub const REPLICA_RULES: &str = "replica-rules";
/// A machine reports this among its abilities while its containers cannot resolve names. It is negative, because earlier
/// executors do not check.
pub const WITHOUT_RESOLVER: &str = "without-resolver";
/// The number of images in a machine's report, and of pushed images in a cluster.
pub const IMAGES_MAX: usize = 1024;

/// Executors and agents before protocol 12 report an empty inventory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Inventory {
    /// These are strings, so that an agent can forward the abilities of a newer executor.
    pub abilities: BTreeSet<String>,
    /// The bytes of memory that units may reserve.
    pub memory: Option<u64>,
    /// The references of the units' images and of the pushed images, as far as the machine has them.
    pub images: BTreeSet<String>,
    /// By unit name, because the result of a pull depends on the unit's login.
    pub failed_pulls: BTreeMap<String, FailedPull>,
}

impl Inventory {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The reason why a machine could not start a new copy of a unit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FailedPull {
    /// The failure does not apply to another version or restart count of the unit.
    pub version: u64,
    pub restarts: u64,
    pub image: String,
    pub error: String,
}

/// An image that `fleet push` has sent to machines. Executors never pull it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PushedImage {
    /// A machine has the image if the reference leads to one of these ids. There can be several, because Docker's
    /// two image stores compute different ids for the same image.
    pub ids: BTreeSet<String>,
}

/// The images on which machines report, by reference. Those that come from a registry have the value `None`.
pub type WantedImages = BTreeMap<String, Option<PushedImage>>;

/// Adds the tag `latest` to a reference that has neither a tag nor a digest.
pub fn normalize_reference(reference: &str) -> String {
    let has_tag = reference.rsplit('/').next().is_some_and(|last| last.contains(':'));
    if has_tag { reference.to_owned() } else { format!("{reference}:latest") }
}
