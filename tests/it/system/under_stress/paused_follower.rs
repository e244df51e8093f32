//! Pauses a follower again and again under heavy writes. In a soak run, some pauses last until the leader has purged
//! the entries that the follower needs, so that snapshots arrive while it is still applying older entries.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use super::print_uncaptured;
use crate::replacement::{cluster, follower};
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT};
use crate::support::random::{Rng, fresh_seed, soak};

const WRITERS: usize = 16;
/// More entries than the log keeps between two snapshots.
const WRITES_FOR_A_SNAPSHOT: usize = 28_000;

/// Writes `count` values of 1 KiB in parallel.
fn write(machine: &Machine, count: usize, total: &AtomicU64) {
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            scope.spawn(move || {
                for _ in 0..count.div_ceil(WRITERS) {
                    let value = format!("{:01024}", total.fetch_add(1, Ordering::Relaxed));
                    assert!(machine.put(&format!("/v1/kv/{writer}"), &value));
                }
            });
        }
    });
}

#[test]
fn repeatedly_paused_follower_keeps_running_and_catches_up() {
    let mut machines = cluster(3, 0, &[]);
    let mut paused = machines.remove(follower(&machines, 3));
    let (mut rng, total) = (Rng::new(fresh_seed()), AtomicU64::new(0));
    let (end, mut pauses) = (Instant::now() + soak().unwrap_or(Duration::ZERO), 0);
    while pauses < 3 || Instant::now() < end {
        let count = if soak().is_some() && rng.percent(20) { WRITES_FOR_A_SNAPSHOT } else { rng.below(500) };
        paused.signal(Signal::SIGSTOP);
        write(&machines[0], count, &total);
        paused.signal(Signal::SIGCONT);
        write(&machines[0], rng.below(500), &total);
        assert!(paused.is_alive(), "{}", paused.log());
        pauses += 1;
    }
    eventually(TIMEOUT, "the follower has the leader's KV entries", || {
        (paused.get("/v1/kv/?recurse&stale")? == machines[0].get("/v1/kv/?recurse&consistent")?).then_some(())
    });
    print_uncaptured(&format!("a follower survived {pauses} pauses during {} writes", total.into_inner()));
}
