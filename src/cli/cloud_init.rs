//! `corediscover cloud-init`: prints user-data for new Debian or Ubuntu machines.

use super::Output;
use super::spec_args::{SpecArgs, print};
use crate::model::provision::cloud_init::cloud_init;
use crate::model::provision::draft::Draft;
use crate::model::provision::format::Format;

/// Arguments of `cloud-init`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    spec: SpecArgs,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    print(args.spec, Format::CloudInit, Draft::default(), output, cloud_init)
}
