//! `fleet replace`, which starts everything that was pinned to a dead machine elsewhere, and removes that machine.
//!
//! Each step is planned from the pins that still name the machine, so a repeated command continues with the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::cutovers::Cutover;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::{Phase, Presence};
use corediscover_catalog::volume_backups::Report;
use corediscover_fleet::commands::remembered;
use corediscover_host::console::{Console, EXIT_SUCCESS};
use corediscover_host::hint::{self, WithHint as _, fault};
use corediscover_scheduler::operations::cluster::find_node;
use corediscover_scheduler::operations::interruption::Interruption;
use serde::Deserialize;

use super::refused;
use super::restore::{Occasion, RestoreRequest, Restorer, VERDICT_WAIT, describe};
use super::switch::accept_abandoned;
use crate::model::backups::{Moment, Restoration, RestoreOptions, find_set, last_common_instant};
use crate::model::enumerate;
use crate::model::pinning::Member;
use crate::model::rollout::Rollout;
use crate::model::snapshot::Snapshot;
use crate::model::summary::label;
use crate::model::unit::Description;
use crate::operations::connection::Connection;
use crate::operations::driver::Driver;
use crate::operations::relocation::{check_target, moving_order};
use crate::operations::remote::Remote;
use crate::operations::ssh::connect;
use crate::operations::stored_record::StoredRecord;
use crate::operations::submission::{self, Signed};
use crate::operations::{Access, Reporter, UNCHANGED, cutover, diagnosis};
use crate::relay::Request;

/// The status of a live member in Consul's API.
const ALIVE: u8 = 1;

/// The command's help describes the arguments with the same names.
#[derive(Debug, Clone, Default)]
pub struct ReplaceRequest {
    pub old: String,
    pub without_data: bool,
    pub is_confirmed: bool,
    pub timeout: Duration,
}

/// Adds the new machine. It receives the members that are connected, in the form of `--machines`.
pub type AddMachine<'a> = &'a mut dyn FnMut(Vec<String>, &mut dyn Console) -> anyhow::Result<u8>;

pub fn replace(
    access: &Access,
    request: &ReplaceRequest,
    add_machine: Option<AddMachine<'_>>,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<u8> {
    let session = connect(access, reporter.console)?;
    let Recovery { node, machine_id, waiting } = recover(&session, request, reporter)?;
    // The new machine may be the only one on which a service can run.
    if add_machine.is_none() {
        require_none(&waiting)?;
    }
    let removal = Request::Put { path: format!("/v1/agent/force-leave/{node}"), body: String::new() };
    Remote::new(&session)?
        .request(&removal)
        .with_context(|| format!("cannot remove {node} from the cluster"))?;
    if let Some(id) = machine_id {
        remembered::forget(&id, reporter.console);
    }
    reporter.line(&format!("Removed {node}."));
    let Some(add_machine) = add_machine else { return Ok(EXIT_SUCCESS) };
    let code = add_machine(
        session.machines().iter().map(|machine| machine.target.spoken()).collect(),
        reporter.console,
    )?;
    if code == EXIT_SUCCESS && !waiting.is_empty() {
        let request = ReplaceRequest { old: node, ..request.clone() };
        require_none(&recover(&connect(access, reporter.console)?, &request, reporter)?.waiting)?;
    }
    Ok(code)
}

pub(in crate::operations) fn require_none(waiting: &[String]) -> anyhow::Result<()> {
    if waiting.is_empty() {
        return Ok(());
    }
    let reason = format!("these services still wait for their data: {}", enumerate(waiting.iter()));
    Err(fault(reason, "fix the causes above, and repeat the command"))
}

pub(in crate::operations) struct Recovery {
    node: String,
    machine_id: Option<String>,
    /// The services that could not be started elsewhere.
    pub waiting: Vec<String>,
}

/// Replicas that stay together, and the way in which they get their data.
struct Step {
    application: String,
    /// It names the replica with the first backup.
    request: RestoreRequest,
    snapshot: Snapshot,
    plan: anyhow::Result<Restoration>,
}

impl Step {
    fn name(&self) -> String {
        format!("{}/{}", self.application, self.request.service)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct GossipMember {
    name: String,
    addr: String,
    status: u8,
}

/// Starts the pinned services and units of a dead machine elsewhere.
pub(in crate::operations) fn recover(
    connection: &dyn Connection,
    request: &ReplaceRequest,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<Recovery> {
    let remote = &Remote::new(connection)?;
    let (node, overview) = find_dead(remote, &request.old).context(UNCHANGED)?;
    let pinned = overview.pins.iter().filter(|(name, pin)| {
        pin.node == node && overview.units.get(*name).is_some_and(|unit| unit.desired > Phase::Inactive)
    });
    let files = remote.cluster.files(&pinned.map(|(name, _)| name.clone()).collect::<Vec<_>>())?;
    // A replica without the rule is pinned for a file that it has changed, and is released like a unit.
    let is_managed = |name: &String| {
        UnitName::parse(name).is_some_and(|unit| {
            unit.replica().is_none() || Description::parse(&files[name].text).rules.pinned
        })
    };
    let (of_applications, plain): (Vec<String>, Vec<String>) = files.keys().cloned().partition(is_managed);
    let report = remote.backups()?;
    let steps =
        plan(remote, &node, &overview, &report, request.timeout, reporter.console).context(UNCHANGED)?;
    confirm(request, &node, &steps, &plain, &report, reporter.console).context(UNCHANGED)?;

    // Jobs and the commands of `app run` have no data of their own, and would wait for the machine forever.
    let is_leftover = |unit: &String| UnitName::parse(unit).is_some_and(|name| name.replica().is_none());
    submission::destroy(remote, &overview, of_applications.into_iter().filter(is_leftover))?;
    let (mut waiting, mut started) = (Vec::new(), Vec::new());
    for step in &steps {
        let Ok(plan) = &step.plan else {
            waiting.push(step.name());
            continue;
        };
        if let Err(error) = execute(remote, step, plan, reporter) {
            reporter.console.note(&hint::report(&error.context(format!("cannot restore {}", step.name()))));
            waiting.push(step.name());
        } else {
            started.extend(plan.members.iter().map(|member| member.unit.name.clone()));
        }
    }
    remote
        .cluster
        .change(plain.iter().map(|name| Change::Unpin { name: name.clone(), to: None }).collect())?;
    started.extend(plain);
    wait_for(remote, &started, request.timeout, reporter)?;
    Ok(Recovery {
        machine_id: overview.machines.get(&node).map(|machine| machine.machine_id.clone()),
        node,
        waiting,
    })
}

/// Returns the node name of the machine, and the table in which it is dead.
fn find_dead(remote: &Remote<'_>, host: &str) -> anyhow::Result<(String, Overview)> {
    let (overview, members) =
        (remote.cluster.overview()?, remote.get::<Vec<GossipMember>>("/v1/agent/members", &[])?);
    // The scheduler forgets a machine before gossip does, and its pins outlast both.
    let member = members.iter().find(|member| member.name.eq_ignore_ascii_case(host) || member.addr == host);
    let pinned = overview.pins.values().map(|pin| &pin.node).find(|node| node.eq_ignore_ascii_case(host));
    let node = match member.map(|member| &member.name).or(pinned) {
        Some(node) => node.clone(),
        None => find_node(&remote.cluster, &overview, host)?,
    };
    let presence = |overview: &Overview| overview.machines.get(&node).map(|machine| machine.presence);
    let overview = remote
        .cluster
        .poll(VERDICT_WAIT, |found| presence(found) != Some(Presence::Unreachable) || found.outage)?;
    let is_member = |member: &GossipMember| member.name == node && member.status == ALIVE;
    let sign = match presence(&overview) {
        Some(presence) if presence != Presence::Dead => format!("its state is {}", presence.word()),
        None if members.iter().any(is_member) => "its agent runs".to_owned(),
        _ if remote.connection.host(&overview, &node).is_some() => "it accepts SSH connections".to_owned(),
        _ => return Ok((node, overview)),
    };
    Err(fault(
        format!("{node} is not known to be dead: {sign}"),
        format!(
            "repair it, or remove it without any loss through `corediscover fleet down --move-data {node}`. To give up its \
             newest writes instead, power it off, and repeat the command"
        ),
    ))
}

fn plan(
    remote: &Remote<'_>,
    node: &str,
    overview: &Overview,
    report: &Report,
    timeout: Duration,
    console: &mut dyn Console,
) -> anyhow::Result<Vec<Step>> {
    // An interrupted restore may already have changed its pins. It comes first, because an application has one at a time.
    let rows = overview.cutovers.iter().filter_map(|(application, row)| Some((application, row.restore()?)));
    let unfinished = rows.filter(|(_, row)| row.from == node).map(|(application, row)| {
        UnitName { application, service: &row.service, instance: &row.index.to_string() }.unit()
    });
    let pinned = overview.pins.iter().filter(|(_, pin)| pin.node == node).map(|(name, _)| name.clone());
    let (mut steps, mut planned, mut pins) = (Vec::new(), BTreeSet::new(), overview.pins.clone());
    for unit in unfinished.chain(pinned).filter(|unit| overview.units.contains_key(unit)) {
        let Some(name) =
            UnitName::parse(&unit).filter(|name| name.replica().is_some() && !planned.contains(&unit))
        else {
            continue;
        };
        let snapshot = remote.snapshot(name.application)?;
        let group = moving_order(&snapshot, &name);
        planned.extend(group.iter().map(|member| member.unit.name.clone()));
        let set_of = |member: &Member| {
            let name = UnitName::parse(&member.unit.name)?;
            find_set(report, name.application, name.service, name.replica()?.1)
                .filter(|(_, set)| !set.backups().is_empty())
        };
        let Some(named) = group.iter().find(|member| set_of(member).is_some()).or(group.first()).cloned()
        else {
            continue;
        };
        let UnitName { application, service, .. } = UnitName::parse(&named.unit.name).unwrap_or(name);
        let index =
            UnitName::parse(&named.unit.name).and_then(|name| name.replica()).map_or(1, |(_, number)| number);
        let row = overview.cutovers.get(application).and_then(Cutover::restore);
        let sets = group.iter().filter_map(set_of);
        let mut moments: BTreeMap<String, Moment> =
            sets.map(|(name, set)| (name.to_string(), last_common_instant(report, set, node))).collect();
        moments.extend(row.into_iter().flat_map(RestoreOptions::moments_of));
        // The earlier steps have filled their targets.
        let mut assumed = snapshot.clone();
        assumed.overview.pins.clone_from(&pins);
        let options = RestoreOptions {
            moments,
            without_data: true,
            may_start_empty: true,
            ..RestoreOptions::default()
        };
        let plan =
            Restoration::plan(&assumed, report, &named, group, &options).map_err(refused).and_then(|plan| {
                check_target(remote, &snapshot, &plan.members, &plan.to, console).map(|()| plan)
            });
        for (plan, member) in
            plan.iter().flat_map(|plan| plan.members.iter().map(move |member| (plan, member)))
        {
            pins.entry(member.unit.name.clone())
                .and_modify(|pin| (pin.node, pin.problem) = (plan.to.clone(), None));
        }
        let request =
            RestoreRequest { service: service.to_owned(), index, timeout, ..RestoreRequest::default() };
        steps.push(Step { application: application.to_owned(), request, snapshot, plan });
    }
    Ok(steps)
}

/// Shows what each service loses, and asks once.
fn confirm(
    request: &ReplaceRequest,
    node: &str,
    steps: &[Step],
    plain: &[String],
    report: &Report,
    console: &mut dyn Console,
) -> anyhow::Result<()> {
    let mut without_backup = plain.to_vec();
    for step in steps {
        let plan = match &step.plan {
            Ok(plan) => plan,
            Err(error) => {
                console.note(&format!("warning: {} keeps waiting: {}", step.name(), hint::causes(error)));
                continue;
            }
        };
        plan.notes.iter().for_each(|note| console.note(note));
        for item in &plan.items {
            console.note(&format!("restoring {} on {}", describe(&item.set, &item.backup, report), plan.to));
        }
        if !plan.abandoned.is_empty() {
            let stores = enumerate(plan.abandoned.iter().map(ToString::to_string));
            console.note(&format!(
                "warning: {} starts on {} without {stores}, which has no backup",
                step.name(),
                plan.to
            ));
            without_backup.push(step.name());
        } else if plan.items.is_empty() {
            console.note(&format!("starting {} on {}; it has no data", step.name(), plan.to));
        }
    }
    for unit in plain {
        console.note(&format!(
            "warning: {unit} starts on another machine without its data, which has no backup"
        ));
    }
    if plain.is_empty() && steps.iter().all(|step| step.plan.is_err()) {
        return Ok(());
    }
    let (is_lossy, names) = (!without_backup.is_empty(), enumerate(without_backup.iter()));
    let losses = if is_lossy { format!(", and all data without a backup ({names})") } else { String::new() };
    let question = format!("The services of {node} lose the writes after their backups{losses}. Continue?");
    match if request.is_confirmed { None } else { console.confirm(&question) } {
        Some(true) => Ok(()),
        Some(false) => Err(fault(
            "the replacement was cancelled",
            "`corediscover app restore` restores a single service",
        )),
        None if is_lossy && !request.without_data => Err(fault(
            format!("these have data without a backup: {names}"),
            "to start them without it, pass --yes --without-data",
        )),
        None if request.is_confirmed => Ok(()),
        None => Err(fault("the replacement was not confirmed", "pass --yes")),
    }
}

fn execute(
    remote: &Remote<'_>,
    step: &Step,
    plan: &Restoration,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<()> {
    let Step { application, request, snapshot, .. } = step;
    let mut stored = StoredRecord::read_idle(remote, application, reporter.console)?;
    // An earlier step may have completed the restore that the plan has found.
    let (mut snapshot, overview) = (snapshot.clone(), remote.cluster.overview()?);
    snapshot.overview.cutovers.clone_from(&overview.cutovers);
    let restorer = Restorer { remote, application, request };
    if !plan.items.is_empty() {
        restorer.unfinished(&overview)?;
        return restorer.execute(stored, plan, &snapshot, Occasion::Replacement, reporter);
    }
    cutover::refuse_during_restore(application, &overview)?;
    let is_lost =
        |member: &Member| overview.pins.get(&member.unit.name).is_some_and(|pin| pin.problem.is_some());
    anyhow::ensure!(
        plan.members.iter().all(is_lost),
        "{} has returned, or the service has been moved",
        plan.from
    );
    stored.locked(remote, |_| {
        accept_abandoned(remote.machine(&overview, &plan.to)?, plan, reporter.console)?;
        remote.cluster.change(plan.pin_changes(application, &snapshot))
    })
}

fn wait_for(
    remote: &Remote<'_>,
    units: &[String],
    timeout: Duration,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<()> {
    let (overview, begin) = (remote.cluster.overview()?, remote.process.timestamp().as_second());
    for unit in units
        .iter()
        .filter(|unit| overview.units.get(*unit).is_some_and(|view| view.desired == Phase::Launched))
    {
        let stored = &mut StoredRecord::default();
        let mut driver = Driver { remote, stored, interruption: &Interruption::default(), reporter };
        if let Some(failure) = driver.run(&mut Rollout::wait_for(unit, timeout), &Signed::default())? {
            return Err(diagnosis::explain(remote, &failure, begin))
                .with_context(|| format!("{} has its data, but is not ready", label(unit)))
                .hint("repeat the command to continue with the remaining steps");
        }
    }
    Ok(())
}
