//! Saves the node's name in the data directory, where the next start finds it.
//!
//! The name is saved only once the catalog has it with this node's id. A machine whose host name is already taken can
//! therefore still be repaired by changing its host name.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_config::node_name::{NODE_NAME_FILE, OWNER_FILE, own_machine_id};
use corediscover_agent_core::handle::{Replica, Topic};
use corediscover_host::bounded;
use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use corediscover_host::runtime::spawn_blocking;

/// The delay after a failed write, for example on a full disk.
const RETRY_INTERVAL: Duration = Duration::from_mins(1);

pub(crate) struct NodeNameTask {
    pub(crate) name: String,
    pub(crate) node_id: String,
    pub(crate) data_dir: PathBuf,
    pub(crate) replica: Arc<Replica>,
}

impl NodeNameTask {
    /// Runs until the agent stops.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let is_saved = |(path, line): &(PathBuf, String)| {
            bounded::read_to_string(path).is_ok_and(|saved| saved == *line)
        };
        if !self.files().iter().all(is_saved) {
            self.wait_until_registered().await;
            while let Err(error) = self.save().await {
                tracing::warn!("cannot save the node's name: {error:#}");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
        std::future::pending().await
    }

    async fn wait_until_registered(&self) {
        let mut nodes = self.replica.watch(Topic::Nodes);
        let is_registered =
            || self.replica.load().node(&self.name).is_some_and(|row| row.node.id == self.node_id);
        while !is_registered() {
            nodes.changed().await;
        }
    }

    /// The paths and their contents. The owner is last, so that a clone never owns the name of its original.
    fn files(&self) -> Vec<(PathBuf, String)> {
        let owner = own_machine_id().map(|id| (OWNER_FILE, id));
        let files = std::iter::once((NODE_NAME_FILE, self.name.clone())).chain(owner);
        files.map(|(name, text)| (self.data_dir.join(name), format!("{text}\n"))).collect()
    }

    async fn save(&self) -> anyhow::Result<()> {
        let files = self.files();
        spawn_blocking(move || {
            files.iter().try_for_each(|(path, line)| write_atomic(path, line.as_bytes(), MODE_PRIVATE))
        })
        .await?
    }
}
