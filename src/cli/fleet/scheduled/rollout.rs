//! The rolling update of `fleet start --replace`: one copy at a time, and back again after a failure.

use std::time::Duration;

use super::Cluster;
use super::deploy::Update;
use super::progress::{Progress, progress};
use crate::cli::Output;
use crate::cli::fleet::report_failure;
use crate::hint::{WithHint as _, fault};
use crate::model::duration;
use crate::model::scheduler::change::{Change, Submission};
use crate::model::scheduler::messages::Health;
use crate::model::scheduler::overview::Overview;

const INTERRUPTED: &str =
    "the update is incomplete; run the same command again, with the new file or the previous one";

/// Returns whether all updates succeeded. `wait` applies to each copy.
pub(super) fn run(
    cluster: &Cluster<'_>,
    updates: &[Update],
    wait: Duration,
    output: &mut Output,
) -> anyhow::Result<bool> {
    if !updates.is_empty() {
        output.note("note: an interrupted update is not undone; run the command again, with the new file or the previous one");
    }
    let mut rollout = Rollout { cluster, wait, output };
    for (number, update) in updates.iter().enumerate() {
        let name = &update.next.unit.name;
        let label = format!("[{}/{}] {name}", number + 1, updates.len());
        rollout.output.note(&format!("{label}: updating"));
        if let Some(reason) = rollout.install(&update.next, &label).hint(INTERRUPTED)? {
            rollout.output.note(&format!("{label}: failed ({reason})"));
            let outcome = rollout.restore(&updates[..=number]).hint(INTERRUPTED)?;
            let advice = format!(
                "`corediscover fleet journal -n 50 {name}` shows its log; a slow unit needs a longer --wait"
            );
            report_failure(name, &fault(format!("the update failed ({reason}); {outcome}"), advice), output);
            return Ok(false);
        }
    }
    Ok(true)
}

struct Rollout<'a> {
    cluster: &'a Cluster<'a>,
    wait: Duration,
    output: &'a mut Output,
}

impl Rollout<'_> {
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
            if let Some(reason) = self.install(fallback, &label)? {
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

    /// Installs one version on all machines that have the unit. Returns the reason if a copy fails.
    fn install(&mut self, submission: &Submission, label: &str) -> anyhow::Result<Option<String>> {
        let name = &submission.unit.name;
        self.cluster.change(vec![Change::Put(Box::new(submission.clone()))])?;
        if submission.hold {
            let unit = self.cluster.poll(self.wait, |_| true)?.units.remove(name).unwrap_or_default();
            let mut copies: Vec<_> = unit.current().collect();
            // Copies that do not work go first, so that no further one is taken down meanwhile.
            copies.sort_by_key(|(_, copy)| copy.state.health == Health::Ready);
            for (node, _) in &copies {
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
        let overview = self.cluster.poll(self.wait, |overview| {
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
