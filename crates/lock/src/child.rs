//! Starts the command in such a way that it cannot outlive this process.
//!
//! The command's processes are identified by `COREDISCOVER_COMMAND_ID` in their environment. If `lock` is
//! killed, a guard process, which `ps` shows as `command-guard`, stops them.

use std::io::IsTerminal as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use corediscover_host::handler::{Handler, Line, Signals};
use rustix::process::Signal;

/// Environment variable that indicates to the command that the lock is held, as in Consul.
const HELD_VARIABLE: &str = "CONSUL_LOCK_HELD";
/// Environment variable with the fencing token, which increases with each new holder. A storage system that
/// rejects lower tokens is protected against writes from a former holder that was paused.
pub(crate) const TOKEN_VARIABLE: &str = "COREDISCOVER_FENCING_TOKEN";
/// Signals that stop both the command and `lock`.
pub(crate) const STOPPING: [Signal; 3] = [Signal::INT, Signal::TERM, Signal::QUIT];
/// Signals that are only forwarded to the command.
const FORWARDED: [Signal; 3] = [Signal::HUP, Signal::USR1, Signal::USR2];
/// Path of the running binary, valid even after the file has been replaced.
const OWN_PROGRAM: &str = "/proc/self/exe";
/// The name under which the binary accepts its own subcommands.
const OWN_NAME: &str = "corediscover";
/// Process name of the guard, which stops the command if `lock` dies. The name differs from ours so that
/// killing `lock` by name does not also kill the guard.
const GUARD_NAME: &str = "command-guard";

/// Returns a command prefix that makes the kernel terminate the command if this process is killed. Returns an
/// empty prefix if `/proc` is unavailable.
pub fn ending_with_us() -> Vec<String> {
    let words = [OWN_PROGRAM, "lock", "--end-with-parent", "--"];
    if Path::new(OWN_PROGRAM).exists() { words.map(str::to_owned).to_vec() } else { Vec::new() }
}

/// Starts the command so that it is terminated if this process dies, because the session is then no longer
/// renewed.
pub(crate) fn start(line: &Line, token: Option<u64>, passes_stdin: bool) -> std::io::Result<Handler> {
    let signals = Signals { stopping: &STOPPING, others: &FORWARDED };
    let direct = line.command_with(std::env::var_os("PATH").as_deref(), signals);
    let mut command = match ending_with_us().split_first() {
        Some((program, words)) => {
            let mut command = Command::new(program);
            command.arg0(OWN_NAME).args(words).arg(direct.get_program()).args(direct.get_args());
            command
        }
        None => direct,
    };
    command.env(HELD_VARIABLE, "true");
    match token {
        Some(token) => command.env(TOKEN_VARIABLE, token.to_string()),
        // Do not pass on a token inherited from another lock.
        None => command.env_remove(TOKEN_VARIABLE),
    };
    if !passes_stdin {
        command.stdin(Stdio::null());
    }
    let at_terminal = passes_stdin && std::io::stdin().is_terminal();
    // The guard needs /proc too, to find the command's processes.
    if !Path::new(OWN_PROGRAM).exists() {
        return if at_terminal { Handler::start_at_terminal(command) } else { Handler::start(command) };
    }
    let mut guard = Command::new(OWN_PROGRAM);
    guard.arg0(GUARD_NAME).args(["lock", "--guard"]);
    Handler::start_guarded(command, guard, at_terminal)
}

/// Replaces this process with the command.
pub fn become_command(words: &[String]) -> anyhow::Result<u8> {
    corediscover_host::end_with_parent()?;
    let mut command = Line::Program(words.to_vec()).command();
    let error = command.exec();
    Err(anyhow::Error::new(error).context(format!("Error starting handler: {}", words.join(" "))))
}
