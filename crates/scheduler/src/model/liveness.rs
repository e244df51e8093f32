//! The leader's timers for the machines' heartbeats.
//!
//! The timers exist only in memory, and start again in each Raft term. A lease that has lapsed, or that another
//! leader granted, is renewed only after `ScheduleCommand::Attend` is in the log. A decision to move the machine's
//! units either precedes that entry, so that the machine receives it with the lease, or has no effect.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corediscover_catalog::schedule::is_outage;

#[cfg(any(test, feature = "testing"))]
use histories::mutants::{self, Mutant};

use corediscover_catalog::schedule::rows::{Drain, Presence};
use corediscover_catalog::schedule::{FENCE, REBOOT_GRACE, SILENCE_MAX, Schedule};

/// A longer gap between two assessments means that the leader could not receive heartbeats either.
const GAP_MAX: Duration = Duration::from_secs(4);
/// After this many probes without a response, the machine may have rebooted or lost its address to another one.
/// A response then no longer shows that its units run.
const MISSES_MAX: u32 = 3;

/// The result of probing a machine that sends no heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probe {
    /// Gossip reports the agent as alive.
    AgentAlive,
    /// The machine's kernel refused a connection to the gossip port.
    PortClosed,
    Nothing,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Assessment {
    /// By node name.
    pub presence: BTreeMap<String, Presence>,
    /// The nodes whose exclusive units have stopped by now.
    pub fenced: BTreeSet<String>,
}

#[derive(Debug)]
struct Timer {
    heartbeat: Duration,
    /// The beginning of the grace period.
    sign_of_life: Duration,
    /// The time of the first heartbeat after a silence, and whether its log entry is committed.
    lease: Option<(Duration, bool)>,
    probe: Probe,
    misses: u32,
}

impl Timer {
    fn new(now: Duration) -> Self {
        Self { heartbeat: now, sign_of_life: now, lease: None, probe: Probe::Nothing, misses: 0 }
    }
}

/// All times are on one monotonic clock.
#[derive(Debug, Default)]
pub struct Liveness {
    term: u64,
    assessed: Duration,
    timers: BTreeMap<String, Timer>,
}

impl Liveness {
    /// Discards the timers of an earlier term.
    pub fn enter(&mut self, term: u64) {
        if std::mem::replace(&mut self.term, term) != term {
            self.timers.clear();
        }
    }

    /// Records a heartbeat. Returns whether the machine's lease continues without a log entry.
    pub fn heartbeat(&mut self, node: &str, now: Duration) -> bool {
        let running = self.timers.get(node).filter(|_| self.silence(node, now) < SILENCE_MAX);
        let lease = running.and_then(|timer| timer.lease).unwrap_or((now, false));
        self.timers.insert(node.to_owned(), Timer { lease: Some(lease), ..Timer::new(now) });
        lease.1
    }

    /// Records that the log entry for the heartbeat at this time is committed.
    pub fn confirm(&mut self, node: &str, heartbeat: Duration) {
        if let Some((since, is_logged)) = self.timers.get_mut(node).and_then(|timer| timer.lease.as_mut()) {
            *is_logged |= *since <= heartbeat;
        }
    }

    pub fn silence(&self, node: &str, now: Duration) -> Duration {
        self.timers.get(node).map_or(Duration::ZERO, |timer| now.saturating_sub(timer.heartbeat))
    }

    pub fn probed(&mut self, node: &str, probe: Probe) {
        let Some(timer) = self.timers.get_mut(node) else { return };
        timer.probe = if timer.misses >= MISSES_MAX { Probe::Nothing } else { probe };
        timer.misses = if timer.probe == Probe::Nothing { timer.misses.saturating_add(1) } else { 0 };
    }

    /// Classifies all machines. `rebooting` is the holder of the reboot lock.
    pub fn assess(&mut self, table: &Schedule, rebooting: Option<&str>, now: Duration) -> Assessment {
        if now.saturating_sub(std::mem::replace(&mut self.assessed, now)) > GAP_MAX {
            self.timers.clear();
        }
        self.timers.retain(|node, _| table.machines.contains_key(node));
        for node in table.machines.keys() {
            self.timers.entry(node.clone()).or_insert_with(|| Timer::new(now));
        }
        let is_outage = is_outage(table, |node, _| self.silence(node, now) >= SILENCE_MAX);
        let fence = FENCE;
        #[cfg(any(test, feature = "testing"))]
        let fence = if mutants::is(Mutant::FenceSkipped) { SILENCE_MAX } else { fence };
        let mut assessment = Assessment::default();
        for (node, timer) in &mut self.timers {
            let machine = &table.machines[node];
            let silence = now.saturating_sub(timer.heartbeat);
            // Draining a silent machine is how an operator declares it lost.
            let is_expected = machine.drain == Drain::Off;
            let is_rebooting = is_expected && rebooting == Some(node) && silence < REBOOT_GRACE;
            if is_expected && silence >= SILENCE_MAX && (is_outage || timer.probe != Probe::Nothing) {
                timer.sign_of_life = now;
            }
            let presence = match timer.probe {
                _ if silence < SILENCE_MAX || machine.presence == Presence::Dead => machine.presence,
                _ if is_rebooting => Presence::Rebooting,
                _ if now.saturating_sub(timer.sign_of_life) >= table.grace() => Presence::Dead,
                Probe::AgentAlive => Presence::ExecutorStopped,
                Probe::PortClosed => Presence::AgentStopped,
                Probe::Nothing => Presence::Unreachable,
            };
            let has_stopped = matches!(presence, Presence::ExecutorStopped | Presence::AgentStopped);
            if silence >= fence && (presence == Presence::Dead || (has_stopped && !is_outage)) {
                assessment.fenced.insert(node.clone());
            }
            assessment.presence.insert(node.clone(), presence);
        }
        assessment
    }
}
