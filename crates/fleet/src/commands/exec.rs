//! `fleet exec`: runs a command in a unit's container.

use std::io::IsTerminal as _;

use corediscover_base::shell::quote;
use corediscover_base::unit_name::is_template;
use corediscover_host::console::Console;
use corediscover_host::hint::fault;
use corediscover_ssh::Lost;

use super::connected::Fleet;
use super::locate::{extend_to_copies, is_called, is_id_prefix, reach_listed, unknown_unit};
use super::machines::MachineOptions;
use super::ssh::{self, EXIT_UNKNOWN};
use crate::Machine;
use crate::model::journal::filters::selects;
use crate::model::schedule::whole_name;
use crate::model::survey::UnitRecord;
use crate::model::unit_container::Container;

/// Prints the arguments of the main process of the unit `$0`. systemd 219 has no `--value`.
const MAIN_COMMAND: &str =
    r#"pid=$(systemctl show --property=MainPID -- "$0") && cat "/proc/${pid#*=}/cmdline""#;

/// Options of `fleet exec`. The command's help describes the flags with the same names.
pub struct Options {
    pub unit: String,
    pub command: Vec<String>,
    pub machine: Option<String>,
    pub container: Option<String>,
    pub container_user: Option<String>,
    pub workdir: Option<String>,
    pub no_tty: bool,
}

/// Runs the command and returns its exit code.
pub fn run(machines: &MachineOptions, options: &Options, output: &mut dyn Console) -> anyhow::Result<u8> {
    let name = whole_name(&options.unit);
    let (fleet, exists) = reach(machines, options, &name, output)?;
    let copies = copies(&fleet, &name);
    let running: Vec<_> = copies.iter().filter(|(_, unit)| is_running(unit)).collect();
    if running.is_empty() && !fleet.failed.is_empty() {
        output.note(&format!("note: {name} runs on none of the reachable machines"));
        return Ok(EXIT_UNKNOWN);
    }
    if running.len() > 1 && !is_template(&name) {
        let names: Vec<&str> = running.iter().map(|(machine, _)| machine.target.name.as_str()).collect();
        return Err(fault(
            format!("{name} runs on several machines: {}", names.join(", ")),
            format!("select one, as in `--machine {}`", quote(names[0])),
        ));
    }
    let mut failure = None;
    for (machine, unit) in running {
        let place = format!("{} on {}", unit.name, machine.target.name);
        match find_container(machine, &unit.name, options) {
            Ok((engine, container)) => {
                if is_template(&name) {
                    output.note(&format!("note: using {place}"));
                }
                return execute(machine, &engine, &container, options, output);
            }
            Err(error) if error.is::<Lost>() => return ssh::exit_status(machine, Err(error), output),
            Err(error) => failure = failure.or(Some(error.context(place))),
        }
    }
    Err(failure.unwrap_or_else(|| {
        if !exists {
            return unknown_unit().context(name);
        }
        let place = options.machine.as_ref().map_or_default(|machine| format!(" on {machine}"));
        fault(
            format!("{name} is not running{place}"),
            "`corediscover fleet status` shows where units run or why they do not, and `corediscover fleet start` starts one",
        )
    }))
}

/// Connects to the machines that may run the unit. The second value is `false` if the unit is unknown.
fn reach(
    machines: &MachineOptions,
    options: &Options,
    name: &str,
    output: &mut dyn Console,
) -> anyhow::Result<(Fleet, bool)> {
    if let Some(host) = &options.machine {
        let mut fleet = ssh::reach(machines, host, false, output)?;
        if fleet.machines.iter().any(|machine| is_called(machine, host)) {
            fleet.machines.retain(|machine| is_called(machine, host));
        } else {
            fleet.machines.retain(|machine| is_id_prefix(&machine.survey.machine_id, host));
        }
        if fleet.machines.is_empty() && fleet.failed.is_empty() {
            let hint = "`corediscover fleet list-machines` lists the machines";
            return Err(fault(format!("no machine is called `{host}`"), hint));
        }
        return Ok((fleet, true));
    }
    let mut fleet = reach_listed(machines, output)?;
    // A listed machine is used without the scheduler, so that the command works while the cluster is down.
    let exists = copies(&fleet, name).iter().any(|(_, unit)| is_running(unit))
        || !extend_to_copies(&mut fleet, machines, &[name.to_owned()], output)?.units.is_empty();
    Ok((fleet, exists))
}

/// The copies of a unit or template, with those that have finished starting first.
fn copies<'a>(fleet: &'a Fleet, name: &str) -> Vec<(&'a Machine, &'a UnitRecord)> {
    let all =
        fleet.machines.iter().flat_map(|machine| machine.survey.all_units().map(move |unit| (machine, unit)));
    let mut copies: Vec<_> = all.filter(|(_, unit)| selects(name, &unit.name)).collect();
    copies.sort_by_key(|&(_, unit)| (unit.active != "active", &unit.name));
    // A unit that is being adopted has two records on its machine.
    copies.dedup_by_key(|&mut (machine, unit)| (&machine.target.name, &unit.name));
    copies
}

fn is_running(unit: &UnitRecord) -> bool {
    matches!(unit.active.as_str(), "active" | "activating" | "reloading")
}

/// Returns the engine and the name of the unit's running container.
fn find_container(machine: &Machine, unit: &str, options: &Options) -> anyhow::Result<(String, String)> {
    machine.check_root()?;
    let query = |words: &[&str]| machine.connection.look(&machine.words_as_root(words));
    let mut container = Container::of_unit(unit, &query(&["systemctl", "cat", "--", unit])?.text());
    if container.as_ref().and_then(Container::literal_name).is_none() {
        // The running process shows the result of variables and wrapper scripts.
        let arguments = query(&["sh", "-c", MAIN_COMMAND, unit])?.text();
        container = Container::of_process(&arguments, container.as_ref()).or(container);
    }
    let name = match &options.container {
        Some(name) => name,
        None => container_name(container.as_ref(), unit)?,
    };
    let engines = container.as_ref().map_or(vec!["docker", "podman"], |container| vec![&container.engine]);
    let mut message = format!("the container `{name}` is not running");
    for engine in engines {
        let state =
            query(&[engine, "inspect", "--type=container", "--format={{.State.Running}}", "--", name])?;
        if state.text().trim() == "true" {
            return Ok((engine.to_owned(), name.to_owned()));
        }
        message.extend(state.errors().trim().lines().last().map(|reason| format!("; {reason}")));
    }
    Err(fault(
        message,
        format!("it may be starting or have failed; see `corediscover fleet journal {}`", quote(unit)),
    ))
}

fn container_name<'a>(container: Option<&'a Container>, unit: &str) -> anyhow::Result<&'a str> {
    let Some(container) = container else {
        return Err(fault(
            "the unit's ExecStart= starts no container with Docker or Podman",
            format!(
                "pass --container NAME, or run the command on the machine with `corediscover fleet ssh {}`",
                quote(unit)
            ),
        ));
    };
    container.literal_name().ok_or_else(|| match &container.name {
        Some(name) => fault(format!("cannot resolve the container's name `{name}`"), "pass --container NAME"),
        None => fault(
            "the unit does not name its container",
            format!(
                "add --name to its `{} run`, or pass --container with the container's ID",
                container.engine
            ),
        ),
    })
}

fn execute(
    machine: &Machine,
    engine: &str,
    container: &str,
    options: &Options,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let has_terminal = !options.no_tty && std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
    let mut words = vec![engine, "exec", "--interactive"];
    words.extend(has_terminal.then_some("--tty"));
    for (flag, value) in [("--user", &options.container_user), ("--workdir", &options.workdir)] {
        words.extend(value.iter().flat_map(|value| [flag, value]));
    }
    words.extend(["--", container]);
    words.extend(options.command.iter().map(String::as_str));
    machine.run_interactively(&words, has_terminal, &|| false, output)
}
