//! Keeps the previous version of a unit running until the machine has the images of the next one.

use std::time::Duration;

use corediscover_catalog::schedule::images::{Image, images};
use corediscover_catalog::schedule::messages::Assignment;
use corediscover_catalog::schedule::requirements::Requirements;
use corediscover_catalog::schedule::rows::Phase;

use super::{Entry, Executor, Observed};

/// Work that can take minutes, so the caller does it in the background.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageRequest {
    pub unit: String,
    pub images: Vec<Image>,
    /// If this is not set, the unit has started and pulls the images itself, so the caller only waits for them.
    pub must_pull: bool,
    pub(super) version: u64,
    pub(super) restarts: u64,
}

impl ImageRequest {
    pub(super) fn new(Assignment { unit, restarts, .. }: &Assignment, must_pull: bool) -> Option<Self> {
        let images = images(&unit.name, &unit.text).filter(|images| !images.is_empty())?;
        Some(Self { unit: unit.name.clone(), images, must_pull, version: unit.version, restarts: *restarts })
    }

    pub(super) fn after_start(assignment: &Assignment) -> Option<Self> {
        Self::new(assignment, false)
    }
}

#[derive(Debug, Clone)]
pub(super) struct Pull {
    pub(super) request: ImageRequest,
    /// `None` while the pull is in progress.
    pub(super) result: Option<Result<(), String>>,
}

impl Entry {
    /// Such an update cannot wait: the leader already relies on the new rule, which the running version would not obey.
    pub(super) fn becomes_exclusive(&self, next: &Assignment) -> bool {
        !self.rules.exclusive
            && Requirements::read(&next.unit.name, &next.unit.text).is_ok_and(|rules| rules.exclusive)
    }

    /// The unfinished or failed pull for which the change to `next` has to wait.
    pub(super) fn pull_before(
        &self,
        next: &Assignment,
        observed: &Observed,
        earlier: Option<Pull>,
    ) -> Option<Pull> {
        let current = &self.installed.assignment;
        let is_update = self.installed.started
            && !observed.is_down()
            && next.desired == Phase::Launched
            && next.token == current.token
            && next.unit.text != current.unit.text;
        if !is_update || self.becomes_exclusive(next) {
            return None;
        }
        let request = ImageRequest::new(next, true)?;
        let result = earlier.filter(|pull| pull.request == request).and_then(|pull| pull.result);
        (result != Some(Ok(()))).then_some(Pull { request, result })
    }
}

impl Executor {
    /// The requests that have no result yet. The caller cancels the work for all others.
    pub fn image_requests(&self) -> Vec<ImageRequest> {
        let pulls = self.entries.values().filter_map(|entry| entry.pull.as_ref());
        let awaited = self.entries.values().filter_map(|entry| entry.awaited.as_ref());
        pulls.filter(|pull| pull.result.is_none()).map(|pull| &pull.request).chain(awaited).cloned().collect()
    }

    /// Records the result of a request. An error is the engine's output.
    pub fn finish_request(&mut self, request: &ImageRequest, result: Result<(), String>, now: Duration) {
        let Some(entry) = self.entries.get_mut(&request.unit) else { return };
        if let Some(pull) = entry.pull.as_mut().filter(|pull| pull.request == *request) {
            pull.result = Some(result);
        } else if entry.awaited.as_ref() == Some(request) {
            // The container's run begins only now.
            (entry.awaited, entry.runs.since) = (None, now);
        }
    }
}
