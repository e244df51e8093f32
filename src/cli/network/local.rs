//! `corediscover network leave`, and the flags that locate this machine's network.

use std::path::PathBuf;

use corediscover_host::hint::{WithHint as _, fault};
use corediscover_network::{DOCKER_SOCKET, Machine, RUNTIME_DIR, STATE_DIR};

use crate::cli::connection::LocalConnectionArgs;
use crate::cli::{Output, block_on};

#[derive(clap::Args, Clone)]
pub(super) struct MachineArgs {
    /// Directory for this machine's private key and the last topology.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR)]
    state_dir: PathBuf,
    /// Directory for the report of `network run`.
    #[arg(long, value_name = "DIR", default_value = RUNTIME_DIR)]
    runtime_dir: PathBuf,
    /// Docker's Unix socket.
    #[arg(long, value_name = "PATH", default_value = DOCKER_SOCKET)]
    docker_socket: PathBuf,
}

impl MachineArgs {
    /// The flags that pass these settings to the same command on another machine.
    pub(super) fn flags(&self) -> [String; 3] {
        [
            format!("--state-dir={}", self.state_dir.display()),
            format!("--runtime-dir={}", self.runtime_dir.display()),
            format!("--docker-socket={}", self.docker_socket.display()),
        ]
    }
}

impl From<MachineArgs> for Machine {
    fn from(MachineArgs { state_dir, runtime_dir, docker_socket }: MachineArgs) -> Self {
        Self { state_dir, runtime_dir, docker_socket }
    }
}

#[derive(clap::Args)]
pub(super) struct LeaveArgs {
    /// Disconnect the containers that are attached to the networks.
    #[arg(long)]
    force: bool,
    /// Only check that no container is attached.
    #[arg(long)]
    dry_run: bool,
    /// Do not contact the agent. The cluster then keeps this machine's blocks.
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    machine: MachineArgs,
    #[command(flatten)]
    connection: LocalConnectionArgs,
}

pub(super) fn leave(args: LeaveArgs, output: &mut Output) -> anyhow::Result<()> {
    let machine = args.machine.into();
    let containers = block_on(corediscover_network::attached_containers(&machine))?.join(", ");
    if !containers.is_empty() && !args.force {
        return Err(fault(
            format!(
                "these running or stopped containers are attached to the container network: {containers}"
            ),
            "remove them, or disconnect them with `docker network disconnect` or `corediscover network leave --force`",
        ));
    }
    if args.dry_run {
        return Ok(());
    }
    let client = (!args.local).then(|| args.connection.local_client()).transpose()?;
    block_on(corediscover_network::remove(&machine))?;
    if !containers.is_empty() {
        output.note(&format!(
            "note: these containers were disconnected from the container network: {containers}"
        ));
    }
    if let Some(client) = client {
        block_on(corediscover_network::release(&client)).hint(
            "the network is removed from this machine; repeat the command when its agent has a leader",
        )?;
    }
    output.data("Removed the container network from this machine\n")
}
