//! The steps of `deploy` that concern backups.

use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::acl::{Level, SECURITY_PATH, SecurityStatus};
use corediscover_catalog::schedule::messages::Health;
use corediscover_catalog::schedule::rows::{Phase, SignedUnit};
use corediscover_catalog::volume_backups::{DeclaredSet, Place, SetChange, SetName, UNIT};
use corediscover_host::hint::{self, WithHint as _, fault};
use corediscover_scheduler::model::unit_data::Store;
use corediscover_scheduler::operations::sealing::Sealer;
use corediscover_volumes::model::unit;

use super::{refused, take};
use crate::model::backups::{NewData, Outlook, survives_only_here};
use crate::model::plan::{Action, PinnedGroup, Wanted};
use crate::model::snapshot::Snapshot;
use crate::model::stopping::is_stopped;
use crate::operations::remote::Remote;
use crate::operations::revision::Checked;
use crate::operations::submission::Signed;
use crate::operations::{Reporter, cutover};

/// The time for the backup service to start on a machine.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Refuses backups that the cluster could not take or protect. Returns the sets for [`take_first`].
pub(in crate::operations) fn check(
    remote: &Remote<'_>,
    checked: &Checked,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<Vec<SetName>> {
    let overview = &checked.snapshot.overview;
    // Before a cluster's first deployment, only a dry run gets here, and it does not check the machines.
    if checked.request.target.policies().next().is_none() || !overview.extended {
        return Ok(Vec::new());
    }
    let (report, data) = (remote.backups()?, &new_data(checked));
    survives_only_here(&report, overview.machines.len()).inspect(|warning| reporter.console.note(warning));
    let mut with_content = Vec::new();
    if !data.is_empty() {
        if remote.get::<SecurityStatus>(SECURITY_PATH, &[])?.default_policy != Level::Deny {
            return Err(fault(
                "the cluster is not in secure mode, so any container could read and delete the backups of the data",
                "run `corediscover fleet secure`. To run a service without backups, give it `x-backup: false`",
            ));
        }
        let measured = remote.on_nodes(overview, |node, host| {
            let own = data.iter().filter(|one| one.node == node);
            host.backup_facts(&own.map(|one| one.store.clone()).collect::<Vec<_>>())
        });
        let outlook = Outlook {
            data,
            machines: measured
                .into_iter()
                .map(|(node, facts)| Ok((node, facts?)))
                .collect::<anyhow::Result<_>>()?,
            has_bucket: report.available.iter().any(|place| matches!(place, Place::Bucket { .. })),
        };
        outlook.check().map_err(refused)?.iter().for_each(|note| reporter.console.note(note));
        with_content.extend(data.iter().filter(|one| outlook.has_content(one)).map(|one| one.store.source()));
    }
    let has_only_failed = |name: &SetName| {
        let stored = report.sets.get(name).and_then(|set| set.stored.as_ref());
        stored.is_some_and(|set| {
            set.backups.is_empty() && set.last_attempt.as_ref().is_some_and(|last| last.error.is_some())
        })
    };
    let replicas = checked.plan.available().flat_map(|(_, part)| &part.replicas);
    let sets =
        DeclaredSet::all(replicas.map(|wanted| (wanted.unit.name.as_str(), wanted.unit.text.as_str())));
    let is_unproven = |set: &DeclaredSet| {
        with_content.iter().any(|source| set.policy.covers(source)) || has_only_failed(&set.name)
    };
    Ok(sets.into_iter().filter(is_unproven).map(|set| set.name).collect())
}

/// The data that gets backups with this deployment.
fn new_data(Checked { plan, snapshot, before, .. }: &Checked) -> Vec<NewData> {
    let units = snapshot.replicas(&before.application).map(|(name, _)| &snapshot.files[&name.unit()]);
    let running = DeclaredSet::all(units.map(|unit| (unit.name.as_str(), unit.text.as_str())));
    let has_backups = |store: &Store| {
        let mut policies = running.iter().map(|set| &set.policy).chain(before.policies());
        policies.any(|policy| policy.covers(store.source()))
    };
    let mut data = Vec::new();
    for PinnedGroup { node, group } in &plan.pinned {
        let is_inner = |store: &Store| {
            group.stores.iter().any(|outer| {
                outer != store && outer.contains(store) && group.policies_of(outer).next().is_some()
            })
        };
        for store in group.stores.iter().filter(|store| !has_backups(store) && !is_inner(store)) {
            let new = |has_dump| NewData { node: node.clone(), store: store.clone(), has_dump };
            data.extend(group.policies_of(store).next().map(|policy| new(policy.has_dump)));
        }
    }
    data
}

/// Takes the first backups of existing data, because only an attempt shows whether the pause suffices. Returns the cause of a
/// failure that has been reported.
pub(in crate::operations) fn take_first(
    remote: &Remote<'_>,
    names: &[SetName],
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<Option<String>> {
    if names.is_empty() {
        return Ok(None);
    }
    let (report, overview) = (remote.backups()?, remote.cluster.overview()?);
    let declared = names.iter().filter_map(|name| report.sets.get(name)?.declared.clone());
    let sets: Vec<DeclaredSet> = declared.filter(|set| !is_stopped(&overview, &set.unit)).collect();
    let mut failure = None;
    for (set, result) in sets.iter().zip(take::take_all(remote, &sets, reporter)) {
        if let Err(error) = result {
            let reason = format!("the first backup of {} failed: {}", set.name.label(), hint::causes(&error));
            let advice = "the application runs. Fix the cause, or give the service `x-backup: false`, and deploy again";
            reporter.console.note(&hint::report(&fault(&reason, advice)));
            failure.get_or_insert(reason);
        }
    }
    Ok(failure)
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
        .context("cannot switch the cluster to the protocol that backups need")
        .hint("`corediscover status` shows the state of the servers")
}

/// Submits the unit that takes and holds the backups, unless the machines already run it.
pub(in crate::operations) fn start_service(
    remote: &Remote<'_>,
    checked: &Checked,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<()> {
    if checked.request.target.policies().next().is_none() {
        return Ok(());
    }
    if !checked.plan.changes_nothing() {
        // This changes nothing, but needs the protocol version with which a backup from before an update is kept. The backups
        // work without that while a server has an earlier release.
        drop(remote.cluster.change(vec![cutover::change(checked.application(), None, None)]));
    }
    switch_protocol(remote)?;
    let (snapshot, text) = (&checked.snapshot, unit::text());
    let is_running = |snapshot: &Snapshot| {
        snapshot.files.get(UNIT).is_some_and(|file| file.text == text)
            && snapshot.overview.units.get(UNIT).is_some_and(|view| {
                view.desired == Phase::Launched
                    && view.copies.values().all(|copy| copy.state.health != Health::Refused)
            })
    };
    if is_running(snapshot) {
        return Ok(());
    }
    let unit = SignedUnit { name: UNIT.to_owned(), text: text.clone(), ..SignedUnit::default() };
    let wanted = [Wanted { unit, node: None, is_stored: false }];
    let launched = wanted.iter().map(|wanted| (wanted, Phase::Launched));
    let signed = Signed::new(remote, &snapshot.overview, launched, &Sealer::default(), reporter.console)?;
    // The deployment of another application may have submitted it meanwhile.
    if let Err(error) = signed.store(remote, &snapshot.overview, &wanted)
        && !is_running(&remote.snapshot(checked.application())?)
    {
        return Err(error);
    }
    reporter.console.note(&format!(
        "note: {UNIT} now runs on all machines; `corediscover app backups` lists its backups"
    ));
    wait_for_service(remote, checked)
}

/// An update must find the service on its machine, or the data of the old version is not captured.
fn wait_for_service(remote: &Remote<'_>, checked: &Checked) -> anyhow::Result<()> {
    let updated = checked.plan.available().filter(|(_, part)| part.action == Action::Update);
    let mut nodes: Vec<&String> =
        updated.flat_map(|(_, part)| &part.replicas).filter_map(|one| one.node.as_ref()).collect();
    let begin = remote.process.now();
    while !nodes.is_empty() && remote.process.since(begin) < START_TIMEOUT {
        remote.process.sleep(POLL_INTERVAL);
        let available = remote.backups()?.available;
        nodes.retain(|node| available.iter().all(|place| place.node() != Some(node)));
    }
    Ok(())
}
