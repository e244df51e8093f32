//! Times and limits of the protocol, each with its reason.

use std::time::Duration;

use crate::pace::MEMBERS_WITHOUT_PAUSE;

/// Probes begin at multiples of this time, or of its half or quarter, at which the process wakes up for its other periodic work too.
pub const TICK: Duration = Duration::from_millis(1024);

/// How long a suspect has to refute: `least` when enough other members confirm the suspicion, `most` when none does, `alone`
/// when there is no other member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Patience {
    /// With all confirmations.
    pub least: Duration,
    /// With none of several possible: the fault may then be at the member that suspects it.
    pub most: Duration,
    /// In a cluster of two.
    pub alone: Duration,
}

/// All that can be tuned. The defaults find a machine that lost its power within 3 s on every other machine:
/// at most 0.5 s until its neighbour probes it (1 s in a large cluster), 0.5 s for that probe, 1 s of suspicion, 0.3 s of gossip.
#[derive(Debug, Clone)]
pub struct Config {
    /// How often the ring neighbour is probed. Another member is probed as often, half an interval later.
    pub probe_interval: Duration,
    /// How often the ring neighbour is probed in a large cluster while nobody is suspected; another member every eighth time.
    /// Waking up is nearly all that an idle agent does, and this keeps it below 0.05 % of a core.
    pub calm_probe_interval: Duration,
    /// How long before time 0 the last [`TICK`] was.
    pub tick_offset: Duration,
    /// How long a direct answer may take before other members are asked to probe. A LAN answers in 1 ms; the rest allows for
    /// scheduling delays on a busy machine.
    pub probe_timeout: Duration,
    /// How many other members probe when a direct probe has no answer (SWIM's k).
    pub indirect_probes: usize,
    /// Pause between two gossip rounds while claims wait to be sent.
    pub gossip_interval: Duration,
    /// Receivers of one gossip round. With 50 ms a change reaches 1,000 members in about 0.3 s.
    pub gossip_fanout: usize,
    /// A claim is sent this many times the binary logarithm of the cluster's size, up to a limit. Serf takes four times the
    /// decimal one, which in clusters of less than ten too often misses a member.
    pub retransmit_factor: u32,
    /// Confirmations after which a suspicion has its shortest time.
    pub confirmations: u32,
    /// Ring neighbours that probe a suspect at once. More than the confirmations needed, because some may be dead too.
    pub confirming_neighbours: usize,
    /// For a suspect that neither UDP nor TCP reaches: the machine or the network is down.
    pub patience_silent: Patience,
    /// For a suspect whose machine refuses the connection: the process has ended, or is being restarted.
    pub patience_refused: Patience,
    /// For a suspect that accepts connections but does not answer: the process exists, but is stopped or starved.
    pub patience_stalled: Patience,
    /// How much longer a probe lasts in a large cluster if its target is stalled, or this process is starved. A suspicion is
    /// gossip for all members, and so is its refutation: where many are short of processor time, that would take the rest of it.
    pub stall_grace: Duration,
    /// Between two full exchanges of state with a random member, which repair what gossip lost. Longer in a large cluster that is
    /// calm.
    pub sync_interval: Duration,
    /// Between two measurements of a round trip by one member (on average). A measurement is two small datagrams, so this
    /// adds a tenth to what probing costs. Three times as long in a large cluster.
    pub round_trip_interval: Duration,
    /// Between two attempts of the whole cluster (on average) to reach a failed member again.
    pub reconnect_interval: Duration,
    /// Longest time that an exchange over TCP may take.
    pub exchange_timeout: Duration,
    /// How long a failed member is remembered (Consul's `reconnect_timeout`).
    pub failed_kept: Duration,
    /// How long a member that left is remembered (Serf's tombstone time).
    pub left_kept: Duration,
    /// How long a pruned member is remembered without being shown, so that an exchange with an outdated member does not bring it
    /// back.
    pub pruned_kept: Duration,
    /// How long a name must have been failed before another machine may take it (Consul's dead node reclaim).
    pub name_kept: Duration,
    /// How long a member announces "leaving" before it announces "left".
    pub leaving_time: Duration,
}

impl Config {
    /// The end of a pause that begins at `now`, moved to a tick: at most 3 % later, and as much earlier as it takes.
    pub(super) fn end_at_tick(&self, now: Duration, pause: Duration) -> Duration {
        let longest = pause + pause / 40;
        let Some(tick) = [TICK, TICK / 2, TICK / 4].into_iter().find(|tick| *tick <= longest) else {
            return now + pause;
        };
        let surplus = (now + longest + self.tick_offset).as_nanos() % tick.as_nanos();
        (now + longest).saturating_sub(u64::try_from(surplus).map_or(Duration::ZERO, Duration::from_nanos))
    }

    /// The time between two full exchanges in a cluster of this size while nothing changes: as in Serf, one more interval for each
    /// doubling. An exchange carries all members, and who lacks one of the living notices that at the next ping.
    pub(super) fn calm_sync_interval(&self, members: usize) -> Duration {
        let doublings = members.div_ceil(MEMBERS_WITHOUT_PAUSE).next_power_of_two().ilog2();
        self.sync_interval * (doublings + 1)
    }
}

const fn patience(least: u64, most: u64, alone: u64) -> Patience {
    Patience {
        least: Duration::from_millis(least),
        most: Duration::from_millis(most),
        alone: Duration::from_millis(alone),
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            probe_interval: Duration::from_millis(500),
            calm_probe_interval: Duration::from_secs(1),
            tick_offset: Duration::ZERO,
            probe_timeout: Duration::from_millis(200),
            indirect_probes: 3,
            gossip_interval: Duration::from_millis(50),
            gossip_fanout: 3,
            retransmit_factor: 3,
            confirmations: 2,
            confirming_neighbours: 8,
            patience_silent: patience(1000, 4000, 1200),
            patience_refused: patience(500, 2000, 700),
            patience_stalled: patience(5000, 12000, 6000),
            stall_grace: Duration::from_secs(4),
            sync_interval: Duration::from_secs(30),
            round_trip_interval: Duration::from_secs(3),
            reconnect_interval: Duration::from_secs(5),
            exchange_timeout: Duration::from_secs(5),
            failed_kept: Duration::from_hours(72),
            left_kept: Duration::from_hours(24),
            pruned_kept: Duration::from_mins(10),
            name_kept: Duration::from_secs(30),
            leaving_time: Duration::from_millis(150),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Config;

    #[test]
    fn a_calm_large_cluster_exchanges_all_members_less_often() {
        let config = Config::default();
        for (members, seconds) in [(1, 30), (50, 30), (64, 30), (65, 60), (300, 120), (1000, 150)] {
            assert_eq!(config.calm_sync_interval(members).as_secs(), seconds, "{members}");
        }
    }
}
