//! `corediscover network status`: prints this machine's blocks, peers, stable addresses and problems.

use std::time::Duration;

use corediscover_base::secret::Secret;
use corediscover_base::{duration, table};
use corediscover_catalog::network::DEVICE;
use corediscover_network::model::status::{Implementation, Status};
use corediscover_network::wait_until_working;

use super::local::MachineArgs;
use crate::cli::remote::{RemoteArgs, rename_timeout};
use crate::cli::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on};

#[derive(clap::Args)]
pub(super) struct Args {
    /// Print JSON.
    #[arg(long)]
    json: bool,
    /// Wait up to this long until the machine has no error.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_typed)]
    wait: Option<Duration>,
    #[command(flatten)]
    machine: MachineArgs,
    #[command(flatten)]
    remote: RemoteArgs,
}

/// Runs the command on a machine, because the status is in its files.
fn run_over_ssh(args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    let machine = args.remote.destination(Secret::default())?.into_machine().map_err(rename_timeout)?;
    output.note(&format!("note: this is the status of {}; --machines selects another", machine.target.name));
    machine.check_root()?;
    let (flags, wait) =
        (args.machine.flags(), args.wait.map(|wait| format!("--wait={}", duration::format(wait))));
    let mut words = vec![machine.program(), "network", "status"];
    words.extend(flags.iter().chain(&wait).map(String::as_str).chain(args.json.then_some("--json")));
    let answer = machine.run_as_root(&words, &[])?;
    output.data(&answer.text())?;
    answer.errors().lines().for_each(|line| output.note(line));
    Ok(if answer.code == 0 { EXIT_SUCCESS } else { EXIT_FAILED })
}

pub(super) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    if args.remote.is_selected()? {
        return run_over_ssh(&args, output);
    }
    let status = block_on(wait_until_working(&args.machine.into(), args.wait.unwrap_or_default()))?;
    if args.json {
        output.data(&(serde_json::to_string_pretty(&status)? + "\n"))?;
    } else {
        output.data(&sections(&status).join("\n"))?;
        for problem in &status.problems {
            let level = if problem.kind.is_warning() { "warning" } else { "error" };
            output.note(&format!("{level}: {}\nhint: {}", problem.message, problem.fix));
        }
        for peer in status.peers.iter().filter(|peer| !peer.is_connected()) {
            output.note(&format!(
                "warning: there is no recent handshake with {} ({}); that machine is down or was replaced, or UDP port {} \
                 is blocked. `corediscover doctor` finds the cause",
                table::visible(&peer.node),
                peer.address,
                peer.endpoint.port()
            ));
        }
    }
    Ok(if status.is_working() { EXIT_SUCCESS } else { EXIT_FAILED })
}

fn sections(status: &Status) -> Vec<String> {
    let Some(settings) = status.settings else { return Vec::new() };
    let mut sections = Vec::new();
    if let Some(device) = status.device {
        let implementation = match device.implementation {
            Implementation::Kernel => "the kernel's WireGuard",
            Implementation::Userspace => "wireguard-go",
        };
        sections.push(format!(
            "{DEVICE} uses {implementation}, with UDP port {} and MTU {}.\n",
            settings.port, device.mtu
        ));
    }
    let mut networks = vec![["Network", "Block", "Containers"].map(str::to_owned)];
    networks.extend(status.networks.iter().map(|network| {
        let containers = network.containers.map(|count| format!("{count} of {}", settings.max_containers()));
        [network.name.clone(), network.block.to_string(), containers.unwrap_or_else(|| "-".to_owned())]
    }));
    sections.push(table::lay_out(&networks));
    if !status.peers.is_empty() {
        let mut peers = vec![["Peer", "Endpoint", "Address", "Last handshake"].map(str::to_owned)];
        peers.extend(status.peers.iter().map(|peer| {
            let age =
                peer.seconds_since_handshake.map(|seconds| duration::format(Duration::from_secs(seconds)));
            let handshake = age.map_or_else(|| "never".to_owned(), |age| format!("{age} ago"));
            [peer.node.clone(), peer.endpoint.to_string(), peer.address.to_string(), handshake]
        }));
        sections.push(table::lay_out(&peers));
    }
    if !status.stable_addresses.is_empty() {
        let mut rows = vec![["Replica", "Network", "Stable address", "Container"].map(str::to_owned)];
        rows.extend(status.stable_addresses.iter().map(|row| {
            let target = row
                .target
                .as_ref()
                .map(|one| format!("{} at {} on {}", one.container, one.address, one.node));
            let replica = format!("{}-{}-{}", row.application, row.service, row.replica);
            [replica, row.network.clone(), row.address.to_string(), target.unwrap_or_else(|| "-".to_owned())]
        }));
        sections.push(table::lay_out(&rows));
    }
    sections
}
