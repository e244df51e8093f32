//! The flags of `fleet apply`.

use std::path::PathBuf;

use corediscover_fleet::commands::apply::{self, Options};
use corediscover_fleet::commands::machines::{MachineOptions, parse_duration};
use corediscover_host::console::Usage;
use corediscover_host::hint::fault;
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::spec_file;

use crate::cli::Output;
use crate::cli::spec_args::read_spec_file;

/// Arguments of `apply`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Machines as [user@]host[:port]; an alternative to --machines or --vagrant.
    #[allow(rustdoc::broken_intra_doc_links, reason = "the comment is help text")]
    #[arg(value_name = "HOST")]
    hosts: Vec<String>,
    /// Spec file with the new settings. Settings that it omits are left unchanged.
    #[arg(long, short = 'f', value_name = "FILE")]
    spec_file: Option<PathBuf>,
    /// Set `domain`, `dns-port` or `client`, overriding the spec file; may be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// Only show what would change.
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for each machine to rejoin the cluster.
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    wait: String,
}

pub(super) fn run(machines: &MachineOptions, args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let wait = parse_duration("--wait", &args.wait, "invalid value of --wait")?;
    let settings = given(&args, output)?;
    let options = Options { hosts: args.hosts, settings, dry_run: args.dry_run, wait };
    apply::run(machines, &options, output)
}

/// Merges the settings from the spec file and `--set`.
fn given(args: &Args, output: &mut Output) -> anyhow::Result<Draft> {
    const USAGE: Usage = Usage("no settings to apply");
    let mut flags = Draft::default();
    for text in &args.set {
        let one = spec_file::read_one(text)
            .map_err(|reason| {
                fault(format!("--set {text}: {reason}"), "see `corediscover fleet apply --help`")
            })
            .map_err(|error| error.context(Usage("invalid value of --set")))?;
        if let Some(name) = one.only_at_setup().first() {
            let advice = match *name {
                "servers" => "run `corediscover operator servers set N` on one of the machines instead",
                "secure" => "run `corediscover fleet secure` instead, with --undo to turn secure mode off",
                "retry_join_wan" | "advertise_wan" | "translate_wan_addrs" | "primary_datacenter" => {
                    "pass it as a flag to `corediscover fleet up`, or change it in the machines' user-data"
                }
                "datacenter" => "a different datacenter needs a separate cluster on other machines",
                _ => "it only applies at provisioning time: change it in the user-data of new machines",
            };
            let error = fault(format!("`{name}` cannot be changed on running machines"), advice);
            return Err(error.context(Usage("invalid value of --set")));
        }
        flags = one.base.over(flags);
    }
    let file = args.spec_file.as_deref().map(read_spec_file).transpose()?.unwrap_or_default();
    // `secure` is not skipped: a machine whose setting differs is rejected.
    let mut unused = file.only_at_setup();
    unused.retain(|name| *name != "secure");
    if !unused.is_empty() {
        output.note(&format!(
            "note: these settings only apply at provisioning time and were skipped: {}",
            unused.join(", ")
        ));
    }
    let given = flags.over(file.base);
    if given.domain.is_none() && given.dns_port.is_none() && given.client.is_empty() && given.secure.is_none()
    {
        let advice =
            "pass a spec file that sets `domain`, `dns_port` or `client` with -f, or use --set dns-port=53";
        return Err(fault("there is nothing to apply", advice).context(USAGE));
    }
    Ok(given)
}
