//! Installs the binary and the units for `fleet up`, and restarts the agents that have a new binary.

use std::collections::BTreeSet;
use std::time::Duration;

use corediscover_base::version::VERSION;
use corediscover_host::console::Console;
use corediscover_host::hint::fault;
use corediscover_host::program::own_path;

use super::federation::Federation;
use super::network::NetworkRollout;
use super::uploads::Uploads;
use crate::Machine;
use crate::commands::connected::Fleet;
use crate::commands::formed::until_formed;
use crate::model::formation::{Expected, Facts};
use crate::model::release::is_newer;
use crate::up::{InstallReport, Units};

/// The summary for a machine that already has its binary and units.
pub(in crate::commands) const UNCHANGED: &str = "nothing to change";

pub(super) struct Installation<'a> {
    pub(super) facts: &'a [Facts],
    pub(super) uploads: &'a Uploads<'a>,
    pub(super) units: &'a [Units],
    pub(super) federation: &'a Federation,
    /// The machines that are added to an existing cluster.
    pub(super) joining: &'a [usize],
    /// Whether each machine is to get the proxy, unless it has one.
    pub(super) wants_proxy: &'a [bool],
    pub(super) runs_applications: bool,
    /// Whether a later step may change a machine, which is then not reported as unchanged.
    pub(super) may_change_later: bool,
}

impl Installation<'_> {
    /// Returns the index and the report of each machine on which it has succeeded.
    pub(super) fn run(&self, fleet: &mut Fleet, output: &mut dyn Console) -> Vec<(usize, InstallReport)> {
        let Self { facts, uploads, units, wants_proxy, .. } = self;
        let select = |is_wanted: &dyn Fn(usize) -> bool| {
            (0..facts.len()).filter(|at| is_wanted(*at)).collect::<Vec<_>>()
        };
        let with_docker = select(&|at| wants_proxy[at] && facts[at].docker);
        fleet.on(
            &with_docker,
            |at, machine| machine.defer_proxy(!facts[at].has_proxy()),
            Clone::clone,
            output,
        );
        let added = select(&|at| self.runs_applications && matches!(units[at], Units::All { .. }));
        fleet.on(&added, |at, machine| machine.coordinate_reboots(&facts[at]), Clone::clone, output);
        let install = |at: usize, machine: &Machine| {
            self.federation.prepare(at, machine)?;
            if self.joining.contains(&at) {
                machine.mark_joining()?;
            }
            // An existing proxy keeps its mode, because clients may depend on the routes by name.
            if wants_proxy[at] && !facts[at].has_proxy() && self.runs_applications {
                machine.restrict_proxy()?;
            }
            machine.set_up(uploads.content(at), uploads.keeps[at], &units[at], &facts[at])
        };
        let describe = |done: &InstallReport| {
            Some(summary(done)).filter(|line| line != UNCHANGED || !self.may_change_later)
        };
        let done = fleet.on(&select(&|_| true), install, describe, output);
        let kept = done.iter().filter(|(_, done)| done.keeps);
        note_kept(kept.map(|(at, _)| (&fleet.machines[*at], &facts[*at])), output);
        done
    }
}

/// The machines on which the installation, the federation and the container network have changed nothing.
pub(super) fn unchanged(
    done: &[(usize, InstallReport)],
    federation: &Federation,
    network: &NetworkRollout,
) -> Vec<usize> {
    let same =
        done.iter().filter(|(_, report)| summary(report) == UNCHANGED && !federation.restarts_agents());
    same.map(|(number, _)| *number).filter(|number| !network.changes(*number)).collect()
}

/// Restarts one agent at a time, each after the previous one is back, so that the cluster keeps its quorum.
pub(super) fn restart_each(
    fleet: &mut Fleet,
    done: &[(usize, InstallReport)],
    expected: &[Expected<'_>],
    wait: Duration,
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let old: Vec<usize> =
        done.iter().filter(|(_, done)| done.to_restart).map(|(number, _)| *number).collect();
    for (at, number) in old.iter().enumerate() {
        let restart = |_, machine: &Machine| machine.restart(wait);
        // Stop at the first agent that does not come back with the new binary: the others keep the cluster running.
        let (works, others) = if until_formed(fleet, expected, wait, output) {
            (
                !fleet.on(&[*number], restart, |()| Some("restarted".to_owned()), output).is_empty(),
                &old[at + 1..],
            )
        } else {
            (false, &old[at..])
        };
        if !works {
            let names: Vec<&str> =
                others.iter().map(|number| fleet.machines[*number].target.name.as_str()).collect();
            let left = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            return Err(fault(
                format!("the remaining restarts were cancelled; still running the old binary: {left}"),
                "fix the errors above and run the command again: it resumes where it stopped. To roll back, pass \
                 the old binary with --binary",
            ));
        }
    }
    Ok(())
}

/// Reports the members that kept their binary, and how to upgrade those that are not newer.
fn note_kept<'a>(members: impl Iterator<Item = (&'a Machine, &'a Facts)>, output: &mut dyn Console) {
    let mut flags = BTreeSet::new();
    for (machine, facts) in members {
        let architecture = machine.survey.architecture.as_str();
        if let Some(version) = facts.version.as_deref().filter(|version| is_newer(version, VERSION)) {
            output.note(&format!(
                "{}: keeps corediscover {version}, which is newer than {VERSION}",
                facts.name
            ));
        } else if architecture == std::env::consts::ARCH {
            flags.insert(format!("--binary {}", own_path()));
        } else {
            flags.insert(format!("--binary FILE_FOR_{architecture}"));
        }
    }
    if !flags.is_empty() {
        let flags: Vec<String> = flags.into_iter().collect();
        output.note(&format!(
            "existing members keep their binary. To upgrade them to corediscover {VERSION} one at a time, add `{}`",
            flags.join(" ")
        ));
    }
}

fn summary(done: &InstallReport) -> String {
    let units = match done.units {
        0 => None,
        1 => Some("1 unit".to_owned()),
        count => Some(format!("{count} units")),
    };
    let stays = done.is_member || units.is_none();
    let parts: Vec<String> = done.binary.then(|| "the binary".to_owned()).into_iter().chain(units).collect();
    let brought = (!parts.is_empty()).then(|| format!("installed {}", parts.join(" and ")));
    let started = (done.started && stays)
        .then(|| "started its agent, which was down; its units and data were kept".to_owned());
    let revived = (!done.revived.is_empty())
        .then(|| format!("started {}, which had stopped", done.revived.join(" and ")));
    let starting =
        (!done.starting.is_empty()).then(|| format!("waiting for {} to start", done.starting.join(" and ")));
    let summary: Vec<String> = brought.into_iter().chain(started).chain(revived).chain(starting).collect();
    if summary.is_empty() { UNCHANGED.to_owned() } else { summary.join("; ") }
}
