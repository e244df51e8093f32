//! Simulates clusters in which some clients cannot be servers, while servers die and leave and operators cancel
//! changes. The disk of each machine that has left successfully is erased, and no acknowledged write may be lost.

use std::net::SocketAddr;
use std::time::Duration;

use corediscover_agent_core::handle::{LeaveMode, LeaveResult, Order};
use corediscover_agent_core::testing::poll;
use corediscover_host::simulation::running;
use futures_util::future::join_all;
use histories::chance::Chance;
use histories::explore::{Histories, explore};

use super::machine::{End, Machine};
use super::plan::{Setup, Step};
use super::{World, in_world};

/// Number of random runs in `make simulate`.
const RUNS: u64 = 200;
/// The machines before this index are the initial servers.
const FIRST_CLIENT: usize = 3;

/// A machine's ability to become a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Ordinary,
    /// It is configured with `server = true`.
    Preferred,
    /// It knows that other agents would reject its certificate.
    WithoutCertificate,
    /// A firewall blocks its RPC port, which it cannot know.
    Blocked,
}

#[derive(Debug, Clone, Copy)]
enum Event {
    Add(Kind),
    /// The first few servers are asked to leave at the same time.
    Leave {
        servers: usize,
    },
    /// A server is down for long enough to be replaced, and an operator may cancel the replacement.
    Outage {
        cancels: bool,
    },
}

impl World {
    fn set_kind(&mut self, number: usize, kind: Kind) {
        let machine = &mut self.machines[number];
        machine.set_lacks_certificate(kind == Kind::WithoutCertificate);
        let is_unreachable = matches!(kind, Kind::Blocked | Kind::WithoutCertificate);
        self.net.set_blocked(SocketAddr::new(machine.ip, 8300), is_unreachable);
    }

    async fn add(&mut self, kind: Kind) {
        let number = self.machines.len();
        self.machines.push(Machine::new(number, None));
        self.machines[number].rename(kind == Kind::Preferred);
        self.set_kind(number, kind);
        assert_eq!(self.start(number).await, None);
        self.take(Step::Wait { ms: 1000 }).await;
    }

    /// The indexes of the running machines that the leader has as voters.
    fn voting_machines(&self) -> Vec<usize> {
        let voters = self.leader().map_or_default(|leader| leader.voters);
        let votes = |machine: &Machine| {
            machine.process.as_ref().is_some_and(|one| voters.contains(&one.part().raft_id))
        };
        (0..self.machines.len()).filter(|number| votes(&self.machines[*number])).collect()
    }

    /// Runs `leave` on these machines at the same time, and erases those on which it succeeds.
    async fn leave_and_erase(&mut self, numbers: &[usize]) -> Vec<LeaveResult> {
        let requests = numbers.iter().map(|number| {
            let process = self.machines[*number].process.as_ref().expect("a running agent");
            self.oracle.leavers.insert(process.part().raft_id);
            let roles = process.roles();
            running::within(
                process.number,
                async move { roles.leave_on_request(LeaveMode::Checked, || ()).await },
            )
        });
        let outcomes = join_all(requests).await;
        for (&number, outcome) in numbers.iter().zip(&outcomes) {
            assert_eq!(outcome.has_left, outcome.result.is_ok(), "{:?}", outcome.result);
            if outcome.has_left {
                self.end(number, End::Killed);
                self.machines[number].wipe();
                self.machines[number].rename(false);
            }
        }
        self.wait_until_served().await;
        outcomes.into_iter().map(|outcome| outcome.result).collect()
    }

    async fn wait_until_served(&mut self) {
        self.take(Step::Wait { ms: 500 }).await;
        let before = self.users.acknowledged();
        let is_served = || self.users.acknowledged() != before && !self.voting_machines().is_empty();
        poll(Duration::from_secs(20), "the cluster accepts no write", is_served).await;
        self.check_invariants().await;
        for machine in self.machines.iter().filter(|machine| machine.lacks_certificate) {
            assert!(!machine.was_nominated(), "{} has no certificate, but was nominated", machine.name);
        }
    }

    async fn cancel_change(&self) -> bool {
        let process = self.machines[FIRST_CLIENT].process.as_ref().expect("a running agent");
        let consensus = process.consensus.clone();
        running::within(process.number, async move { consensus.order(Order::CancelChange).await })
            .await
            .is_ok()
    }

    async fn apply(&mut self, event: Event) {
        let voters = self.voting_machines();
        match event {
            Event::Add(kind) => self.add(kind).await,
            Event::Leave { servers } => {
                drop(self.leave_and_erase(&voters[..servers.min(voters.len())]).await);
            }
            Event::Outage { cancels } => {
                let Some(&server) = voters.first() else { return };
                self.end(server, End::PowerLost);
                self.take(Step::Wait { ms: 9000 }).await;
                if cancels {
                    self.cancel_change().await;
                }
                self.start(server).await;
                self.wait_until_served().await;
            }
        }
    }
}

/// Runs `happens` in a cluster of three servers, whose oldest client has no server certificate. Afterwards all
/// machines are repaired, and the cluster must return to three servers.
fn in_cluster(seed: u64, happens: impl AsyncFnOnce(&mut World)) -> u64 {
    let mut seeds = (0..1000).map(|offset| seed.wrapping_mul(1000).wrapping_add(offset));
    let seed = seeds.find(|seed| Setup::of(*seed) == Setup { servers: FIRST_CLIENT, clients: 1 }).unwrap();
    in_world(seed, async |world| {
        world.set_kind(FIRST_CLIENT, Kind::WithoutCertificate);
        world.take(Step::Wait { ms: 4000 }).await;
        world.check_invariants().await;
        happens(world).await;
        for number in 0..world.machines.len() {
            world.set_kind(number, Kind::Ordinary);
        }
    })
}

struct Promotions;

impl Histories for Promotions {
    type Step = Event;

    fn name(&self) -> &'static str {
        "cluster_keeps_its_data_when_clients_cannot_serve"
    }

    fn plan(&self, seed: u64) -> Vec<Event> {
        let mut rng = Chance::new(seed);
        let kinds = [Kind::Ordinary, Kind::Preferred, Kind::WithoutCertificate, Kind::Blocked];
        let event = |_| match rng.below(6) {
            0..3 => Event::Add(rng.pick(&kinds)),
            3 => Event::Outage { cancels: rng.one_in(2) },
            _ => Event::Leave { servers: 1 + rng.below(3) },
        };
        (0..6).map(event).collect()
    }

    fn play(&self, seed: u64, events: &[Event], mut story: Option<&mut Vec<String>>) -> u64 {
        in_cluster(seed, async |world| {
            for event in events {
                if let Some(story) = &mut story {
                    story.push(format!("{event:?}, with the voters {:?}", world.voting_machines()));
                }
                world.apply(*event).await;
            }
        })
    }
}

#[test]
fn cluster_keeps_its_data_when_clients_cannot_serve() {
    explore(&Promotions, RUNS);
}

#[test]
fn configured_servers_replace_leaving_ones_before_older_clients_do() {
    in_cluster(1, async |world| {
        for kind in [Kind::Ordinary, Kind::Preferred, Kind::Preferred, Kind::Preferred] {
            world.add(kind).await;
        }
        assert_eq!(world.leave_and_erase(&[0, 1, 2]).await, [Ok(None), Ok(None), Ok(None)]);
        assert_eq!(world.voting_machines(), [5, 6, 7]);
    });
}

#[test]
fn one_server_stays_when_all_leave_at_once_without_a_replacement() {
    in_cluster(2, async |world| {
        let results = world.leave_and_erase(&[0, 1, 2]).await;
        let refusals: Vec<_> = results.iter().filter_map(|result| result.as_ref().err()).collect();
        assert!(
            matches!(refusals[..], [why] if why.contains("m3: it has no valid server certificate")),
            "{results:?}"
        );
        assert!(!results.contains(&Ok(None)), "the others must warn: {results:?}");
    });
}

#[test]
fn unreachable_nominee_is_skipped_within_seconds() {
    in_cluster(3, async |world| {
        world.add(Kind::Blocked).await;
        world.add(Kind::Ordinary).await;
        world.end(0, End::PowerLost);
        let is_replaced = || world.voting_machines() == [1, 2, 5];
        poll(Duration::from_secs(20), "the dead server is not replaced", is_replaced).await;
        world.take(Step::Wait { ms: 1000 }).await;
        assert!(world.machines[4].was_nominated());
    });
}

#[test]
fn leave_reports_a_failed_replacement() {
    in_cluster(4, async |world| {
        world.add(Kind::Blocked).await;
        let refusal = world.leave_and_erase(&[0]).await.remove(0).unwrap_err();
        assert!(refusal.contains("cannot reach it at 10.0.0.5:8300"), "{refusal}");
        assert_eq!(world.voting_machines(), [0, 1, 2]);
    });
}

#[test]
fn cancelling_a_replacement_also_ends_the_leave() {
    in_cluster(5, async |world| {
        world.add(Kind::Blocked).await;
        world.add(Kind::Ordinary).await;
        assert!(!world.cancel_change().await, "there is nothing to cancel yet");
        let process = world.machines[0].process.as_ref().unwrap();
        let roles = process.roles();
        let leave = running::spawn(running::within(process.number, async move {
            roles.leave_on_request(LeaveMode::Checked, || ()).await
        }));
        world.take(Step::Wait { ms: 3000 }).await;
        assert!(world.cancel_change().await);
        assert!(leave.await.unwrap().result.unwrap_err().contains("an operator cancelled"));
        assert_eq!(world.voting_machines(), [0, 1, 2]);
    });
}
