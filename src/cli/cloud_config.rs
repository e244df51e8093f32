//! `corediscover cloud-config`: prints user-data for new CoreOS machines.

use corediscover_provision::model::cloud_config::{cloud_config, needs_discovery};
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::etcd::Url;
use corediscover_provision::model::format::Format;

use super::spec_args::{Request, SpecArgs};
use super::{EXIT_SUCCESS, Output};

/// Arguments of `cloud-config`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    spec: SpecArgs,
    /// etcd2 discovery URL for the etcd members on the machines, for example from
    /// `curl https://discovery.etcd.io/new?size=3`.
    #[arg(long, value_name = "URL", conflicts_with_all = ["etcd", "join"])]
    discovery: Option<Url>,
    /// Configure and start fleet even with --etcd. Without --etcd, fleet is started unless --secure is given.
    #[arg(long)]
    fleet: bool,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let more = Draft { discovery: args.discovery, fleet: args.fleet.then_some(true), ..Draft::default() };
    if let Request::Make(made) = args.spec.request(Format::CloudConfig, more, output)? {
        output.data(&made.text(cloud_config(&made.spec)?))?;
        if needs_discovery(&made.spec) {
            output.note(
                "note: etcd2 needs a discovery URL: replace <token> in the file, or give --discovery URL. To use an \
                 existing etcd instead, give --etcd URL",
            );
        }
    }
    Ok(EXIT_SUCCESS)
}
