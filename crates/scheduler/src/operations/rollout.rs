//! The rolling update of `fleet start --replace`: one copy at a time, and back again after a failure.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use corediscover_base::duration;
use corediscover_catalog::schedule::attachments::Attachments;
use corediscover_catalog::schedule::change::{Change, Submission};
use corediscover_catalog::schedule::detail::{self, NO_IMAGE, NOT_REGISTERED, PULL_FAILED};
use corediscover_catalog::schedule::messages::Health;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::SignedUnit;
use corediscover_catalog::schedule::services::containers;
use corediscover_host::console::Console;
use corediscover_host::hint::{causes, fault};

use super::cluster::Cluster;
use super::deploy::Update;
use super::interruption::Interruption;
use super::pins::{all_files, rules};
use super::progress::{Progress, progress};
use super::report::report_failure;
use super::transport::Request;
use crate::model::executor::images;
use crate::model::update_check::{UpdateCheck, copy_to_keep};

const INCOMPLETE: &str = "to continue, run the same command again; to go back, run it with the previous file. \
    `corediscover fleet cat UNIT` prints that file for a unit that was not changed";

/// Returns whether all updates succeeded. `wait` applies to each copy.
pub(super) fn run(
    cluster: &Cluster<'_>,
    updates: &[Update],
    wait: Duration,
    output: &mut dyn Console,
) -> anyhow::Result<bool> {
    run_with_advice(cluster, updates, wait, INCOMPLETE, output)
}

/// Like [`run`]. `advice` explains how to continue after an interruption.
pub(super) fn run_with_advice(
    cluster: &Cluster<'_>,
    updates: &[Update],
    wait: Duration,
    advice: &str,
    output: &mut dyn Console,
) -> anyhow::Result<bool> {
    if updates.is_empty() {
        return Ok(true);
    }
    let interruption = Interruption::defer()?;
    let mut rollout = Rollout { cluster, wait, output, interruption: &interruption, states: BTreeMap::new() };
    let has_succeeded = match rollout.update_all(updates) {
        Ok(has_succeeded) => has_succeeded,
        Err(error) => {
            rollout.report_incomplete(updates, &error, advice);
            false
        }
    };
    interruption.deliver()?;
    Ok(has_succeeded)
}

/// A global unit is held for another reason: its machines are updated one by one.
fn starts_first(submission: &Submission) -> bool {
    submission.hold && rules(&submission.unit).start_first
}

fn failure_advice(name: &str, cause: &str) -> String {
    if cause.ends_with(PULL_FAILED) || cause.ends_with(NO_IMAGE) {
        "correct the image's name, add AttachLogin=REGISTRY, or log in to its registry as root on that machine. \
         If the unit obtains the image in another way, stop the unit before you replace it".to_owned()
    } else if cause.ends_with(NOT_REGISTERED) {
        "in secure mode, the registrator may have refused the service or its check; `journalctl -u \
         corediscover-registrator` on that machine shows the reason"
            .to_owned()
    } else {
        format!("`corediscover fleet journal -n 50 {name}` shows its log; a slow unit needs a longer --wait")
    }
}

struct Rollout<'a> {
    cluster: &'a Cluster<'a>,
    wait: Duration,
    output: &'a mut dyn Console,
    interruption: &'a Interruption,
    /// For each unit that the command has changed, the description of its state after an interruption.
    states: BTreeMap<String, String>,
}

impl Rollout<'_> {
    fn update_all(&mut self, updates: &[Update]) -> anyhow::Result<bool> {
        for (number, update) in updates.iter().enumerate() {
            let (name, text) = (&update.next.unit.name, &update.next.unit.text);
            let label = format!("[{}/{}] {name}", number + 1, updates.len());
            let remark = if starts_first(&update.next) {
                " (the new version starts on another machine first)"
            } else if images(name, text).is_none() && !containers(name, text).is_empty() {
                " (its image is not pulled first, because the file does not show how root can obtain it)"
            } else {
                ""
            };
            self.output.note(&format!("{label}: updating{remark}"));
            if let Some(reason) = self.change_to("new", &update.next, update.attachments.as_ref(), &label)? {
                let outcome = self.restore(&updates[..=number])?;
                let cause = detail::cause(&reason);
                let error =
                    fault(format!("the update failed ({cause}); {outcome}"), failure_advice(name, cause));
                report_failure(name, &error, self.output);
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn report_incomplete(&mut self, updates: &[Update], error: &anyhow::Error, advice: &str) {
        let line = |update: &Update| {
            let name = &update.next.unit.name;
            format!("\n  {name}: {}", self.states.get(name).map_or("was not changed", String::as_str))
        };
        let states: String = updates.iter().map(line).collect();
        let error = fault(format!("{}{states}", causes(error)), advice);
        report_failure("the update is incomplete", &error, self.output);
    }

    /// Installs the new or the previous version, records how far it got, and prints a failure with its log.
    fn change_to(
        &mut self,
        which: &str,
        submission: &Submission,
        attachments: Option<&Arc<Attachments>>,
        label: &str,
    ) -> anyhow::Result<Option<String>> {
        anyhow::ensure!(!self.interruption.is_pending(), "the command was interrupted");
        let name = &submission.unit.name;
        let scope =
            if submission.hold && !starts_first(submission) { " on the machines named above" } else { "" };
        self.states.insert(
            name.clone(),
            format!("is changing to the {which} version{scope}, with no rollback if that fails"),
        );
        let failure = self.install(submission, attachments, label)?;
        if let Some(reason) = &failure {
            self.output.note(&format!(
                "{label}: failed ({}){}",
                detail::cause(reason),
                detail::log_block(reason)
            ));
        }
        let verb = if failure.is_some() { "has failed with" } else { "runs" };
        self.states.insert(name.clone(), format!("{verb} the {which} version"));
        Ok(failure)
    }

    /// Undoes the updates, beginning with the failed one, and describes the outcome. It stops if the previous
    /// version fails too, because the remaining copies may be the only working ones.
    fn restore(&mut self, updates: &[Update]) -> anyhow::Result<String> {
        let mut unchanged = Vec::new();
        for update in updates.iter().rev() {
            let name = &update.next.unit.name;
            let Some(fallback) = &update.fallback else {
                return Ok(format!("the previous version of {name} is refused, so it was not restored"));
            };
            if fallback.unit.text == update.next.unit.text {
                unchanged.push(name.as_str());
                continue;
            }
            let label = format!("[undo] {name}");
            self.output.note(&format!("{label}: restoring the previous version"));
            let mut fallback = fallback.clone();
            if rules(&fallback.unit).start_first {
                fallback.hold = starts_first(&update.next)
                    && self.should_start_first(&update.next.unit, &fallback.unit)?;
            }
            if let Some(reason) = self.change_to("previous", &fallback, None, &label)? {
                let reason = detail::cause(&reason);
                return Ok(format!(
                    "the rollback stopped at {name}, whose previous version fails too ({reason})"
                ));
            }
        }
        if unchanged.is_empty() {
            return Ok("the previous version was restored".to_owned());
        }
        Ok(format!(
            "{} already had this file before the command, so only --replace with the previous file undoes that",
            unchanged.join(", ")
        ))
    }

    /// Whether `fallback` has to start on another machine. If the old copy still runs that version, it only stays.
    fn should_start_first(&self, stored: &SignedUnit, fallback: &SignedUnit) -> anyhow::Result<bool> {
        let overview = self.overview()?;
        let Some(view) = overview.units.get(&stored.name) else { return Ok(false) };
        let Some(node) = copy_to_keep(view, stored, fallback) else { return Ok(false) };
        // The fallback is then from an interrupted update. It has never been ready, so it must not replace this copy.
        if view.copies[node].held {
            return Ok(true);
        }
        let files = all_files(self.cluster, &overview)?;
        Ok(UpdateCheck::new(&overview, &files).start_first(fallback).is_ok())
    }

    fn overview(&self) -> anyhow::Result<Overview> {
        self.cluster.poll_unless(|| self.interruption.is_pending(), self.wait, |_| true)
    }

    /// Stores a version. This is one request, because the table drops attachments that no unit refers to.
    fn put(&self, submission: &Submission, attachments: Option<&Arc<Attachments>>) -> anyhow::Result<()> {
        let name = &submission.unit.name;
        let mut changes = Vec::from_iter(attachments.cloned().map(Change::Attach));
        changes.push(Change::Put(Box::new(submission.clone())));
        if starts_first(submission) {
            // After an interruption, the unit can already have a second copy, which must not move on.
            let stored = self.cluster.files(std::slice::from_ref(name))?.remove(name).unwrap_or_default();
            let view = self.overview()?.units.remove(name).unwrap_or_default();
            let kept = copy_to_keep(&view, &stored, &submission.unit);
            let others = view.copies.keys().filter(|node| Some(*node) != kept);
            changes.extend(others.map(|node| Change::Advance { name: name.clone(), node: node.clone() }));
        }
        self.cluster.send::<bool>(&Request::Changes(changes)).map(drop)
    }

    /// Installs one version on all machines that have the unit. Returns the reason if a copy fails.
    fn install(
        &mut self,
        submission: &Submission,
        attachments: Option<&Arc<Attachments>>,
        label: &str,
    ) -> anyhow::Result<Option<String>> {
        let name = &submission.unit.name;
        self.put(submission, attachments)?;
        if submission.hold && !starts_first(submission) {
            let unit = self.overview()?.units.remove(name).unwrap_or_default();
            let mut copies: Vec<_> = unit.current().collect();
            // Copies that do not work go first, so that no further one is taken down meanwhile.
            copies.sort_by_key(|(_, copy)| copy.state.health == Health::Ready);
            for (node, _) in &copies {
                self.output.note(&format!("{label} on {node}: installing"));
                self.cluster.change(vec![Change::Advance { name: name.clone(), node: (*node).clone() }])?;
                if let Some(reason) =
                    self.until_ready(submission, Some(node), &format!("{label} on {node}"))?
                {
                    return Ok(Some(reason));
                }
            }
            return Ok(unit.exclusions());
        }
        self.until_ready(submission, None, label)
    }

    fn until_ready(
        &mut self,
        submission: &Submission,
        node: Option<&str>,
        label: &str,
    ) -> anyhow::Result<Option<String>> {
        let name = &submission.unit.name;
        let is_ours = |overview: &Overview| {
            overview.units.get(name).is_some_and(|unit| {
                (unit.version, unit.desired) == (submission.unit.version, submission.desired)
            })
        };
        let mut shown = String::new();
        let is_interrupted = || self.interruption.is_pending();
        let overview = self.cluster.poll_unless(is_interrupted, self.wait, |overview| {
            let Progress::Waiting(reason) = progress(overview, name, node, true) else { return true };
            if reason != shown {
                self.output.note(&format!("{label}: waiting ({reason})"));
                shown = reason;
            }
            !is_ours(overview)
        })?;
        anyhow::ensure!(is_ours(&overview), "another command changed {name} during the update");
        Ok(match progress(&overview, name, node, true) {
            Progress::Done => {
                let has_services =
                    overview.units[name].current().any(|(_, copy)| !copy.state.services.is_empty());
                let remark = if has_services {
                    ""
                } else {
                    " (it has no known service, so no health check was awaited)"
                };
                self.output.note(&format!("{label}: ready{remark}"));
                None
            }
            Progress::Waiting(reason) => {
                Some(format!("not ready after {}: {reason}", duration::format(self.wait)))
            }
            Progress::Failed(reason) => Some(reason),
        })
    }
}
