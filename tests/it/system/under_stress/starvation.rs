//! Tests that a cluster recovers after machines were starved of CPU time. A soak run also forbids declaring them dead.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use super::print_uncaptured;
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, deaths, formed};
use crate::support::netns::beside;
use crate::support::random::{Rng, fresh_seed};
use crate::support::soak::is_on;

/// Duration of a short run and of a soak run. Each kind of starvation gets half of it.
const WATCHED_SHORT: Duration = Duration::from_secs(12);
const WATCHED_LONG: Duration = Duration::from_mins(10);
/// Ranges for how long the process is stopped, and for how long it runs between stops.
const BURST: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));
const RUN: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(400));
/// CPU quota of the process's cgroup: 4 ms of every 100 ms.
const QUOTA: (u32, u32) = (4_000, 100_000);

#[test]
fn cluster_recovers_from_cpu_starvation_and_still_detects_a_dead_machine() {
    let _beside = beside();
    let watched = if is_on() { WATCHED_LONG } else { WATCHED_SHORT };
    let mut rng = Rng::new(fresh_seed());
    let first = Machine::agent("m0", &["-server", "-bootstrap-expect", "3"]).started();
    let join = first.address.to_string();
    let mut machines = vec![first];
    for number in 1..5 {
        let server: &[&str] = if number < 3 { &["-server", "-bootstrap-expect", "3"] } else { &[] };
        let flags = [&["-retry-join", &join], server].concat();
        machines.push(Machine::agent(&format!("m{number}"), &flags).started());
    }
    formed(&machines.iter().collect::<Vec<_>>(), 5);
    // Once for a server and once for a client.
    let mut stopped = Duration::ZERO;
    for victim in [1, 4] {
        let end = Instant::now() + watched / 4;
        while Instant::now() < end {
            let (burst, run) = (rng.between(BURST.0, BURST.1), rng.between(RUN.0, RUN.1));
            machines[victim].signal(Signal::SIGSTOP);
            std::thread::park_timeout(burst);
            machines[victim].signal(Signal::SIGCONT);
            std::thread::park_timeout(run);
            stopped += burst;
        }
        let quota = Quota::new(machines[victim].id());
        std::thread::park_timeout(watched / 4);
        drop(quota);
    }
    // A busy test machine can prolong a stop beyond the failure detector's timeout, so only a soak run forbids false
    // deaths. `starved_members_neither_cause_nor_suffer_false_failures` forbids them in simulated time.
    let declared = deaths(&machines);
    assert!(declared.is_empty() || !is_on(), "no machine may be declared dead: {declared:?}");
    formed(&machines.iter().collect::<Vec<_>>(), 5);
    let count = declared.len();
    print_uncaptured(&format!(
        "{count} false deaths in {watched:?}, during which a machine was stopped for {stopped:.0?}"
    ));
    // Check that a real death would be detected with the same method.
    let mut dead = machines.remove(3);
    dead.kill();
    eventually(TIMEOUT, "all other machines log the failure", || {
        let (deaths, subject) = (deaths(&machines), format!("member=\"{}\"", dead.name));
        let says = |machine: &Machine| {
            let teller = format!("{}: ", machine.name);
            deaths.iter().any(|line| line.starts_with(&teller) && line.contains(&subject))
        };
        machines.iter().all(says).then_some(())
    });
}

/// A cgroup that limits the CPU time of one process. It is removed on drop.
struct Quota {
    dir: PathBuf,
    home: PathBuf,
    process: u32,
}

impl Quota {
    fn new(process: u32) -> Self {
        let name = format!("cd-test-{process}");
        let (first, second) = (Path::new("/sys/fs/cgroup/cpu"), Path::new("/sys/fs/cgroup"));
        let quota = if first.join("cpu.cfs_quota_us").exists() || first.join("cgroup.procs").exists() {
            let quota = Self { dir: first.join(name), home: first.to_owned(), process };
            fs::create_dir(&quota.dir).expect("cannot create a cgroup (requires root)");
            write(&quota.dir.join("cpu.cfs_period_us"), &QUOTA.1.to_string());
            write(&quota.dir.join("cpu.cfs_quota_us"), &QUOTA.0.to_string());
            quota
        } else {
            let quota = Self { dir: second.join(name), home: second.to_owned(), process };
            write(&second.join("cgroup.subtree_control"), "+cpu");
            fs::create_dir(&quota.dir).expect("cannot create a cgroup (requires root)");
            write(&quota.dir.join("cpu.max"), &format!("{} {}", QUOTA.0, QUOTA.1));
            quota
        };
        write(&quota.dir.join("cgroup.procs"), &process.to_string());
        quota
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        // A cgroup can only be removed when it is empty, so move the process out first. On failure the cgroup
        // is left behind.
        drop(
            fs::OpenOptions::new().write(true).open(self.home.join("cgroup.procs")).and_then(|mut file| {
                std::io::Write::write_all(&mut file, self.process.to_string().as_bytes())
            }),
        );
        drop(fs::remove_dir(&self.dir));
    }
}

#[track_caller]
fn write(path: &Path, text: &str) {
    let opened = fs::OpenOptions::new().write(true).open(path);
    let written = opened.and_then(|mut file| std::io::Write::write_all(&mut file, text.as_bytes()));
    written.unwrap_or_else(|error| {
        panic!("{}: {error}; the test needs the cgroup CPU controller", path.display())
    });
}
