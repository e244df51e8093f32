//! The DNS settings (`dns_config`).

use std::collections::BTreeMap;
use std::time::Duration;

/// Hard limit on the records in a UDP answer without EDNS, regardless of the settings (as in Consul).
pub(super) const UDP_ANSWERS_MAX: usize = 8;

/// Timers of the zone's SOA record (`dns_config.soa`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SoaPolicy {
    /// Interval at which secondary servers check for changes.
    pub refresh: Duration,
    /// Interval at which secondary servers retry after a failed refresh.
    pub retry: Duration,
    /// Time without contact after which secondary servers stop answering for the zone.
    pub expire: Duration,
    /// How long a negative answer may be cached. Also the TTL of the SOA record.
    pub min_ttl: Duration,
}

impl Default for SoaPolicy {
    fn default() -> Self {
        Self {
            refresh: Duration::from_hours(1),
            retry: Duration::from_mins(10),
            expire: Duration::from_hours(24),
            min_ttl: Duration::ZERO,
        }
    }
}

/// The DNS settings. The defaults are Consul's.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "these are independent `dns_config` options")]
pub struct Policy {
    /// TTL of node records.
    pub node_ttl: Duration,
    /// TTL by service name. A `*` at the end matches any suffix; the longest match is used.
    pub service_ttl: BTreeMap<String, Duration>,
    /// The zone's SOA.
    pub soa: SoaPolicy,
    /// Omit instances whose status is warning.
    pub only_passing: bool,
    /// Set the TC flag if answers were left out.
    pub enable_truncate: bool,
    /// Maximum number of answers over UDP to a client without EDNS.
    pub udp_answer_limit: usize,
    /// Maximum number of A, AAAA and CNAME answers over any transport; 0 means no limit.
    pub a_record_limit: usize,
    /// Add node metadata as additional TXT records.
    pub node_meta_txt: bool,
    /// Do not compress names.
    pub disable_compression: bool,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            node_ttl: Duration::ZERO,
            service_ttl: BTreeMap::new(),
            soa: SoaPolicy::default(),
            only_passing: false,
            enable_truncate: false,
            udp_answer_limit: 3,
            a_record_limit: 0,
            node_meta_txt: true,
            disable_compression: false,
        }
    }
}

impl Policy {
    /// TTL of a service's records, in seconds.
    pub(super) fn ttl_of_service(&self, service: &str) -> u32 {
        let exact = self.service_ttl.iter().find(|(name, _)| name.eq_ignore_ascii_case(service));
        let ttl = exact.map(|(_, ttl)| *ttl).or_else(|| {
            let prefixes =
                self.service_ttl.iter().filter_map(|(name, ttl)| Some((name.strip_suffix('*')?, ttl)));
            prefixes
                .filter(|(prefix, _)| {
                    service.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
                })
                .max_by_key(|(prefix, _)| prefix.len())
                .map(|(_, ttl)| *ttl)
        });
        seconds(ttl.unwrap_or_default())
    }
}

/// Converts a duration to a TTL in seconds.
pub(super) fn seconds(duration: Duration) -> u32 {
    u32::try_from(duration.as_secs()).unwrap_or(u32::MAX)
}
