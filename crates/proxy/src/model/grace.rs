//! Keeps a route's last instances in use while their agent restarts.
//!
//! Gossip marks an agent as failed about a second after it exits, although its services keep running. If a
//! route has no other healthy instance, trying those services is better than a certain 503. The period is
//! limited, because nobody checks them and their addresses may be reused. After it, an application's route leads to
//! the service's stable address.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::applications::is_stable_address;
use super::groups::{Groups, Services};

const PERIOD: Duration = Duration::from_secs(15);

/// The end of the grace period of each node whose agent has failed.
#[derive(Debug, Default)]
pub(crate) struct Grace {
    /// `None` before the first catalog, whose failures may be of any age.
    ends: Option<BTreeMap<String, Duration>>,
}

impl Grace {
    /// For a proxy that has just been restarted, whose first catalog has only recent failures.
    pub(crate) fn resumed() -> Self {
        Self { ends: Some(BTreeMap::new()) }
    }

    /// Marks instances in their grace period as healthy, in the groups that have no healthy instance. Returns
    /// the time at which the next period ends.
    pub(crate) fn apply(
        &mut self,
        services: &Services,
        groups: &mut Groups,
        now: Duration,
    ) -> Option<Duration> {
        let mut ends = BTreeMap::new();
        let mut usable = BTreeSet::new();
        for instance in services.values().flat_map(|all| all.iter()).filter(|one| one.only_agent_failed) {
            let end = self
                .ends
                .as_ref()
                .map_or(now, |known| known.get(&instance.node).copied().unwrap_or(now + PERIOD));
            ends.insert(instance.node.clone(), end);
            if now < end {
                usable.insert((instance.node.as_str(), instance.id.as_str()));
            }
        }
        for group in groups.values_mut().filter(|group| group.members.values().all(|member| !member.healthy))
        {
            for (id, member) in &mut group.members {
                member.healthy = usable.contains(&(id.node.as_str(), id.id.as_str()));
            }
            if group.members.values().all(|member| !member.healthy) {
                for (id, member) in &mut group.members {
                    member.healthy = is_stable_address(id, member);
                }
            }
        }
        self.ends.insert(ends).values().copied().filter(|end| now < *end).min()
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Grace};
    use crate::model::tests::{instance, services, settings};
    use crate::model::{Instance, groups};

    #[test]
    fn instance_of_a_failed_agent_is_the_last_resort_for_a_limited_time() {
        let up = || instance("a", 1);
        let ill = || Instance { healthy: false, ..up() };
        let failed = || Instance { only_agent_failed: true, ..ill() };
        let other = Instance { node: "m2".to_owned(), ..instance("b", 1) };
        let mut grace = Grace::default();
        for (second, instances, wanted, end) in [
            (0, vec![failed()], "", None),
            (1, vec![ill()], "", None),
            (2, vec![up()], "a", None),
            (10, vec![failed()], "a", Some(25)),
            (11, vec![failed(), other], "b", Some(25)),
            (24, vec![failed()], "a", Some(25)),
            (25, vec![failed()], "", None),
            (26, vec![failed()], "", None),
        ] {
            let all = services(&[("web", instances)]);
            let mut found = groups(&all, &settings()).groups;
            let next = grace.apply(&all, &mut found, Duration::from_secs(second));
            let healthy = found["web"].members.iter().filter(|(_, member)| member.healthy);
            let served: String = healthy.map(|(id, _)| id.id.as_str()).collect();
            assert_eq!((served.as_str(), next), (wanted, end.map(Duration::from_secs)), "at {second} s");
        }
    }
}
