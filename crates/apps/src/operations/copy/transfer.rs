//! Streams tar archives between the workstation and `docker cp`.

use std::fs::File;
use std::io::{self, IsTerminal as _, Seek as _, Write as _};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::thread::{self, ScopedJoinHandle};

use anyhow::Context as _;
use corediscover_host::console::{Console, Usage};
use corediscover_host::hint::fault;
use corediscover_scheduler::operations::interruption::Interruption;

use super::{Endpoint, Local, Options, Request};
use crate::workstation::copies::{Download, Owners, Upload};

const RECEIVE: &str = include_str!("receive.sh");

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn refuse_terminal(is_terminal: bool, advice: &str) -> anyhow::Result<()> {
    if is_terminal {
        return Err(fault("`-` stands for a tar archive, which does not suit a terminal", advice)
            .context(Usage("invalid source or destination")));
    }
    Ok(())
}

pub(super) fn upload(
    local: &Local,
    endpoints: &[Endpoint<'_>],
    options: Options,
    console: &mut dyn Console,
) -> anyhow::Result<()> {
    let mut to_each = |source: &str, write: &(dyn Fn(&mut io::PipeWriter) -> anyhow::Result<()> + Sync)| {
        endpoints.iter().try_for_each(|endpoint| {
            send(endpoint, source, options, write)
                .with_context(|| format!("cannot copy to {}", endpoint.place))?;
            console.note(&format!("copied to {}", endpoint.place));
            Ok(())
        })
    };
    let Local::Path(path) = local else {
        refuse_terminal(io::stdin().is_terminal(), "pipe an archive into the command")?;
        // Each replica needs the archive again. A failure of the machine must not wait for more input either.
        let mut spool = tempfile::tempfile().context("cannot create a temporary file")?;
        let bytes =
            io::copy(&mut io::stdin(), &mut spool).context("cannot store standard input in TMPDIR")?;
        anyhow::ensure!(bytes > 0, "standard input is empty, but it has to be a tar archive");
        return to_each("-", &|writer| {
            let mut spool: &File = &spool;
            spool.rewind()?;
            Ok(io::copy(&mut spool, writer).map(drop)?)
        });
    };
    let upload = Upload::new(path, options.follow_link)?;
    to_each(&upload.source(), &|writer| upload.write(writer))
}

/// `source` is the path to copy, in the archive that `write` produces.
fn send(
    endpoint: &Endpoint<'_>,
    source: &str,
    options: Options,
    write: &(dyn Fn(&mut io::PipeWriter) -> anyhow::Result<()> + Sync),
) -> anyhow::Result<()> {
    let token = &format!("{:032x}", rand::random::<u128>());
    let mut words = vec!["sh", "-c", RECEIVE, "sh", token, source, &endpoint.argument];
    words.extend(options.archive.then_some("--archive"));
    let (reader, mut writer) = io::pipe().context("cannot create a pipe")?;
    thread::scope(|scope| {
        let writing = scope.spawn(move || {
            write(&mut writer)?;
            anyhow::Ok(writer.write_all(token.as_bytes())?)
        });
        let output = endpoint.machine.stream_as_root(&words, reader.as_fd(), &|| false, &mut |_| Ok(()));
        drop(reader);
        match join(writing) {
            // A closed pipe is only the consequence of the machine's failure.
            Err(error) if !is_broken_pipe(&error) => Err(error),
            _ => output?.expect_success("`docker cp`").map(drop),
        }
    })
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| {
        cause.downcast_ref::<io::Error>().is_some_and(|io| io.kind() == io::ErrorKind::BrokenPipe)
    })
}

pub(super) fn download(
    endpoint: &Endpoint<'_>,
    request: &Request,
    options: Options,
    console: &mut dyn Console,
) -> anyhow::Result<()> {
    let context = || format!("cannot copy from {}", endpoint.place);
    let Local::Path(destination) = &request.local else {
        refuse_terminal(io::stdout().is_terminal(), "redirect the output to a file, or pipe it into `tar`")?;
        return fetch(endpoint, options, &|| false, &mut |bytes| console.bytes(bytes)).with_context(context);
    };
    // A signal must not leave the unfinished copy behind.
    let interruption = Interruption::defer()?;
    let result = unpack(endpoint, &request.path, destination, options, &|| interruption.is_pending());
    interruption.deliver()?;
    for warning in result.with_context(context)? {
        console.note(&format!("warning: {warning}"));
    }
    console.note(&format!("copied from {}", endpoint.place));
    Ok(())
}

/// Returns warnings.
fn unpack(
    endpoint: &Endpoint<'_>,
    source: &str,
    destination: &Path,
    options: Options,
    is_cancelled: &dyn Fn() -> bool,
) -> anyhow::Result<Vec<String>> {
    let owners = if options.archive { Owners::Kept } else { Owners::CurrentUser };
    let mut download = Download::new(source, destination, owners)?;
    let (reader, mut writer) = io::pipe().context("cannot create a pipe")?;
    thread::scope(|scope| {
        let unpacking = scope.spawn(|| download.unpack(reader));
        let fetched = fetch(endpoint, options, is_cancelled, &mut |bytes| Ok(writer.write_all(bytes)?));
        drop(writer);
        let unpacked = join(unpacking);
        // The first failure closes the pipe, which makes the other side fail too.
        if fetched.as_ref().is_err_and(is_broken_pipe) {
            unpacked.and(fetched)
        } else {
            fetched.and(unpacked)
        }
    })?;
    download.finish()
}

fn fetch(
    endpoint: &Endpoint<'_>,
    options: Options,
    is_cancelled: &dyn Fn() -> bool,
    sink: &mut dyn FnMut(&[u8]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut words = vec!["docker", "cp"];
    words.extend(options.follow_link.then_some("--follow-link"));
    words.extend(["--", &endpoint.argument, "-"]);
    let (idle_input, _writer) = io::pipe().context("cannot create a pipe")?;
    let output = endpoint.machine.stream_as_root(&words, idle_input.as_fd(), is_cancelled, sink)?;
    output.expect_success("`docker cp`").map(drop)
}
