//! The steps of `deploy` that concern backups.

use std::collections::BTreeSet;

use anyhow::Context as _;
use corediscover_catalog::acl::{Level, SECURITY_PATH, SecurityStatus};
use corediscover_catalog::schedule::messages::Health;
use corediscover_catalog::schedule::rows::{Phase, SignedUnit};
use corediscover_catalog::volume_backups::{Policy, SetChange, SetName, UNIT};
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_scheduler::operations::sealing::Sealer;
use corediscover_volumes::model::{INSTALL_RESTIC, PROGRAM_DIRECTORIES, unit};

use crate::model::backups::survives_only_here;
use crate::model::enumerate;
use crate::model::plan::Wanted;
use crate::model::resources::Resource;
use crate::operations::Reporter;
use crate::operations::remote::Remote;
use crate::operations::revision::Checked;
use crate::operations::submission::Signed;

fn policies(checked: &Checked) -> impl Iterator<Item = &Policy> {
    checked.request.target.services.values().filter_map(|service| service.description.backup.as_ref())
}

/// Names the data without a backup, and refuses `x-backup` in a cluster that could not keep its promises.
pub(in crate::operations) fn check(
    remote: &Remote<'_>,
    checked: &Checked,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<()> {
    if !checked.plan.changes_nothing() {
        note_unprotected(checked, reporter);
    }
    let overview = &checked.snapshot.overview;
    // Before a cluster's first deployment, only a dry run gets here, and it does not check the machines.
    if policies(checked).next().is_none() || !overview.extended {
        return Ok(());
    }
    if remote.get::<SecurityStatus>(SECURITY_PATH, &[])?.default_policy != Level::Deny {
        let reason =
            "x-backup: the cluster is not in secure mode, so any container could read and delete the backups";
        return Err(fault(reason, "run `corediscover fleet secure`"));
    }
    let programs: BTreeSet<Resource> =
        PROGRAM_DIRECTORIES.iter().map(|directory| Resource::Path(format!("{directory}/restic"))).collect();
    let locations = remote.locations(overview, programs)?;
    let lacking: Vec<&String> =
        locations.0.iter().filter(|(_, found)| found.is_empty()).map(|(node, _)| node).collect();
    if !lacking.is_empty() {
        let reason = format!("x-backup: restic is not installed on {}", enumerate(lacking.iter().copied()));
        if lacking.len() == locations.0.len() {
            return Err(fault(reason, INSTALL_RESTIC));
        }
        reporter
            .console
            .note(&format!("warning: {reason}, so no backup is taken or kept there\nhint: {INSTALL_RESTIC}"));
    }
    survives_only_here(&remote.backups()?, overview.machines.len())
        .inspect(|warning| reporter.console.note(warning));
    Ok(())
}

fn note_unprotected(checked: &Checked, reporter: &mut Reporter<'_>) {
    let services =
        checked.request.target.services.iter().filter(|(_, service)| service.description.rules.pinned);
    let is_covered = |source: &str| policies(checked).any(|policy| policy.covers(source));
    let mut unprotected = Vec::new();
    for (name, service) in services.filter(|(_, service)| !service.description.is_job) {
        let written =
            service.description.mounts.iter().filter(|mount| mount.is_writable && !is_covered(&mount.source));
        unprotected.extend(written.map(|mount| format!("{} of {name}", mount.source.replace("%i", "N"))));
    }
    if !unprotected.is_empty() {
        let list = enumerate(unprotected.iter());
        reporter
            .console
            .note(&format!("note: this data has no backup: {list}. `x-backup: true` adds one to a service"));
    }
}

/// After an upgrade, the table of backups is empty until a write switches the cluster's protocol, and the machines do not
/// write to it until it lists them. A request for a set that does not exist ends that wait, and changes nothing else.
fn switch_protocol(remote: &Remote<'_>) -> anyhow::Result<()> {
    if !remote.backups()?.available.is_empty() {
        return Ok(());
    }
    let absent = SetName::of_replica("app", "none", u32::MAX).context("the name of a set is invalid")?;
    let result = remote.change_backups(&absent, SetChange::Request);
    result
        .map(drop)
        .context("x-backup: cannot switch the cluster to the protocol that backups need")
        .hint("`corediscover status` shows the state of the servers")
}

/// Submits the unit that takes and holds the backups, unless the machines already run it.
pub(in crate::operations) fn start_service(
    remote: &Remote<'_>,
    checked: &Checked,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<()> {
    if policies(checked).next().is_none() {
        return Ok(());
    }
    switch_protocol(remote)?;
    let (snapshot, text) = (&checked.snapshot, unit::text());
    let is_running = snapshot.files.get(UNIT).is_some_and(|file| file.text == text)
        && snapshot.overview.units.get(UNIT).is_some_and(|view| {
            view.desired == Phase::Launched
                && view.copies.values().all(|copy| copy.state.health != Health::Refused)
        });
    if is_running {
        return Ok(());
    }
    let unit = SignedUnit { name: UNIT.to_owned(), text, ..SignedUnit::default() };
    let wanted = [Wanted { unit, node: None, is_stored: false }];
    let launched = wanted.iter().map(|wanted| (wanted, Phase::Launched));
    let signed = Signed::new(remote, &snapshot.overview, launched, &Sealer::default(), reporter.console)?;
    signed.store(remote, &snapshot.overview, &wanted)?;
    reporter.console.note(&format!(
        "note: {UNIT} now runs on all machines; `corediscover app backups` lists its backups"
    ));
    Ok(())
}
