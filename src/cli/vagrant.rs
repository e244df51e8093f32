//! `corediscover vagrant`: writes a Vagrantfile and the units for its machines to a directory.

use std::path::PathBuf;

use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use corediscover_host::hint::WithHint as _;
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::etcd::Url;
use corediscover_provision::model::format::Format;
use corediscover_provision::model::vagrant::{BoxName, KEY_COPY, Machines, OwnBox, vagrant};

use super::spec_args::{Request, SpecArgs, write_files};
use super::{EXIT_SUCCESS, Output, Usage, spec_key};

/// Arguments of `vagrant`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Output directory; created if it does not exist.
    #[arg(long, value_name = "DIR", required_unless_present = "print_spec")]
    out: Option<PathBuf>,
    /// Number of machines. Their addresses begin at 172.28.128.3.
    #[arg(long, value_name = "N", default_value = "3")]
    machines: Machines,
    /// Box to use instead of Flatcar, such as `ubuntu/jammy64`; it needs systemd and the user `vagrant`.
    #[arg(long = "box", value_name = "NAME")]
    own_box: Option<BoxName>,
    /// URL of the box, if Vagrant cannot find it by name.
    #[arg(long, value_name = "URL", requires = "own_box")]
    box_url: Option<Url>,
    #[command(flatten)]
    spec: SpecArgs,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let request =
        args.spec.request_checked(Format::Vagrant, Draft::default(), output, |job, key_source| {
            args.machines
                .check(&job.spec)
                .hint("see `corediscover vagrant --help`")
                .map_err(|error| error.context(Usage("these options conflict with each other")))?;
            match &args.out {
                Some(out) if job.spec.needs_key() => key_source.refuse_new_key_over(&out.join(KEY_COPY)),
                _ => Ok(()),
            }
        })?;
    if let (Request::Make(made), Some(out)) = (request, args.out) {
        let url = args.box_url.map(|url| url.to_string());
        let own_box = args.own_box.map(|name| OwnBox { name, url });
        let path = out.join(KEY_COPY);
        if let Some(key) = &made.spec.key {
            spec_key::refuse_other_key(&path, key)?;
        }
        write_files(&out, &made, vagrant(&made.spec, args.machines, own_box.as_ref())?, output)?;
        if let Some(key) = &made.spec.key {
            write_atomic(&path, key.to_base64().as_bytes(), MODE_PRIVATE)?;
            output.data(&format!("{}\n", path.display()))?;
        }
    }
    Ok(EXIT_SUCCESS)
}
