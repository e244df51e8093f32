//! The calls of `app call` on one machine. This JSON is exchanged between releases.
//!
//! Standard input has one line with a [`Call`], and then its payload.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::adoption::ComposeContainer;
use super::changes::Contents;
use super::connections::Listeners;
use super::resources::Resource;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase")]
pub enum Call {
    /// Returns [`Reply::contents`].
    ReadContents { units: Vec<String> },
    /// Syncs the directories of these units again, and returns [`Reply::warnings`].
    FinishSync { application: String, units: Vec<String> },
    /// Returns [`Reply::resources`].
    FindResources {
        resources: BTreeSet<Resource>,
        /// The digests that the images must have, by reference.
        #[serde(default)]
        contents: BTreeMap<String, String>,
    },
    /// Returns [`Reply::listeners`].
    FindListeners { units: Vec<String> },
    /// Returns [`Reply::containers`] and [`Reply::has_enabled_proxy`].
    FindProject { project: String },
    /// Stops containers of Compose, and keeps Docker from starting them again.
    StopProject { project: String, containers: Vec<String> },
    /// Starts a proxy that has waited for the ports of those containers.
    ReleaseProxy { project: String },
    /// Undoes the two calls above.
    RestoreProject { project: String },
    /// Records the bundles of each version that has all of them, and returns [`Reply::missing_bundles`].
    LinkBundles { application: String, versions: BundlesByVersion },
    /// The payload is the archive.
    StoreBundle { application: String, id: String },
    /// Deletes the bundles that none of these versions has.
    KeepBundles { application: String, versions: BTreeSet<String> },
}

/// The ids of the bundles, by the digest of their version's attachments.
pub type BundlesByVersion = BTreeMap<String, BTreeSet<String>>;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Reply {
    /// By the name of each unit that is installed.
    pub contents: BTreeMap<String, Contents>,
    pub resources: BTreeSet<Resource>,
    /// By the name of each unit whose container runs.
    pub listeners: BTreeMap<String, Listeners>,
    pub containers: Vec<ComposeContainer>,
    pub has_enabled_proxy: bool,
    pub missing_bundles: BTreeSet<String>,
    pub warnings: Vec<String>,
}
