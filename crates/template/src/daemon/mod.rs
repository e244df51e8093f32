//! Runs the renderer as a process with consul-template's signals, exec mode and exit codes.

mod child;
mod reaper;
mod supervise;

use corediscover_client::Client;
use corediscover_host::log::{self, Outputs};
use corediscover_host::runtime::block_on;

use crate::config::{AgentConnection, Draft, FlagValue, LocateAgent};
use crate::renderer::Print;

/// The kill signal was received. This and the following exit codes match consul-template's.
const EXIT_INTERRUPTED: u8 = 12;
/// A flag is invalid.
pub const EXIT_FLAGS: u8 = 13;
/// A template, its destination or its command failed, or the agent does not respond.
const EXIT_RUN: u8 = 14;
/// The configuration is invalid.
const EXIT_CONFIGURATION: u8 = 15;

/// The inputs from the command line. They are used again at each reload.
#[derive(Debug)]
pub struct DaemonOptions {
    pub flags: Vec<FlagValue>,
    pub locate_agent: LocateAgent,
    /// Builds the agent's client, with the same rules for tokens and certificates as the other commands.
    pub connect: fn(AgentConnection<'_>) -> anyhow::Result<Client>,
    pub print: Print,
}

/// An error with its exit code.
#[derive(Debug)]
pub struct Failure {
    pub code: u8,
    pub error: anyhow::Error,
}

/// Starts logging, and renders the templates until the process should exit. Returns the exit code. Must be called on
/// the main thread.
pub fn run(options: &DaemonOptions) -> Result<u8, Failure> {
    let with = |code: u8| move |error: anyhow::Error| Failure { code, error };
    Draft::check_flags(&options.flags).map_err(with(EXIT_FLAGS))?;
    let draft = Draft::read(&options.flags, options.locate_agent).map_err(with(EXIT_CONFIGURATION))?;
    let level = draft
        .log_level()
        .and_then(|level| log::start(level, &Outputs::default()))
        .map_err(with(EXIT_CONFIGURATION))?;
    reaper::run(|| block_on(supervise::run(options, draft, &level))).map_err(with(EXIT_RUN))
}
