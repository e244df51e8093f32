//! Crash and damage tests for the log and the snapshots of a server.
//!
//! The test records a run of the real code on a simulated disk, then replays the disk operations one by one
//! and simulates a power failure after each. Unsynced sectors and file names may or may not survive the
//! failure: every subset is tried when there are few of them, otherwise a sample. Recovery must find the log
//! and its marks (vote, committed and purged position) exactly as they were after some prefix of the
//! operations. That prefix must include every acknowledged operation and none that had not begun.
//!
//! `COREDISCOVER_CRASH_RUNS` sets the number of additional runs with fresh seeds; `COREDISCOVER_CRASH_SEED` repeats one run.

mod recovery;
mod run;

use std::path::Path;

use corediscover_host::disk::Disk as _;
use corediscover_host::disk::simulated::{Event, SimulatedDisk};
use histories::panics::first_panic;
use histories::say;

use self::recovery::{Coverage, damage_everything, explore, recover, recover_after_crash};
use self::run::{LOG, Progress, Run, SNAPSHOTS};

/// Seeds that always run. Add the seed of every failure that is found.
const SEEDS: std::ops::Range<u64> = 1..7;
/// Default number of runs with fresh seeds in a soak test. Outside a soak test, the default is zero.
const FRESH_RUNS: u64 = 2;
/// Maximum number of steps in one run.
const STEPS: usize = 90;

fn seeds() -> Vec<u64> {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    if let Some(seed) = number("COREDISCOVER_CRASH_SEED") {
        return vec![seed];
    }
    let default = if histories::soak::is_on() { FRESH_RUNS } else { 0 };
    let fresh = number("COREDISCOVER_CRASH_RUNS").unwrap_or(default);
    // Keep the seed short, because it is typed in to reproduce a run.
    let fresh = (0..fresh).map(|_| uuid::Uuid::new_v4().as_u64_pair().0 % 1_000_000_000_000);
    SEEDS.chain(fresh).collect()
}

fn recorded(seed: u64) -> Run {
    let mut run = Run::new(seed);
    for _ in 0..STEPS {
        run.random_step();
    }
    run.settle();
    run
}

/// Runs a test with each seed. On failure, prints the command that reproduces it.
fn play(what: &str, mut one: impl FnMut(u64)) {
    let seeds = seeds();
    say(&format!("{what}: COREDISCOVER_CRASH_SEED= {seeds:?}"));
    for seed in seeds {
        let played = first_panic(|| one(seed));
        if let Err(why) = played {
            panic!("{why}\nto reproduce: COREDISCOVER_CRASH_SEED={seed} cargo test --lib crash_tests");
        }
    }
}

#[test]
fn a_crash_at_any_moment_loses_no_acknowledged_write() {
    let mut total = Coverage::default();
    play("crashes at any moment", |seed| {
        let run = recorded(seed);
        let disk = SimulatedDisk::new(seed);
        for dir in [LOG, SNAPSHOTS] {
            disk.create_folder(Path::new(dir)).unwrap();
        }
        let (mut known, mut random) = (Progress::default(), seed);
        let journal = run.disk.journal();
        for (at, event) in journal.iter().enumerate() {
            disk.apply(event);
            if let Event::Note(note) = event {
                known.note(*note);
            } else {
                let what = format!("seed {seed}, change {at} of {}", journal.len());
                explore(&disk, &run.history, known, &mut random, &what, &mut total);
            }
        }
    });
    let Coverage { moments, whole, crashes } = total;
    say(&format!(
        "{crashes} crashes at {moments} crash points, {whole} of them with every subset of unsynced writes"
    ));
    assert!(whole * 2 > moments, "most crash points are explored exhaustively");
}

#[test]
fn failed_sync_stops_acknowledgements_and_loses_no_acknowledged_write() {
    play("failed syncs", |seed| (0..12).map(|more| seed ^ (more << 32)).for_each(fail_a_sync));
}

fn fail_a_sync(seed: u64) {
    let mut run = Run::new(seed);
    let fails = 5 + run.below(40);
    for step in 0..STEPS as u64 {
        run.random_step();
        if step == fails {
            run.disk.set(|faults| faults.fail_sync = true);
            break;
        }
    }
    let number = run.history.contents.len();
    run.append(1, 10);
    run.settle();
    assert!(run.known.done < number, "seed {seed}: acknowledged though the sync failed");
    run.append(1, 10);
    run.vote();
    run.settle();
    assert!(
        run.known.done < number && run.waiting.is_empty(),
        "seed {seed}: acknowledged after the sync failed"
    );
    for crash in 0..8 {
        let disk = run.disk.copy();
        disk.set(|faults| faults.fail_sync = false);
        if crash == 0 {
            disk.kill();
        } else {
            disk.lose_power_by_chance();
        }
        let at = recover_after_crash(&disk, &run.history, run.known, &format!("seed {seed}"));
        disk.lose_power(|_| false);
        recover_after_crash(
            &disk,
            &run.history,
            Progress { done: at, ..run.known },
            &format!("seed {seed}, twice"),
        );
    }
}

#[test]
fn a_full_disk_delays_writes_and_loses_none() {
    play("full disks", |seed| (0..12).map(|more| seed ^ (more << 32)).for_each(fill_the_disk));
}

fn fill_the_disk(seed: u64) {
    let mut run = Run::new(seed);
    run.disk.set(|faults| faults.copy_on_write = seed.is_multiple_of(2));
    for step in 0..STEPS {
        if step % 10 == 5 {
            let capacity = run.disk.used() + run.below(6000);
            run.disk.set(|faults| faults.capacity = Some(capacity));
        }
        if step % 10 == 9 {
            run.disk.set(|faults| faults.capacity = None);
            run.settle();
            assert!(run.waiting.is_empty(), "seed {seed}: all writes are acknowledged once there is space");
        }
        // A full disk is tested with appends only: reopening the log may itself need space.
        let full = (5..9).contains(&(step % 10));
        if full {
            run.append(1, 300);
            run.step(step % 2 == 0);
            run.step(true);
        } else {
            run.random_step();
        }
        let disk = run.disk.copy();
        disk.set(|faults| faults.capacity = None);
        disk.lose_power_by_chance();
        recover_after_crash(&disk, &run.history, run.known, &format!("seed {seed}, step {step}"));
    }
}

#[test]
fn corruption_is_harmless_or_reported_with_file_and_offset() {
    play("damage", |seed| {
        let mut run = recorded(seed);
        // An idle writer seals the last frame, so that damage in that frame is detected too.
        run.step(true);
        run.known.done = run.known.begun;
        let (refused, harmless) = damage_everything(&run, &format!("seed {seed}"));
        assert!(refused > 0 && harmless > 0, "{refused} refused, {harmless} harmless");
    });
}

#[test]
fn an_unreadable_file_is_named_in_the_error() {
    let run = recorded(1);
    for path in [LOG, SNAPSHOTS].iter().flat_map(|dir| run.disk.list(Path::new(dir)).unwrap()) {
        let disk = run.disk.copy();
        disk.set(|faults| faults.unreadable.extend([path.clone()]));
        let refused = recover(&disk, &run.history, run.known).unwrap().unwrap_err();
        assert!(refused.contains(&path.display().to_string()) && refused.contains("hint: "), "{refused}");
    }
}
