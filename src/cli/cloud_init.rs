//! `corediscover cloud-init`: prints user-data for new Debian or Ubuntu machines.

use corediscover_provision::model::cloud_init::cloud_init;
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::format::Format;

use super::Output;
use super::spec_args::{SpecArgs, print};

/// Arguments of `cloud-init`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    spec: SpecArgs,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    print(args.spec, Format::CloudInit, Draft::default(), output, cloud_init)
}
