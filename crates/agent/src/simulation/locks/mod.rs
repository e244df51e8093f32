//! Histories in which several users want the same lock, or a place in the same semaphore, through any agents. None of
//! them may get it while another one can still rely on it.

mod holds;
mod recipes;
mod user;

use corediscover_host::simulation::running;
use corediscover_model::names::uuid_text;
use histories::chance::Chance;
use histories::explore::{Histories, explore, finds, replay};
use histories::mutants::Mutant;

use self::holds::Holds;
use self::recipes::{Habit, Recipe};
use self::user::User;
use super::machine::Process;
use super::plan::{Setup, Step};
use super::{Clusters, World, in_world};

const USERS: u64 = 3;
/// Number of random histories in `make simulate`.
const HISTORIES: u64 = 480;
/// Number of histories within which a planted fault must be found.
const PLANTED_HISTORIES_MAX: u64 = 300;
/// What a history with too many holders fails with.
const SIGNS: [&str; 1] = ["hold the same lock"];

/// Histories of [`Clusters`], with users of a lock or, in every fourth, of a semaphore.
struct Locks;

impl Histories for Locks {
    type Step = Step;

    fn name(&self) -> &'static str {
        "clusters_never_have_two_holders_of_a_lock"
    }

    fn plan(&self, seed: u64) -> Vec<Step> {
        Clusters.plan(seed)
    }

    fn play(&self, seed: u64, steps: &[Step], story: Option<&mut Vec<String>>) -> u64 {
        let recipe = if seed % 4 == 3 { Recipe::Semaphore } else { Recipe::Lock };
        let habit = Habit { recipe, renewals: &[1, 2, 4, 8, 40] };
        play(seed, habit, async |world| world.take_all(steps, story).await)
    }
}

/// Histories of three servers, with users who hold a lock for long while something happens to the leader: the steps for
/// its number and that of another server.
struct OfLeader(fn(u8, u8) -> Vec<Step>);

impl Histories for OfLeader {
    type Step = Step;

    fn name(&self) -> &'static str {
        "clusters_never_have_two_holders_when_their_leader_is_away_for_a_while"
    }

    fn plan(&self, _seed: u64) -> Vec<Step> {
        vec![Step::Linger(40)]
    }

    fn play(&self, seed: u64, steps: &[Step], story: Option<&mut Vec<String>>) -> u64 {
        if Setup::of(seed).servers != 3 {
            return 0;
        }
        let habit = Habit { recipe: Recipe::Lock, renewals: &[60] };
        play(seed, habit, async |world| {
            world.take_all(steps, None).await;
            let (leader, other) = leader_and_another(world);
            world.take_all(&self.0(leader, other), story).await;
        })
    }
}

/// Plays a history with users. Their choices have random numbers of their own.
fn play(seed: u64, habit: Habit, happens: impl AsyncFnOnce(&mut World)) -> u64 {
    let holds = Holds::default();
    let hash = in_world(seed, async |world| {
        for number in 0..USERS {
            let chance = Chance::new(seed.rotate_left(9) ^ (number << 40));
            let user = User::new(number, world.users.clone(), chance);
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
    let leader = (0..3).find(leads).expect("a machine that leads");
    (leader, (leader + 1) % 3)
}

/// Nobody hears the leader, which goes on.
fn cut_off(leader: u8, _other: u8) -> Vec<Step> {
    vec![Step::Isolate(leader), Step::Linger(60), Step::Heal, Step::Linger(20)]
}

/// The leader stands still, and goes on as if nothing had happened.
fn frozen(leader: u8, _other: u8) -> Vec<Step> {
    vec![Step::Freeze(leader), Step::Linger(35), Step::Thaw(leader), Step::Linger(20)]
}

/// Another server leads for a while.
fn relieved(leader: u8, other: u8) -> Vec<Step> {
    let (away, back) = (Step::Transfer(leader, other), Step::Transfer(other, leader));
    vec![away, Step::Linger(35), back, Step::Linger(30)]
}

#[test]
fn clusters_never_have_two_holders_of_a_lock() {
    explore(&Locks, HISTORIES);
}

#[test]
fn clusters_never_have_two_holders_when_their_leader_is_away_for_a_while() {
    for happens in [cut_off, frozen, relieved] {
        let histories = OfLeader(happens);
        for seed in 0..4 {
            replay(&histories, seed, &histories.plan(seed));
        }
    }
}

/// Without a majority no server can renew a session, so that time must not end it.
#[test]
fn clusters_keep_the_sessions_that_nobody_could_renew() {
    let seed = (0..1000).find(|seed| Setup::of(*seed).servers == 3).unwrap();
    in_world(seed, async |world| {
        world.take(Step::Linger(40)).await;
        let mut user = User::new(0, world.users.clone(), Chance::new(seed));
        let session = uuid_text(1);
        while user.create(&session, Recipe::Lock, true).await != Some(true) {
            user.pause(50).await;
        }
        // The leader begins to count.
        world.take(Step::Wait(30)).await;
        let (leader, _) = leader_and_another(world);
        let others: Vec<u8> = (0..3).filter(|number| *number != leader).collect();
        let lost: Vec<Step> = others.iter().copied().map(Step::PowerOff).collect();
        let back: Vec<Step> = others.iter().copied().map(Step::Start).collect();
        world.take_all(&[&lost[..], &[Step::Linger(60)], &back].concat(), None).await;
        let exists = loop {
            match user.renew(&session).await {
                Some(exists) => break exists,
                None => user.pause(20).await,
            }
        };
        assert!(exists, "the session has ended");
    });
}

#[test]
fn planted_faults_of_locks_are_found() {
    // Each number is the seed that found the fault last.
    let faults = [(Mutant::HolderIgnored, 0), (Mutant::RenewalNotCounted, 1), (Mutant::LockDelaySkipped, 1)];
    for (fault, recorded) in faults {
        assert!(
            finds(&Locks, fault, recorded, &SIGNS, PLANTED_HISTORIES_MAX),
            "{fault:?} is planted and not found"
        );
    }
}

#[test]
fn planted_faults_of_leaders_that_were_away_are_found() {
    // Each number is the seed that found the fault last.
    let faults: [(Mutant, u64, OfLeader); 2] = [
        (Mutant::RenewedWithoutLease, 2, OfLeader(cut_off)),
        (Mutant::AbsenceCounted, 4, OfLeader(relieved)),
    ];
    for (fault, recorded, histories) in faults {
        assert!(
            finds(&histories, fault, recorded, &SIGNS, PLANTED_HISTORIES_MAX),
            "{fault:?} is planted and not found"
        );
    }
}
