//! `fleet apply`: changes the settings of running machines, one machine at a time.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::machines::{MachineArgs, time};
use super::{Fleet, report_failure};
use crate::cli::spec_args::read_spec_file;
use crate::cli::{EXIT_SUCCESS, Output, Usage};
use crate::fleet::on_all;
use crate::fleet::up::{JOURNAL_LINES, LOOK_INTERVAL};
use crate::hint::fault;
use crate::model::fleet::formation::{Expected, outsiders};
use crate::model::fleet::settings::State;
use crate::model::provision::draft::Draft;
use crate::model::provision::in_force::{FILE, InForce, only_at_setup};
use crate::model::provision::spec_file;
use crate::model::provision::units::AGENT;

/// The agents' HTTP port.
const HTTP_PORT: u16 = 8500;

/// Arguments of `apply`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Machines as [user@]host[:port]; an alternative to --machines or --vagrant.
    #[allow(rustdoc::broken_intra_doc_links, reason = "the comment is help text")]
    #[arg(value_name = "HOST")]
    hosts: Vec<String>,
    /// Spec file with the new settings. Settings that it omits are left unchanged.
    #[arg(long, short = 'f', value_name = "FILE")]
    spec_file: Option<PathBuf>,
    /// Set `domain`, `dns-port` or `client`, overriding the spec file; may be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// Only show what would change.
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for each machine to rejoin the cluster.
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    wait: String,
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

pub(super) fn run(machines: &MachineArgs, args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    let wait = time("--wait", &args.wait, "invalid value of --wait")?;
    let given = given(args, output)?;
    let mut fleet = Fleet::reach_these(&machines.or_hosts("apply", &args.hosts)?, machines, output)?;
    let all: Vec<usize> = (0..fleet.machines.len()).collect();
    let read = fleet.on(
        &all,
        |_, machine| {
            let state = machine.settings()?;
            let new = state.changed(&given).map_err(|refusal| fault(refusal, "nothing was changed"))?;
            // Each restart is followed by a check that the agent has rejoined.
            if new.is_some() {
                machine.check_access()?;
            }
            let survey = &machine.survey;
            let name = if state.named_by_id { &survey.machine_id } else { &survey.hostname };
            Ok(Agent { name: name.clone(), api: api(&state.now), state, new })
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
    if agents.iter().all(|agent| agent.new.is_none()) {
        output.note("nothing to change: all machines already have these settings");
    }
    if args.dry_run {
        return Ok(EXIT_SUCCESS);
    }
    take_over(&mut fleet, &agents, output);
    roll_out(&mut fleet, &mut agents, wait, output)?;
    Ok(fleet.code())
}

/// Merges the settings from the spec file and `--set`.
fn given(args: &Args, output: &mut Output) -> anyhow::Result<Draft> {
    const USAGE: Usage = Usage("no settings to apply");
    let mut flags = Draft::default();
    for text in &args.set {
        let one = spec_file::read_one(text)
            .map_err(|reason| {
                fault(format!("--set {text}: {reason}"), "see `corediscover fleet apply --help`")
            })
            .map_err(|error| error.context(Usage("invalid value of --set")))?;
        if let Some(name) = only_at_setup(&one).first() {
            let advice = match *name {
                "servers" => "run `corediscover operator servers set N` on one of the machines instead",
                "secure" => "run `corediscover fleet secure` instead, with --undo to turn secure mode off",
                "retry_join_wan" | "advertise_wan" | "translate_wan_addrs" | "primary_datacenter" => {
                    "pass it as a flag to `corediscover fleet up`, or change it in the machines' user-data"
                }
                "datacenter" => "a different datacenter needs a separate cluster on other machines",
                _ => "it only applies at provisioning time: change it in the user-data of new machines",
            };
            let error = fault(format!("`{name}` cannot be changed on running machines"), advice);
            return Err(error.context(Usage("invalid value of --set")));
        }
        flags = one.over(flags);
    }
    let file = args.spec_file.as_deref().map(read_spec_file).transpose()?.unwrap_or_default();
    // `secure` is not skipped: a machine whose setting differs is rejected.
    let unused = only_at_setup(&Draft { secure: None, ..file.clone() });
    if !unused.is_empty() {
        output.note(&format!(
            "note: these settings only apply at provisioning time and were skipped: {}",
            unused.join(", ")
        ));
    }
    let given = flags.over(file);
    if given.domain.is_none() && given.dns_port.is_none() && given.client.is_empty() && given.secure.is_none()
    {
        let advice =
            "pass a spec file that sets `domain`, `dns_port` or `client` with -f, or use --set dns-port=53";
        return Err(fault("there is nothing to apply", advice).context(USAGE));
    }
    Ok(given)
}

fn api(settings: &InForce) -> String {
    SocketAddr::new(settings.spec().agent_address(), HTTP_PORT).to_string()
}

/// Creates the settings file on machines that need no change but still keep their settings only in their
/// units. This needs no restart.
fn take_over(fleet: &mut Fleet, agents: &[Agent], output: &mut Output) {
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
    output: &mut Output,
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
                "check them with `corediscover status` and `corediscover doctor`, then run this command again",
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
        let answer = fleet.machines[*number].run_api_client(&words, &[]).ok();
        answer.and_then(|answer| serde_json::from_slice(&answer.stdout).ok()).unwrap_or_default()
    };
    loop {
        let outside = outsiders(&on_all(awaited, status, |_, _| {}), &expected);
        if outside.is_empty() || Instant::now() >= end {
            return outside.into_iter().map(|at| awaited[at]).collect();
        }
        std::thread::sleep(LOOK_INTERVAL);
    }
}
