//! Executes many simulation runs on all cores. Shrinks a failing run and prints how to replay it.

use std::fmt::Debug;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::mutants::{self, Mutant};
use super::panics::first_panic;
use super::say;
use super::seeds::{Seeds, number_in};
use super::shrink::shrink;

/// Time limit for shrinking a failing run.
const SHRINK_LIMIT: Duration = Duration::from_mins(1);
/// Every run whose number is divisible by this is executed twice, to check that it is deterministic.
const REPEAT_INTERVAL: u64 = 32;
/// How many other seeds [`guards`] tries when the recorded seed does not trigger its fault.
const OTHER_SEEDS: u64 = 100;

/// A simulation. The steps of each run are derived from a seed, and any of them can be left out.
pub trait Histories: Sync {
    /// One step. It must be valid whatever steps were left out before it.
    type Step: Clone + Debug + Send;

    /// The name of the test that runs this simulation. A failure prints it as a filter for `cargo test`.
    fn name(&self) -> &'static str;

    /// The steps for a seed.
    fn plan(&self, seed: u64) -> Vec<Self::Step>;

    /// Whether the two seeds give the same machines, so that steps written for one seed fit the other.
    fn has_same_setup(&self, _seed: u64, _other: u64) -> bool {
        true
    }

    /// Executes the steps and panics if an invariant is violated. Returns a hash of everything that happened,
    /// and appends a trace to `story` if it is given.
    fn play(&self, seed: u64, steps: &[Self::Step], story: Option<&mut Vec<String>>) -> u64;
}

/// A failed run.
struct Failure {
    seed: u64,
    message: String,
}

/// Executes `count` runs, or the runs that the environment variables select (see [`crate`]).
#[track_caller]
pub fn explore<H: Histories>(kind: &H, count: u64) {
    let seeds = Seeds::of_environment(count);
    let all = std::env::var_os("CDSIM_ALL").is_some();
    let begin = Instant::now();
    // Print the seeds first, so that they are visible if a run hangs.
    say(&format!("{}: running {}", kind.name(), seeds.describe()));
    let (next, failed, found) = (AtomicU64::new(0), AtomicBool::new(false), Mutex::new(Vec::new()));
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while !failed.load(Ordering::Relaxed)
                    && let number = next.fetch_add(1, Ordering::Relaxed)
                    && let Some(seed) = seeds.get(number)
                {
                    let played = first_panic(|| {
                        let steps = kind.plan(seed);
                        let one = kind.play(seed, &steps, None);
                        if number % REPEAT_INTERVAL == 0 {
                            let again = kind.play(seed, &steps, None);
                            assert_eq!(one, again, "the same seed produced two different runs");
                        }
                    });
                    if let Err(message) = played {
                        failed.store(!all, Ordering::Relaxed);
                        found.lock().unwrap().push(Failure { seed, message });
                    }
                }
            });
        }
    });
    let played = next.load(Ordering::Relaxed).saturating_sub(threads as u64);
    let failures = found.into_inner().unwrap();
    if let [first, others @ ..] = &failures[..] {
        let others: String = others
            .iter()
            .map(|Failure { seed, message }| format!("\nseed {seed} fails: {message}"))
            .collect();
        panic!("{}{others}", report(kind, first));
    }
    say(&format!("{}: {played} runs, {:.1} s", kind.name(), begin.elapsed().as_secs_f64()));
}

/// Executes a scripted run. Use [`guards`] if the run needs a particular seed to trigger a fault.
#[track_caller]
pub fn replay<H: Histories>(kind: &H, seed: u64, steps: &[H::Step]) {
    kind.play(seed, steps, None);
}

/// Asserts that a regression run passes, and that it fails when the fault it guards against is injected.
/// Returns the message of that failure.
///
/// A correct code change can alter the run so that it misses the fault. In that case the same steps are tried
/// with other seeds, in a fixed order, and the new seed to record is printed.
#[track_caller]
pub fn guards<H: Histories>(kind: &H, mutant: Mutant, seed: u64, steps: &[H::Step]) -> String {
    replay(kind, seed, steps);
    if let Some(message) = failure_with(mutant, || kind.play(seed, steps, None)) {
        print_result(mutant, &format!("seed {seed} finds it, as recorded: {message}"));
        return message;
    }
    let count = number_in("CDSIM_SEARCH").unwrap_or(OTHER_SEEDS);
    let Some((other, message)) = other_seed(kind, mutant, seed, steps, count) else {
        panic!(
            "the steps pass although {mutant:?} is injected, with seed {seed} and {count} others; \
             set CDSIM_SEARCH to try more"
        );
    };
    print_result(mutant, &format!("seed {other} finds it, RECORD IT in place of {seed}: {message}"));
    message
}

/// Searches `count` other seeds for one where the steps fail only with the fault injected. Returns the seed
/// and the failure message.
fn other_seed<H: Histories>(
    kind: &H,
    mutant: Mutant,
    seed: u64,
    steps: &[H::Step],
    count: u64,
) -> Option<(u64, String)> {
    let others = (0..u64::MAX).filter(|other| *other != seed && kind.has_same_setup(seed, *other));
    others.take(usize::try_from(count).unwrap()).find_map(|other| {
        let message = failure_with(mutant, || kind.play(other, steps, None))?;
        if let Err(failure) = first_panic(|| kind.play(other, steps, None)) {
            print_result(mutant, &format!("seed {other} FAILS WITHOUT THE FAULT too: {failure}"));
            return None;
        }
        Some((other, message))
    })
}

/// Injects a fault and returns whether the run of `recorded`, or of any seed below `count`, fails with one of
/// `phrases` in its message. See [`finds_among`].
pub fn finds<H: Histories>(kind: &H, mutant: Mutant, recorded: u64, phrases: &[&str], count: u64) -> bool {
    finds_among(mutant, recorded, phrases, 0..count, |seed| replay(kind, seed, &kind.plan(seed))).is_some()
}

/// Injects a fault and returns the first seed for which `play` fails with one of `phrases` in its message.
///
/// `recorded` is the seed that most recently detected the fault. It is tried first, so the search usually
/// takes one run. If a code change has altered that run, the search continues through `seeds` and prints the
/// new seed to record.
pub fn finds_among(
    mutant: Mutant,
    recorded: u64,
    phrases: &[&str],
    seeds: impl Iterator<Item = u64>,
    play: impl Fn(u64),
) -> Option<u64> {
    let found = std::iter::once(recorded).chain(seeds.filter(|seed| *seed != recorded)).find_map(|seed| {
        let message = failure_with(mutant, || play(seed))?;
        phrases.iter().any(|phrase| message.contains(phrase)).then_some((seed, message))
    });
    let Some((seed, message)) = found else {
        print_result(mutant, "no seed finds it");
        return None;
    };
    let advice =
        if seed == recorded { "as recorded".to_owned() } else { format!("RECORD IT in place of {recorded}") };
    print_result(mutant, &format!("seed {seed} finds it, {advice}: {message}"));
    Some(seed)
}

/// Runs `play` with the fault injected, and returns its failure message if it fails.
fn failure_with<T>(mutant: Mutant, play: impl FnOnce() -> T) -> Option<String> {
    mutants::plant(Some(mutant));
    let played = first_panic(play);
    mutants::plant(None);
    played.err()
}

/// Prints one line with the test, the fault and the first line of `result`. The test harness names threads after tests.
fn print_result(mutant: Mutant, result: &str) {
    let thread = std::thread::current();
    let (test, result) = (thread.name().unwrap_or("a test"), result.lines().next().unwrap_or_default());
    say(&format!("{test}: {mutant:?}: {result}"));
}

fn report<H: Histories>(kind: &H, failure: &Failure) -> String {
    let Failure { seed, message } = failure;
    let planned = kind.plan(*seed);
    let fault = |steps: &[H::Step]| first_panic(|| kind.play(*seed, steps, None)).err();
    let name = kind.name();
    let mut lines = vec![
        format!("{name}: the run with seed {seed} fails: {message}"),
        format!("to replay it: CDSIM_SEED={seed} cargo test --lib {name}"),
    ];
    if let Some(first) = fault(&planned) {
        // A shorter history may fail for another reason.
        let is_same =
            |steps: &[H::Step]| fault(steps).is_some_and(|other| place_of(&other) == place_of(&first));
        let steps = shrink(&planned, SHRINK_LIMIT, is_same);
        lines.push(format!("it still fails with {} of its {} steps:", steps.len(), planned.len()));
        let mut story = Vec::new();
        let end = first_panic(|| kind.play(*seed, &steps, Some(&mut story))).err();
        lines.extend(story.into_iter().map(|line| format!("  {line}")));
        lines.push(end.unwrap_or_default());
        lines.push(format!("as a regression test: {steps:?}"));
    } else {
        lines.push("the replay did not fail, so the run is not deterministic".to_owned());
    }
    lines.join("\n")
}

/// The source location at the end of a failure's message.
fn place_of(message: &str) -> &str {
    message.rsplit_once(" (").map_or(message, |(_, place)| place)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::{Failure, Histories, finds_among, guards, other_seed, report};
    use crate::chance::Chance;
    use crate::mutants::{self, Mutant};

    struct Counting;

    impl Histories for Counting {
        type Step = u8;

        fn name(&self) -> &'static str {
            "counting"
        }

        fn plan(&self, seed: u64) -> Vec<u8> {
            let mut chance = Chance::new(seed);
            (0..200).map(|_| chance.byte() % 10).collect()
        }

        fn play(&self, _seed: u64, steps: &[u8], mut story: Option<&mut Vec<String>>) -> u64 {
            let mut sevens = 0;
            for step in steps {
                if let Some(story) = &mut story {
                    story.push(format!("counts {step}"));
                }
                sevens += u64::from(*step == 7);
                assert!(sevens < 3, "three sevens");
            }
            sevens
        }
    }

    #[test]
    fn failing_run_is_shrunk_and_reported_with_a_replay_command() {
        let text = report(&Counting, &Failure { seed: 5, message: "three sevens".to_owned() });
        assert!(text.contains("CDSIM_SEED=5 cargo test --lib counting"), "{text}");
        assert!(text.contains("with 3 of its 200 steps"), "{text}");
        assert_eq!(text.matches("counts 7").count(), 3, "{text}");
        assert!(text.contains("[7, 7, 7]"), "{text}");
    }

    #[test]
    fn search_tries_the_recorded_seed_first_then_the_others_in_order() {
        let search = |recorded: u64, count: u64| {
            let tried = RefCell::new(Vec::new());
            let found = finds_among(Mutant::SyncSkipped, recorded, &["is lost"], 0..count, |seed| {
                tried.borrow_mut().push(seed);
                assert_ne!(seed, 0, "another failure");
                assert!(seed < 3 || !mutants::is(Mutant::SyncSkipped), "a write is lost");
            });
            (found, tried.into_inner())
        };
        assert_eq!(search(4, 9), (Some(4), vec![4]));
        assert_eq!(search(1, 9), (Some(3), vec![1, 0, 2, 3]));
        assert_eq!(search(1, 3), (None, vec![1, 0, 2]));
        assert!(!mutants::is(Mutant::SyncSkipped));
    }

    /// Seed 2 always fails, and seeds from 5 on fail with an injected fault. Even and odd seeds have
    /// different setups.
    struct Syncing;

    impl Histories for Syncing {
        type Step = ();

        fn name(&self) -> &'static str {
            "syncing"
        }

        fn plan(&self, _seed: u64) -> Vec<()> {
            Vec::new()
        }

        fn has_same_setup(&self, seed: u64, other: u64) -> bool {
            seed % 2 == other % 2
        }

        fn play(&self, seed: u64, _steps: &[()], _story: Option<&mut Vec<String>>) -> u64 {
            assert_ne!(seed, 2, "a real bug");
            assert!(seed < 5 || !mutants::is(Mutant::SyncSkipped), "a write is lost");
            seed
        }
    }

    #[test]
    fn regression_run_must_pass_without_its_fault_and_fail_with_it() {
        assert!(guards(&Syncing, Mutant::SyncSkipped, 5, &[]).contains("a write is lost"));
        // Seed 4 does not reach the fault, but seed 6 does.
        assert!(guards(&Syncing, Mutant::SyncSkipped, 4, &[]).contains("a write is lost"));
        for (mutant, seed, expected) in [
            (Mutant::SyncSkipped, 2, "a real bug"),
            (Mutant::HolderIgnored, 5, "the steps pass although HolderIgnored is injected"),
        ] {
            let message = std::panic::catch_unwind(|| guards(&Syncing, mutant, seed, &[])).unwrap_err();
            let text = message.downcast_ref::<String>().unwrap();
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn alternative_seed_has_the_same_setup_and_passes_without_the_fault() {
        let found = |count| other_seed(&Syncing, Mutant::SyncSkipped, 0, &[], count).map(|(seed, _)| seed);
        assert_eq!(found(3), Some(6));
        assert_eq!(found(2), None);
    }
}
