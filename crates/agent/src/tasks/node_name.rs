//! Saves the node's name in the data directory, where the next start finds it.
//!
//! The name is saved only once the catalog has it with this node's id. A machine whose host name is already taken can
//! therefore still be repaired by changing its host name.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::{Replica, Topic};
use corediscover_host::bounded;
use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use corediscover_host::runtime::spawn_blocking;

use crate::config::node_name::{NODE_NAME_FILE, file_text};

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
        let saved = bounded::read_to_string(self.data_dir.join(NODE_NAME_FILE));
        if saved.ok() != Some(file_text(&self.name)) {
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

    async fn save(&self) -> anyhow::Result<()> {
        let (path, text) = (self.data_dir.join(NODE_NAME_FILE), file_text(&self.name));
        spawn_blocking(move || write_atomic(&path, text.as_bytes(), MODE_PRIVATE)).await?
    }
}
