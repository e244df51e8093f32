//! The traits through which the operations reach a cluster. They are implemented over SSH, and in memory for tests.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::signer::Signer;
use corediscover_fleet::data::{Fetch, FetchEvent};
use corediscover_host::console::Console;
use corediscover_host::hint::fault;
use corediscover_scheduler::model::guard::{self, CopyReport};
use corediscover_scheduler::model::unit_data::Store;
use corediscover_scheduler::operations::cluster::Cluster;
use corediscover_scheduler::operations::signers::KeyFiles;
use serde::Deserialize;

use super::process::Process;
use crate::model::backups::BackupFacts;
use crate::model::container::VolumeSettings;
use crate::model::image::Inspection;
use crate::model::machine_call::{Call, Reply};
use crate::model::machine_facts::MachineFacts;
use crate::model::machine_request::{self, Reports};
use crate::model::pinning::Findings;
use crate::relay::Request;

/// One command's connection to the machines of a cluster.
pub(super) trait Connection {
    /// The process that runs the command.
    fn process(&self) -> &dyn Process;

    /// A client for the scheduler's API.
    fn cluster(&self) -> Cluster<'_>;

    /// All connected machines, in the order in which requests try them.
    fn hosts(&self) -> Vec<&dyn Host>;

    /// The machine with this node name, if it is connected.
    fn host(&self, overview: &Overview, node: &str) -> Option<&dyn Host>;

    /// Runs `work` for each of these nodes that is connected, on all of them at once if the connection can.
    fn for_each_host(&self, overview: &Overview, nodes: &[String], work: &(dyn Fn(&str, &dyn Host) + Sync)) {
        for node in nodes {
            self.host(overview, node).inspect(|host| work(node, *host));
        }
    }

    /// The files that may have the operator's signing key.
    fn key_files(&self) -> KeyFiles;

    /// The keys that may sign units, according to a machine's disk.
    fn signers(&self) -> anyhow::Result<Vec<Signer>>;

    /// The DNS domain of the cluster.
    fn domain(&self) -> String;

    /// Searches all working machines for these volumes and paths.
    fn find_stores(
        &self,
        overview: &Overview,
        application: &str,
        stores: &BTreeSet<Store>,
    ) -> anyhow::Result<Findings>;

    /// The ports and networks of all working machines, by node name.
    fn machine_facts(&self, overview: &Overview) -> anyhow::Result<BTreeMap<String, MachineFacts>>;

    /// Sends images to the machines. `sources` maps each reference on the machines to a name on the workstation.
    fn push_images(
        &mut self,
        sources: &BTreeMap<String, &str>,
        console: &mut dyn Console,
    ) -> anyhow::Result<()>;

    /// Removes images from all working machines, except where a container uses them.
    fn remove_images(&self, overview: &Overview, references: &[&str]) -> anyhow::Result<()>;
}

/// One connected machine.
pub(super) trait Host {
    /// The machine's name in the operator's list.
    fn name(&self) -> &str;

    /// The address to print in URLs.
    fn ip(&self) -> String;

    /// Whether the proxy was running when the connection was made; `None` if it is not installed.
    fn runs_proxy(&self) -> Option<bool>;

    /// Sends a request to the machine's agent, and returns the JSON of a [`crate::relay::Response`].
    fn relay(&self, request: &Request) -> anyhow::Result<String>;

    /// The output of `docker image inspect`. A missing image is an error.
    fn inspect_image(&self, reference: &str) -> anyhow::Result<Inspection>;

    /// Pulls an image, and marks it as ours if it is new. `config` is a `config.json` for Docker with the operator's login.
    fn pull(
        &self,
        reference: &str,
        platform: Option<&str>,
        config: Option<&str>,
    ) -> anyhow::Result<Completion>;

    /// The registry that Docker uses for a reference that names none.
    fn default_registry(&self) -> anyhow::Result<String>;

    /// The field `State` of `docker container inspect`. A missing container is an error.
    fn container_state(&self, container: &str) -> anyhow::Result<ContainerState>;

    /// Returns `None` if there is no such container.
    fn stop_settings(&self, container: &str) -> anyhow::Result<Option<StopSettings>>;

    /// Sends a container its stop signal, and has it killed after `seconds`. It returns at once.
    fn stop_container(&self, container: &str, seconds: u32) -> anyhow::Result<()>;

    /// The architecture of the machine's Docker, such as `arm64`.
    fn architecture(&self) -> anyhow::Result<String>;

    /// The end of a unit's log from the last `seconds`, in journalctl's format `short`.
    fn journal(&self, unit: &str, seconds: i64) -> anyhow::Result<String>;

    /// Sends a request to the guard of the machine's data.
    fn guard(&self, request: &guard::Request) -> anyhow::Result<Vec<CopyReport>>;

    /// Sends a request about the machine's containers.
    fn containers(&self, request: &machine_request::Request) -> anyhow::Result<Reports>;

    /// Runs `app call` on the machine.
    fn call(&self, call: &Call, payload: &[u8]) -> anyhow::Result<Reply>;

    /// The settings of those of these volumes that exist.
    fn volume_settings(&self, names: &[&str]) -> anyhow::Result<BTreeMap<String, VolumeSettings>>;

    /// Copies a path of the workstation to a store without data.
    fn upload(&self, source: &Path, store: &Store) -> anyhow::Result<()>;

    /// The machine's restic and disks, and the sizes of these stores. A missing store is empty.
    fn backup_facts(&self, stores: &[Store]) -> anyhow::Result<BackupFacts>;

    /// The directories above the stores that a fetch would create.
    fn missing_parents(&self, stores: &[Store]) -> anyhow::Result<BTreeSet<PathBuf>>;

    /// Fetches a backup. It replaces the staged copies of earlier attempts, and ends if `observe` fails.
    fn fetch(
        &self,
        fetch: Fetch,
        observe: &mut dyn FnMut(FetchEvent) -> anyhow::Result<()>,
    ) -> anyhow::Result<()>;

    /// Puts the fetched data of the attempt `id` in place. Returns the paths at which the earlier data was set aside.
    fn activate(&self, id: &str, stores: &[Store]) -> anyhow::Result<Vec<String>>;

    /// Removes the fetched data of any attempt.
    fn discard(&self, stores: &[Store]) -> anyhow::Result<()>;

    /// Stops units through systemd, for a machine that gets no orders from the cluster. Returns when they have ended.
    fn stop_units(&self, units: &[String]) -> anyhow::Result<()>;

    /// Deletes a volume or path if it exists. The deletion of a volume fails while a container uses it.
    fn delete_store(&self, store: &Store) -> anyhow::Result<Completion>;
}

/// A part of the field `Config` of `docker container inspect`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct StopSettings {
    /// In seconds.
    pub stop_timeout: Option<u32>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct ContainerState {
    pub running: bool,
    pub health: Option<HealthState>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct HealthState {
    pub status: String,
    pub log: Option<Vec<CheckResult>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct CheckResult {
    pub output: String,
}

/// The result of a command that a machine has run. A lost connection is an `Err` instead.
#[must_use]
pub(super) enum Completion {
    Succeeded,
    Failed(anyhow::Error),
}

pub(super) fn not_connected(node: &str) -> anyhow::Error {
    fault(format!("there is no SSH connection to {node}"), "check the machine, or add it to --machines")
}
