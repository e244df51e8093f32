//! `fleet ssh`: runs a command or a shell on one machine.

use std::os::fd::AsFd as _;

use super::machines::{MachineArgs, SelectedMachines};
use super::{Fleet, report_failure};
use crate::cli::{EXIT_FAILED, Output, Usage};
use crate::fleet::{Lost, Machine, Stream, has_unread_input};
use crate::hint::fault;
use crate::model::fleet::schedule::{holders, whole_name};
use crate::model::fleet::shell::command_line;

/// Arguments of `ssh`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Use the machine that runs this unit, instead of MACHINE.
    #[arg(long, value_name = "UNIT")]
    unit: Option<String>,
    /// Forward standard input to the command, which otherwise reads an empty input.
    #[arg(long)]
    stdin: bool,
    /// Name or address of a machine, or a prefix of its ID.
    #[arg(value_name = "MACHINE")]
    machine: Option<String>,
    /// Command to run [default: a shell]. A single argument, such as "ps | wc -l", is interpreted by the
    /// remote shell. Several arguments are passed unchanged as a program and its arguments.
    #[arg(value_name = "COMMAND", trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

/// Exit code when the remote command's status is unknown, as in ssh(1).
const EXIT_UNKNOWN: u8 = 255;

/// Runs the command and returns the remote command's exit code.
pub(super) fn run(machines: &MachineArgs, args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let mut words = args.command;
    let fleet;
    let machine = if let Some(unit) = &args.unit {
        // `--unit` selects the machine, so clap's MACHINE is the command's first word.
        words.splice(0..0, args.machine);
        fleet = super::scheduled::reach_holders(machines, std::slice::from_ref(unit), output)?;
        let places = holders(&fleet.known(), &whole_name(unit));
        one(unit, &places.iter().map(|number| &fleet.machines[*number]).collect::<Vec<_>>())?
    } else {
        let chosen = machines.targets()?;
        let Some(name) = args.machine else {
            let error =
                fault("no machine was given", "use `corediscover fleet ssh MACHINE`, or pass --unit UNIT");
            return Err(error.context(Usage("fleet ssh needs a machine")));
        };
        let named: Vec<_> = chosen
            .targets
            .iter()
            .filter(|target| target.name == name || target.host == name)
            .cloned()
            .collect();
        // Machine IDs are known only after connecting, so selecting by ID requires connecting to every machine.
        let chosen =
            if named.len() == 1 { SelectedMachines { targets: named, failed: Vec::new() } } else { chosen };
        fleet = Fleet::reach_these(&chosen, machines, output)?;
        if chosen.targets.len() == 1 && fleet.machines.is_empty() {
            return Ok(EXIT_UNKNOWN);
        }
        let fits = |machine: &&Machine| {
            machine.target.name == name
                || machine.target.host == name
                || machine.survey.hostname == name
                || machine.address().is_some_and(|address| address.to_string() == name)
                || machine.survey.machine_id.starts_with(&name)
        };
        one(&name, &fleet.machines.iter().filter(fits).collect::<Vec<_>>())?
    };
    if words.first().is_some_and(|word| word == "--") {
        words.remove(0);
    }
    match run_there(machine, &words, args.stdin, output) {
        Ok(code) => Ok(u8::try_from(code).unwrap_or(EXIT_FAILED)),
        Err(error) if error.is::<Lost>() => {
            report_failure(&machine.target.name, &error, output);
            Ok(EXIT_UNKNOWN)
        }
        Err(error) => Err(error),
    }
}

/// Runs the command, or a shell if there is none; returns its exit code.
fn run_there(
    machine: &Machine,
    words: &[String],
    forwards_input: bool,
    output: &mut Output,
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
        }
        Ok(())
    };
    let code = if forwards_input {
        machine.connection.follow_with_input(&command, std::io::stdin().as_fd(), &mut sink)
    } else {
        machine.connection.follow(&command, &mut sink)
    };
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
