//! Checks that the KV store is linearizable and that locks are mutually exclusive, by recording requests to
//! real clusters under injected faults.

mod checker;
mod cluster;
mod history;
mod holds;
mod lockers;
#[cfg(test)]
mod tests;
mod workload;

use std::fmt::Write as _;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use self::cluster::Cluster;
use self::history::History;
use self::lockers::{LOCKERS, Lockers};
use self::workload::Load;
use crate::support::netns::turn;
use crate::support::random::{Rng, fresh_seed, print_seed, soak};

/// Number of concurrent clients. With only five keys they conflict constantly.
const CLIENTS: usize = 10;
/// Duration of fault injection in a short run (without `make soak`).
const SHORT: Duration = Duration::from_secs(18);
/// Minimum number of operations in a short run and in a soak run.
const SHORT_OPERATIONS_MIN: u64 = 1_000;
const OPERATIONS_MIN: u64 = 50_000;
/// Minimum number of holds of the lock, and of the semaphore, in any run.
const HOLDERS_MIN: usize = 5;

/// A short run fails if it has not reached the minimums after this time. Only a hung cluster should take this
/// long.
const SHORT_DEADLINE: Duration = Duration::from_mins(10);
/// A soak run fails if it has not reached the minimums after this multiple of the requested duration.
const TIMEOUT_FACTOR: u32 = 3;
/// Lower bound for the duration in that calculation. It is the default of `make soak`; in less time no
/// machine completes the operations of a soak run.
const SOAK_LEAST: Duration = Duration::from_mins(10);

/// A number of operations that a run must reach, and the time limit for it.
#[derive(Clone, Copy)]
struct Goal {
    operations: u64,
    within: Duration,
}

/// Runs clients under injected faults for at least `time` and until `goal` is reached, then checks their
/// results. Some seeds leave the cluster without a quorum most of the time, so a fixed duration could yield
/// too few operations.
fn run(servers: usize, seed: u64, time: Duration, goal: Goal) {
    let _turn = turn();
    let again = format!("to reproduce: COREDISCOVER_SEED={seed} cargo test --test it linearizability");
    let mut rng = Rng::new(seed);
    let mut cluster = Cluster::formed(servers, rng.next());
    let load = Load::new(cluster.addresses());
    let lockers = Lockers::new(&load);
    let mut events = String::new();
    let began = Instant::now();
    std::thread::scope(|scope| {
        // The lock clients use a separate RNG, so that a seed gives the same faults with and without them.
        let mut own = Rng::new(!seed);
        for resource in LOCKERS {
            let (lockers, network, seed) = (&lockers, cluster.network(), own.next());
            scope.spawn(move || {
                let _inside = network.enter();
                lockers.run(resource, seed);
            });
        }
        for client in 0..CLIENTS {
            let (load, network, seed) = (&load, cluster.network(), rng.next());
            scope.spawn(move || {
                let _inside = network.enter();
                load.run(client, seed);
            });
        }
        let cluster = StopOnDrop { cluster: &mut cluster, load: &load };
        loop {
            let (at, operations) = (began.elapsed(), load.operations.load(Ordering::Relaxed));
            let held = lockers.count();
            let reached = operations >= goal.operations && held.0.min(held.1) >= HOLDERS_MIN;
            if at >= time && reached {
                break;
            }
            assert!(
                reached || at < goal.within,
                "{operations} of {} operations, and {held:?} of {HOLDERS_MIN} holders of a lock and a semaphore in \
                 {at:.0?}\n{events}{again}",
                goal.operations,
            );
            let event = cluster.cluster.disturb(&mut rng, &load);
            writeln!(events, "  {at:.1?}: {event}").unwrap();
        }
    });
    let leader = cluster.recovered();
    cluster.assert_clocks_jumped();
    let network = cluster.network();
    {
        let _inside = network.enter();
        load.read_all(leader);
    }
    let (locks, held) = (lockers.check(), lockers.count());
    let histories = load.into_histories();
    let count = |of: fn(&History) -> usize| histories.values().map(of).sum::<usize>();
    let (done, stale) = (count(|history| history.operations.len()), count(|history| history.stale.len()));
    let open = count(|history| history.operations.iter().filter(|one| one.returned.is_none()).count());
    let summary = format!(
        "{servers} servers, seed {seed}: {done} operations ({open} with unknown outcome) and {stale} stale reads \
         on {} keys, {held:?} holders of a lock and a semaphore, {} packets",
        histories.len(),
        network.links().passed(),
    );
    let keys =
        histories.iter().map(|(key, history)| checker::check(history).map_err(|why| format!("{key}: {why}")));
    if let Some(why) = keys.chain([locks]).find_map(Result::err) {
        panic!("{why}\n{summary}\nfaults:\n{events}{}\n{again}", cluster.log_ends());
    }
    print_uncaptured(&format!("{summary}; faults:\n{events}"));
    assert!(done > 500, "too few operations: {summary}");
}

/// Prints a result, which `cargo test -- --nocapture` and `make soak` show.
#[allow(clippy::print_stdout, reason = "soak runs print their results")]
fn print_uncaptured(text: &str) {
    println!("{text}");
}

/// Stops the clients when fault injection ends, even after a panic. Otherwise they would run forever.
struct StopOnDrop<'a> {
    cluster: &'a mut Cluster,
    load: &'a Load,
}

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.load.stop.store(true, Ordering::Relaxed);
        self.cluster.undo(self.load);
    }
}

/// Runs one cluster, or under `make soak` a series of clusters with successive seeds.
fn runs(servers: usize, first: u64) {
    let Some(time) = soak() else {
        run(servers, first, SHORT, Goal { operations: SHORT_OPERATIONS_MIN, within: SHORT_DEADLINE });
        return;
    };
    let goal = Goal { operations: OPERATIONS_MIN, within: time.max(SOAK_LEAST) * TIMEOUT_FACTOR };
    let began = Instant::now();
    for seed in first.. {
        let left = time.saturating_sub(began.elapsed());
        if left.is_zero() {
            break;
        }
        if seed != first {
            print_seed(seed);
        }
        run(servers, seed, left.min(Duration::from_mins(5)), goal);
    }
}

#[test]
fn three_servers_are_linearizable_under_faults_with_a_fixed_seed() {
    runs(3, 1);
}

/// The seed is fresh only under `make soak`; otherwise it is a second fixed seed.
#[test]
fn three_servers_are_linearizable_under_faults_with_a_fresh_seed() {
    runs(3, fresh_seed());
}

#[test]
fn five_servers_are_linearizable_under_faults() {
    runs(5, fresh_seed());
}
