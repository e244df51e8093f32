//! A machine whose network fails in one or both directions.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::support::Link;
use crate::support::client::Client;
use crate::support::eventually;
use crate::support::machine::{Machine, PATIENCE, formed};
use crate::support::netns::{Network, beside};
use crate::support::resolver::Resolver;
use crate::support::soak;

/// Longest time for a DNS query under `make soak`: the agent answers from local data.
const DNS_WAIT: Duration = Duration::from_secs(2);
/// Pause between two queries of a client. There are twelve clients at once, and the queries should leave the processors to the
/// agents.
const QUESTION_PAUSE: Duration = Duration::from_millis(15);
/// Timeout for a write: an election, and Consul's waiting time.
const WRITE_WAIT: Duration = Duration::from_secs(10);

/// Blocked directions: (packets from the machine, packets to the machine).
const CUTS: [(bool, bool); 3] = [(true, false), (false, true), (true, true)];

#[test]
fn a_machine_cut_off_in_any_direction_does_not_stop_dns_or_writes() {
    let _turn = beside();
    // Each direction has a cluster of its own, because most of it is waiting.
    std::thread::scope(|scope| {
        for (not_heard, deaf) in CUTS {
            scope.spawn(move || cut_off(not_heard, deaf));
        }
    });
}

/// Cuts off the leader and then a client.
fn cut_off(not_heard: bool, deaf: bool) {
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
        let leader = whole(&all, &every);
        let victim = if client { 3 } else { leader };
        let what = format!("m{victim} (leader: m{leader}) is not heard: {not_heard}, does not hear: {deaf}");
        let (stop, answers) = (AtomicBool::new(false), AtomicUsize::new(0));
        std::thread::scope(|scope| {
            for (number, machine) in machines.iter().enumerate() {
                let (network, stop, answers, what) = (&network, &stop, &answers, &what);
                // The isolated machine considers all others dead and hides them within seconds.
                let least = if number == victim { 1 } else { 2 };
                scope.spawn(move || {
                    let _inside = network.enter();
                    let mut resolver = Resolver::new(machine.socket(8600), PATIENCE);
                    while !stop.load(Ordering::Relaxed) {
                        let sent = Instant::now();
                        let found = resolver.addresses("web.service.consul");
                        soak::at_most("a DNS query during the cut", sent.elapsed(), DNS_WAIT);
                        let found = found.unwrap_or_else(|| panic!("{} answers: {what}", machine.name));
                        assert!(found.len() >= least, "{}: {found:?} while {what}", machine.name);
                        answers.fetch_add(1, Ordering::Relaxed);
                        std::thread::park_timeout(QUESTION_PAUSE);
                    }
                });
            }
            let end = Ended(&stop);
            cut(&network, victim, not_heard, deaf);
            for writer in (0..3).filter(|number| *number != victim) {
                let mut client = Client::new(machines[writer].socket(8500), WRITE_WAIT);
                eventually(PATIENCE, &format!("a write through m{writer} while {what}"), || {
                    let answer = client.call("PUT", "/v1/kv/cut", what.as_bytes()).ok()?;
                    (answer.status == 200).then_some(())
                });
            }
            // The others must notice the failure: a machine that cannot send is unusable.
            eventually(PATIENCE, &format!("another machine declared it dead while {what}"), || {
                let observer = (victim + 1) % 3;
                let members = machines[observer].get("/v1/agent/members")?;
                let name = format!("m{victim}");
                let member = members.as_array()?.iter().find(|member| member["Name"] == name.as_str())?;
                (member["Status"] == 4).then_some(())
            });
            eventually(PATIENCE, &format!("DNS was asked again and again while {what}"), || {
                (answers.load(Ordering::Relaxed) > 20).then_some(())
            });
            network.links().heal();
            drop(end);
        });
        whole(&all, &every);
        let (_, read) = machines[victim].read("/v1/kv/cut?raw");
        assert_eq!(String::from_utf8_lossy(&read), what, "it has what was written without it");
    }
}

/// Stops the queries even after a panic, because the thread scope waits for them.
struct Ended<'a>(&'a AtomicBool);

impl Drop for Ended<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn cut(network: &Network, victim: usize, not_heard: bool, deaf: bool) {
    let link = Link { cut: true, ..Link::default() };
    for other in (0..4).filter(|other| *other != victim) {
        if not_heard {
            network.links().set(victim, other, link);
        }
        if deaf {
            network.links().set(other, victim, link);
        }
    }
}

/// Waits until the cluster is healthy; returns the leader's number.
fn whole(all: &[&Machine], every: &BTreeSet<Ipv4Addr>) -> usize {
    let leader = formed(all, all.len());
    for machine in all {
        let mut resolver = Resolver::new(machine.socket(8600), PATIENCE);
        eventually(PATIENCE, "everybody finds everybody", || {
            (resolver.addresses("web.service.consul")? == *every).then_some(())
        });
    }
    all.iter().position(|machine| leader.starts_with(&format!("{}:", machine.address))).unwrap()
}
