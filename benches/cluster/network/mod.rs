//! Measures TCP throughput between containers on two machines, through the container network and through a
//! tunnel that is set up by hand.
//!
//! The tunnels, routes and firewall rules exist only inside the machines, so they are removed with them.
//!
//! The second tunnel (`by-hand.sh`) uses the MTU and the WireGuard implementation that `network status`
//! reports. Neither side translates addresses. After a warm-up, the sides alternate and take turns to go
//! first. The rate is that of one iperf3 connection, at the receiver.
//!
//! Both machines share the same cores, so only the ratio is meaningful. Both tunnels exist throughout the
//! run, so the peer also pays for our idle daemons, and for the firewall rules that every packet passes.

mod stable;

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use serde_json::Value;

use super::machine::{self, ADDRESS, Machine, Network, TIMEOUT};
use super::place::Sandbox;
use super::table::{Better, Figure, Row, say};

/// The number is odd, so that the median is a measured rate.
const ROUNDS: usize = 9;
/// The goal, as a fraction of the peer's throughput.
const GOAL: f64 = 0.95;
/// The Docker networks that are compared: our default network, and the network of `by-hand.sh`.
const NETWORKS: [&str; 2] = ["corediscover", "by-hand"];
/// Each machine's block of `by-hand`. They are outside our default range and Docker's default pools.
const BLOCKS: [&str; 2] = ["10.192.0.0/26", "10.192.0.64/26"];
/// The commands that run the programs of `pack-tools.sh`.
const IPERF: &str = "/tools/ld.so --library-path /tools /tools/iperf3";
const WG: &str = "/tools/ld.so --library-path /tools /tools/wg";
/// iperf3 takes whole seconds, and treats 0 as unlimited.
const SHORTEST_TRANSFER: Duration = Duration::from_secs(1);

/// The field `device` of `network status --json`.
#[derive(Deserialize)]
struct Device {
    implementation: String,
    mtu: u32,
}

pub(crate) async fn measure(place: &Sandbox, seconds: Duration) -> Result<Vec<Row>> {
    if !machine::has_image() {
        return Ok(Vec::new());
    }
    let (tools, network) = (pack_tools(place)?, Network::create()?);
    let machines =
        [Machine::boot(&network, "host-1", &tools).await?, Machine::boot(&network, "host-2", &tools).await?];
    let row = compare(&machines, seconds.max(SHORTEST_TRANSFER)).await;
    if row.is_err() {
        for machine in &machines {
            say(&machine.journal().await);
        }
    }
    drop(machines);
    let mut rows = vec![row?];
    rows.extend(stable::measure(&network, &tools, seconds.max(SHORTEST_TRANSFER)).await?);
    Ok(rows)
}

fn pack_tools(place: &Sandbox) -> Result<PathBuf> {
    let dir = place.dir("tools")?;
    let status = Command::new("sh").args(["-euc", include_str!("pack-tools.sh"), "sh"]).arg(&dir).status()?;
    ensure!(status.success(), "cannot copy iperf3 and wg with their libraries to {}", dir.display());
    Ok(dir)
}

async fn compare(machines: &[Machine; 2], seconds: Duration) -> Result<Row> {
    let device = start_corediscover(machines).await?;
    set_up_by_hand(machines, &device).await?;
    let [sender, receiver] = machines;
    let mut servers = Vec::new();
    for network in NETWORKS {
        let server = start_server(receiver, network).await?;
        // The warm-up includes the tunnel's handshake.
        transfer(sender, network, &server, SHORTEST_TRANSFER).await?;
        servers.push(server);
    }
    let mut rates =
        alternate(sender, [0, 1].map(|side| (NETWORKS[side], servers[side].as_str())), seconds).await?;
    let peer = Figure::median("WireGuard by hand", &mut rates[1]);
    let Device { implementation, mtu } = device;
    Ok(Row {
        what: format!(
            "TCP between containers on two machines, {implementation} WireGuard, MTU {mtu}: median"
        ),
        unit: "Mbit/s",
        better: Better::More,
        ours: Figure::median("", &mut rates[0]),
        goal: Some(peer.value * GOAL),
        peers: vec![peer],
    })
}

/// Measures two sides in turns. Each is a network and a server's address.
async fn alternate(
    sender: &Machine,
    sides: [(&str, &str); 2],
    seconds: Duration,
) -> Result<[[f64; ROUNDS]; 2]> {
    let mut rates = [[0.0; ROUNDS]; 2];
    for (round, order) in [[0, 1], [1, 0]].into_iter().cycle().take(ROUNDS).enumerate() {
        for side in order {
            let (network, server) = sides[side];
            rates[side][round] = transfer(sender, network, server, seconds).await?;
        }
    }
    Ok(rates)
}

/// Starts a server and a client agent, each with `network run`, and waits until both machines have the network.
async fn start_corediscover(machines: &[Machine; 2]) -> Result<Device> {
    let join = format!("-retry-join {}", machines[0].address);
    for (machine, role) in machines.iter().zip(["-server -bootstrap-expect 1", &join]) {
        let agent = format!("agent -data-dir /var/lib/corediscover -bind {} {role}", machine.address);
        machine.run(&format!("systemd-run --unit=corediscover-agent corediscover {agent}")).await?;
        machine
            .run("systemd-run --unit=corediscover-network --service-type=notify corediscover network run")
            .await?;
        machine.run("corediscover network status --wait 60s").await?;
    }
    let status: Value = serde_json::from_str(&machines[0].run("corediscover network status --json").await?)?;
    Device::deserialize(&status["device"]).context("`network status --json` reports no device")
}

/// Connects the machines with a second tunnel that has the implementation and MTU of `device`.
async fn set_up_by_hand(machines: &[Machine; 2], device: &Device) -> Result<()> {
    let generate = format!("umask 077; {WG} genkey | tee /run/by-hand.key | {WG} pubkey");
    let keys = [machines[0].run(&generate).await?, machines[1].run(&generate).await?];
    let mtu = device.mtu.to_string();
    for (own, peer) in [(0, 1), (1, 0)] {
        let arguments =
            [&device.implementation, &mtu, BLOCKS[own], BLOCKS[peer], &machines[peer].address, &keys[peer]];
        machines[own].run_with(include_str!("by-hand.sh"), &arguments, TIMEOUT).await?;
    }
    Ok(())
}

/// Starts an iperf3 server in a container that is named after its network. Returns the address once it listens.
async fn start_server(machine: &Machine, network: &str) -> Result<String> {
    let options = format!("--detach --name {network} --network {network} --tmpfs /tmp");
    machine.run(&format!("docker run {options} tools {IPERF} --server --forceflush")).await?;
    machine.run(&format!("until docker logs {network} | grep -q listening; do sleep 0.1; done")).await?;
    machine.run(&format!("docker inspect --type container --format '{ADDRESS}' {network}")).await
}

/// Sends data from a container to `server` over one connection. Returns the rate at the receiver, in Mbit/s.
async fn transfer(machine: &Machine, network: &str, server: &str, time: Duration) -> Result<f64> {
    let client = format!("{IPERF} --client {server} --time {} --json", time.as_secs());
    let script = format!("docker run --rm --network {network} --tmpfs /tmp tools {client}");
    let report: Value = serde_json::from_str(&machine.run_with(&script, &[], time + TIMEOUT).await?)?;
    // With --json, some versions of iperf3 exit with status 0 after an error.
    let rate = report["end"]["sum_received"]["bits_per_second"].as_f64().filter(|rate| *rate > 0.0);
    Ok(rate.with_context(|| format!("iperf3 transferred nothing in the network {network}: {report}"))? / 1e6)
}
