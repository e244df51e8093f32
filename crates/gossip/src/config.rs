//! Timeouts and limits of the gossip protocol, with the reason for each value.

use std::time::Duration;

use corediscover_base::pace::MEMBERS_WITHOUT_PAUSE;

/// The period to which probes are aligned (or to its half or quarter), because the process wakes up at these
/// times for other periodic work anyway.
pub const TICK: Duration = Duration::from_millis(1024);

/// Suspicion timeouts: how long a suspect has to refute. `least` applies when enough other members confirm
/// the suspicion, `most` when none does, and `alone` when there is no other member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SuspicionTimeouts {
    /// With all confirmations.
    pub least: Duration,
    /// With no confirmation although several are possible, in which case the accuser may be at fault.
    pub most: Duration,
    /// In a cluster of two.
    pub alone: Duration,
}

/// Tunable parameters. With the defaults, every member detects a machine that lost power within 3 s: at most
/// 0.5 s until its neighbour probes it (1 s in a large cluster), 0.5 s for that probe, 1 s of suspicion, and
/// 0.3 s of gossip.
#[derive(Debug, Clone)]
pub struct Config {
    /// Interval between probes of the ring neighbour. Round-robin probes have the same interval, offset by
    /// half.
    pub probe_interval: Duration,
    /// Interval between probes of the ring neighbour in a large cluster while no member is suspected. Every
    /// eighth probe is accompanied by a round-robin probe. Wake-ups are nearly all the work of an idle agent,
    /// and this interval keeps its CPU usage below 0.05 % of a core.
    pub calm_probe_interval: Duration,
    /// The time from the last [`TICK`] until time 0 of the state machine.
    pub tick_offset: Duration,
    /// Timeout of a direct probe, after which indirect probes start. A LAN responds in 1 ms; the rest allows
    /// for scheduling delays on a busy machine.
    pub probe_timeout: Duration,
    /// Number of members asked for an indirect probe when a direct probe gets no ack (SWIM's k).
    pub indirect_probes: usize,
    /// Interval between gossip rounds while claims are queued.
    pub gossip_interval: Duration,
    /// Receivers of one gossip round. With 50 ms a change reaches 1,000 members in about 0.3 s.
    pub gossip_fanout: usize,
    /// A claim is retransmitted `retransmit_factor * log2(cluster size)` times, up to a limit. Serf uses
    /// `4 * log10(cluster size)`, which too often misses a member in clusters of fewer than ten.
    pub retransmit_factor: u32,
    /// Number of confirmations that reduce a suspicion to its minimum timeout.
    pub confirmations: u32,
    /// Number of ring neighbours that probe a suspect immediately. Larger than `confirmations`, because some
    /// may be dead too.
    pub confirming_neighbours: usize,
    /// Suspicion timeouts when neither UDP nor TCP reaches the suspect: the machine or the network is down.
    pub patience_silent: SuspicionTimeouts,
    /// Suspicion timeouts when the suspect's machine refuses the connection: the process has exited or is
    /// restarting.
    pub patience_refused: SuspicionTimeouts,
    /// Suspicion timeouts when the suspect accepts connections but does not respond: the process is stopped
    /// or starved.
    pub patience_stalled: SuspicionTimeouts,
    /// Extra time for a probe in a large cluster if its target is stalled or this process is starved. Every
    /// suspicion and refutation is gossiped to all members, which would use up the remaining CPU when many
    /// members are short of it.
    pub stall_grace: Duration,
    /// Interval between push/pull exchanges with a random member, which repair lost gossip. Longer in a
    /// large, stable cluster.
    pub sync_interval: Duration,
    /// Average interval between a member's round-trip measurements. A measurement is two small datagrams, so
    /// this adds a tenth to the cost of probing. Three times as long in a large cluster.
    pub round_trip_interval: Duration,
    /// Average interval between attempts to reconnect to a failed member, across the whole cluster.
    pub reconnect_interval: Duration,
    /// Timeout of a TCP exchange.
    pub exchange_timeout: Duration,
    /// How long a failed member is remembered (Consul's `reconnect_timeout`).
    pub failed_kept: Duration,
    /// How long a member that left is remembered (Serf's tombstone time).
    pub left_kept: Duration,
    /// How long a pruned member is remembered without being shown, so that an exchange with an outdated member does not bring it
    /// back.
    pub pruned_kept: Duration,
    /// How long a member must have been failed before another machine may take its name (Consul's dead node
    /// reclaim).
    pub name_kept: Duration,
    /// How long a member announces "leaving" before it announces "left".
    pub leaving_time: Duration,
}

impl Config {
    /// The deadline `now + pause`, aligned to a tick: at most 3 % later, or as much earlier as necessary.
    pub(crate) fn end_at_tick(&self, now: Duration, pause: Duration) -> Duration {
        let longest = pause + pause / 40;
        let Some(tick) = [TICK, TICK / 2, TICK / 4].into_iter().find(|tick| *tick <= longest) else {
            return now + pause;
        };
        let surplus = (now + longest + self.tick_offset).as_nanos() % tick.as_nanos();
        (now + longest).saturating_sub(u64::try_from(surplus).map_or(Duration::ZERO, Duration::from_nanos))
    }

    /// The push/pull interval in a stable cluster of this size. As in Serf, it grows by one `sync_interval`
    /// each time the size doubles, because an exchange carries all members. The longer interval is harmless:
    /// a member whose list lacks a live member notices that at the next ping.
    pub(crate) fn calm_sync_interval(&self, members: usize) -> Duration {
        let doublings = members.div_ceil(MEMBERS_WITHOUT_PAUSE).next_power_of_two().ilog2();
        self.sync_interval * (doublings + 1)
    }
}

const fn patience(least: u64, most: u64, alone: u64) -> SuspicionTimeouts {
    SuspicionTimeouts {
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
    fn sync_interval_grows_with_the_size_of_a_stable_cluster() {
        let config = Config::default();
        for (members, seconds) in [(1, 30), (50, 30), (64, 30), (65, 60), (300, 120), (1000, 150)] {
            assert_eq!(config.calm_sync_interval(members).as_secs(), seconds, "{members}");
        }
    }
}
