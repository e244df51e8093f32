//! Changes the cluster's ACME settings for `fleet up` and `fleet apply`.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use corediscover_catalog::acme::{Report, SettingsChange};
use corediscover_doctor::status::upkeep::acme_summary;
use corediscover_host::console::Console;
use corediscover_host::hint::fault;

use super::connected::Fleet;
use crate::Machine;
use crate::up::LOOK_INTERVAL;

/// Applies a change, which may be empty, through the first agent that accepts it.
fn request(fleet: &Fleet, change: &SettingsChange) -> anyhow::Result<Report> {
    let input = serde_json::to_vec(change)?;
    let text = fleet.on_any(|machine: &Machine| machine.agent_output(&["acme", "request"], &input))?;
    serde_json::from_str(&text).context("cannot parse the agent's response")
}

pub(super) fn preview(
    fleet: &Fleet,
    change: &SettingsChange,
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let current = request(fleet, &SettingsChange::default())?.settings;
    change.clone().prepare(&current).map_err(anyhow::Error::msg)?;
    change.check_contact(&current).map_err(anyhow::Error::msg)?;
    output.data(&format!("After this change: {}\n", acme_summary(&current.with(change))))
}

/// Applies a change, and waits until the CA has accepted the cluster's account.
pub(super) fn configure(
    fleet: &Fleet,
    change: &SettingsChange,
    wait: Duration,
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    if change.is_empty() {
        return Ok(());
    }
    let (mut report, end) =
        (request(fleet, change).context("cannot change the ACME settings")?, Instant::now() + wait);
    while !report.has_account && report.error.is_none() && Instant::now() < end {
        std::thread::sleep(LOOK_INTERVAL);
        report = request(fleet, &SettingsChange::default())?;
    }
    if let Some(problem) = report.account_problem() {
        return Err(fault(
            problem,
            "the cluster keeps trying. If a flag is wrong, repeat the command with the right one",
        ));
    }
    output.note(&acme_summary(&report.settings));
    Ok(())
}
