//! `corediscover compose`: prints a Compose file that runs the agent and the registrator as containers.

use corediscover_provision::model::compose::compose;
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::format::Format;

use super::Output;
use super::spec_args::{SpecArgs, print};

/// Arguments of `compose`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    spec: SpecArgs,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    print(args.spec, Format::Compose, Draft::default(), output, compose)
}
