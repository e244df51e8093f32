//! Script checks: a command whose exit code is the result.
//!
//! It runs as the agent's user, in a process group of its own, which is killed when the time is over.

use std::io::{ErrorKind, Read as _};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use corediscover_host::handler::{self, GRACE, Handler, Line};
use corediscover_model::catalog::Status;
use corediscover_model::health::{Tail, exit_status, timed_out};
use rustix::process::Signal;
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;

use super::{Finding, system_text};

/// Bytes of output that are read at once.
const PART_BYTES: usize = 4096;
/// As many parts as a pipe holds.
const PARTS_MAX: usize = 16;

/// Runs the program with these arguments.
pub(super) async fn ask(args: &[String], timeout: Duration, output_max: usize) -> Finding {
    match run(args, timeout, output_max).await {
        Ok((Some(status), output)) => (exit_status(status.code().map(i64::from)), output.into_captured()),
        Ok((None, output)) => (Status::Critical, timed_out(timeout, &output.into_captured())),
        Err(text) => (Status::Critical, text),
    }
}

/// Runs a command; returns how it ended, or `None` if it was killed because its time was over, and what it has said.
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

/// Starts a command with one pipe for both outputs, so that their order is kept.
async fn start(args: &[String]) -> std::io::Result<(Handler, Receiver)> {
    let (reader, writer) = std::io::pipe()?;
    let mut command = Line::Program(args.to_vec()).command();
    command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
    let handler = handler::start_unprivileged(command).await?;
    Ok((handler, Receiver::from_owned_fd(reader.into())?))
}

/// Reads the output until the command has ended. What it leaves in the background may keep the pipe open for ever.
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

/// Reads what the command had written before it ended. The runtime may not have heard of it yet, so the pipe itself is asked.
fn read_rest(output: Receiver, tail: &mut Tail) -> std::io::Result<()> {
    let mut pipe = std::fs::File::from(output.into_nonblocking_fd()?);
    let mut part = [0; PART_BYTES];
    // What the command has left in the background may write for ever.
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

/// Why a command did not start, as Go says it.
fn not_started(program: &str, error: &std::io::Error) -> String {
    if error.kind() == ErrorKind::NotFound && !program.contains('/') {
        return format!("exec: {program:?}: executable file not found in $PATH");
    }
    format!("fork/exec {program}: {}", system_text(error))
}
