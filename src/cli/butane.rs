//! `corediscover butane`: prints the Butane equivalent of the config that `corediscover ignition` generates.

use corediscover_provision::model::butane::{Variant, butane};
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::format::Format;

use super::Output;
use super::spec_args::{SpecArgs, print};

/// Arguments of `butane`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    spec: SpecArgs,
    /// Butane variant and version: flatcar-1.0, flatcar-1.1 or fcos-1.5.
    #[arg(long, value_name = "VARIANT", default_value = "flatcar-1.0")]
    variant: Variant,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let more = Draft { system: Some(args.variant.system()), ..Draft::default() };
    print(args.spec, Format::Butane, more, output, |spec| butane(spec, args.variant))
}
