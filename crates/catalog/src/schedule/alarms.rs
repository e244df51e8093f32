//! Finds the problems of machines and units that `status`, `doctor` and the web UI report.
//!
//! Every fix runs on a member, which has neither a list of machines nor a signing key. A step that needs one of
//! them is described in the cause.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_base::shell::{command_line, quote};
use corediscover_base::unit_file::template_of;

use super::Schedule;
use super::application::{Declaration, RUN_PREFIX, UnitName, accept_data_command, outdated_copy_advice};
use super::attachments::{DIGEST_KEY, depends_on_instance};
use super::detail::{MISSING_BUNDLES, WAITS_FOR_DATA};
use super::jobs::JobReport;
use super::messages::Health;
use super::overview::{Alarm, Overview, UnitView};
use super::pins::PinView;
use super::rows::{Drain, Phase, Presence, Role};
use super::transfers::Transfer;

/// The length of a hash in `fleet list-unit-files`.
const HASH_CHARS: usize = 7;
const COMPARE_INSTANCES: &str = "corediscover fleet list-unit-files # shows the hash of each instance";
const COMPARE_REPLICAS: &str = "corediscover fleet list-units # shows the replicas of each version";

impl Alarm {
    /// Whether the operator may want this state: as in fleet, an instance can have its own file.
    pub fn may_be_intended(&self) -> bool {
        self.fix == COMPARE_INSTANCES || self.fix == COMPARE_REPLICAS
    }
}

fn alarm(message: String, cause: &str, fix: String) -> Alarm {
    Alarm { message, cause: cause.to_owned(), fix }
}

fn fleet(command: &str, name: &str) -> String {
    format!("corediscover fleet {command} {}", quote(name))
}

/// The fix that shows the log of a unit on its own machine.
pub fn log_command(name: &str, node: &str) -> String {
    format!("journalctl --no-pager -n 50 -u {} # on {node}", quote(name))
}

/// The fix that shows the state of a unit on any member.
pub fn explain_command(name: &str) -> String {
    format!("corediscover explain {}", quote(name))
}

fn replace_advice(names: &[&str]) -> String {
    if let Some(name) = names.first().and_then(|name| UnitName::parse(name)) {
        return format!("run `corediscover deploy` for the application {}", name.application);
    }
    format!(
        "run `corediscover fleet start --replace {}` on the workstation that has the unit file and your signing key",
        command_line(names)
    )
}

pub(super) fn of(overview: &Overview, table: &Schedule) -> Vec<Alarm> {
    let mut alarms = Vec::new();
    if overview.outage {
        let silent = overview.machines.iter().filter(|(_, machine)| machine.presence != Presence::Online);
        let nodes: Vec<&str> = silent.map(|(node, _)| node.as_str()).collect();
        alarms.push(alarm(
            "the scheduler has suspended rescheduling".to_owned(),
            "more than half of the machines do not respond, which may be a network fault",
            format!("corediscover fleet drain {} # only if these machines are lost", command_line(&nodes)),
        ));
    }
    of_machines(overview, &mut alarms);
    of_units(overview, table, &mut alarms);
    of_templates(overview, table, &mut alarms);
    of_applications(overview, &mut alarms);
    alarms.extend(overview.cutovers.iter().map(|(application, cutover)| cutover.alarm(application)));
    of_scheduled_jobs(overview, &mut alarms);
    alarms
}

fn of_machines(overview: &Overview, alarms: &mut Vec<Alarm>) {
    for (node, machine) in &overview.machines {
        let stopped = |unit: &str| {
            let cause = format!("{unit} is stopped there, or cannot send heartbeats");
            alarm(
                format!("the units on {node} are not supervised"),
                &cause,
                format!("systemctl status {unit} # on {node}"),
            )
        };
        alarms.extend(match machine.presence {
            Presence::AgentStopped => Some(stopped("corediscover-agent")),
            Presence::ExecutorStopped => Some(stopped("corediscover-scheduler")),
            Presence::Online => machine.problem.as_ref().map(|problem| {
                alarm(
                    format!("{node} accepts no units"),
                    problem,
                    format!("journalctl -u corediscover-scheduler # on {node}"),
                )
            }),
            _ => continue,
        });
        let runs_elsewhere = |name: &&String| {
            overview
                .units
                .get(*name)
                .is_some_and(|unit| !unit.global && unit.current().any(|(other, _)| other != node))
        };
        for name in machine.unmanaged.iter().filter(runs_elsewhere) {
            let cause = format!(
                "{node} has another copy, which was started over SSH. To remove it, run `{}` on your workstation",
                fleet(&format!("--machines {} --no-scheduler destroy", quote(node)), name)
            );
            alarms.push(alarm(format!("{name} runs twice"), &cause, explain_command(name)));
        }
    }
}

fn of_transfer(name: &str, Transfer { from, to, .. }: &Transfer) -> Alarm {
    let command = fleet("move", name);
    alarm(
        format!("{name} is being moved to {to}"),
        &format!(
            "it stays stopped while its data is copied from {from}. If the move was interrupted, run `{command} {}` \
             on your workstation to finish it",
            quote(to)
        ),
        format!("{command} --cancel # only to abandon the move, and keep the unit on {from}"),
    )
}

fn of_lost_pin(name: &str, node: &str, problem: &str, table: &Schedule) -> Alarm {
    let message = format!("{name} waits for {node}, to which it is pinned");
    if UnitName::parse(name).is_some_and(|name| name.instance.starts_with(RUN_PREFIX)) {
        let cause = format!(
            "{problem}. The unit is left over from `corediscover app run`, and has no data of its own"
        );
        return alarm(message, &cause, fleet("destroy", name));
    }
    let declared = table.units.get(name).and_then(|unit| Declaration::read(name, &unit.signed.text));
    let has_backups = declared.is_some_and(|declared| declared.get(Declaration::BACKUP).is_some());
    // Unpinning would start the service without its data.
    if let Some(UnitName { application, service, instance }) = UnitName::parse(name).filter(|_| has_backups) {
        let index = if instance == "1" { String::new() } else { format!(" --index {instance}") };
        let restore = format!("corediscover app -p {application} restore {service}{index}");
        return alarm(
            message,
            &format!(
                "{problem}. On your workstation, `{}` starts all services of a dead machine elsewhere from their \
                 backups, and `{restore}` only this one",
                fleet("replace", node)
            ),
            format!(
                "corediscover fleet list-machines # bring {node} back with its disks, or restore a backup"
            ),
        );
    }
    // `fleet unpin` would leave the anchors, and the services that share the data, on the lost machine.
    let has_rule = table.units.get(name).is_some_and(|unit| unit.parsed.rules.pinned);
    if has_rule && UnitName::parse(name).is_some_and(|name| name.replica().is_some()) {
        return alarm(
            message,
            &format!(
                "{problem}. If its data is gone for good, or was restored elsewhere, run `{}` on your workstation. \
                 The service then starts with what HOST has, which may be nothing, or the outdated copy that a move \
                 has left behind",
                accept_data_command(name, "HOST")
            ),
            format!(
                "corediscover fleet list-machines # bring {node} back with its disks, or move the service"
            ),
        );
    }
    alarm(
        message,
        &format!(
            "{problem}. If a machine has the current data, `{0} --to HOST` starts the unit there; the copy \
             that a move leaves behind is outdated. If the data is gone for good, `{0}` starts the unit without it",
            fleet("unpin", name)
        ),
        format!("corediscover fleet list-machines # bring {node} back with its disks, or unpin the unit"),
    )
}

fn of_units(overview: &Overview, table: &Schedule, alarms: &mut Vec<Alarm>) {
    for (name, unit) in &overview.units {
        if let Some(transfer) = overview.transfer_of(name) {
            alarms.push(of_transfer(name, transfer));
            continue;
        }
        let pin = overview.pins.get(name).filter(|_| unit.desired > Phase::Inactive);
        alarms.extend(pin.filter(|_| unit.has_changed_files()).map(|pin| {
            alarm(
                format!("{name} has changed a sent file, which has no backup"),
                &format!(
                    "it stays on {} until a deployment makes the file data, or declares the changes unneeded",
                    pin.node
                ),
                "corediscover deploy # on your workstation".to_owned(),
            )
        }));
        if let Some(PinView { node, problem: Some(problem) }) =
            pin.filter(|_| unit.current().next().is_none())
        {
            alarms.push(of_lost_pin(name, node, problem, table));
        } else if let Some(reasons) = unit.exclusions() {
            let symptom =
                if unit.current().next().is_some() { "cannot leave its machine" } else { "is not running" };
            let is_drained =
                |node| overview.machines.get(node).is_some_and(|machine| machine.drain != Drain::Off);
            let fix = match pin {
                Some(pin) if is_drained(&pin.node) => fleet("undrain", &pin.node),
                _ if reasons.contains("(fleet push)") => {
                    explain_command(name) + " # send the image with `fleet push` from your workstation"
                }
                _ if UnitName::parse(name).is_some() => {
                    explain_command(name)
                        + " # add or undrain a machine, or change `deploy:` in the Compose file"
                }
                _ if reasons.contains("(MachineOf)") => {
                    fleet("cat", name) + " # start the units in its MachineOf= on a machine that it can use"
                }
                Some(_) => fleet("cat", name) + " # its rules must allow the machine to which it is pinned",
                None => "corediscover fleet list-machines # add or undrain a machine, or change [X-Fleet]"
                    .to_owned(),
            };
            alarms.push(alarm(format!("{name} {symptom}"), &reasons, fix));
        } else if unit.desired == Phase::Launched && unit.current().next().is_none() {
            let cause = if unit.copies.is_empty() {
                "the leader has not chosen a machine for it yet"
            } else {
                "its previous copy has to stop first"
            };
            alarms.push(alarm(format!("{name} is not running"), cause, explain_command(name)));
        }
        if let Some(reasons) = overview.skip_reasons(name) {
            let fix = fleet("cat", name)
                + " # give those machines what they lack, or exclude them with MachineMetadata=";
            alarms.push(alarm(format!("{name} is missing on some machines"), &reasons, fix));
        }
        if unit.copies.values().any(|copy| copy.held && copy.role != Role::Released) {
            let cause = format!(
                "its rolling update is in progress or was interrupted. To finish it, {}",
                replace_advice(&[name.as_str()])
            );
            alarms.push(alarm(format!("{name} runs in two versions"), &cause, explain_command(name)));
        }
        of_copies(overview, name, unit, alarms);
    }
}

fn of_missing_data(name: &str, node: &str, detail: &str) -> Alarm {
    let message = format!("{name} waits for its data on {node}");
    let reason = detail.trim_start_matches(WAITS_FOR_DATA).trim_start_matches(": ");
    if let Some(advice) = outdated_copy_advice(name, reason) {
        return alarm(message, &format!("{reason}; {advice}"), explain_command(name));
    }
    alarm(
        message,
        &format!(
            "{reason}. It starts by itself when the data is back. To start it with what {node} has now, run `{}` \
             on your workstation",
            accept_data_command(name, node)
        ),
        format!("findmnt --real # on {node}; mount the missing disk, or restore the data"),
    )
}

fn of_copies(overview: &Overview, name: &str, unit: &UnitView, alarms: &mut Vec<Alarm>) {
    for (node, copy) in unit.current() {
        let presence = overview.machines.get(node).map_or(Presence::Dead, |machine| machine.presence);
        let detail = &copy.state.detail;
        let not_ready =
            |cause: &str| alarm(format!("{name} is not ready on {node}"), cause, log_command(name, node));
        alarms.push(match (copy.state.health, presence) {
            _ if copy.state.has_finished() || unit.respreads_from().is_some() => continue,
            (Health::Failed, _) if copy.state.waits_for_data() => of_missing_data(name, node, detail),
            (Health::Failed, _) if copy.state.lacks_bundles() => alarm(
                format!("{name} has failed on {node}"),
                &format!("{MISSING_BUNDLES}. To send them, {} on your workstation", replace_advice(&[name])),
                explain_command(name),
            ),
            (Health::Failed, _) if copy.state.is_unhealthy() => {
                alarm(format!("{name} is unhealthy on {node}"), detail, log_command(name, node))
            }
            (Health::Failed, _) => {
                alarm(format!("{name} has failed on {node}"), detail, log_command(name, node))
            }
            (Health::Refused, _) => alarm(
                format!("{node} refuses {name}"),
                &format!("{detail}. To submit it again, {}", replace_advice(&[name])),
                explain_command(name),
            ),
            _ if unit.desired != Phase::Launched => continue,
            (_, Presence::Rebooting | Presence::Unreachable | Presence::Dead) => alarm(
                format!("{name} may be down on {node}"),
                &format!("the state of that machine is {}, and the unit has not moved", presence.word()),
                explain_command(name),
            ),
            (_, Presence::Online) if !copy.up_to_date && !copy.held => {
                not_ready("the machine has not applied the latest change yet")
            }
            // A unit that crashes and restarts is in this state for much of the time.
            (Health::Pending, Presence::Online) => not_ready(detail),
            // A stopped agent or executor has one alarm for all units of its machine.
            _ => continue,
        });
    }
}

/// Reports the templates whose launched instances have different files. The table has no other trace of an
/// interrupted update, because the operator's command replaces the instances one by one.
fn of_templates(overview: &Overview, table: &Schedule, alarms: &mut Vec<Alarm>) {
    let mut templates: BTreeMap<String, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
    for (name, unit) in overview.units.iter().filter(|(_, unit)| unit.desired == Phase::Launched) {
        if let Some(template) = template_of(name).filter(|_| UnitName::parse(name).is_none()) {
            let version = shared_text(table, name).unwrap_or(&unit.hash);
            templates.entry(template).or_default().entry(version).or_default().push(name);
        }
    }
    for (template, versions) in templates.into_iter().filter(|(_, versions)| versions.len() > 1) {
        let mut groups: Vec<String> = versions
            .values()
            .map(|names| format!("{}: {:.HASH_CHARS$}", names.join(", "), overview.units[names[0]].hash))
            .collect();
        groups.sort();
        let mut names: Vec<&str> = versions.into_values().flatten().collect();
        names.sort_unstable();
        alarms.push(alarm(
            format!("the instances of {template} run in {} versions", groups.len()),
            &format!(
                "their files differ ({}). Unless that is intended, an update is in progress or was interrupted. To \
                 finish it, {}",
                groups.join("; "),
                replace_advice(&names)
            ),
            COMPARE_INSTANCES.to_owned(),
        ));
    }
}

/// Reports the services of applications whose replicas have different versions.
fn of_applications(overview: &Overview, alarms: &mut Vec<Alarm>) {
    let mut services: BTreeMap<(&str, &str), BTreeSet<&str>> = BTreeMap::new();
    for (name, _) in overview.application_units() {
        services
            .entry((name.application, name.service))
            .or_default()
            .extend(name.replica().map(|found| found.0));
    }
    for ((application, service), versions) in services.into_iter().filter(|(_, versions)| versions.len() > 1)
    {
        alarms.push(alarm(
            format!("the service {service} of the application {application} runs in {} versions", versions.len()),
            &format!(
                "a deployment is in progress or was interrupted. On your workstation, `corediscover deploy` finishes \
                 it, and `corediscover app -p {} rollback` undoes it",
                quote(application)
            ),
            COMPARE_REPLICAS.to_owned(),
        ));
    }
}

/// Reports the failed and the overdue runs. A message names no run, so that it stays the same until the problem ends.
fn of_scheduled_jobs(overview: &Overview, alarms: &mut Vec<Alarm>) {
    for (name, view) in overview.application_units().filter(|(name, _)| name.is_scheduled()) {
        let (unit, UnitName { application, service, .. }) = (name.unit(), name);
        let job = format!("the job {service} of the application {application}");
        for (node, copy) in view.current() {
            let JobReport { current, last, .. } = JobReport::of(&copy.state);
            if let Some(run) = last
                && let Some(failure) = run.failure
            {
                let cause = format!(
                    "its run at {} on {node} did not succeed ({failure}). The next good run ends this alarm; to start \
                     one now, run `systemctl start {}` on {node}",
                    run.started,
                    quote(&unit)
                );
                alarms.push(alarm(format!("{job} has failed"), &cause, log_command(&unit, node)));
            }
            if let Some(run) = current.filter(|run| run.is_overdue) {
                let cause = format!(
                    "its run at {} on {node} has not ended, and the next one waits for it. If it hangs, run \
                     `corediscover app -p {} restart {}` on your workstation",
                    run.started,
                    quote(application),
                    quote(service)
                );
                alarms.push(alarm(format!("{job} is overdue"), &cause, log_command(&unit, node)));
            }
        }
    }
}

/// The text before the digest, if the unit's file gives each instance its own attachments and thus its own hash.
fn shared_text<'a>(table: &'a Schedule, name: &str) -> Option<&'a str> {
    let unit = table.units.get(name).filter(|unit| unit.parsed.rules.attachments.is_some())?;
    let (text, _) = unit.signed.text.rsplit_once(DIGEST_KEY)?;
    depends_on_instance(text).then_some(text)
}
