//! `corediscover ignition`: prints user-data for new Flatcar or Fedora CoreOS machines.

use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::format::Format;
use corediscover_provision::model::ignition::{Version, ignition};
use corediscover_provision::model::system::System;

use super::spec_args::{Request, SpecArgs};
use super::{EXIT_SUCCESS, Output};

/// Arguments of `ignition`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    spec: SpecArgs,
    /// Version of the Ignition specification: 3.3.0 (Flatcar since 3185, Fedora CoreOS since 34) or 3.4.0.
    #[arg(long = "spec", value_name = "VERSION", default_value = "3.3.0")]
    version: Version,
    /// Operating system: `flatcar` or `fedora-coreos`. They differ in the paths from which units may execute
    /// the binary.
    #[arg(long, value_name = "SYSTEM", default_value = "flatcar")]
    system: System,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let more = Draft { system: Some(args.system), ..Draft::default() };
    let request =
        args.spec.request_checked(Format::Ignition, more, output, |job, _| job.without_comments())?;
    if let Request::Make(made) = request {
        output.data(&ignition(&made.spec, args.version)?)?;
        made.note_etcd(output);
    }
    Ok(EXIT_SUCCESS)
}
