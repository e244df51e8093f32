//! Holds a unit back until the machine has its attachments and images, together with the units that depend on it.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_base::unit_file::{UnitOption, resolve_specifiers, words};
use corediscover_catalog::schedule::detail::with_log;
use corediscover_catalog::schedule::messages::{Assignment, Health, UnitState};

use super::{Entry, Executor, Inputs};

pub(crate) const FETCHING: &str = "its attached files are being fetched";
pub(crate) const ATTACHMENTS_FAILED: &str = "its attached files cannot be installed";

/// The reason why the machine lacks the attachments of an assigned version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// Contains the error of the last attempt, if any.
    Fetching(String),
    Failed(String),
}

/// The relations that systemd honours only if both units are installed and start together.
#[derive(Debug, Clone)]
pub(super) struct Dependencies {
    required: Vec<String>,
    after: Vec<String>,
    before: Vec<String>,
}

impl Dependencies {
    pub(super) fn of(name: &str, options: &[UnitOption]) -> Self {
        let named = |keys: &[&str]| -> Vec<String> {
            let found = options.iter().filter(|option| keys.contains(&option.key.as_str()));
            found.flat_map(|option| words(&resolve_specifiers(name, &option.value))).collect()
        };
        let mut required = named(&["Unit", "Service"]);
        if required.is_empty()
            && let Some((stem, "timer" | "socket" | "path")) = name.rsplit_once('.')
        {
            required = vec![format!("{stem}.service"), format!("{stem}@.service")];
        }
        required.extend(named(&["BindsTo", "Requires", "Requisite"]));
        Self { required, after: named(&["After", "Wants"]), before: named(&["Before"]) }
    }
}

impl Entry {
    /// Whether the installed version may stay as it is while the attachments of `next` are missing.
    pub(super) fn may_stay_until(&self, next: &Assignment) -> bool {
        let current = &self.installed.assignment;
        self.stage.is_none()
            && current.desired <= next.desired
            && (!self.rules.exclusive || current.token == next.token)
            && !self.becomes_exclusive(next)
    }
}

impl Executor {
    /// Sets the accepted assignments whose attachments are missing in the next step.
    pub(crate) fn set_shortages(&mut self, shortages: BTreeMap<String, Shortage>) {
        self.shortages = shortages;
    }

    /// Whether the last step needed the unit's missing attachments. A held unit does not need those of the next version.
    pub(crate) fn needs_attachments(&self, name: &str) -> bool {
        self.shortages.contains_key(name)
    }

    /// The digests of the installed versions' attachments, by unit name.
    pub(crate) fn attachments(&self) -> BTreeMap<String, String> {
        let entries = self.entries.iter();
        entries.filter_map(|(name, entry)| Some((name.clone(), entry.rules.attachments.clone()?))).collect()
    }

    /// Returns the units that may not start yet, and records which other unit each of them waits for.
    pub(super) fn hold_back(&mut self) -> BTreeSet<String> {
        let is_started = |name: &str| self.entries.get(name).is_some_and(|entry| entry.installed.started);
        let files = self.shortages.iter().filter(|(name, _)| !is_started(name));
        let files = files.map(|(name, shortage)| (name.clone(), matches!(shortage, Shortage::Failed(_))));
        let images = self
            .entries
            .iter()
            .filter_map(|(name, entry)| Some((name.clone(), entry.preparation.as_ref()?.failure.is_some())));
        // A unit whose files have just arrived starts in the next step.
        let arrived = self.entries.iter().filter(|(_, entry)| {
            entry.is_changing && !entry.installed.started && entry.rules.attachments.is_some()
        });
        let mut queue: Vec<(String, bool)> =
            files.chain(images).chain(arrived.map(|(name, _)| (name.clone(), false))).collect();
        let mut held: BTreeSet<String> = queue.iter().map(|(name, _)| name.clone()).collect();
        self.entries.values_mut().for_each(|entry| entry.waits_for = None);
        while let Some((other, has_failed)) = queue.pop() {
            let later = self.entries.get(&other).map_or_default(|entry| entry.dependencies.before.clone());
            for (name, entry) in self.entries.iter_mut().filter(|(_, entry)| !entry.installed.started) {
                // As in systemd, a unit that is only ordered after a failed one still starts.
                let is_ordered = entry.dependencies.after.contains(&other) || later.contains(name);
                let must_wait = entry.dependencies.required.contains(&other) || (is_ordered && !has_failed);
                if must_wait && held.insert(name.clone()) {
                    entry.waits_for = Some(other.clone());
                    queue.push((name.clone(), has_failed));
                }
            }
        }
        held
    }

    pub(super) fn report_shortages(&self, inputs: &Inputs<'_>, states: &mut BTreeMap<String, UnitState>) {
        for (name, assignment) in inputs.assignments.into_iter().flatten() {
            let Some(shortage) = self.shortages.get(name) else { continue };
            let state = states.entry(name.clone()).or_default();
            (state.health, state.detail) = match shortage {
                Shortage::Fetching(error) => (Health::Pending, with_log(FETCHING, error)),
                Shortage::Failed(error) => (Health::Failed, with_log(ATTACHMENTS_FAILED, error)),
            };
            // With the new version's number, commands would take the running old version for a finished update.
            if state.health == Health::Failed || !self.entries.contains_key(name) {
                (state.token, state.version, state.restarts) =
                    (assignment.token, assignment.unit.version, assignment.restarts);
            }
        }
    }
}
