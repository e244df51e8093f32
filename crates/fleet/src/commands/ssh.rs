//! `fleet ssh`: runs a command or a shell on one machine.

use std::os::fd::AsFd as _;

use corediscover_base::shell::command_line;
use corediscover_host::console::{Console, EXIT_FAILED};
use corediscover_host::hint::fault;
use corediscover_scheduler::operations::report::report_failure;
use corediscover_ssh::{Lost, Stream, has_unread_input};

use super::connected::Fleet;
use super::locate::{extend, is_called, is_id_prefix, reach_holders};
use super::machines::{MachineOptions, SelectedMachines};
use crate::Machine;
use crate::model::schedule::{holders, whole_name};

/// Exit code when the remote command's status is unknown, as in ssh(1).
pub(super) const EXIT_UNKNOWN: u8 = 255;
/// A longer line of standard error is printed in parts.
const LINE_BYTES_MAX: usize = 1 << 20;
/// A shorter prefix of a machine-id, such as `db`, may be meant as the name of a unit.
const UNAMBIGUOUS_DIGITS: usize = 8;

/// The possible meanings of the name that selects the machine.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum NameKind {
    Machine,
    Unit,
    Either,
}

/// Options of `fleet ssh`.
pub struct Options {
    pub name: String,
    pub kind: NameKind,
    /// The command to run; empty for a shell.
    pub command: Vec<String>,
    /// Whether to forward standard input.
    pub stdin: bool,
}

/// Runs the command and returns the remote command's exit code.
pub fn run(machines: &MachineOptions, options: Options, output: &mut dyn Console) -> anyhow::Result<u8> {
    let Options { name, kind, command: mut words, stdin } = options;
    let (is_unit, may_be_unit) = (kind == NameKind::Unit, kind != NameKind::Machine);
    let fleet = if is_unit {
        reach_holders(machines, std::slice::from_ref(&name), output)?
    } else {
        reach(machines, &name, may_be_unit, output)?
    };
    let mut found: Vec<&Machine> =
        fleet.machines.iter().filter(|machine| !is_unit && is_called(machine, &name)).collect();
    if found.is_empty() {
        let places = holders(&fleet.known(), &whole_name(&name));
        for (number, machine) in fleet.machines.iter().enumerate() {
            if (may_be_unit && places.contains(&number))
                || (!is_unit && is_id_prefix(&machine.survey.machine_id, &name))
            {
                found.push(machine);
            }
        }
    }
    if found.is_empty() && !fleet.failed.is_empty() {
        if !fleet.machines.is_empty() {
            output.note(&format!("note: `{name}` matches none of the reachable machines"));
        }
        return Ok(EXIT_UNKNOWN);
    }
    let machine = one(&name, &found)?;
    if words.first().is_some_and(|word| word == "--") {
        words.remove(0);
    }
    let code = run_there(machine, &words, stdin, output);
    exit_status(machine, code, output)
}

/// Converts the result of a remote command to this process's exit status.
pub(super) fn exit_status(
    machine: &Machine,
    code: anyhow::Result<i32>,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    match code {
        Ok(code) => Ok(u8::try_from(code).unwrap_or(EXIT_FAILED)),
        Err(error) if error.is::<Lost>() => {
            report_failure(&machine.target.name, &error, output);
            Ok(EXIT_UNKNOWN)
        }
        Err(error) => Err(error),
    }
}

/// Connects to the machines that `name` may refer to. A listed machine is found without the scheduler, so that it is
/// reachable while the cluster is down.
pub(super) fn reach(
    options: &MachineOptions,
    name: &str,
    may_be_unit: bool,
    output: &mut dyn Console,
) -> anyhow::Result<Fleet> {
    let mut fleet = Fleet::default();
    if options.has_list() || !options.uses_agent() {
        let chosen = options.targets()?;
        let named: Vec<_> = chosen
            .targets
            .iter()
            .filter(|target| target.name == name || target.host == name)
            .cloned()
            .collect();
        if named.len() == 1 {
            return Fleet::reach_these(
                &SelectedMachines { targets: named, failed: Vec::new() },
                options,
                output,
            );
        }
        // Machine IDs and units are known only after connecting to every machine.
        fleet = Fleet::reach_these(&chosen, options, output)?;
    }
    let trusts_id = !may_be_unit || name.len() >= UNAMBIGUOUS_DIGITS;
    let is_meant = |machine: &Machine| {
        is_called(machine, name) || (trusts_id && is_id_prefix(&machine.survey.machine_id, name))
    };
    if !fleet.machines.iter().any(is_meant) {
        let unit = may_be_unit.then(|| name.to_owned());
        extend(&mut fleet, options, unit.as_slice(), &[name.to_owned()], output)?;
    }
    Ok(fleet)
}

/// Runs the command, or a shell if there is none; returns its exit code.
fn run_there(
    machine: &Machine,
    words: &[String],
    forwards_input: bool,
    output: &mut dyn Console,
) -> anyhow::Result<i32> {
    if words.is_empty() {
        let terminal = std::env::var("TERM").ok();
        return machine.connection.shell(terminal.as_deref(), &mut |bytes| output.bytes(bytes));
    }
    let command = match words {
        [line] => line.clone(),
        words => command_line(words),
    };
    if !forwards_input && has_unread_input() {
        output.note(
            "warning: standard input is not forwarded, so the command reads an empty input; use `fleet ssh --stdin` to \
             forward it",
        );
    }
    relay_output(output, |sink| {
        if forwards_input {
            machine.connection.follow_with_input(&command, std::io::stdin().as_fd(), sink)
        } else {
            machine.connection.follow(&command, sink)
        }
    })
}

/// Passes on the output of the remote command that `run` executes without a terminal, and returns its exit code.
pub(super) fn relay_output(
    output: &mut dyn Console,
    run: impl FnOnce(&mut dyn FnMut(Stream, &[u8]) -> anyhow::Result<()>) -> anyhow::Result<i32>,
) -> anyhow::Result<i32> {
    // Buffer for an incomplete line of standard error.
    let mut begun: Vec<u8> = Vec::new();
    let mut sink = |from: Stream, bytes: &[u8]| {
        if from == Stream::Stdout {
            return output.bytes(bytes);
        }
        begun.extend_from_slice(bytes);
        if let Some(end) = begun.iter().rposition(|byte| *byte == b'\n') {
            output.verbatim_note(&String::from_utf8_lossy(&begun[..end]));
            begun.drain(..=end);
        } else if begun.len() > LINE_BYTES_MAX {
            output.verbatim_note(&String::from_utf8_lossy(&begun));
            begun.clear();
        }
        Ok(())
    };
    let code = run(&mut sink);
    if !begun.is_empty() {
        output.verbatim_note(&String::from_utf8_lossy(&begun));
    }
    code
}

fn one<'a>(name: &str, machines: &[&'a Machine]) -> anyhow::Result<&'a Machine> {
    match machines {
        [machine] => Ok(machine),
        [] => Err(fault(
            format!("no reachable machine is called `{name}` or runs a unit of that name"),
            "`corediscover fleet list-machines` lists the machines",
        )),
        several => {
            let names: Vec<&str> = several.iter().map(|machine| machine.target.name.as_str()).collect();
            Err(fault(format!("`{name}` matches several machines: {}", names.join(", ")), "name one of them"))
        }
    }
}
