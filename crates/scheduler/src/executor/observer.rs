//! Caches systemd's state of the units, because `systemctl show` costs about a millisecond for each of them.
//!
//! systemd keeps a symlink with the invocation id of each running service, which reveals a start or an exit without
//! any request. The links are not a stable interface and cover only services, so a periodic listing finds the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::Instant;

use super::systemd;
use crate::model::executor::Observed;

pub(super) const INVOCATIONS: &str = "/run/systemd/units";
const LISTING_INTERVAL: Duration = Duration::from_secs(10);
/// The interval with a systemd that has no invocation links.
const SHORT_LISTING_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Observer {
    states: BTreeMap<String, Observed>,
    /// The targets of the links, which were read before the states.
    invocations: BTreeMap<String, PathBuf>,
    next_listing: Option<Instant>,
}

impl Observer {
    /// Returns the states of `names`. Those of `changing` never come from the cache.
    pub(super) async fn observe(
        &mut self,
        names: &[String],
        changing: &BTreeSet<String>,
    ) -> anyhow::Result<BTreeMap<String, Observed>> {
        let directory = Path::new(INVOCATIONS);
        let invocations: BTreeMap<String, PathBuf> = names
            .iter()
            .filter_map(|name| {
                Some((name.clone(), directory.join(format!("invocation:{name}")).read_link().ok()?))
            })
            .collect();
        self.states.retain(|name, state| {
            let is_settled = state.is_down() || (state.active == "active" && !state.has_job);
            is_settled
                && names.contains(name)
                && !changing.contains(name)
                && invocations.get(name) == self.invocations.get(name)
        });
        self.invocations = invocations;
        if self.next_listing.is_none_or(|time| Instant::now() >= time) {
            let cached: Vec<String> = self.states.keys().cloned().collect();
            match systemd::list(&cached).await {
                Ok(listing) => remove_outdated(&mut self.states, &listing),
                // The request below reports the error if it persists.
                Err(_) => self.states.clear(),
            }
            let interval = if directory.exists() { LISTING_INTERVAL } else { SHORT_LISTING_INTERVAL };
            self.next_listing = Some(Instant::now() + interval);
        }
        let unknown: Vec<String> =
            names.iter().filter(|name| !self.states.contains_key(*name)).cloned().collect();
        self.states.extend(systemd::observe(&unknown).await?);
        Ok(self.states.clone())
    }
}

/// Removes the states that differ from the output of `systemctl list-units`, which omits inactive units.
fn remove_outdated(states: &mut BTreeMap<String, Observed>, listing: &str) {
    let mut listed = BTreeMap::new();
    for line in listing.lines() {
        // Some releases put a mark before the name of a failed unit.
        let words: Vec<&str> = line.split_whitespace().skip_while(|word| !word.contains('.')).collect();
        if let [name, load, active, sub, ..] = words[..] {
            listed.insert(name, [load, active, sub]);
        }
    }
    states.retain(|name, state| match listed.get(name.as_str()) {
        Some(columns) => *columns == [state.load.as_str(), state.active.as_str(), state.sub.as_str()],
        None => state.active == "inactive",
    });
}

#[cfg(test)]
mod tests {
    use super::{BTreeMap, Observed, remove_outdated};

    #[test]
    fn listing_invalidates_only_the_units_that_have_changed() {
        let mut states = BTreeMap::new();
        for (name, active, sub) in [
            ("failed.service", "active", "running"),
            ("idle.service", "inactive", "dead"),
            ("same.service", "active", "running"),
            ("started.timer", "inactive", "dead"),
            ("stopped.timer", "active", "waiting"),
        ] {
            let state = Observed {
                load: "loaded".into(),
                active: active.into(),
                sub: sub.into(),
                ..Observed::default()
            };
            states.insert(name.to_owned(), state);
        }
        let listing = "* failed.service loaded failed failed A\nsame.service loaded active running B\n\
            started.timer loaded active waiting C\n";
        remove_outdated(&mut states, listing);
        assert_eq!(states.into_keys().collect::<Vec<_>>(), ["idle.service", "same.service"]);
    }
}
