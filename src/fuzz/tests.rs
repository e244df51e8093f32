//! A short version of `make fuzz`: runs every target on its seeds, on earlier findings, and on mutated copies.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;

use histories::say;

use super::mutate::{Rng, mutated};
use super::{TARGETS, Target, seeds};

/// Number of mutated inputs per target. They are the same in every run.
const INPUTS: usize = 1000;
/// Number of mutated inputs per target and RNG seed in a soak run, which adds a fresh seed to the fixed one.
const SOAK_INPUTS: usize = 5000;

fn dir(kind: &str, target: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("fuzz").join(kind).join(target)
}

fn files(dir: &PathBuf) -> Vec<(String, Vec<u8>)> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let mut files: Vec<(String, Vec<u8>)> = entries
        .map(|entry| entry.unwrap())
        .map(|entry| (entry.file_name().into_string().unwrap(), fs::read(entry.path()).unwrap()))
        .collect();
    files.sort();
    files
}

/// Runs a target; if it panics, the test fails and shows the input.
fn survive(name: &str, target: Target, input: &[u8], origin: &str) {
    if catch_unwind(AssertUnwindSafe(|| target(input))).is_err() {
        let hex = input.iter().fold(String::new(), |mut hex, byte| {
            write!(hex, "{byte:02x}").unwrap();
            hex
        });
        panic!("target {name} panics on this input ({origin}); keep it in fuzz/found/{name}: {hex}");
    }
}

#[test]
fn no_target_panics_on_seeds_earlier_findings_or_mutated_inputs() {
    let (starts, inputs) = if histories::soak::is_on() {
        (vec![1, rand::random::<u64>()], SOAK_INPUTS)
    } else {
        (vec![1], INPUTS)
    };
    let starts = starts.as_slice();
    say(&format!("{inputs} mutated inputs per target from each of the RNG seeds {starts:?}"));
    std::thread::scope(|scope| {
        for (name, target) in TARGETS {
            // Use the stack size of the threads that read such data in production.
            let run = move || {
                let mut seeds = Vec::new();
                for kind in ["seeds", "found"] {
                    for (file, bytes) in files(&dir(kind, name)) {
                        survive(name, *target, &bytes, &file);
                        seeds.push(bytes);
                    }
                }
                for &start in starts {
                    let mut rng = Rng(start);
                    for number in 0..inputs {
                        let input = mutated(&seeds, &mut rng);
                        survive(name, *target, &input, &format!("mutation {number} of RNG seed {start}"));
                    }
                }
            };
            std::thread::Builder::new().name((*name).to_owned()).spawn_scoped(scope, run).unwrap();
        }
    });
}

#[test]
fn the_stored_seeds_are_up_to_date() {
    for (name, _) in TARGETS {
        let dir = dir("seeds", name);
        let wanted = seeds::of(name);
        assert!(!wanted.is_empty(), "{name} has no seeds");
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            drop(fs::remove_dir_all(&dir));
            fs::create_dir_all(&dir).unwrap();
            for (file, bytes) in &wanted {
                corediscover_host::files::write_atomic(&dir.join(file), bytes, 0o644).unwrap();
            }
        }
        let mut wanted = wanted;
        wanted.sort();
        assert!(files(&dir) == wanted, "the seeds of {name} are out of date: run `make regenerate`");
    }
}

#[test]
fn every_target_has_a_binary() {
    let programs: BTreeSet<String> = files(&PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("fuzz/targets"))
        .into_iter()
        .map(|(file, _)| file.trim_end_matches(".rs").to_owned())
        .collect();
    assert_eq!(programs, TARGETS.iter().map(|(name, _)| (*name).to_owned()).collect());
}
