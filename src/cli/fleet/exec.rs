//! The flags of `fleet exec`.

use corediscover_fleet::commands::exec::{self, Options};
use corediscover_fleet::commands::machines::MachineOptions;
use corediscover_host::console::Usage;
use corediscover_host::hint::fault;

use crate::cli::Output;

/// Arguments of `exec`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Use the copy on this machine; required for a unit that runs on several.
    #[arg(long, value_name = "MACHINE")]
    machine: Option<String>,
    /// Name or ID of the container [default: the one that the unit starts].
    #[arg(long, value_name = "NAME")]
    container: Option<String>,
    /// User in the container; --user is the SSH user.
    #[arg(long, value_name = "USER")]
    container_user: Option<String>,
    /// Working directory in the container.
    #[arg(long, value_name = "DIR")]
    workdir: Option<String>,
    /// Do not allocate a terminal, even if standard input and output are terminals.
    #[arg(long, short = 'T')]
    no_tty: bool,
    /// Docker's flags, which are rejected with an explanation.
    #[arg(long, short, alias = "interactive", hide = true, overrides_with = "tty")]
    tty: bool,
    /// Name of the unit, or a template such as `web@` for any running instance.
    #[arg(value_name = "UNIT")]
    unit: String,
    /// Program and arguments, which are passed unchanged and without a shell.
    #[arg(value_name = "COMMAND")]
    command: Vec<String>,
}

pub(super) fn run(machines: &MachineOptions, args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let Args { machine, container, container_user, workdir, no_tty, tty, unit, command } = args;
    if tty {
        let error = fault(
            "it always forwards standard input, and allocates a terminal if it runs in one",
            "omit the flag, as in `corediscover fleet exec db sh`; here, -i names an SSH key",
        );
        return Err(error.context(Usage("fleet exec does not take Docker's -i and -t")));
    }
    if let Some(path) = machines.identity.iter().find(|path| !path.exists()) {
        let error = fault(
            format!("the SSH key `{}` does not exist", path.display()),
            "correct the path, or omit -i if you meant Docker's flag; standard input is always forwarded",
        );
        return Err(error.context(Usage("invalid value of --identity")));
    }
    if command.is_empty() {
        let error =
            fault("no command was given", "put it after the unit, as in `corediscover fleet exec db sh`");
        return Err(error.context(Usage("fleet exec needs a command")));
    }
    exec::run(
        machines,
        &Options { unit, command, machine, container, container_user, workdir, no_tty },
        output,
    )
}
