//! Simulation runs in which applications compete for the stable addresses of one network. The leader derives them from
//! the units that the operators store through arbitrary agents.
//!
//! No address may have two holders, and a replica must keep its address for as long as it is launched.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::ReadMode;
use corediscover_catalog::applications::Applications;
use corediscover_catalog::network::{DEFAULT_NETWORK, Join, JoinRequest, NetworkCommand, Settings};
use corediscover_catalog::schedule::ScheduleCommand;
use corediscover_catalog::schedule::change::{Change, Submission};
use corediscover_catalog::schedule::rows::{Phase, SignedUnit};
use corediscover_catalog::state::{Command, TableCommand};
use corediscover_host::simulation::running;
use histories::chance::Chance;
use histories::explore::{Histories, explore, finds_among};
use histories::mutants::Mutant;
use parking_lot::Mutex;

use super::plan::Step;
use super::workload::{Access, Users};
use super::{Clusters, in_world};
use crate::tasks::leader::ApplicationsTask;
use crate::tasks::leadership::agent_leads;

/// Four blocks have six stable addresses, so they are reused often.
const MACHINES: u32 = 4;
const OPERATORS: u64 = 4;
/// Maximum delay between two requests of an operator, in milliseconds.
const DELAY_MAX: usize = 600;
/// Number of random runs in `make simulate`.
const RUNS: u64 = 120;

#[derive(Default)]
struct Ledger {
    grants: u32,
    violations: Vec<String>,
}

/// Repeatedly launches a replica of a new application, watches its address for a while, and destroys it.
struct Operator {
    number: u64,
    users: Users,
    rng: Chance,
    ledger: Arc<Mutex<Ledger>>,
}

impl Operator {
    async fn run(mut self) {
        while self.users.are_at_work() && !self.propose(join()).await {}
        let mut round = 0;
        while self.users.are_at_work() {
            let application = format!("a{}x{}", self.number, round);
            let name = format!("app.{application}.web@1.service");
            let text = format!(
                "[Service]\nExecStart=/bin/true\n[X-Application]\nName={DEFAULT_NETWORK} web\nStableAddresses=true\n"
            );
            let unit = Arc::new(SignedUnit { name: name.clone(), text, version: 1, ..SignedUnit::default() });
            let mut put =
                Change::Put(Box::new(Submission { unit, desired: Phase::Launched, ..Submission::default() }));
            put.prepare().unwrap();
            if self.change(put).await {
                self.hold(&application).await;
            }
            self.change(Change::Destroy { name }).await;
            round += 1;
        }
    }

    async fn hold(&mut self, application: &str) {
        let mut held: Option<Ipv4Addr> = None;
        for _ in 0..self.rng.pick(&[2, 4, 20]) {
            let Some(table) = self.read().await else { continue };
            let found = table
                .service(application, "web")
                .and_then(|web| web.published(DEFAULT_NETWORK).first().copied());
            let all: Vec<_> =
                table.services().flat_map(|(_, service)| service.addresses.values().flatten()).collect();
            let mut ledger = self.ledger.lock();
            if all.iter().collect::<BTreeSet<_>>().len() < all.len() {
                ledger.violations.push(format!("an address has two holders: {table:?}"));
            }
            if held.is_some() && found != held {
                ledger.violations.push(format!("{application} has lost {held:?}, and has {found:?}"));
            }
            ledger.grants += u32::from(held.is_none() && found.is_some());
            held = found;
        }
    }

    async fn change(&mut self, change: Change) -> bool {
        self.propose(TableCommand::Schedule(ScheduleCommand::Change(vec![change]))).await
    }

    /// Returns whether the command was acknowledged.
    async fn propose(&mut self, command: TableCommand) -> bool {
        let Some(agent) = self.next_agent().await else { return false };
        matches!(agent.within(agent.consensus.propose(Command::Table(command))).await, Some(Ok(_)))
    }

    async fn read(&mut self) -> Option<Applications> {
        let agent = self.next_agent().await?;
        agent.within(agent.consensus.barrier(ReadMode::Consistent)).await?.ok()?;
        Some(agent.replica.load().table::<Applications>().clone())
    }

    async fn next_agent(&mut self) -> Option<Access> {
        tokio::time::sleep(Duration::from_millis(1 + self.rng.below(DELAY_MAX) as u64)).await;
        self.users.pick(&mut self.rng)
    }
}

/// Starts the leader's task in each new process, because the simulated agents have only the tasks of the cluster itself.
async fn start_tasks(users: Users, mut rng: Chance) {
    let mut started = BTreeSet::new();
    while users.are_at_work() {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let Some(agent) = users.pick(&mut rng).filter(|agent| started.insert(agent.process)) else {
            continue;
        };
        let task = ApplicationsTask { replica: agent.replica.clone(), consensus: agent.consensus.clone() };
        let start = async {
            let leading = agent_leads(agent.state.clone(), &agent.spawner);
            agent.spawner.start_cancellable("applications", task.run(leading));
        };
        agent.within(start).await;
    }
}

/// The first machine that joins sets up the network.
fn join() -> TableCommand {
    let settings = Settings { max_machines: MACHINES, ..Settings::default() };
    TableCommand::ContainerNetwork(NetworkCommand::Join(Box::new(Join {
        incarnation: "first".to_owned(),
        node: "first".to_owned(),
        endpoint: ([10, 9, 9, 9], settings.port).into(),
        request: JoinRequest { public_key: "first".to_owned(), settings, previous_slot: None },
    })))
}

/// The runs of [`Clusters`], with added operators.
struct Allocation;

impl Histories for Allocation {
    type Step = Step;

    fn name(&self) -> &'static str {
        "replicas_keep_their_stable_addresses_under_random_faults"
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

/// Executes and checks a run. Returns its hash and the number of granted addresses.
fn play(seed: u64, steps: &[Step], story: Option<&mut Vec<String>>) -> (u64, u32) {
    let ledger = Arc::<Mutex<Ledger>>::default();
    let hash = in_world(seed, async |world| {
        running::spawn(start_tasks(world.users.clone(), Chance::new(seed)));
        for number in 0..OPERATORS {
            let rng = Chance::new(seed.rotate_left(13) ^ (number << 40));
            running::spawn(
                Operator { number, users: world.users.clone(), rng, ledger: ledger.clone() }.run(),
            );
        }
        world.take_all(steps, story).await;
    });
    let ledger = ledger.lock();
    assert!(ledger.violations.is_empty(), "{:#?}", ledger.violations);
    (hash, ledger.grants)
}

#[test]
fn replicas_keep_their_stable_addresses_under_random_faults() {
    explore(&Allocation, RUNS);
}

/// A leaving leader can hand over to its replacement while that still has a client's catalog, which has no units.
#[test]
fn replicas_keep_their_addresses_when_a_client_replaces_the_leader() {
    let replace_a_server = |seed: u64| {
        let machine = u8::try_from(seed % 3).unwrap();
        play(seed, &[Step::Wait { ms: 3500 }, Step::Leave { machine }, Step::Wait { ms: 2500 }], None);
    };
    let recorded = 3;
    let found = finds_among(Mutant::NomineeLeads, recorded, &["has lost"], 0..100, replace_a_server);
    replace_a_server(found.expect("the fault was not detected"));
}

#[test]
fn stable_addresses_are_reused_in_a_run_without_faults() {
    let (_, grants) = play(1, &[Step::LongWait { ms: 15_000 }], None);
    assert!(grants > 2 * MACHINES, "only {grants} addresses were granted");
}
