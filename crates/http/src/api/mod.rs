//! The state that all requests share, and their access to the servers and to other datacenters.

pub(crate) mod cache;
pub(crate) mod checked_consensus;
mod leaf_slots;
pub(crate) mod leaves;
pub(crate) mod remote;
mod saved_bundle;

use tokio_util::sync::CancellationToken;

use crate::settings::Settings;
use corediscover_agent_core::handle::AgentHandle;

/// The state that all connections share.
pub(crate) struct Api {
    pub(crate) agent: AgentHandle,
    pub(crate) settings: Settings,
    pub(crate) cache: cache::Listings,
    /// Held while the proxy's routes are computed, so that only one routing table is in memory.
    pub(crate) routing_table: tokio::sync::Mutex<()>,
    pub(crate) leaves: leaves::Leaves,
    pub(crate) saved_bundle: saved_bundle::SavedBundle,
    pub(crate) stop: CancellationToken,
}

impl Api {
    pub(crate) fn new(agent: AgentHandle, settings: Settings, stop: CancellationToken) -> Self {
        Self {
            saved_bundle: saved_bundle::SavedBundle::new(&agent.identity),
            agent: checked_consensus::for_handlers(agent),
            settings,
            cache: cache::Listings::default(),
            routing_table: tokio::sync::Mutex::default(),
            leaves: leaves::Leaves::default(),
            stop,
        }
    }
}
