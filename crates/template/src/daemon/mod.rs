//! `corediscover template`: renders templates, with consul-template's flags, configuration, signals and exit
//! codes.

mod agent;
mod block;
mod child;
mod draft;
mod flags;
mod keys;
mod process;
mod reaper;
mod supervise;
mod values;
mod vault;

use self::draft::Draft;
#[cfg(any(test, feature = "fuzz"))]
pub(crate) use self::draft::fuzz_template_config;
pub(crate) use self::flags::Args;
use super::{EXIT_SUCCESS, Output, block_on, logging};
use crate::hint::report;
use crate::model::version::{CONSUL_TEMPLATE_VERSION, REVISION};

/// The kill signal was received. This and the following exit codes match consul-template's.
const EXIT_INTERRUPTED: u8 = 12;
/// A flag is invalid.
pub(super) const EXIT_FLAGS: u8 = 13;
/// A template, its destination or its command failed, or the agent does not respond.
const EXIT_RUN: u8 = 14;
/// The configuration is invalid.
const EXIT_CONFIGURATION: u8 = 15;

/// An error with its exit code.
struct Failure(u8, anyhow::Error);

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    if args.wants_version {
        output.data(&format!("consul-template v{CONSUL_TEMPLATE_VERSION} ({REVISION})\n"))?;
        return Ok(EXIT_SUCCESS);
    }
    Ok(render(&args).unwrap_or_else(|Failure(code, error)| {
        output.note(&report(&error));
        code
    }))
}

fn render(args: &Args) -> Result<u8, Failure> {
    let with = |code: u8| move |error: anyhow::Error| Failure(code, error);
    Draft::check_flags(args).map_err(with(EXIT_FLAGS))?;
    let draft = Draft::read(args).map_err(with(EXIT_CONFIGURATION))?;
    let level = draft.log_level().and_then(logging::start).map_err(with(EXIT_CONFIGURATION))?;
    reaper::run(|| block_on(supervise::run(args, draft, &level))).map_err(with(EXIT_RUN))
}
