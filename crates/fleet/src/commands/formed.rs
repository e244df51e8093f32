//! The last phase of `fleet up`: waits for the cluster to form and the units to run, then prints the members.

use std::time::{Duration, Instant};

use corediscover_base::table::indented;
use corediscover_catalog::acl::SecurityMode;
use corediscover_host::console::Console;
use corediscover_host::hint::fault;
use corediscover_provision::model::units::AGENT;
use corediscover_scheduler::operations::report::report_failure;
use serde_json::Value;

use super::connected::Fleet;
use crate::model::formation::{Expected, Facts, outsiders};
use crate::up::{JOURNAL_LINES, LOOK_INTERVAL};
use crate::{Machine, on_all};

/// How long units may take to start after the cluster has formed. Some restart systemd-resolved first.
const UNITS_WAIT: Duration = Duration::from_secs(20);

/// Waits until all agents agree on a leader and see each other as alive. On timeout, reports the agents that
/// do not.
pub(super) fn until_formed(
    fleet: &Fleet,
    expected: &[Expected<'_>],
    wait: Duration,
    output: &mut dyn Console,
) -> bool {
    let end = Instant::now() + wait;
    let awaited = fleet.working();
    let expected: Vec<Expected<'_>> = awaited.iter().map(|number| expected[*number]).collect();
    let outside = loop {
        // If the SSH connection is lost while waiting, the agent counts as not having joined.
        let status = |number: &usize| fleet.machines[*number].cluster_status().unwrap_or_default();
        let statuses = on_all(&awaited, status, |_, _| {});
        let outside = outsiders(&statuses, &expected);
        let is_locked_out = statuses.iter().all(Value::is_null)
            && awaited.iter().all(|number| lacks_token(&fleet.machines[*number]));
        if outside.is_empty() || is_locked_out || Instant::now() >= end {
            break outside;
        }
        std::thread::sleep(LOOK_INTERVAL);
    };
    for at in &outside {
        let machine = &fleet.machines[awaited[*at]];
        if let Err(error) = machine.check_access() {
            report_failure(&machine.target.name, &error, output);
            continue;
        }
        let journal = machine.journal(AGENT, JOURNAL_LINES).unwrap_or_else(|error| format!("{error:#}"));
        let advice = if journal.contains("certificate rejected") {
            "the cluster uses certificates: install one there, with the same TLS configuration and drop-ins as on the \
             members. Then run the command again"
        } else {
            "check firewalls: the machines must reach each other on ports 8300 (TCP) and 8301 (TCP and UDP). \
             The container network also needs its UDP port, by default 8303. Then run the command again"
        };
        let error = fault(
            format!(
                "the agent did not join a cluster with a leader within {wait:?}; its log ends with:\n{}",
                journal.trim_end()
            ),
            advice,
        );
        report_failure(&machine.target.name, &error, output);
    }
    outside.is_empty()
}

/// Whether waiting is pointless, because the agent needs a token that neither the operator nor secure mode provides.
fn lacks_token(machine: &Machine) -> bool {
    let has_root_token = || machine.security().is_ok_and(|security| security.mode != SecurityMode::Off);
    !machine.has_token() && machine.check_access().is_err() && !has_root_token()
}

/// Waits until the units of all machines have their tokens. A machine without them is marked as failed.
pub(super) fn until_units_have_tokens(fleet: &mut Fleet, wait: Duration, output: &mut dyn Console) {
    let end = Instant::now() + wait;
    let awaited = fleet.working();
    fleet.on(&awaited, |_, machine| retry_until(end, || machine.check_unit_tokens()), |()| None, output);
}

/// Repeats `check` until it succeeds, or returns its last error at `end`.
pub(super) fn retry_until(end: Instant, check: impl Fn() -> anyhow::Result<()>) -> anyhow::Result<()> {
    loop {
        match check() {
            Err(_) if Instant::now() < end => std::thread::sleep(LOOK_INTERVAL),
            result => return result,
        }
    }
}

/// Waits until our units are running on all machines. A machine with a unit that is down is marked as failed.
pub(super) fn until_units_run(fleet: &mut Fleet, output: &mut dyn Console) {
    let end = Instant::now() + UNITS_WAIT;
    let awaited = fleet.working();
    let mut starting = Vec::new();
    let work = |_, machine: &Machine| -> anyhow::Result<Facts> {
        let mut facts = machine.read_facts()?;
        while !facts.starting.is_empty() && Instant::now() < end {
            std::thread::sleep(LOOK_INTERVAL);
            facts = machine.read_facts()?;
        }
        let down = [&facts.down[..], &facts.restarting].concat();
        let Some(unit) = down.first() else { return Ok(facts) };
        let journal = machine.journal(unit, JOURNAL_LINES)?;
        Err(fault(
            format!("{} is not running; its log ends with:\n{}", down.join(" and "), journal.trim_end()),
            "run `corediscover fleet doctor` to find the cause, then run this command again",
        ))
    };
    for (number, Facts { starting: units, .. }) in fleet.on(&awaited, work, |_| None, output) {
        starting.extend(units.iter().map(|unit| format!("{}: {unit}", fleet.machines[number].target.name)));
    }
    if !starting.is_empty() {
        output.note(&format!("still starting: {}", starting.join(", ")));
    }
}

/// Prints the member list from one of the machines, and the cluster's risks.
pub(super) fn print_members(fleet: &Fleet, output: &mut dyn Console) -> anyhow::Result<()> {
    for machine in &fleet.machines {
        if let Some(table) = machine.ask_agent(&["members"])? {
            output.data(&table)?;
            for line in risks(&machine.cluster_status()?) {
                output.note(&line);
            }
            return Ok(());
        }
    }
    Err(fault("no agent returned the member list", "run this command again"))
}

/// Extracts the warnings and the advice for two-machine clusters from a machine's `status` output.
fn risks(status: &Value) -> Vec<String> {
    let lines = |field: &str| status[field].as_array().into_iter().flatten().filter_map(Value::as_str);
    let warnings = lines("warnings").map(|line| format!("warning: {}", indented(line)));
    warnings.chain(lines("advice").map(str::to_owned)).collect()
}
