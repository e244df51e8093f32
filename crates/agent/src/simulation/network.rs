//! Simulation runs in which machines compete for the slots of the container network through arbitrary agents. No slot
//! may have two holders, and a machine must keep its slot until it releases the slot.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::ReadMode;
use corediscover_catalog::network::{ContainerNetwork, Join, JoinRequest, NetworkCommand, Settings};
use corediscover_catalog::state::{Command, TableCommand};
use corediscover_host::simulation::running;
use histories::chance::Chance;
use histories::explore::{Histories, explore};
use parking_lot::Mutex;

use super::plan::Step;
use super::workload::{Access, Users};
use super::{Clusters, in_world};

const SLOTS: u32 = 4;
const APPLICANTS: u64 = 5;
/// Maximum delay between two requests of an applicant, in milliseconds.
const DELAY_MAX: usize = 600;
/// Number of random runs in `make simulate`.
const RUNS: u64 = 120;

/// The slots as the applicants see them.
#[derive(Default)]
struct Ledger {
    holders: BTreeMap<u32, String>,
    grants: u32,
    violations: Vec<String>,
}

/// A machine that repeatedly joins under a new incarnation, holds its slot for a while, and releases it.
struct Applicant {
    node: String,
    users: Users,
    rng: Chance,
    ledger: Arc<Mutex<Ledger>>,
}

impl Applicant {
    async fn run(mut self) {
        let (mut incarnations, mut previous_slot) = (Vec::new(), None);
        while self.users.are_at_work() {
            let incarnation = format!("{}-{}", self.node, incarnations.len());
            let settings = Settings { max_machines: SLOTS, ..Settings::default() };
            let join = NetworkCommand::Join(Box::new(Join {
                incarnation: incarnation.clone(),
                node: self.node.clone(),
                endpoint: ([10, 9, 9, 9], settings.port).into(),
                request: JoinRequest { public_key: incarnation.clone(), settings, previous_slot },
            }));
            if self.propose(join.clone()).await {
                previous_slot = self.hold(&incarnation, &join).await;
            }
            // An earlier join whose outcome was unknown may have been applied late.
            incarnations.push(incarnation);
            self.propose(NetworkCommand::Release { incarnations: incarnations.clone() }).await;
        }
    }

    /// Reads the slot of an acknowledged join several times, and sometimes repeats the join.
    async fn hold(&mut self, incarnation: &str, join: &NetworkCommand) -> Option<u32> {
        let mut held = None;
        for _ in 0..self.rng.pick(&[2, 4, 20]) {
            if self.rng.one_in(4) {
                self.propose(join.clone()).await;
            }
            let Some(table) = self.read().await else { continue };
            let found = table.peers().find(|peer| peer.incarnation == incarnation).map(|peer| peer.slot);
            let mut ledger = self.ledger.lock();
            match (held, found) {
                (None, Some(slot)) => {
                    held = found;
                    ledger.grants += 1;
                    if let Some(other) = ledger.holders.insert(slot, incarnation.to_owned()) {
                        ledger.violations.push(format!("{incarnation} and {other} both hold slot {slot}"));
                    }
                }
                (Some(_), _) if held == found => {}
                _ => {
                    ledger
                        .violations
                        .push(format!("{incarnation} has lost slot {held:?}, and has {found:?}"));
                }
            }
        }
        self.ledger.lock().holders.retain(|_, holder| holder != incarnation);
        held
    }

    /// Returns whether the command was acknowledged.
    async fn propose(&mut self, command: NetworkCommand) -> bool {
        let Some(agent) = self.next_agent().await else { return false };
        let command = Command::Table(TableCommand::ContainerNetwork(command));
        matches!(agent.within(agent.consensus.propose(command)).await, Some(Ok(_)))
    }

    async fn read(&mut self) -> Option<ContainerNetwork> {
        let agent = self.next_agent().await?;
        agent.within(agent.consensus.barrier(ReadMode::Consistent)).await?.ok()?;
        Some(agent.replica.load().table::<ContainerNetwork>().clone())
    }

    async fn next_agent(&mut self) -> Option<Access> {
        tokio::time::sleep(Duration::from_millis(1 + self.rng.below(DELAY_MAX) as u64)).await;
        self.users.pick(&mut self.rng)
    }
}

/// The runs of [`Clusters`], with added applicants.
struct Allocation;

impl Histories for Allocation {
    type Step = Step;

    fn name(&self) -> &'static str {
        "no_block_has_two_holders_under_random_faults"
    }

    /// Omits the permanent loss of a majority, which may lose any acknowledged write.
    fn plan(&self, seed: u64) -> Vec<Step> {
        let mut steps = Clusters.plan(seed);
        steps.retain(|step| {
            !matches!(step, Step::LoseQuorum { .. } | Step::Recover { .. } | Step::RecoverAll { .. })
        });
        steps
    }

    fn play(&self, seed: u64, steps: &[Step], story: Option<&mut Vec<String>>) -> u64 {
        play(seed, steps, story).0
    }
}

/// Executes and checks a run. Returns its hash and the number of granted slots.
fn play(seed: u64, steps: &[Step], story: Option<&mut Vec<String>>) -> (u64, u32) {
    let ledger = Arc::<Mutex<Ledger>>::default();
    let hash = in_world(seed, async |world| {
        for number in 0..APPLICANTS {
            let rng = Chance::new(seed.rotate_left(11) ^ (number << 40));
            let (node, users) = (format!("applicant{number}"), world.users.clone());
            running::spawn(Applicant { node, users, rng, ledger: ledger.clone() }.run());
        }
        world.take_all(steps, story).await;
    });
    let ledger = ledger.lock();
    assert!(ledger.violations.is_empty(), "{:#?}", ledger.violations);
    (hash, ledger.grants)
}

#[test]
fn no_block_has_two_holders_under_random_faults() {
    explore(&Allocation, RUNS);
}

#[test]
fn slots_change_hands_in_a_run_without_faults() {
    let (_, grants) = play(1, &[Step::LongWait { ms: 15_000 }], None);
    assert!(grants > SLOTS, "only {grants} slots were granted");
}
