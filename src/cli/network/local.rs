//! `corediscover network run` and `network leave`, which change this machine.

use std::convert::Infallible;
use std::path::PathBuf;

use corediscover_catalog::network::RequestedSettings;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_network::{DOCKER_SOCKET, Machine, Options, RUNTIME_DIR, STATE_DIR};
use corediscover_provision::model::in_force::VARIABLE;
use ipnet::Ipv4Net;

use crate::cli::arguments::path_or_nothing;
use crate::cli::connection::ConnectionArgs;
use crate::cli::{Output, block_on, logging, settings_file};

#[derive(clap::Args)]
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

impl From<MachineArgs> for Machine {
    fn from(MachineArgs { state_dir, runtime_dir, docker_socket }: MachineArgs) -> Self {
        Self { state_dir, runtime_dir, docker_socket }
    }
}

#[derive(clap::Args)]
pub(super) struct RunArgs {
    /// Addresses of all networks. The default is the cluster's range, or else 10.188.0.0/14.
    #[arg(long, value_name = "CIDR", env = "COREDISCOVER_NETWORK_RANGE")]
    range: Option<Ipv4Net>,
    /// Prefix length of a machine's block in each network. The default is the cluster's, or else 26.
    #[arg(long, value_name = "LENGTH", env = "COREDISCOVER_NETWORK_BLOCK_PREFIX")]
    block_prefix: Option<u8>,
    /// Number of machines that each network has room for. The default is the cluster's, or else 128.
    #[arg(long, value_name = "COUNT", env = "COREDISCOVER_NETWORK_MAX_MACHINES")]
    max_machines: Option<u32>,
    /// WireGuard's UDP port. The default is the cluster's, or else 8303.
    #[arg(long, env = "COREDISCOVER_NETWORK_PORT")]
    port: Option<u16>,
    /// MTU of the WireGuard device. The default is 80 bytes less than that of the underlying interface.
    #[arg(long, value_name = "BYTES", env = "COREDISCOVER_NETWORK_MTU", value_parser = clap::value_parser!(u32).range(576..=65_455))]
    mtu: Option<u32>,
    #[command(flatten)]
    machine: MachineArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
    /// This machine's settings file, which provides the agent's address.
    #[arg(long, hide = true, value_name = "FILE", env = VARIABLE, value_parser = path_or_nothing())]
    settings: Option<PathBuf>,
}

pub(super) fn run(args: RunArgs) -> anyhow::Result<Infallible> {
    let RunArgs { range, block_prefix, max_machines, port, mtu, machine, mut connection, settings } = args;
    connection.http_addr = settings_file::at_agent(connection.http_addr, settings.as_deref())?;
    let client = connection.local_client()?;
    logging::start("info")?;
    let options = Options { settings: RequestedSettings { range, block_prefix, max_machines, port }, mtu };
    block_on(corediscover_network::run(&client, &machine.into(), options))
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
    connection: ConnectionArgs,
}

pub(super) fn leave(args: LeaveArgs, output: &mut Output) -> anyhow::Result<()> {
    let machine = args.machine.into();
    let containers = block_on(corediscover_network::attached_containers(&machine))?.join(", ");
    if !containers.is_empty() && !args.force {
        return Err(fault(
            format!("these containers are attached to the container network: {containers}"),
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
