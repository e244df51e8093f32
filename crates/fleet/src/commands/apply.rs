//! `fleet apply`: changes the settings of running machines, one machine at a time.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use corediscover_catalog::acme::SettingsChange;
use corediscover_host::console::Console;
use corediscover_host::hint::fault;
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::in_force::{FILE, InForce};
use corediscover_provision::model::units::AGENT;
use corediscover_scheduler::operations::report::report_failure;

use super::acme;
use super::connected::Fleet;
use super::machines::MachineOptions;
use crate::model::formation::{Expected, outsiders};
use crate::model::settings::State;
use crate::on_all;
use crate::up::{JOURNAL_LINES, LOOK_INTERVAL};

/// The agents' HTTP port.
const HTTP_PORT: u16 = 8500;

/// Options of `fleet apply`. The command's help describes the flags with the same names.
pub struct Options {
    pub hosts: Vec<String>,
    /// The settings of `--spec-file` and `--set`; `None` if only ACME changes.
    pub settings: Option<Draft>,
    pub acme: SettingsChange,
    pub dry_run: bool,
    pub wait: Duration,
}

/// A machine's agent, with its current and new settings.
struct Agent {
    /// Node name.
    name: String,
    /// Address of its HTTP API.
    api: String,
    state: State,
    /// The new settings; `None` if nothing changes.
    new: Option<InForce>,
}

pub fn run(machines: &MachineOptions, options: &Options, output: &mut dyn Console) -> anyhow::Result<u8> {
    let mut fleet = Fleet::reach_hosts("apply", &options.hosts, machines, output)?;
    if let Some(settings) = &options.settings {
        apply_settings(&mut fleet, settings, options, output)?;
    }
    if options.acme.is_empty() {
        return Ok(fleet.code());
    }
    if fleet.failed.is_empty() && fleet.machines.iter().all(|machine| machine.runs_proxy().is_none()) {
        output.note(
            "warning: certificates need the proxy, which these machines lack; `fleet up --proxy` installs it",
        );
    }
    if options.dry_run {
        acme::preview(&fleet, &options.acme, output)?;
    } else {
        acme::configure(&fleet, &options.acme, options.wait, output)?;
    }
    Ok(fleet.code())
}

fn apply_settings(
    fleet: &mut Fleet,
    settings: &Draft,
    options: &Options,
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let all: Vec<usize> = (0..fleet.machines.len()).collect();
    let read = fleet.on(
        &all,
        |_, machine| {
            let state = machine.settings()?;
            let new = state.changed(settings).map_err(|refusal| fault(refusal, "nothing was changed"))?;
            // Each restart is followed by a check that the agent has rejoined.
            if new.is_some() {
                machine.check_access()?;
            }
            let survey = &machine.survey;
            let name = if state.named_by_id { &survey.machine_id } else { &survey.hostname };
            // A member keeps its node name when its host name changes.
            let status = machine.permitted_status().unwrap_or_default();
            Ok(Agent {
                name: status["node"].as_str().unwrap_or(name).to_owned(),
                api: api(&state.now),
                state,
                new,
            })
        },
        |_| None,
        output,
    );
    if !fleet.failed.is_empty() {
        return Err(fault(
            format!("nothing was changed: the new settings cannot be applied to {}", fleet.failed.join(", ")),
            "fix the errors above or leave these machines out, then run the command again",
        ));
    }
    let mut agents: Vec<Agent> = read.into_iter().map(|(_, agent)| agent).collect();
    for (agent, machine) in agents.iter().zip(&fleet.machines) {
        for line in agent.new.iter().flat_map(|new| agent.state.difference(new)) {
            output.data(&format!("{}: {line}\n", machine.target.name))?;
        }
    }
    if options.acme.is_empty() && agents.iter().all(|agent| agent.new.is_none()) {
        output.note("nothing to change: all machines already have these settings");
    }
    if options.dry_run {
        return Ok(());
    }
    take_over(fleet, &agents, output);
    roll_out(fleet, &mut agents, options.wait, output)
}

fn api(settings: &InForce) -> String {
    SocketAddr::new(settings.spec().agent_address(), HTTP_PORT).to_string()
}

/// Creates the settings file on machines that need no change but still keep their settings only in their
/// units. This needs no restart.
fn take_over(fleet: &mut Fleet, agents: &[Agent], output: &mut dyn Console) {
    let is_old = |number: &usize| agents[*number].new.is_none() && !agents[*number].state.has_file;
    let old: Vec<usize> = (0..agents.len()).filter(is_old).collect();
    fleet.on(
        &old,
        |number, machine| machine.put_settings(&agents[number].state.now),
        |_| Some(format!("saved its settings in {FILE}")),
        output,
    );
}

/// Updates one machine at a time, and only while all others are in the cluster, so that quorum is kept.
fn roll_out(
    fleet: &mut Fleet,
    agents: &mut [Agent],
    wait: Duration,
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let all: Vec<usize> = (0..agents.len()).collect();
    let mut order: Vec<usize> = all.iter().copied().filter(|number| agents[*number].new.is_some()).collect();
    if order.is_empty() {
        return Ok(());
    }
    // Update agents that are down first: restarting them does not affect quorum, and the change may fix them.
    let down = outside(fleet, agents, &all, Duration::ZERO);
    order.sort_by_key(|number| !down.contains(number));
    for (at, number) in order.iter().copied().enumerate() {
        let names = |numbers: &[usize]| {
            let names = numbers.iter().map(|number| fleet.machines[*number].target.name.as_str());
            names.collect::<Vec<_>>().join(", ")
        };
        let others: Vec<usize> = all.iter().copied().filter(|other| *other != number).collect();
        let missing = outside(fleet, agents, &others, wait);
        if !missing.is_empty() {
            return Err(fault(
                format!(
                    "not in the same cluster as the others: {}. Machines that were not updated: {}",
                    names(&missing),
                    names(&order[at..])
                ),
                "check them with `corediscover fleet status` and `corediscover fleet doctor`, then run this command again",
            ));
        }
        let (name, rest) = (names(&[number]), names(&order[at + 1..]));
        let Some(new) = agents[number].new.clone() else { continue };
        let followers = agents[number].state.followers(&new);
        let done = fleet.on(
            &[number],
            |_, machine| machine.change_settings(&new, &followers, wait),
            |()| None,
            output,
        );
        agents[number].api = api(&new);
        if done.is_empty() || !outside(fleet, agents, &all, wait).is_empty() {
            let journal = fleet.machines[number].journal(AGENT, JOURNAL_LINES);
            let journal = journal.unwrap_or_else(|error| format!("{error:#}"));
            let error = fault(
                format!("the agent did not rejoin the cluster; its log ends with:\n{}", journal.trim_end()),
                format!(
                    "to restore its settings, run `corediscover fleet apply {} {name}` with the same login flags",
                    agents[number].state.way_back(&new)
                ),
            );
            report_failure(&name, &error, output);
            let rest = if rest.is_empty() { "none".to_owned() } else { rest };
            return Err(fault(
                format!("stopped at {name}; machines that were not updated: {rest}"),
                "fix the errors above and run the command again: it resumes where it stopped",
            ));
        }
        output.note(&format!("{name}: rejoined with the new settings"));
    }
    Ok(())
}

/// Waits up to `wait` for the `awaited` machines to be in one cluster with a leader, and returns those that
/// are not.
fn outside(fleet: &Fleet, agents: &[Agent], awaited: &[usize], wait: Duration) -> Vec<usize> {
    let end = Instant::now() + wait;
    let expected: Vec<Expected<'_>> =
        awaited.iter().map(|number| (agents[*number].name.as_str(), None)).collect();
    let status = |number: &usize| -> serde_json::Value {
        let Agent { state, api, .. } = &agents[*number];
        let words = [state.program.as_str(), "status", "--json", "--http-addr", api];
        let response = fleet.machines[*number].run_api_client(&words, &[]).ok();
        response.and_then(|response| serde_json::from_slice(&response.stdout).ok()).unwrap_or_default()
    };
    loop {
        let outside = outsiders(&on_all(awaited, status, |_, _| {}), &expected);
        if outside.is_empty() || Instant::now() >= end {
            return outside.into_iter().map(|at| awaited[at]).collect();
        }
        std::thread::sleep(LOOK_INTERVAL);
    }
}
