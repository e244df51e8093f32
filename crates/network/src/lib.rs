//! The container network.
#![allow(clippy::unused_async, reason = "interface only")]

pub mod model;

use std::path::PathBuf;

pub const UNIT: &str = "corediscover-network.service";

/// The directories and sockets of this machine.
#[derive(Debug, Clone, Default)]
pub struct Machine {
    pub state_dir: PathBuf,
}

impl Machine {
    /// Whether `network run` has ever run here. Works for any user.
    pub fn has_network(&self) -> bool {
        self.state_dir.exists()
    }
}

/// Compares the machine with its stored state. Needs root, changes nothing, and works while the unit is stopped.
pub async fn inspect(_machine: &Machine) -> anyhow::Result<model::status::Status> {
    unimplemented!()
}

/// The names of the containers, running or not, that are attached to one of the networks.
pub async fn attached_containers(_machine: &Machine) -> anyhow::Result<Vec<String>> {
    unimplemented!()
}

/// Disconnects all containers, and removes Docker's networks, devices, routes, rules and the state. The unit must be stopped.
pub async fn remove(_machine: &Machine) -> anyhow::Result<()> {
    unimplemented!()
}

/// Releases this machine's peer and blocks through its agent. The unit must be stopped.
pub async fn release(_client: &corediscover_client::Client) -> anyhow::Result<()> {
    unimplemented!()
}
