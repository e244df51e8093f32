//! The flags of `fleet ssh`.

use corediscover_fleet::commands::machines::MachineOptions;
use corediscover_fleet::commands::ssh::{self, NameKind, Options};
use corediscover_host::console::Usage;
use corediscover_host::hint::fault;

use crate::cli::Output;

/// Arguments of `ssh`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Use the machine that runs this unit, instead of MACHINE.
    #[arg(long, value_name = "UNIT")]
    unit: Option<String>,
    /// Use this machine, even if a unit has the same name.
    #[arg(long = "machine", value_name = "MACHINE", conflicts_with = "unit")]
    only_machine: Option<String>,
    /// fleetctl's flag for agent forwarding, which is not supported.
    #[arg(long, short = 'A', hide = true)]
    forward_agent: bool,
    /// Forward standard input to the command, which otherwise reads an empty input.
    #[arg(long)]
    stdin: bool,
    /// Name or address of a machine, a prefix of its ID, or a unit that runs on it.
    #[arg(value_name = "MACHINE")]
    machine: Option<String>,
    /// Command to run [default: a shell]. A single argument, such as "ps | wc -l", is interpreted by the
    /// remote shell. Several arguments are passed unchanged as a program and its arguments.
    #[arg(value_name = "COMMAND", trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

pub(super) fn run(machines: &MachineOptions, args: Args, output: &mut Output) -> anyhow::Result<u8> {
    if args.forward_agent {
        let error = fault(
            "the built-in SSH client cannot forward an agent",
            "omit the flag, or use OpenSSH's `ssh -A`",
        );
        return Err(error.context(Usage("--forward-agent is not supported")));
    }
    // If a flag selects the machine, clap's MACHINE is the command's first word.
    let mut words = args.machine.into_iter().chain(args.command);
    let kind = match (&args.unit, &args.only_machine) {
        (Some(_), _) => NameKind::Unit,
        (_, Some(_)) => NameKind::Machine,
        _ => NameKind::Either,
    };
    let Some(name) = args.unit.or(args.only_machine).or_else(|| words.next()) else {
        let error =
            fault("no machine was given", "name a machine or a unit, as in `corediscover fleet ssh host-1`");
        return Err(error.context(Usage("fleet ssh needs a machine")));
    };
    ssh::run(machines, Options { name, kind, command: words.collect(), stdin: args.stdin }, output)
}
