//! Measures how fast killed machines disappear from DNS, and how fast a killed leader is replaced.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use super::{FairClock, Measured, assert_99_of_100_within};
use crate::support::Link;
use crate::support::client::Client;
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::netns::{Network, beside};
use crate::support::random::{Rng, fresh_seed};
use crate::support::resolver::Resolver;
use crate::support::soak::is_on;

/// Number of kills in a short run and in a soak run. A short run needs no statistics, and has two kills of each kind.
const KILLS_SHORT: usize = 4;
const KILLS_LONG: usize = 100;
/// Time within which a killed machine must disappear from DNS on all others.
const OUT_OF_DNS: Duration = Duration::from_secs(3);
/// Time after the leader is killed within which a write must be acknowledged.
const NEXT_WRITE: Duration = Duration::from_millis(1200);
/// Timeout of a DNS query.
const DNS_WAIT: Duration = Duration::from_millis(200);
/// A service that runs on every machine.
const SERVICE: &str = "web.service.consul";

fn kills() -> usize {
    if is_on() { KILLS_LONG } else { KILLS_SHORT }
}

/// A cluster of servers and clients, each of which runs the service.
struct Cluster {
    machines: Vec<Machine>,
    network: Network,
}

impl Cluster {
    fn formed(servers: usize, clients: usize, seed: u64) -> Self {
        let network = Network::new(servers + clients, seed);
        let first = network.address(0).to_string();
        let expect = servers.to_string();
        let mut machines = Vec::new();
        for number in 0..servers + clients {
            let mut flags = vec!["-retry-join", &first];
            if number < servers {
                flags.extend(["-server", "-bootstrap-expect", &expect]);
            }
            let (name, launcher) = (format!("m{number}"), network.launcher(number));
            machines.push(Machine::agent_at(&name, network.address(number), launcher, &flags).started());
        }
        let cluster = Self { machines, network };
        let inside = cluster.network.enter();
        formed(&cluster.machines.iter().collect::<Vec<_>>(), servers + clients);
        for machine in &cluster.machines {
            assert!(machine.put("/v1/agent/service/register", r#"{"Name": "web", "Port": 80}"#));
        }
        drop(inside);
        cluster.wait_until_whole();
        cluster
    }

    /// Waits until every machine finds all instances of the service; returns the leader's number.
    fn wait_until_whole(&self) -> usize {
        let _inside = self.network.enter();
        let leader = formed(&self.machines.iter().collect::<Vec<_>>(), self.machines.len());
        let all: BTreeSet<Ipv4Addr> = self.machines.iter().map(|machine| machine.address).collect();
        for machine in &self.machines {
            let mut resolver = Resolver::new(machine.socket(8600), DNS_WAIT);
            eventually(TIMEOUT, "the service is found on all machines", || {
                (resolver.addresses(SERVICE)? == all).then_some(())
            });
        }
        self.machines.iter().position(|machine| leader.starts_with(&format!("{}:", machine.address))).unwrap()
    }

    /// Kills a process; its machine then refuses connections.
    fn kill(&mut self, number: usize) {
        self.machines[number].kill();
    }

    /// Cuts a machine's power: connections are neither refused nor closed.
    fn power_off(&mut self, number: usize) {
        let clients = self.network.clients();
        for other in (0..=clients).filter(|other| *other != number) {
            self.network.links().set_both(number, other, Link { cut: true, ..Link::default() });
        }
        self.machines[number].kill();
    }

    fn back(&mut self, number: usize) {
        self.network.links().heal();
        self.machines[number].start();
    }
}

/// The time from `began` until no running machine returns any of the `dead` machines in DNS.
fn out_of_dns(cluster: &Cluster, dead: &[usize], began: Instant) -> Duration {
    let gone: &BTreeSet<Ipv4Addr> = &dead.iter().map(|number| cluster.machines[*number].address).collect();
    std::thread::scope(|scope| {
        let others = (0..cluster.machines.len()).filter(|number| !dead.contains(number));
        let watchers: Vec<_> = others
            .map(|number| {
                let (network, server) = (&cluster.network, cluster.machines[number].socket(8600));
                scope.spawn(move || {
                    let _inside = network.enter();
                    let mut resolver = Resolver::new(server, DNS_WAIT);
                    eventually(TIMEOUT, "the dead machine is out of DNS", || {
                        let found = resolver.addresses(SERVICE)?;
                        assert!(!found.is_empty(), "DNS must still return the live machines");
                        found.is_disjoint(gone).then(|| began.elapsed())
                    })
                })
            })
            .collect();
        watchers.into_iter().map(|watcher| watcher.join().unwrap()).max().unwrap()
    })
}

#[test]
fn a_killed_machine_disappears_from_dns_on_every_agent() {
    let _beside = beside();
    let seed = fresh_seed();
    let mut rng = Rng::new(seed);
    let mut cluster = Cluster::formed(3, 2, rng.next());
    let (clock, mut times) = (FairClock::start(), Vec::new());
    for kill in 0..kills() {
        let victim = rng.below(cluster.machines.len());
        let (began, lost) = (Instant::now(), clock.lost());
        if kill % 2 == 0 {
            cluster.power_off(victim);
        } else {
            cluster.kill(victim);
        }
        let took = out_of_dns(&cluster, &[victim], began);
        times.push(Measured::new(took, &clock, lost));
        cluster.back(victim);
        cluster.wait_until_whole();
    }
    assert_99_of_100_within(OUT_OF_DNS, "a killed machine is out of DNS everywhere", &times);
}

#[test]
fn a_killed_machine_disappears_from_dns_without_a_quorum() {
    let _beside = beside();
    let mut cluster = Cluster::formed(3, 2, fresh_seed());
    let (clock, mut times) = (FairClock::start(), Vec::new());
    for round in 0..(kills() / 4).max(2) {
        // Autopilot cannot replace a server without a quorum, so machines 0 to 2 remain the servers.
        cluster.power_off(0);
        cluster.power_off(1);
        out_of_dns(&cluster, &[0, 1], Instant::now());
        // Alternates between the last server and a client.
        let victim = 2 + round % 2;
        let (began, lost) = (Instant::now(), clock.lost());
        cluster.power_off(victim);
        let took = out_of_dns(&cluster, &[0, 1, victim], began);
        times.push(Measured::new(took, &clock, lost));
        for number in [0, 1, victim] {
            cluster.back(number);
        }
        cluster.wait_until_whole();
    }
    assert_99_of_100_within(OUT_OF_DNS, "a killed machine is out of DNS without a quorum", &times);
}

/// Time from `began` until a new write is acknowledged by the fastest of the remaining servers.
fn next_write(cluster: &Cluster, dead: usize, began: Instant) -> Duration {
    std::thread::scope(|scope| {
        let others = (0..cluster.machines.len()).filter(|number| *number != dead);
        let writers: Vec<_> = others
            .map(|number| {
                let (network, server) = (&cluster.network, cluster.machines[number].socket(8500));
                scope.spawn(move || {
                    let _inside = network.enter();
                    let mut client = Client::new(server, TIMEOUT);
                    eventually(TIMEOUT, "a write is acknowledged", || {
                        let response = client.call("PUT", "/v1/kv/after", b"x").ok()?;
                        (response.status == 200 && response.body == b"true").then(|| began.elapsed())
                    })
                })
            })
            .collect();
        writers.into_iter().map(|writer| writer.join().unwrap()).min().unwrap()
    })
}

#[test]
fn writes_resume_after_the_leader_is_killed() {
    let _beside = beside();
    let seed = fresh_seed();
    let mut cluster = Cluster::formed(3, 0, seed);
    let (clock, mut times) = (FairClock::start(), Vec::new());
    for kill in 0..kills() {
        let leader = cluster.wait_until_whole();
        let (began, lost) = (Instant::now(), clock.lost());
        if kill % 2 == 0 {
            cluster.power_off(leader);
        } else {
            cluster.kill(leader);
        }
        let took = next_write(&cluster, leader, began);
        times.push(Measured::new(took, &clock, lost));
        cluster.back(leader);
    }
    assert_99_of_100_within(NEXT_WRITE, "the leader is killed, and the next write is acknowledged", &times);
}
