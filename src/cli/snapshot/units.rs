//! Reports and submits the units that a restore skips in a cluster that has units of its own.

use anyhow::Context as _;
use corediscover_base::count::counted;
use corediscover_catalog::schedule::{CHANGES_PATH, Schedule};
use corediscover_client::{Client, Reply};
use corediscover_host::hint::{HINT_PREFIX, WithHint as _};
use corediscover_scheduler::model::restore::{UnitRestore, changes_for};

use crate::cli::table::visible;
use crate::cli::{EXIT_FAILED, EXIT_SUCCESS, Output};

pub(super) fn report_skipped(current: &Schedule, saved: &Schedule, output: &mut Output) {
    let plan = UnitRestore::new(current, saved);
    note_skipped(&plan, output);
    for submission in &plan.submissions {
        let name = visible(&submission.unit.name);
        output.note(&format!("warning: skipped the unit {name}: a cluster that has units keeps its own"));
    }
    if !plan.submissions.is_empty() {
        let units = counted(plan.submissions.len(), "missing unit");
        output.note(&format!("{HINT_PREFIX}repeat the command with --only-units to restore {units}"));
    }
}

fn note_skipped(plan: &UnitRestore, output: &mut Output) {
    for (name, reason) in &plan.skipped {
        output.note(&visible(&format!("warning: skipped the unit {name}: {reason}")));
    }
}

/// Submits the missing units, and returns the exit status.
pub(super) async fn submit(
    client: &Client,
    current: &Schedule,
    saved: &Schedule,
    output: &mut Output,
) -> anyhow::Result<u8> {
    let plan = UnitRestore::new(current, saved);
    note_skipped(&plan, output);
    let count = plan.submissions.len();
    for submission in plan.submissions {
        let name = visible(&submission.unit.name);
        let place: String = submission.adopt.iter().map(|node| format!(" for {}", visible(node))).collect();
        let body = serde_json::to_vec(&changes_for(saved, submission))?;
        let reply = client.put(CHANGES_PATH, &[], body).await.and_then(Reply::accepted);
        reply.with_context(|| format!("cannot restore the unit {name}")).hint(
            "repeat the command with --only-units; after a restore, use a token that the snapshot contains",
        )?;
        output.data(&format!("Submitted {name}{place}\n"))?;
    }
    output.data(&format!("Restored {}, and skipped {}\n", counted(count, "unit"), plan.skipped.len()))?;
    if count > 0 {
        output.note(&format!(
            "{HINT_PREFIX}check `corediscover status`, because a machine refuses a unit if it has run a later version"
        ));
    }
    Ok(if plan.skipped.is_empty() { EXIT_SUCCESS } else { EXIT_FAILED })
}
