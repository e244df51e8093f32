//! Tests real processes under machine, disk, network and client faults.

mod costly_requests;
mod cuts;
mod disk;
mod dns_connections;
mod engine;
mod floods;
mod gossip_firewall;
mod hoarders;
mod moved_data;
mod scarcity;

use std::net::TcpStream;

use crate::support::machine::{Machine, formed};
use crate::support::netns::Network;

/// Maximum number of HTTP connections per client address (Consul's default).
const HTTP_PER_CLIENT: usize = 200;

/// Starts three servers on loopback and waits until they form a cluster.
fn three_servers() -> Vec<Machine> {
    let first = Machine::agent("m0", &["-server", "-bootstrap-expect", "3"]).started();
    let join = first.address.to_string();
    let others = ["m1", "m2"].map(|name| {
        Machine::agent(name, &["-server", "-bootstrap-expect", "3", "-retry-join", &join]).started()
    });
    let machines: Vec<Machine> = std::iter::once(first).chain(others).collect();
    formed(&machines.iter().collect::<Vec<_>>(), 3);
    machines
}

/// Like [`three_servers`], on the first three machines of `network`. The calling thread must be in the
/// network's client namespace.
fn three_servers_on(network: &Network) -> Vec<Machine> {
    let first = network.address(0).to_string();
    let flags = ["-server", "-bootstrap-expect", "3", "-retry-join", &first];
    let machines: Vec<Machine> = (0..3).map(|number| agent_on(network, number, &flags)).collect();
    formed(&machines.iter().collect::<Vec<_>>(), 3);
    machines
}

/// Starts an agent on a machine of a network.
fn agent_on(network: &Network, number: usize, flags: &[&str]) -> Machine {
    let (name, launcher) = (format!("m{number}"), network.launcher(number));
    Machine::agent_at(&name, network.address(number), launcher, flags).started()
}

/// Starts a server on machine 0 of a new network. Machine 1 is for a misbehaving client, and the client
/// namespace for well-behaved ones.
fn server_with_remote_client() -> (Machine, Network) {
    let network = Network::new(2, 1);
    let machine = agent_on(&network, 0, &["-server", "-bootstrap"]);
    {
        let _inside = network.enter();
        formed(&[&machine], 1);
    }
    (machine, network)
}

/// Whether the connection is still open and has no data to read.
fn is_open(stream: &TcpStream) -> bool {
    stream.set_nonblocking(true).unwrap();
    let open = stream.peek(&mut [0]).is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock);
    stream.set_nonblocking(false).unwrap();
    open
}

/// The index of the leader.
fn leader_of(machines: &[Machine]) -> usize {
    let leader = formed(&machines.iter().collect::<Vec<_>>(), machines.len());
    machines.iter().position(|machine| leader.starts_with(&format!("{}:", machine.address))).unwrap()
}

/// Prints a result, which `cargo test -- --nocapture` shows.
#[allow(clippy::print_stdout, reason = "the test prints its measurements")]
fn print_uncaptured(text: &str) {
    println!("{text}");
}
