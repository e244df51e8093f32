//! `corediscover compose`: prints a Compose file that runs the agent and the registrator as containers.

use super::Output;
use super::spec_args::{SpecArgs, print};
use crate::model::provision::compose::compose;
use crate::model::provision::draft::Draft;
use crate::model::provision::format::Format;

/// Arguments of `compose`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    spec: SpecArgs,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    print(args.spec, Format::Compose, Draft::default(), output, compose)
}
