//! Tests a network partition that isolates one machine in one or both directions.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::support::Link;
use crate::support::client::Client;
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::netns::{Network, beside};
use crate::support::resolver::Resolver;
use crate::support::soak;

/// Time limit for a DNS query under `make soak`. The agent answers from local data.
const DNS_WAIT: Duration = Duration::from_secs(2);
/// Interval between a client's queries. Twelve clients run at once, and must leave CPU time for the agents.
const QUERY_INTERVAL: Duration = Duration::from_millis(15);
/// Timeout for a write. It covers an election and the time for which Consul waits for a leader.
const WRITE_WAIT: Duration = Duration::from_secs(10);

/// Blocked directions: (packets from the machine, packets to the machine).
const CUTS: [(bool, bool); 3] = [(true, false), (false, true), (true, true)];

#[test]
fn a_machine_cut_off_in_any_direction_does_not_stop_dns_or_writes() {
    let _turn = beside();
    // Each direction gets its own cluster and they run in parallel, because the test mostly waits.
    std::thread::scope(|scope| {
        for (block_outgoing, block_incoming) in CUTS {
            scope.spawn(move || cut_off(block_outgoing, block_incoming));
        }
    });
}

/// Cuts off the leader and then a client.
fn cut_off(block_outgoing: bool, block_incoming: bool) {
    let network = Network::new(4, 1);
    let first = network.address(0).to_string();
    let machines: Vec<Machine> = (0..4)
        .map(|number| {
            let server: &[&str] = if number < 3 { &["-server", "-bootstrap-expect", "3"] } else { &[] };
            let flags = [&["-retry-join", &first], server].concat();
            let (name, launcher) = (format!("m{number}"), network.launcher(number));
            Machine::agent_at(&name, network.address(number), launcher, &flags).started()
        })
        .collect();
    let _inside = network.enter();
    let all: Vec<&Machine> = machines.iter().collect();
    let every: BTreeSet<Ipv4Addr> = machines.iter().map(|machine| machine.address).collect();
    formed(&all, 4);
    for machine in &machines {
        assert!(machine.put("/v1/agent/service/register", r#"{"Name": "web", "Port": 80}"#));
    }
    for client in [false, true] {
        let leader = wait_until_healthy(&all, &every);
        let victim = if client { 3 } else { leader };
        let what = format!(
            "m{victim} (leader: m{leader}) cannot send: {block_outgoing}, cannot receive: {block_incoming}"
        );
        let (stop, answers) = (AtomicBool::new(false), AtomicUsize::new(0));
        std::thread::scope(|scope| {
            for (number, machine) in machines.iter().enumerate() {
                let (network, stop, answers, what) = (&network, &stop, &answers, &what);
                // The isolated machine considers all others dead and hides them within seconds.
                let least = if number == victim { 1 } else { 2 };
                scope.spawn(move || {
                    let _inside = network.enter();
                    let mut resolver = Resolver::new(machine.socket(8600), TIMEOUT);
                    while !stop.load(Ordering::Relaxed) {
                        let sent = Instant::now();
                        let found = resolver.addresses("web.service.consul");
                        soak::at_most("a DNS query during the cut", sent.elapsed(), DNS_WAIT);
                        let found =
                            found.unwrap_or_else(|| panic!("no DNS answer from {}: {what}", machine.name));
                        assert!(found.len() >= least, "{}: {found:?} while {what}", machine.name);
                        answers.fetch_add(1, Ordering::Relaxed);
                        std::thread::park_timeout(QUERY_INTERVAL);
                    }
                });
            }
            let end = StopOnDrop(&stop);
            cut(&network, victim, block_outgoing, block_incoming);
            for writer in (0..3).filter(|number| *number != victim) {
                let mut client = Client::new(machines[writer].socket(8500), WRITE_WAIT);
                eventually(TIMEOUT, &format!("a write through m{writer} while {what}"), || {
                    let response = client.call("PUT", "/v1/kv/cut", what.as_bytes()).ok()?;
                    (response.status == 200).then_some(())
                });
            }
            // The others must notice the failure: a machine that cannot send is unusable.
            eventually(TIMEOUT, &format!("another machine marks it as failed while {what}"), || {
                let observer = (victim + 1) % 3;
                let members = machines[observer].get("/v1/agent/members")?;
                let name = format!("m{victim}");
                let member = members.as_array()?.iter().find(|member| member["Name"] == name.as_str())?;
                (member["Status"] == 4).then_some(())
            });
            eventually(TIMEOUT, &format!("over 20 DNS queries are answered while {what}"), || {
                (answers.load(Ordering::Relaxed) > 20).then_some(())
            });
            network.links().heal();
            drop(end);
        });
        wait_until_healthy(&all, &every);
        let (_, read) = machines[victim].read("/v1/kv/cut?raw");
        assert_eq!(String::from_utf8_lossy(&read), what, "the isolated machine has caught up");
    }
}

/// Stops the queries even after a panic, because the thread scope waits for them.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn cut(network: &Network, victim: usize, block_outgoing: bool, block_incoming: bool) {
    let link = Link { cut: true, ..Link::default() };
    for other in (0..4).filter(|other| *other != victim) {
        if block_outgoing {
            network.links().set(victim, other, link);
        }
        if block_incoming {
            network.links().set(other, victim, link);
        }
    }
}

/// Waits until the cluster is healthy; returns the leader's number.
fn wait_until_healthy(all: &[&Machine], every: &BTreeSet<Ipv4Addr>) -> usize {
    let leader = formed(all, all.len());
    for machine in all {
        let mut resolver = Resolver::new(machine.socket(8600), TIMEOUT);
        eventually(TIMEOUT, "every machine resolves all instances", || {
            (resolver.addresses("web.service.consul")? == *every).then_some(())
        });
    }
    all.iter().position(|machine| leader.starts_with(&format!("{}:", machine.address))).unwrap()
}
