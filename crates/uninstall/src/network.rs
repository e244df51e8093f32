//! Takes this machine out of the container network.
//!
//! The peer is released before the agent leaves, because that needs the agent. Containers are disconnected only
//! afterwards, because the cluster may still refuse to let the machine go.

use anyhow::Context as _;
use corediscover_base::shell::quote;
use corediscover_client::Client;
use corediscover_host::console::Console;
use corediscover_host::hint::causes;
use corediscover_host::runtime::block_on;
use corediscover_network::Machine;
use corediscover_provision::model::network::NETWORK;

use crate::installation::{node_name, systemctl};

/// Fails if Docker does not respond, because the removal of its networks would then fail after the agent has left.
pub(crate) fn check_removable() -> anyhow::Result<()> {
    let machine = Machine::default();
    if machine.has_network() {
        block_on(corediscover_network::attached_containers(&machine))
            .context("cannot remove the container network")?;
    }
    Ok(())
}

/// A machine whose peer was released, but which still has its devices, routes and rules.
pub(crate) struct ReleasedNetwork {
    machine: Machine,
}

impl ReleasedNetwork {
    /// Stops the unit and releases the peer. Returns `None` if the machine has no container network.
    pub(crate) fn release(
        client: Option<&Client>,
        units: &[&str],
        console: &mut dyn Console,
    ) -> anyhow::Result<Option<Self>> {
        let machine = Machine::default();
        if !machine.has_network() {
            return Ok(None);
        }
        if units.contains(&NETWORK) {
            systemctl(&["stop", NETWORK])?;
        }
        let client = client.context("the agent is not available");
        if let Err(error) = client.and_then(|client| block_on(corediscover_network::release(client))) {
            console.note(&format!(
                "this machine's addresses in the container network were not released: {}. If the cluster remains, run \
                 `corediscover force-leave {}` on a member",
                causes(&error),
                quote(&node_name())
            ));
        }
        Ok(Some(Self { machine }))
    }

    /// Starts the unit again, which requests the machine's previous addresses.
    pub(crate) fn rejoin(console: &mut dyn Console) {
        if let Err(error) = systemctl(&["start", NETWORK]) {
            console.note(&format!(
                "containers cannot reach other machines until you start {NETWORK}: {}",
                causes(&error)
            ));
        }
    }

    /// Disconnects the containers and removes the network. With `force`, a failure is only a warning.
    pub(crate) fn remove(self, force: bool, console: &mut dyn Console) -> anyhow::Result<()> {
        match block_on(corediscover_network::attached_containers(&self.machine)) {
            Ok(names) if names.is_empty() => {}
            Ok(names) => {
                console.data(&format!("disconnecting from the container network: {}\n", names.join(", ")))?;
            }
            Err(error) => console.note(&format!("cannot list the network's containers: {}", causes(&error))),
        }
        match block_on(corediscover_network::remove(&self.machine))
            .context("cannot remove the container network")
        {
            Ok(()) => console.data("removed the container network\n"),
            Err(error) if force => {
                console.note(&format!(
                    "warning: {}. Remove its Docker networks with `docker network rm`, then reboot",
                    causes(&error)
                ));
                Ok(())
            }
            Err(error) => Err(error),
        }
    }
}
