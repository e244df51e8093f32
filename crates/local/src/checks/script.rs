//! Script checks: run a command whose exit code determines the status.
//!
//! The command runs as the agent's user in its own process group, which is killed on timeout.

use std::io::{ErrorKind, Read as _};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use corediscover_catalog::health::{Tail, exit_status, timed_out};
use corediscover_catalog::state::Status;
use corediscover_host::handler::{self, GRACE, Handler, Line};
use rustix::process::Signal;
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;

use super::{CheckResult, system_text};

/// Size of the output read buffer.
const PART_BYTES: usize = 4096;
/// Number of reads needed to drain a full pipe.
const PARTS_MAX: usize = 16;

/// Runs a script check. `args` includes the program.
pub(super) async fn probe(args: &[String], timeout: Duration, output_max: usize) -> CheckResult {
    match run(args, timeout, output_max).await {
        Ok((Some(status), output)) => (exit_status(status.code().map(i64::from)), output.into_captured()),
        Ok((None, output)) => (Status::Critical, timed_out(timeout, &output.into_captured())),
        Err(text) => (Status::Critical, text),
    }
}

/// Runs a command. Returns its exit status (`None` if it was killed on timeout) and its output.
pub(super) async fn run(
    args: &[String],
    timeout: Duration,
    output_max: usize,
) -> Result<(Option<ExitStatus>, Tail), String> {
    let program = args.first().map_or("", String::as_str);
    let (mut handler, mut output) = start(args).await.map_err(|error| not_started(program, &error))?;
    let mut tail = Tail::new(output_max);
    let ended = tokio::time::timeout(timeout, follow(&mut handler, &mut output, &mut tail)).await;
    let status = if let Ok(status) = ended {
        Some(status.map_err(|error| error.to_string())?)
    } else {
        handler.end(Signal::KILL, GRACE).await;
        None
    };
    read_rest(output, &mut tail).map_err(|error| error.to_string())?;
    Ok((status, tail))
}

/// Starts a command with stdout and stderr on the same pipe, which preserves their order.
async fn start(args: &[String]) -> std::io::Result<(Handler, Receiver)> {
    let (reader, writer) = std::io::pipe()?;
    let mut command = Line::Program(args.to_vec()).command();
    command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
    let handler = handler::start_unprivileged(command).await?;
    Ok((handler, Receiver::from_owned_fd(reader.into())?))
}

/// Reads output until the command exits. Does not wait for EOF, because a background process may keep the
/// pipe open forever.
async fn follow(
    handler: &mut Handler,
    output: &mut Receiver,
    tail: &mut Tail,
) -> std::io::Result<ExitStatus> {
    let mut part = [0; PART_BYTES];
    let mut is_open = true;
    loop {
        tokio::select! {
            ended = handler.wait() => return ended,
            read = output.read(&mut part), if is_open => match read {
                Ok(length @ 1..) => tail.push(&part[..length]),
                Ok(0) | Err(_) => is_open = false,
            },
        }
    }
}

/// Reads the output left in the pipe after the command exits. Reads the descriptor directly, because tokio
/// may not have seen the readiness event yet.
fn read_rest(output: Receiver, tail: &mut Tail) -> std::io::Result<()> {
    let mut pipe = std::fs::File::from(output.into_nonblocking_fd()?);
    let mut part = [0; PART_BYTES];
    // Bounded, because a background process may keep writing forever.
    for _ in 0..PARTS_MAX {
        match pipe.read(&mut part) {
            Ok(0) => break,
            Ok(length) => tail.push(&part[..length]),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Formats a failure to start a command the way Go does.
fn not_started(program: &str, error: &std::io::Error) -> String {
    if error.kind() == ErrorKind::NotFound && !program.contains('/') {
        return format!("exec: {program:?}: executable file not found in $PATH");
    }
    format!("fork/exec {program}: {}", system_text(error))
}
