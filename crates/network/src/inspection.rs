//! Compares the machine with its stored state, for `network status` and `doctor`.

use std::time::{Duration, Instant};

use corediscover_catalog::network::DEVICE;
use corediscover_host::hint::fault;

use crate::docker::Docker;
use crate::kernel::{self, wireguard};
use crate::machine::{Machine, require_root};
use crate::model::docker::{full_block, name_is_taken};
use crate::model::plan::{Key, Plan, RemotePeer};
use crate::model::status::{DeviceStatus, NetworkStatus, PeerStatus, Problem, ProblemKind, Status};
use crate::model::{essential_chains, stable};
use crate::{UNIT, problem};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The stored directory and the rules differ for a moment whenever a replica changes.
const RULE_COMPARISONS: u32 = 3;
const CREATION_TIMEOUT: Duration = Duration::from_secs(30);

/// Needs root, changes nothing, and also works while the unit is stopped.
pub async fn inspect(machine: &Machine) -> anyhow::Result<Status> {
    require_root()?;
    let mut status = Status::default();
    if machine.is_locked()? {
        status.problems = machine.report()?.unwrap_or_default().problems;
    } else {
        status.problems.push(stopped(machine));
    }
    if let Some(state) = machine.load()?
        && let Some(plan) = state.plan()?
    {
        status.settings = Some(plan.settings);
        let results = [
            (ProblemKind::Device, inspect_links(&plan, state.private_key()?, &mut status).await),
            (ProblemKind::Firewall, inspect_rules(machine, &plan).await),
            (ProblemKind::Docker, inspect_docker(machine, &plan, &mut status).await),
        ];
        stable::describe(&machine.load_directory(), &mut status);
        if !status.stable_addresses.is_empty() && !kernel::has_resolver_address() {
            status.problems.push(Problem {
                kind: ProblemKind::Applications,
                message: "names do not resolve to stable addresses here, because systemd-resolved does not serve the containers".to_owned(),
                fix: "install systemd-resolved, and run `corediscover fleet up` again".to_owned(),
            });
        }
        for (kind, result) in results {
            // If the daemon has failed to repair a difference, its own error is the better explanation.
            if !status.problems.iter().any(|problem| problem.kind == kind) {
                status.problems.extend(result.err().map(problem::of_kind(kind)));
            }
        }
    } else if status.problems.is_empty() {
        status.problems.push(Problem {
            kind: ProblemKind::Cluster,
            message: "this machine has not joined the container network yet".to_owned(),
            fix: "wait a moment; `corediscover status` shows whether the cluster has a leader".to_owned(),
        });
    }
    Ok(status)
}

/// Repeats [`inspect`] until the network works or the timeout has passed.
pub async fn wait_until_working(machine: &Machine, timeout: Duration) -> anyhow::Result<Status> {
    let start = Instant::now();
    loop {
        let status = inspect(machine).await?;
        if status.is_working() || start.elapsed() >= timeout {
            return Ok(status);
        }
        tokio::time::sleep(2 * POLL_INTERVAL).await;
    }
}

/// Waits until this machine's Docker has a new network. Returns at once if the daemon does not run here.
pub async fn wait_for_network(machine: &Machine, name: &str) -> anyhow::Result<()> {
    let (start, conflict) = (Instant::now(), name_is_taken(name));
    while let Some(mut report) = machine.report()?.filter(|report| !report.networks.contains(name)) {
        if report.problems.contains(&conflict) {
            return Err(problem::into_error(conflict));
        }
        if start.elapsed() >= CREATION_TIMEOUT {
            return Err(report.problems.pop().map_or_else(|| missing_network(name), problem::into_error));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn stopped(machine: &Machine) -> Problem {
    let (message, fix) = if machine.has_network() {
        (
            format!("{UNIT} is not running, so this machine misses new machines and networks"),
            format!("run `systemctl enable --now {UNIT}`; if it fails, `journalctl -u {UNIT}` shows why"),
        )
    } else {
        (
            "the container network is off on this machine".to_owned(),
            format!(
                "run `corediscover fleet up --network HOST...`, or `systemctl enable --now {UNIT}` if the unit is installed"
            ),
        )
    };
    Problem { kind: ProblemKind::Stopped, message, fix }
}

/// The error for a difference that the daemon repairs by itself.
fn needs_repair(message: String) -> anyhow::Error {
    fault(
        message,
        format!("the running unit repairs this within seconds; otherwise run `systemctl restart {UNIT}`"),
    )
}

fn missing_network(name: &str) -> anyhow::Error {
    needs_repair(format!("Docker does not have the network {name}"))
}

async fn inspect_links(plan: &Plan, private_key: Key, status: &mut Status) -> anyhow::Result<()> {
    let routing = kernel::routing().await?;
    let overlap = routing.overlap(plan.settings.range);
    status.problems.extend(overlap.filter(|overlap| !status.problems.contains(overlap)));
    let link = routing.link(DEVICE).ok_or_else(|| needs_repair(format!("the device {DEVICE} is missing")))?;
    if let Some(fitting) =
        routing.fitting_mtu(plan.advertised).filter(|fitting| link.mtu > fitting + spare_bytes(plan))
    {
        status.problems.push(Problem {
            kind: ProblemKind::Mtu,
            message: format!("the MTU of {DEVICE} is {}, which is too large for the underlying interface", link.mtu),
            fix: format!(
                "remove --network-mtu and COREDISCOVER_NETWORK_MTU, or lower them to {fitting}, and run `systemctl restart {UNIT}`"
            ),
        });
    }
    let device = wireguard::Device::read().await?;
    status.device = Some(DeviceStatus { implementation: device.implementation, mtu: link.mtu });
    status.peers = plan.peers.iter().map(|peer| peer_status(peer, &device)).collect();
    status.peers.sort_by(|left, right| left.node.cmp(&right.node));
    if let Some(command) = routing.changes(plan, None).first() {
        return Err(needs_repair(format!("the links or routes are incomplete: `ip {command}` is needed")));
    }
    if device.update_for(plan, private_key).is_some() {
        return Err(needs_repair(format!("the configuration of {DEVICE} is outdated")));
    }
    if let Some(peer) = plan.peers.first()
        && routing.overlap(plan.settings.range).is_none()
        && let Some(other) = kernel::device_towards(peer.address).await?.filter(|device| device != DEVICE)
    {
        return Err(fault(
            format!(
                "a routing rule sends the containers' traffic to {other} instead of {DEVICE}, so it is dropped"
            ),
            format!("run `ip rule add to {} lookup main priority 100`", plan.settings.range),
        ));
    }
    Ok(())
}

/// The default MTU leaves room for an IPv6 header, which is 20 bytes longer than an IPv4 header.
fn spare_bytes(plan: &Plan) -> u32 {
    if plan.advertised.is_ipv4() { 20 } else { 0 }
}

fn peer_status(peer: &RemotePeer, device: &wireguard::Device) -> PeerStatus {
    let found = device.peers.get(&peer.key).cloned().unwrap_or_default();
    PeerStatus {
        node: peer.row.node.clone(),
        incarnation: peer.row.incarnation.clone(),
        endpoint: peer.row.endpoint,
        address: peer.address,
        seconds_since_handshake: found.seconds_since_handshake,
        received_bytes: found.received_bytes,
        sent_bytes: found.sent_bytes,
    }
}

async fn inspect_rules(machine: &Machine, plan: &Plan) -> anyhow::Result<()> {
    for attempt in 0..RULE_COMPARISONS {
        tokio::time::sleep(POLL_INTERVAL * attempt).await;
        let chains = essential_chains(plan, &stable::targets(plan, &machine.load_directory()));
        if kernel::with_rules(|rules| rules.changes(&chains)).await??.is_empty() {
            return inspect_forwarding();
        }
    }
    Err(needs_repair("the container network's firewall rules are missing or were changed".to_owned()))
}

fn inspect_forwarding() -> anyhow::Result<()> {
    if kernel::is_forwarding() {
        return Ok(());
    }
    Err(fault(
        "IP forwarding is off, so containers reach neither other machines nor the internet",
        "run `sysctl net.ipv4.ip_forward=1`, and remove any contrary setting from /etc/sysctl.conf and /etc/sysctl.d",
    ))
}

async fn inspect_docker(machine: &Machine, plan: &Plan, status: &mut Status) -> anyhow::Result<()> {
    let rows = plan.networks.iter().map(|network| NetworkStatus {
        name: network.name.clone(),
        block: network.block,
        containers: None,
    });
    status.networks = rows.collect();
    let docker = Docker::connect(&machine.docker_socket).await?;
    let existing = docker.networks().await?;
    for (network, row) in plan.networks.iter().zip(&mut status.networks) {
        if let Some(found) = existing.iter().find(|found| found.implements(network)) {
            let containers = docker.addresses_in_use(found).await?;
            row.containers = Some(containers);
            status.problems.extend(full_block(network, containers, &plan.settings));
        }
    }
    status
        .networks
        .iter()
        .find(|row| row.containers.is_none())
        .map_or(Ok(()), |row| Err(missing_network(&row.name)))
}
