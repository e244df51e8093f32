//! A cluster of real servers in network namespaces, with fault injection.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use nix::sys::signal::Signal;

use super::workload::Load;
use crate::support::client::Client;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::netns::Network;
use crate::support::random::Rng;
use crate::support::{Link, eventually, faketime_library};

/// Timeout for querying a server for the current leader.
const LEADER_QUERY_TIMEOUT: Duration = Duration::from_millis(300);
/// Range of a fault's duration, from shorter than an election to much longer than one.
const FAULT_LASTS: (Duration, Duration) = (Duration::from_millis(300), Duration::from_millis(2500));
/// Time between two faults: enough for an election and some requests.
const HEALTH_LASTS: (Duration, Duration) = (Duration::from_millis(200), Duration::from_millis(1500));
/// Largest jump of a clock in seconds, in both directions.
const CLOCK_JUMP_MAX: usize = 7200;
/// Tolerance in seconds when a clock jump is checked against log timestamps, because a log line may be delayed.
const CLOCK_TOLERANCE: i64 = 60;
/// Interval for checking the log; the preloaded library notices a change of the clock file within a second.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The servers of a test.
pub(super) struct Cluster {
    machines: Vec<Machine>,
    clocks: tempfile::TempDir,
    /// The offset of each server's clock in seconds.
    wrong: Vec<i64>,
    network: Arc<Network>,
}

impl Cluster {
    /// Starts servers, each with an adjustable clock, and waits until they form a cluster.
    pub(super) fn formed(servers: usize, seed: u64) -> Self {
        let network = Arc::new(Network::new(servers, seed));
        let clocks = tempfile::tempdir().unwrap();
        let expect = servers.to_string();
        let first = network.address(0).to_string();
        let mut machines = Vec::new();
        for number in 0..servers {
            set_clock(&clocks.path().join(number.to_string()), 0);
            let mut launcher = network.launcher(number);
            launcher.extend(wrong_clock(&clocks.path().join(number.to_string())));
            let flags = ["-server", "-bootstrap-expect", &expect, "-retry-join", &first];
            let name = format!("s{number}");
            machines.push(Machine::agent_at(&name, network.address(number), launcher, &flags).started());
        }
        let cluster = Self { machines, clocks, wrong: vec![0; servers], network };
        let _inside = cluster.network.enter();
        formed(&cluster.machines.iter().collect::<Vec<_>>(), servers);
        cluster
    }

    pub(super) fn network(&self) -> Arc<Network> {
        Arc::clone(&self.network)
    }

    pub(super) fn addresses(&self) -> Vec<std::net::SocketAddr> {
        self.machines.iter().map(|machine| machine.socket(8500)).collect()
    }

    /// Waits until all servers agree on a leader; returns its number. All faults must have ended.
    pub(super) fn recovered(&self) -> usize {
        let _inside = self.network.enter();
        let leader = formed(&self.machines.iter().collect::<Vec<_>>(), self.machines.len());
        self.number_of(&leader).unwrap()
    }

    /// The end of each server's log, for error messages.
    pub(super) fn log_ends(&self) -> String {
        let end = |machine: &Machine| {
            let log = machine.log();
            let lines: Vec<&str> = log.lines().collect();
            format!("--- {}\n{}\n", machine.name, lines[lines.len().saturating_sub(40)..].join("\n"))
        };
        self.machines.iter().map(end).collect()
    }

    fn number_of(&self, rpc_address: &str) -> Option<usize> {
        let ip = rpc_address.split(':').next()?;
        self.machines.iter().position(|machine| machine.address.to_string() == ip)
    }

    /// The server that most servers report as leader, or a random server if none reports a leader.
    fn leader(&self, rng: &mut Rng) -> usize {
        let _inside = self.network.enter();
        let mut votes = vec![0; self.machines.len()];
        for machine in &self.machines {
            let mut client = Client::new(machine.socket(8500), LEADER_QUERY_TIMEOUT);
            let response = client.call("GET", "/v1/status/leader", b"").ok();
            let named = response.and_then(|response| self.number_of(response.json().as_str()?));
            if let Some(leader) = named {
                votes[leader] += 1;
            }
        }
        let most = votes.iter().max().copied().unwrap_or(0);
        if most == 0 {
            rng.below(votes.len())
        } else {
            votes.iter().position(|count| *count == most).unwrap()
        }
    }

    /// Injects a fault, waits, removes it, and waits again. Returns a description.
    pub(super) fn disturb(&mut self, rng: &mut Rng, load: &Load) -> String {
        let leader = self.leader(rng);
        let count = self.machines.len();
        let other = (leader + 1 + rng.below(count - 1)) % count;
        let target = if rng.percent(60) { leader } else { other };
        let lasts = rng.between(FAULT_LASTS.0, FAULT_LASTS.1);
        let what = match rng.below(12) {
            0 => self.isolate(target, true, true),
            1 => self.isolate(target, true, false),
            2 => self.isolate(target, false, true),
            3 => self.split(rng),
            4 => self.cut_pair(leader, other, rng),
            5 => self.disturb_packets(rng),
            6 | 7 => self.pause(target, rng, lasts),
            8 | 9 => self.kill(target, rng, load, lasts),
            10 => self.set_a_clock(target, rng),
            _ => self.restart_a_voter_of_a_cut_off_leader(leader, other, load),
        };
        pass(lasts);
        self.undo(load);
        pass(rng.between(HEALTH_LASTS.0, HEALTH_LASTS.1));
        format!("{what} for {lasts:?} (leader: s{leader})")
    }

    /// Removes all faults.
    pub(super) fn undo(&mut self, load: &Load) {
        self.network.links().heal();
        for number in 0..self.machines.len() {
            if self.machines[number].is_alive() {
                self.machines[number].signal(Signal::SIGCONT);
            } else {
                self.start(number, load);
            }
        }
    }

    fn start(&mut self, number: usize, load: &Load) {
        load.lives[number].fetch_add(1, Ordering::Release);
        self.machines[number].start();
    }

    /// Kills a server and increments its generation at once, because the next process may already serve later
    /// requests.
    fn end(&mut self, number: usize, load: &Load) {
        self.machines[number].kill();
        load.lives[number].fetch_add(1, Ordering::Release);
    }

    fn isolate(&self, target: usize, from: bool, to: bool) -> String {
        let cut = Link { cut: true, ..Link::default() };
        for other in (0..self.machines.len()).filter(|other| *other != target) {
            if from {
                self.network.links().set(target, other, cut);
            }
            if to {
                self.network.links().set(other, target, cut);
            }
        }
        format!("s{target} cut off (outgoing: {from}, incoming: {to})")
    }

    fn split(&self, rng: &mut Rng) -> String {
        let sides: Vec<bool> = self.machines.iter().map(|_| rng.percent(50)).collect();
        for (one, left) in sides.iter().enumerate() {
            for (other, right) in sides.iter().enumerate() {
                if left != right {
                    self.network.links().set(one, other, Link { cut: true, ..Link::default() });
                }
            }
        }
        format!("split {sides:?}")
    }

    /// Cuts the link between two servers, in one or both directions. All other servers still reach both.
    fn cut_pair(&self, one: usize, other: usize, rng: &mut Rng) -> String {
        let cut = Link { cut: true, ..Link::default() };
        self.network.links().set(one, other, cut);
        let both = rng.percent(60);
        if both {
            self.network.links().set(other, one, cut);
        }
        format!("s{one} cannot reach s{other} (both directions: {both})")
    }

    fn disturb_packets(&self, rng: &mut Rng) -> String {
        let link = Link {
            cut: false,
            loss: [0.0, 0.05, 0.3][rng.below(3)],
            double: [0.0, 0.2][rng.below(2)],
            delay: Duration::from_millis([0, 5, 60][rng.below(3)]),
            jitter: Duration::from_millis([1, 20, 150][rng.below(3)]),
        };
        for one in 0..self.machines.len() {
            for other in 0..self.machines.len() {
                self.network.links().set(one, other, link);
            }
        }
        format!("{link:?}")
    }

    /// Pauses one server or a majority, either continuously or in short bursts.
    fn pause(&self, target: usize, rng: &mut Rng, lasts: Duration) -> String {
        let all: Vec<usize> = (0..self.machines.len()).collect();
        let targets = if rng.percent(25) { all[..=all.len() / 2].to_vec() } else { vec![target] };
        let stutter = rng.percent(40);
        let send_signal = |signal| {
            for number in &targets {
                self.machines[*number].signal(signal);
            }
        };
        send_signal(Signal::SIGSTOP);
        if stutter {
            for _ in 0..lasts.as_millis() / 200 {
                pass(Duration::from_millis(170));
                send_signal(Signal::SIGCONT);
                pass(Duration::from_millis(30));
                send_signal(Signal::SIGSTOP);
            }
        }
        format!("SIGSTOP for {targets:?} (stuttering: {stutter})")
    }

    /// Kills one server, a majority or all servers. They restart almost at once or when the fault ends.
    fn kill(&mut self, target: usize, rng: &mut Rng, load: &Load, lasts: Duration) -> String {
        let count = self.machines.len();
        let targets: Vec<usize> = match rng.below(10) {
            0..6 => vec![target],
            6..8 => (0..=count / 2).map(|step| (target + step) % count).collect(),
            _ => (0..count).collect(),
        };
        for number in &targets {
            self.end(*number, load);
        }
        let quick = rng.percent(50);
        if quick {
            pass(lasts.mul_f64(rng.fraction() / 5.0));
            for number in &targets {
                self.start(*number, load);
            }
        }
        format!("SIGKILL for {targets:?} (quick restart: {quick})")
    }

    fn set_a_clock(&mut self, target: usize, rng: &mut Rng) -> String {
        let seconds =
            i64::try_from(rng.below(2 * CLOCK_JUMP_MAX)).unwrap() - i64::try_from(CLOCK_JUMP_MAX).unwrap();
        self.set_clock_of(target, seconds);
        format!("the clock of s{target} is now off by {seconds:+} s")
    }

    fn set_clock_of(&mut self, target: usize, seconds: i64) {
        set_clock(&self.clocks.path().join(target.to_string()), seconds);
        self.wrong[target] = seconds;
    }

    /// Checks the timestamps in the servers' logs to confirm that clock jumps took effect. If the random
    /// faults left no clock with a large offset, changes one first.
    pub(super) fn assert_clocks_jumped(&mut self) {
        if self.wrong.iter().all(|wrong| wrong.abs() <= CLOCK_TOLERANCE) {
            self.set_clock_of(0, -i64::try_from(CLOCK_JUMP_MAX).unwrap());
        }
        for (machine, wrong) in self.machines.iter().zip(&self.wrong) {
            let name = &machine.name;
            let before = machine.log().len();
            eventually(TIMEOUT, &format!("{name} logs a time that is off by {wrong:+} s"), || {
                // The signal only serves to make the server write a log line.
                machine.signal(Signal::SIGHUP);
                pass(CLOCK_POLL_INTERVAL);
                let log = machine.log();
                let mut errors = log.get(before..)?.lines().filter_map(error_of);
                errors.any(|error| (error - wrong).abs() <= CLOCK_TOLERANCE).then_some(())
            });
        }
    }

    /// Leaves the leader connected to a minimal majority, then restarts those followers and cuts them off
    /// from it too. They must remember that they follow a leader, because the leader may still serve reads
    /// based on their last acknowledgement.
    fn restart_a_voter_of_a_cut_off_leader(&mut self, leader: usize, other: usize, load: &Load) -> String {
        let cut = Link { cut: true, ..Link::default() };
        let count = self.machines.len();
        // The smallest majority stays with the leader.
        let kept: Vec<usize> =
            (0..count / 2).map(|step| (other + step) % count).filter(|n| *n != leader).collect();
        for far in (0..count).filter(|number| *number != leader && !kept.contains(number)) {
            self.network.links().set_both(leader, far, cut);
        }
        // The other servers would now elect a new leader; only the followers that still reach the leader
        // prevent it.
        pass(Duration::from_millis(900));
        for number in &kept {
            self.network.links().set_both(leader, *number, cut);
            self.end(*number, load);
            self.start(*number, load);
        }
        format!("s{leader} could reach only {kept:?}, which were then restarted and cut off too")
    }
}

/// Sleeps for the full duration, despite spurious wake-ups.
fn pass(time: Duration) {
    let end = Instant::now() + time;
    while let Some(rest) = end.checked_duration_since(Instant::now()).filter(|rest| !rest.is_zero()) {
        std::thread::park_timeout(rest);
    }
}

/// A command prefix that sets the wall clock from a file; the monotonic clock stays correct, as on real machines.
fn wrong_clock(file: &Path) -> Vec<String> {
    let library = faketime_library();
    vec![
        "env".to_owned(),
        format!("LD_PRELOAD={}", library.display()),
        format!("FAKETIME_TIMESTAMP_FILE={}", file.display()),
        "FAKETIME_CACHE_DURATION=1".to_owned(),
        "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
        "DONT_FAKE_MONOTONIC=1".to_owned(),
    ]
}

/// The number of seconds by which a fresh log line's timestamp is ahead of this process's clock.
fn error_of(line: &str) -> Option<i64> {
    let logged_at = humantime::parse_rfc3339(line.split(' ').next()?).ok()?;
    let seconds =
        |time: SystemTime| i64::try_from(time.duration_since(UNIX_EPOCH).unwrap().as_secs()).unwrap();
    Some(seconds(logged_at) - seconds(SystemTime::now()))
}

fn set_clock(file: &Path, seconds: i64) {
    let text = format!("{seconds:+}\n");
    corediscover_host::files::write_atomic(file, text.as_bytes(), 0o644).unwrap();
}
