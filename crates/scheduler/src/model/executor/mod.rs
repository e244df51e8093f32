//! Decides what one machine does with its assignments.
//!
//! A running unit is replaced or removed in three stages: its services are withdrawn from DNS and proxies, it is
//! stopped, and its services are deregistered. The last stage keeps the old version's check results from counting
//! for the new one.

mod containers;
mod fence;
mod health;
mod preparation;
mod pulls;
mod runs;
mod scheduled;
#[cfg(test)]
mod scheduled_tests;
mod supplies;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corediscover_base::unit_file::{hash, resolve_specifiers, unit_options, words};
use corediscover_base::unit_name::is_template;
use corediscover_catalog::schedule::application::is_same_version;
pub use corediscover_catalog::schedule::images::{Image, detaches, images};
use corediscover_catalog::schedule::inventory::FailedPull;
use corediscover_catalog::schedule::messages::Assignment;
use corediscover_catalog::schedule::requirements::Requirements;
use corediscover_catalog::schedule::rows::Phase;
use corediscover_catalog::schedule::services::{LocalService, ServiceMatcher};
use corediscover_catalog::schedule::validation::{check_name, is_yes};
#[cfg(any(test, feature = "testing"))]
use histories::mutants::{self, Mutant};
use serde::{Deserialize, Serialize};

use self::containers::{Lasting, Reading};
pub use self::fence::Fence;
pub use self::health::CLEAN_EXITS;
pub(crate) use self::preparation::Availability;
use self::preparation::Preparation;
pub use self::pulls::ImageRequest;
use self::pulls::Pull;
use self::runs::Runs;
use self::scheduled::Job;
use self::supplies::Dependencies;
pub(crate) use self::supplies::{ATTACHMENTS_FAILED, FETCHING, Shortage};
use super::writers::Writer;

/// The time for proxies to notice a withdrawn service and to finish short requests.
const WITHDRAWAL: Duration = Duration::from_secs(2);
/// How long the registrator may take to deregister the services of a stopped unit.
const DEREGISTRATION_MAX: Duration = Duration::from_secs(10);
/// The delay before a start that systemd rejected is repeated. A required unit may have arrived by then.
const START_RETRY: Duration = Duration::from_secs(5);

/// systemd's properties of a unit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observed {
    pub load: String,
    pub active: String,
    pub sub: String,
    pub result: String,
    pub has_job: bool,
    /// A value that changes whenever the unit becomes active.
    pub activation: String,
}

impl Observed {
    fn has_failed(&self) -> bool {
        self.active == "failed" || self.sub.starts_with("auto-restart")
    }

    pub fn is_down(&self) -> bool {
        !self.has_job && ["inactive", "failed"].contains(&self.active.as_str())
    }
}

/// The inputs of one step.
pub struct Inputs<'a> {
    pub now: Duration,
    /// By unit name; `None` until the leader has responded.
    pub assignments: Option<&'a BTreeMap<String, Assignment>>,
    /// The assignments that the machine refuses, with the reasons.
    pub refusals: &'a BTreeMap<String, String>,
    pub has_lease: bool,
    /// The state of [`Executor::units_to_observe`].
    pub systemd: &'a BTreeMap<String, Observed>,
    /// `None` if the agent does not respond.
    pub services: Option<&'a [LocalService]>,
}

/// The effects of one step, besides the changes to [`Executor::installed`].
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Actions {
    pub stop: BTreeSet<String>,
    /// The units in `stop` whose lease has expired.
    pub expired: BTreeSet<String>,
    pub start: BTreeSet<String>,
    /// The exclusive units that may run.
    pub leased: BTreeSet<String>,
    /// The ids of the services that must be in maintenance mode.
    pub withdrawn: BTreeSet<String>,
}

/// The record of a unit on this machine, which survives a restart of the executor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Installed {
    pub assignment: Assignment,
    /// Whether the executor has started the unit. As in fleet, restarting a unit that exits is left to systemd.
    pub started: bool,
    /// Whether the unit has neither stayed active nor failed since its start. systemd unloads an inactive unit, so
    /// it cannot distinguish a skipped service from one that was stopped later.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_first_attempt: bool,
}

#[derive(Debug, Clone, Copy)]
enum Stage {
    Withdrawn(Duration),
    Stopping,
    Stopped(Duration),
}

#[derive(Debug, Clone)]
struct Entry {
    installed: Installed,
    rules: Requirements,
    matcher: ServiceMatcher,
    hash: String,
    /// Whether the unit is inactive after a successful run.
    may_finish: bool,
    /// The units together with which systemd stops this one.
    bound_to: Vec<String>,
    stage: Option<Stage>,
    /// Whether the main command exits as soon as it has started its container.
    detaches: bool,
    runs: Runs,
    /// The pull for the next version.
    pull: Option<Pull>,
    /// The images that this version may still be pulling.
    awaited: Option<ImageRequest>,
    /// The unfinished or failed check of the images, for which the first start waits.
    preparation: Option<Preparation>,
    /// The result with which that check has ended.
    availability: Option<Availability>,
    dependencies: Dependencies,
    lasting: Option<Lasting>,
    job: Option<Job>,
    reading: Reading,
    writer: Writer,
    /// A dependency that lacks its attachments or images, or the unit that still writes to this one's data.
    waits_for: Option<String>,
    start_error: Option<(String, Duration)>,
    /// Whether the last step changed the unit, so that the observed state is outdated.
    is_changing: bool,
    /// Whether the result of the last start job is still unknown.
    is_starting: bool,
}

impl Entry {
    fn new(installed: Installed) -> Self {
        let (name, text) = (&installed.assignment.unit.name, &installed.assignment.unit.text);
        let options = unit_options(text);
        let last = |key| options.iter().rfind(|option| option.key == key).map_or("", |option| &option.value);
        let bindings =
            options.iter().filter(|option| ["BindsTo", "Requires", "PartOf"].contains(&option.key.as_str()));
        Self {
            rules: Requirements::read(name, text).unwrap_or_default(),
            matcher: ServiceMatcher::of(name, text),
            hash: hash(text),
            may_finish: last("Type") == "oneshot" && !is_yes(last("RemainAfterExit")),
            bound_to: bindings.flat_map(|option| words(&resolve_specifiers(name, &option.value))).collect(),
            stage: None,
            detaches: detaches(name, &options),
            runs: Runs::default(),
            pull: None,
            awaited: None,
            preparation: None,
            availability: installed.started.then_some(Availability::Unknown),
            dependencies: Dependencies::of(name, &options),
            lasting: Lasting::of(name, text),
            job: Job::of(name, text),
            reading: Reading::default(),
            writer: Writer::of(name, text),
            waits_for: None,
            start_error: None,
            is_changing: true,
            is_starting: false,
            installed,
        }
    }

    /// Whether the unit has to stop before `next` applies.
    fn must_stop_for(&self, next: &Assignment) -> bool {
        let current = &self.installed.assignment;
        !is_same_version(&next.unit.name, &current.unit.text, &next.unit.text)
            || current.restarts != next.restarts
            || current.desired > next.desired
            || ((self.rules.exclusive || self.is_restart_due()) && current.token != next.token)
    }

    /// Applies an assignment for which the unit need not stop. It may have other rules for the replica.
    fn continue_with(&mut self, next: &Assignment) {
        let (name, text) = (&next.unit.name, &next.unit.text);
        if self.installed.assignment.unit.text != *text {
            self.rules = Requirements::read(name, text).unwrap_or_default();
            (self.hash, self.writer) = (hash(text), Writer::of(name, text));
        }
        self.installed.assignment = next.clone();
    }

    /// Advances the stages of stopping. Returns whether the last one is over.
    fn wind_down(
        &mut self,
        name: &str,
        observed: &Observed,
        inputs: &Inputs<'_>,
        actions: &mut Actions,
    ) -> bool {
        let owned = inputs.services.unwrap_or_default().iter().filter(|service| self.matcher.owns(service));
        let ids: Vec<String> = owned.map(|service| service.id.clone()).collect();
        let has_waited = |since, time| ids.is_empty() || inputs.now >= since + time;
        let stage = match self.stage.unwrap_or(Stage::Withdrawn(inputs.now)) {
            stage @ Stage::Stopped(_) if observed.is_down() => stage,
            _ if observed.is_down() => Stage::Stopped(inputs.now),
            stage @ Stage::Withdrawn(since) if !has_waited(since, WITHDRAWAL) => stage,
            Stage::Stopping if observed.active == "deactivating" => Stage::Stopping,
            _ => {
                actions.stop.insert(name.to_owned());
                Stage::Stopping
            }
        };
        self.stage = Some(stage);
        self.installed.started = false;
        let is_over = matches!(stage, Stage::Stopped(since) if has_waited(since, DEREGISTRATION_MAX));
        actions.withdrawn.extend(ids);
        is_over
    }
}

#[derive(Debug, Clone, Default)]
pub struct Executor {
    entries: BTreeMap<String, Entry>,
    shortages: BTreeMap<String, Shortage>,
    /// Whether images are checked before a first start.
    prepares: bool,
    /// The units that may have run since they were assigned to this machine.
    have_run: BTreeSet<String>,
    /// Each with the last time at which its unit was assigned to this machine.
    failed_pulls: BTreeMap<String, (FailedPull, Duration)>,
}

impl Executor {
    /// Continues after a restart of the executor, during which systemd has stopped the exclusive units.
    pub fn resume(records: Vec<Installed>) -> Self {
        let entry = |installed: Installed| {
            let mut entry = Entry::new(installed);
            entry.installed.started &= !entry.rules.exclusive;
            (entry.installed.assignment.unit.name.clone(), entry)
        };
        let entries: BTreeMap<String, Entry> = records.into_iter().map(entry).collect();
        Self { have_run: entries.keys().cloned().collect(), entries, ..Self::default() }
    }

    /// The units whose files must exist.
    pub fn installed(&self) -> impl Iterator<Item = &Installed> {
        self.entries.values().map(|entry| &entry.installed)
    }

    /// The installed units, and the requirements of those that are starting.
    pub fn units_to_observe(&self) -> BTreeSet<String> {
        let required =
            self.entries.values().filter(|entry| entry.is_starting).flat_map(|entry| &entry.bound_to);
        required
            .filter(|name| check_name(name).is_ok() && !is_template(name))
            .chain(self.entries.keys())
            .cloned()
            .collect()
    }

    /// The units on which the next step may act, so that it needs their current state instead of a cached one.
    pub fn changing_units(
        &self,
        assignments: Option<&BTreeMap<String, Assignment>>,
        has_lease: bool,
    ) -> BTreeSet<String> {
        let (mut names, is_busy) = (self.units_to_observe(), self.is_busy());
        names.retain(|name| {
            let Some(entry) = self.entries.get(name) else { return true };
            let current = &entry.installed.assignment;
            // A change to one unit can affect any other through systemd's dependencies.
            is_busy
                || entry.is_starting
                || entry.runs.is_on_probation()
                || entry.job.as_ref().is_some_and(|job| job.has_failed)
                || (entry.rules.exclusive && !has_lease)
                || (current.desired == Phase::Launched && !entry.installed.started)
                || assignments.is_some_and(|all| all.get(name) != Some(current))
        });
        names
    }

    /// Whether the next step is likely to make progress soon.
    pub fn is_busy(&self) -> bool {
        self.entries.values().any(|entry| entry.is_changing || entry.stage.is_some())
    }

    /// The time after which a step makes progress without any event, if there is one.
    pub fn time_to_progress(&self, now: Duration) -> Option<Duration> {
        let due = |entry: &Entry| match entry.stage {
            _ if entry.is_changing => Some(now),
            Some(Stage::Withdrawn(since)) => Some(since + WITHDRAWAL),
            _ => entry.runs.end_of_probation(),
        };
        self.entries.values().filter_map(due).filter_map(|time| time.checked_sub(now)).min()
    }

    /// Records that systemd rejected the start of a unit.
    pub fn start_failed(&mut self, name: &str, error: String, now: Duration) {
        if let Some(entry) = self.entries.get_mut(name) {
            (entry.installed.started, entry.start_error) = (false, Some((error, now)));
        }
    }

    pub fn step(&mut self, inputs: &Inputs<'_>) -> Actions {
        let mut actions = Actions::default();
        let has_lease = inputs.has_lease;
        #[cfg(any(test, feature = "testing"))]
        let has_lease = has_lease || mutants::is(Mutant::LeaseIgnored);
        self.entries.retain(|name, entry| {
            let Some(observed) = inputs.systemd.get(name) else { return true };
            entry.observe(observed, inputs);
            let pull = entry.pull.take();
            if entry.rules.exclusive && !has_lease {
                entry.installed.started = false;
                if !observed.is_down() {
                    actions.stop.insert(name.clone());
                    actions.expired.insert(name.clone());
                }
                return true;
            }
            actions.leased.extend(entry.rules.exclusive.then(|| name.clone()));
            let Some(assignments) = inputs.assignments else { return true };
            let mut next = assignments.get(name).cloned();
            if let Some(next) = &mut next {
                let (current, is_refused) = (&entry.installed.assignment, inputs.refusals.contains_key(name));
                // A forged version must not take down the genuine one.
                // A held version may keep running, but never starts again.
                if is_refused || (next.held && entry.installed.started) {
                    (next.unit, next.restarts) = (current.unit.clone(), current.restarts);
                    self.shortages.remove(name);
                }
                if entry.stage.is_none() && !entry.must_stop_for(next) {
                    // Rules with a new login apply once the machine has it.
                    if self.shortages.contains_key(name) {
                        next.unit = entry.installed.assignment.unit.clone();
                    }
                    entry.continue_with(next);
                    return true;
                }
                // The pull comes second, because it may need an attached login.
                let must_wait = if self.shortages.contains_key(name) {
                    entry.may_stay_until(next)
                } else {
                    entry.pull = entry.pull_before(next, observed, pull);
                    entry.pull.is_some()
                };
                if must_wait
                    || (!self.shortages.contains_key(name)
                        && entry.finishes_run_before(next, observed, &mut actions))
                {
                    return true;
                }
            }
            if entry.wind_down(name, observed, inputs, &mut actions) {
                let Some(assignment) = next.filter(|_| !self.shortages.contains_key(name)) else {
                    return false;
                };
                *entry = Entry::new(Installed { assignment, ..Installed::default() });
            }
            true
        });
        for (name, assignment) in
            inputs.assignments.into_iter().flatten().filter(|(name, _)| !inputs.refusals.contains_key(*name))
        {
            // Once systemd has a unit, a timer or a dependency could start it without its files.
            if self.shortages.contains_key(name) {
                continue;
            }
            let install = || Entry::new(Installed { assignment: assignment.clone(), ..Installed::default() });
            self.entries.entry(name.clone()).or_insert_with(install);
        }
        self.update_preparations(inputs);
        self.start_units(inputs, &mut actions);
        actions
    }

    /// A unit starts at least one step after its installation, so that it is on record before it runs.
    fn start_units(&mut self, inputs: &Inputs<'_>, actions: &mut Actions) {
        let mut held_back = self.hold_back();
        for (name, other) in self.blocked_writers() {
            self.entries.entry(name.clone()).and_modify(|entry| entry.waits_for = Some(other));
            held_back.insert(name);
        }
        let stopping: Vec<_> = self.entries.iter().filter(|(_, entry)| entry.stage.is_some()).collect();
        let may_start = |(name, entry): &(&String, &Entry)| {
            let blocks = |(other, theirs): &(&String, &Entry)| {
                other == name
                    || entry.rules.conflicts_with(other)
                    || theirs.rules.conflicts_with(name)
                    || entry.rules.takes_place_of(other)
                    || entry.bound_to.contains(other)
            };
            inputs.assignments.is_some()
                && entry.installed.assignment.desired == Phase::Launched
                && !entry.is_changing
                && entry.job.as_ref().is_none_or(|job| job.update.is_none())
                && !held_back.contains(*name)
                && !inputs.refusals.contains_key(*name)
                && (!entry.rules.exclusive || actions.leased.contains(*name))
                && entry.start_error.as_ref().is_none_or(|(_, at)| inputs.now >= *at + START_RETRY)
                && !stopping.iter().any(blocks)
        };
        let due = self.entries.iter().filter(|(_, entry)| !entry.installed.started).filter(may_start);
        actions.start = due.map(|(name, _)| name.clone()).collect();
        for (name, entry) in &mut self.entries {
            if actions.start.contains(name) {
                (entry.installed.started, entry.start_error, entry.is_changing) = (true, None, true);
                (entry.is_starting, entry.installed.is_first_attempt) = (true, true);
                // The image can be removed before a later start.
                let is_present =
                    entry.availability.replace(Availability::Unknown) == Some(Availability::Present);
                entry.awaited = ImageRequest::after_start(&entry.installed.assignment)
                    .filter(|_| !is_present && entry.job.is_none());
                self.have_run.extend(self.prepares.then(|| name.clone()));
            } else if entry.bound_to.iter().any(|other| actions.start.contains(other))
                && inputs.systemd.get(name).is_some_and(Observed::is_down)
            {
                // systemd stopped this sidekick together with the other unit, but does not start it again.
                (entry.installed.started, entry.is_changing) = (false, true);
            }
        }
    }
}
