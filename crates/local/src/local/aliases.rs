//! Alias checks for services on this node. They depend only on local state, so they update immediately and
//! need no leader.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use corediscover_catalog::health::{OUTPUT_BYTES_MAX, alias_result};
use corediscover_catalog::state::{Check, Status};

use super::state::State;

/// Maximum output of an alias check: the aliased check's output plus room for its name. Without a limit, a
/// cycle of aliases would quote each other's output forever.
const ALIAS_OUTPUT_BYTES_MAX: usize = OUTPUT_BYTES_MAX + 512;
/// The output of an alias whose token may not read the failing check. As in Consul, the status of a local
/// service needs no permission.
const HIDDEN: &str = "Aliased check failing. The token of this alias check may not read its name and output.";

impl State {
    /// Updates the alias checks after a change. See [`State::update`] for `output_delay`.
    pub(super) fn follow_aliases(&mut self, output_delay: Duration, now: Duration) {
        // An alias may target a service that has an alias check itself. The iteration limit breaks cycles.
        for _ in 0..=self.aliases.len() {
            if self.aliases.is_empty() || !std::mem::take(&mut self.aliases_due) {
                return;
            }
            for (check_id, status, output) in self.alias_results() {
                self.update(&check_id, status, output, output_delay, now);
            }
        }
    }

    fn alias_results(&self) -> Vec<(String, Status, String)> {
        let mut of_services: BTreeMap<&str, Vec<&Arc<Check>>> = BTreeMap::new();
        let targets: BTreeSet<&str> = self.aliases.values().map(String::as_str).chain([""]).collect();
        for check in targets.into_iter().flat_map(|service_id| self.check_rows_of(service_id)) {
            // Skip node-level aliases, which would otherwise depend on themselves and never pass again.
            if !check.is_node_level() || !self.aliases.contains_key(&check.check_id) {
                of_services.entry(&check.service_id).or_default().push(check);
            }
        }
        // An alias reports the worst check other than itself, which is one of the two worst.
        for checks in of_services.values_mut() {
            checks.sort_by_key(|check| Reverse(check.status));
            checks.truncate(2);
        }
        let result = |(check_id, service): (&String, &String)| {
            let followed = ["", service.as_str()].into_iter().filter_map(|id| of_services.get(id)).flatten();
            let others = followed.copied().filter(|check| check.check_id != *check_id);
            let exists = service.is_empty() || self.owned.services.contains_key(service);
            let worst = others.min_by_key(|check| Reverse(check.status));
            let (status, mut output) = alias_result("", service, exists, worst);
            if exists
                && status != Status::Passing
                && worst.is_some_and(|check| !self.may_quote(check_id, check))
            {
                HIDDEN.clone_into(&mut output);
            }
            output.truncate(output.floor_char_boundary(ALIAS_OUTPUT_BYTES_MAX));
            output.shrink_to_fit();
            (check_id.clone(), status, output)
        };
        self.aliases.iter().map(result).collect()
    }
}
