//! Simulation runs in which several users compete for one lock or semaphore through arbitrary agents. No user
//! may acquire it while another can still rely on holding it.

mod holds;
mod recipes;
mod user;

use corediscover_base::names::uuid_text;
use corediscover_host::simulation::running;
use histories::chance::Chance;
use histories::explore::{Histories, explore, finds, replay};
use histories::mutants::Mutant;

use self::holds::Holds;
use self::recipes::{Behaviour, Recipe};
use self::user::User;
use super::machine::Process;
use super::plan::{Setup, Step};
use super::{Clusters, World, in_world};

const USERS: u64 = 3;
/// Number of random runs in `make simulate`.
const RUNS: u64 = 480;
/// Number of runs within which an injected fault must be detected.
const INJECTED_RUNS_MAX: u64 = 300;
/// The failure message of a run with too many holders.
const SIGNS: [&str; 1] = ["hold the same lock"];

/// The runs of [`Clusters`], with added users of a lock or, in every fourth run, of a semaphore.
struct Locks;

impl Histories for Locks {
    type Step = Step;

    fn name(&self) -> &'static str {
        "locks_are_mutually_exclusive_under_random_faults"
    }

    fn plan(&self, seed: u64) -> Vec<Step> {
        Clusters.plan(seed)
    }

    fn play(&self, seed: u64, steps: &[Step], story: Option<&mut Vec<String>>) -> u64 {
        let recipe = if seed % 4 == 3 { Recipe::Semaphore } else { Recipe::Lock };
        let habit = Behaviour { recipe, renewals: &[1, 2, 4, 8, 40] };
        play(seed, habit, async |world| world.take_all(steps, story).await)
    }
}

/// Runs with three servers in which users hold a lock for a long time while the leader is disrupted. The
/// function returns the steps, given the machine numbers of the leader and of a follower.
struct LeaderDisruption(fn(u8, u8) -> Vec<Step>);

impl Histories for LeaderDisruption {
    type Step = Step;

    fn name(&self) -> &'static str {
        "locks_are_mutually_exclusive_while_the_leader_is_disrupted"
    }

    fn plan(&self, _seed: u64) -> Vec<Step> {
        vec![Step::LongWait { ms: 4000 }]
    }

    fn play(&self, seed: u64, steps: &[Step], story: Option<&mut Vec<String>>) -> u64 {
        if Setup::of(seed).servers != 3 {
            return 0;
        }
        let habit = Behaviour { recipe: Recipe::Lock, renewals: &[60] };
        play(seed, habit, async |world| {
            world.take_all(steps, None).await;
            let (leader, other) = leader_and_another(world);
            world.take_all(&self.0(leader, other), story).await;
        })
    }
}

/// Executes a run with lock users. Each user has its own RNG.
fn play(seed: u64, habit: Behaviour, happens: impl AsyncFnOnce(&mut World)) -> u64 {
    let holds = Holds::default();
    let hash = in_world(seed, async |world| {
        for number in 0..USERS {
            let rng = Chance::new(seed.rotate_left(9) ^ (number << 40));
            let user = User::new(number, world.users.clone(), rng);
            running::spawn(user.run(habit, holds.clone()));
        }
        happens(world).await;
    });
    holds.check(habit.recipe.places());
    hash
}

/// The numbers of the leader and of a server that follows it, in a cluster of three.
fn leader_and_another(world: &World) -> (u8, u8) {
    let id = world.leader().expect("a leader").id;
    let leads = |number: &u8| {
        let server = world.machines[usize::from(*number)].process.as_ref().and_then(Process::server);
        server.is_some_and(|server| server.view().id == id)
    };
    let leader = (0..3).find(leads).expect("the leader's machine");
    (leader, (leader + 1) % 3)
}

/// The leader is partitioned from the others but keeps running.
fn cut_off(leader: u8, _other: u8) -> Vec<Step> {
    vec![
        Step::Isolate { machine: leader },
        Step::LongWait { ms: 6000 },
        Step::HealNetwork,
        Step::LongWait { ms: 2000 },
    ]
}

/// The leader is paused, and later resumes without noticing.
fn frozen(leader: u8, _other: u8) -> Vec<Step> {
    vec![
        Step::Pause { machine: leader },
        Step::LongWait { ms: 3500 },
        Step::Resume { machine: leader },
        Step::LongWait { ms: 2000 },
    ]
}

/// Leadership moves to another server and back.
fn relieved(leader: u8, other: u8) -> Vec<Step> {
    let (away, back) =
        (Step::TransferLeader { via: leader, to: other }, Step::TransferLeader { via: other, to: leader });
    vec![away, Step::LongWait { ms: 3500 }, back, Step::LongWait { ms: 3000 }]
}

#[test]
fn locks_are_mutually_exclusive_under_random_faults() {
    explore(&Locks, RUNS);
}

#[test]
fn locks_are_mutually_exclusive_while_the_leader_is_disrupted() {
    for happens in [cut_off, frozen, relieved] {
        let histories = LeaderDisruption(happens);
        for seed in 0..4 {
            replay(&histories, seed, &histories.plan(seed));
        }
    }
}

/// Sessions cannot be renewed without a quorum, so that time must not count towards their TTL.
#[test]
fn sessions_do_not_expire_while_there_is_no_quorum() {
    let seed = (0..1000).find(|seed| Setup::of(*seed).servers == 3).unwrap();
    in_world(seed, async |world| {
        world.take(Step::LongWait { ms: 4000 }).await;
        let mut user = User::new(0, world.users.clone(), Chance::new(seed));
        let session = uuid_text(1);
        while user.create(&session, Recipe::Lock, true).await != Some(true) {
            user.pause(50).await;
        }
        // Let the leader start the TTL timer.
        world.take(Step::Wait { ms: 300 }).await;
        let (leader, _) = leader_and_another(world);
        let others: Vec<u8> = (0..3).filter(|number| *number != leader).collect();
        let lost: Vec<Step> = others.iter().copied().map(|machine| Step::PowerOff { machine }).collect();
        let back: Vec<Step> = others.iter().copied().map(|machine| Step::Start { machine }).collect();
        world.take_all(&[&lost[..], &[Step::LongWait { ms: 6000 }], &back].concat(), None).await;
        let exists = loop {
            match user.renew(&session).await {
                Some(exists) => break exists,
                None => user.pause(20).await,
            }
        };
        assert!(exists, "the session has expired");
    });
}

#[test]
fn detects_injected_lock_faults() {
    // Each number is the seed that most recently detected the fault.
    let faults = [(Mutant::HolderIgnored, 0), (Mutant::RenewalNotCounted, 1), (Mutant::LockDelaySkipped, 1)];
    for (fault, recorded) in faults {
        assert!(
            finds(&Locks, fault, recorded, &SIGNS, INJECTED_RUNS_MAX),
            "the injected fault {fault:?} was not detected"
        );
    }
}

#[test]
fn detects_injected_session_faults_after_leader_disruption() {
    // Each number is the seed that most recently detected the fault.
    let faults: [(Mutant, u64, LeaderDisruption); 2] = [
        (Mutant::RenewedWithoutLease, 2, LeaderDisruption(cut_off)),
        (Mutant::AbsenceCounted, 2, LeaderDisruption(relieved)),
    ];
    for (fault, recorded, histories) in faults {
        assert!(
            finds(&histories, fault, recorded, &SIGNS, INJECTED_RUNS_MAX),
            "the injected fault {fault:?} was not detected"
        );
    }
}
