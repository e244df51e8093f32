//! The machine on which an agent runs: this one, or in tests a simulated one.

use std::sync::Arc;

use super::disk::{Disk, HostDisk};
use super::net::Network;
use super::platform::{HostPlatform, Platform};

/// An agent's access to its machine; clones share it.
#[derive(Debug, Clone)]
pub struct Site {
    /// The disk for durable files.
    pub disk: Arc<dyn Disk>,
    /// The network to the other machines.
    pub network: Network,
    /// Randomness, clock and threads.
    pub platform: Arc<dyn Platform>,
}

impl Default for Site {
    /// This machine.
    fn default() -> Self {
        Self { disk: Arc::new(HostDisk), network: Network::default(), platform: Arc::new(HostPlatform) }
    }
}
