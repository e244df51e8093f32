//! Finds the problems of machines and units that `status`, `doctor` and the web UI report.

use super::messages::Health;
use super::overview::{Alarm, Overview};
use super::pins::PinView;
use super::rows::{Drain, Phase, Presence};
use crate::shell::{command_line, quote};

fn alarm(message: String, cause: &str, fix: String) -> Alarm {
    Alarm { message, cause: cause.to_owned(), fix }
}

fn fleet(command: &str, name: &str) -> String {
    format!("corediscover fleet {command} {}", quote(name))
}

pub(super) fn of(overview: &Overview) -> Vec<Alarm> {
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
    of_units(overview, &mut alarms);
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
            let cause = format!("{node} has another copy, which was started over SSH");
            alarms.push(alarm(format!("{name} runs twice"), &cause, fleet("--no-scheduler destroy", name)));
        }
    }
}

fn of_units(overview: &Overview, alarms: &mut Vec<Alarm>) {
    for (name, unit) in &overview.units {
        let pin = overview.pins.get(name).filter(|_| unit.desired > Phase::Inactive);
        if let Some(PinView { node, problem: Some(problem) }) =
            pin.filter(|_| unit.current().next().is_none())
        {
            alarms.push(alarm(
                format!("{name} waits for {node}, to which it is pinned"),
                &format!(
                    "{problem}. If a machine has the data, `{0} --to HOST` starts the unit there. If the data is \
                     gone for good, `{0}` starts the unit without it",
                    fleet("unpin", name)
                ),
                format!(
                    "corediscover fleet list-machines # bring {node} back with its disks, or unpin the unit"
                ),
            ));
        } else if let Some(reasons) = unit.exclusions() {
            let symptom =
                if unit.current().next().is_some() { "cannot leave its machine" } else { "is not running" };
            let is_drained =
                |node| overview.machines.get(node).is_some_and(|machine| machine.drain != Drain::Off);
            let fix = match pin {
                Some(pin) if is_drained(&pin.node) => fleet("undrain", &pin.node),
                Some(_) => fleet("cat", name) + " # its rules must allow the machine to which it is pinned",
                None => "corediscover fleet list-machines # add or undrain a machine, or change [X-Fleet]"
                    .to_owned(),
            };
            alarms.push(alarm(format!("{name} {symptom}"), &reasons, fix));
        }
        if unit.current().any(|(_, copy)| copy.held) {
            let cause = "its rolling update is in progress or was interrupted";
            alarms.push(alarm(format!("{name} runs in two versions"), cause, fleet("start --replace", name)));
        }
        for (node, copy) in unit.current() {
            let (message, fix) = match copy.state.health {
                Health::Failed => (format!("{name} has failed on {node}"), fleet("journal", name)),
                Health::Refused => (
                    format!("{node} refuses {name}"),
                    fleet("start --replace", name) + " # in the directory of its file",
                ),
                Health::Pending | Health::Ready => continue,
            };
            alarms.push(alarm(message, &copy.state.detail, fix));
        }
    }
}
