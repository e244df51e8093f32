//! Sends requests to the machines over SSH.

use std::os::fd::{AsFd as _, BorrowedFd};
use std::sync::OnceLock;

use anyhow::{Context as _, Result, ensure};
use corediscover_base::shell::command_line;
use corediscover_host::console::EXIT_USAGE;
use corediscover_host::hint::{causes, fault};
use corediscover_ssh::{Lost, Stream};
use serde::de::DeserializeOwned;

use super::request::Request;
use crate::Machine;
use crate::down::refusal;

const RESPONSE_BYTES_MAX: usize = 4 << 20;
const ERROR_BYTES_MAX: usize = 16 << 10;

pub(super) type Interrupt<'a> = &'a (dyn Fn() -> bool + Sync);

pub(super) fn call<T: DeserializeOwned>(
    machine: &Machine,
    request: &Request,
    stop: Interrupt<'_>,
) -> Result<T> {
    let mut response = Vec::new();
    stream(machine, request, None, stop, &mut |bytes| {
        response.extend_from_slice(bytes);
        ensure!(response.len() <= RESPONSE_BYTES_MAX, "the response exceeds {RESPONSE_BYTES_MAX} bytes");
        Ok(())
    })?;
    serde_json::from_slice(&response).map_err(|error| {
        fault(
            format!("{} sent an invalid response: {error}", machine.target.name),
            "check that it runs this version of corediscover, and that its login scripts print nothing",
        )
    })
}

/// Sends `request` and then `body`, and passes the response to `sink`.
pub(super) fn stream(
    machine: &Machine,
    request: &Request,
    body: Option<BorrowedFd<'_>>,
    stop: Interrupt<'_>,
    sink: &mut dyn FnMut(&[u8]) -> Result<()>,
) -> Result<()> {
    let name = &machine.target.name;
    let command = command_line(&machine.words_as_root(&[machine.program(), "scheduler", "data"]));
    let header = serde_json::to_string(request)? + "\n";
    // The input stays open, because the machine abandons a read-only request when its input ends.
    let (idle, _writer) = std::io::pipe().context("cannot create a pipe")?;
    let mut errors = Vec::new();
    let mut collect = |from, bytes: &[u8]| match from {
        Stream::Stdout => sink(bytes),
        Stream::Stderr => {
            errors.extend(bytes.iter().take(ERROR_BYTES_MAX - errors.len()));
            Ok(())
        }
    };
    let code = machine
        .connection
        .follow_until(&command, header.as_bytes(), body.unwrap_or(idle.as_fd()), stop, &mut collect)
        .map_err(|error| {
            if error.is::<Lost>() {
                fault(causes(&error), format!("repeat the command when {name} is reachable again"))
            } else {
                error
            }
        })
        .with_context(|| format!("the request to {name} did not finish"))?;
    if code == i32::from(EXIT_USAGE) {
        machine.check_release(machine.program())?;
    }
    match refusal(&String::from_utf8_lossy(&errors)) {
        _ if code == 0 => Ok(()),
        ("", advice) => Err(fault(format!("{name}: `{command}` exited with status {code}"), advice)),
        (error, advice) => Err(fault(format!("{name}: {error}"), advice)),
    }
}

/// Two machines that work at the same time.
pub(super) struct Pair<'a> {
    pub(super) source: &'a Machine,
    pub(super) target: &'a Machine,
    pub(super) is_interrupted: Interrupt<'a>,
}

impl Pair<'_> {
    pub(super) fn call<T: DeserializeOwned + Send>(
        &self,
        source: &Request,
        target: &Request,
    ) -> Result<(T, T)> {
        self.run(|stop| call(self.source, source, stop), |stop| call(self.target, target, stop))
    }

    /// Runs both functions. The first error interrupts the other function, and is returned.
    pub(super) fn run<T: Send>(
        &self,
        on_source: impl FnMut(Interrupt<'_>) -> Result<T> + Send,
        on_target: impl FnMut(Interrupt<'_>) -> Result<T>,
    ) -> Result<(T, T)> {
        let failure = OnceLock::new();
        let results = std::thread::scope(|scope| {
            let source = scope.spawn(|| self.run_side(on_source, &failure));
            let target = self.run_side(on_target, &failure);
            source.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).zip(target)
        });
        results.ok_or_else(|| failure.into_inner().expect("a side without a result has recorded an error"))
    }

    fn run_side<T>(
        &self,
        mut work: impl FnMut(Interrupt<'_>) -> Result<T>,
        failure: &OnceLock<anyhow::Error>,
    ) -> Option<T> {
        let result = work(&|| failure.get().is_some() || (self.is_interrupted)());
        // Dropping `work` can close a pipe and make the other side fail, so the real cause is recorded first.
        result.map_err(|error| failure.get_or_init(|| error)).ok()
    }
}
