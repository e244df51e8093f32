//! Checks a unit's images before its first start, and pulls those of a new copy.
//!
//! The leader moves a copy whose pull has failed. A copy that has run here may have data here, so it is never listed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corediscover_catalog::schedule::inventory::{FailedPull, normalize_reference};
use corediscover_catalog::schedule::rows::Phase;

use super::{Executor, ImageRequest, Inputs};

const RETRY_MIN: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_mins(2);
/// How long a failure is reported after its unit has left, so that the leader does not send the unit straight back.
const FAILURE_LIFETIME: Duration = Duration::from_mins(10);
/// A report over the size limit would end the machine's lease.
const FAILURES_MAX: usize = 64;
const TEXT_BYTES_MAX: usize = 300;

/// The result of checking or pulling a unit's images.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Availability {
    Present,
    /// An image has to come from its registry.
    Missing,
    /// The engine is down, or the unit may not need these images, so only a start can show whether it works.
    Unknown,
    Failed {
        image: String,
        error: String,
    },
}

#[derive(Debug, Clone)]
pub(super) struct Preparation {
    /// Without `must_pull`, the images are only looked up.
    pub(super) request: ImageRequest,
    /// It stays during further attempts, so that the health does not alternate.
    pub(super) failure: Option<FailedPull>,
    due: Duration,
    backoff: Duration,
}

fn last_line(text: &str) -> String {
    let line = text.lines().next_back().unwrap_or_default();
    line[..line.floor_char_boundary(TEXT_BYTES_MAX)].replace(char::is_control, " ")
}

impl Executor {
    /// Makes units wait for the results of [`Self::preparations`].
    pub(crate) fn with_preparation(self) -> Self {
        Self { prepares: true, ..self }
    }

    /// Records that an assigned unit may have run here before the machine rebooted.
    pub(crate) fn assume_has_run(&mut self, name: &str) {
        self.have_run.insert(name.to_owned());
    }

    pub(super) fn update_preparations(&mut self, inputs: &Inputs<'_>) {
        let Some(assignments) = inputs.assignments.filter(|_| self.prepares) else { return };
        self.have_run.retain(|name| assignments.contains_key(name) || self.entries.contains_key(name));
        for (name, entry) in &mut self.entries {
            // An adopted unit is already running, and a timer or a person can start any unit.
            if entry.installed.started || inputs.systemd.get(name).is_some_and(|found| !found.is_down()) {
                self.have_run.insert(name.clone());
                self.failed_pulls.remove(name);
                entry.availability.get_or_insert(Availability::Unknown);
            }
            let assignment = &entry.installed.assignment;
            let is_due = entry.availability.is_none()
                && entry.stage.is_none()
                && assignment.desired == Phase::Launched
                && !self.shortages.contains_key(name)
                && !inputs.refusals.contains_key(name);
            let earlier =
                entry.preparation.take().filter(|old| old.request.version == assignment.unit.version);
            if is_due {
                entry.preparation = earlier.or_else(|| {
                    let request = ImageRequest::new(assignment, false)?;
                    Some(Preparation { request, failure: None, due: inputs.now, backoff: RETRY_MIN })
                });
            }
        }
        self.failed_pulls.retain(|name, (failure, last_assigned)| {
            let Some(next) = assignments.get(name) else {
                return inputs.now < *last_assigned + FAILURE_LIFETIME;
            };
            *last_assigned = inputs.now;
            (failure.version, failure.restarts) == (next.unit.version, next.restarts)
        });
    }

    /// The requests that are due. The caller cancels the work for all others.
    pub(crate) fn preparations(&self, now: Duration) -> Vec<ImageRequest> {
        let all = self.entries.values().filter_map(|entry| entry.preparation.as_ref());
        all.filter(|one| one.due <= now).map(|one| one.request.clone()).collect()
    }

    pub(crate) fn finish_preparation(&mut self, request: &ImageRequest, result: Availability, now: Duration) {
        let Some(entry) = self.entries.get_mut(&request.unit) else { return };
        let Some(preparation) = entry.preparation.as_mut().filter(|one| one.request == *request) else {
            return;
        };
        let is_new_copy = !self.have_run.contains(&request.unit);
        match result {
            Availability::Missing if is_new_copy => preparation.request.must_pull = true,
            Availability::Failed { image, error } => {
                preparation.due = now + preparation.backoff;
                preparation.backoff = RETRY_MAX.min(preparation.backoff * 2);
                let failure = preparation.failure.insert(FailedPull {
                    version: request.version,
                    restarts: request.restarts,
                    image: last_line(&normalize_reference(&image)),
                    error: last_line(&error),
                });
                if is_new_copy {
                    self.failed_pulls.insert(request.unit.clone(), (failure.clone(), now));
                }
                if self.failed_pulls.len() > FAILURES_MAX
                    && let Some((oldest, _)) = self.failed_pulls.iter().min_by_key(|(_, (_, time))| *time)
                {
                    self.failed_pulls.remove(&oldest.clone());
                }
            }
            result => {
                (entry.preparation, entry.availability) = (None, Some(result));
                self.failed_pulls.remove(&request.unit);
            }
        }
    }

    /// Forgets the failures for images that the machine has just received, and ends their backoff.
    pub(crate) fn images_appeared(&mut self, references: &BTreeSet<String>) {
        self.failed_pulls.retain(|_, (failure, _)| !references.contains(&failure.image));
        for preparation in self.entries.values_mut().filter_map(|entry| entry.preparation.as_mut()) {
            if preparation.failure.take_if(|failure| references.contains(&failure.image)).is_some() {
                (preparation.due, preparation.request.must_pull) = (Duration::ZERO, false);
            }
        }
    }

    pub(crate) fn failed_pulls(&self) -> BTreeMap<String, FailedPull> {
        self.failed_pulls.iter().map(|(name, (failure, _))| (name.clone(), failure.clone())).collect()
    }
}
