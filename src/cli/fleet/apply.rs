//! The flags of `fleet apply`.

use std::path::PathBuf;

use corediscover_fleet::commands::apply::{self, Options};
use corediscover_fleet::commands::machines::{MachineOptions, parse_duration};
use corediscover_host::console::Usage;
use corediscover_host::hint::fault;
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::in_force::only_at_setup;
use corediscover_provision::model::spec_file;

use crate::cli::Output;
use crate::cli::acme_flags::ClusterAcmeFlags;
use crate::cli::spec_args::read_spec_file;

/// Arguments of `apply`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Machines as [user@]host[:port]; an alternative to --machines or --vagrant.
    #[allow(rustdoc::broken_intra_doc_links, reason = "the comment is help text")]
    #[arg(value_name = "HOST")]
    pub(super) hosts: Vec<String>,
    /// Spec file with the new settings. Settings that it omits are left unchanged.
    #[arg(long, short = 'f', value_name = "FILE")]
    spec_file: Option<PathBuf>,
    /// Set `domain`, `dns-port` or `client`, overriding the spec file; may be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
    #[command(flatten)]
    acme: ClusterAcmeFlags,
    /// Only show what would change.
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for each machine to rejoin the cluster.
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    wait: String,
}

pub(super) fn run(machines: &MachineOptions, args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let wait = parse_duration("--wait", &args.wait, "invalid value of --wait")?;
    let draft = given(&args, output)?;
    let acme = args.acme.over(draft.acme.clone())?;
    let has_settings = draft.domain.is_some()
        || draft.dns_port.is_some()
        || !draft.client.is_empty()
        || draft.secure.is_some();
    if !has_settings && acme.is_empty() {
        let advice =
            "pass a spec file that sets `domain`, `dns_port` or `client` with -f, or use --set dns-port=53";
        return Err(fault("there is nothing to apply", advice).context(Usage("no settings to apply")));
    }
    let options = Options {
        hosts: args.hosts,
        settings: has_settings.then_some(draft),
        acme,
        dry_run: args.dry_run,
        wait,
    };
    apply::run(machines, &options, output)
}

/// Merges the settings from the spec file and `--set`.
fn given(args: &Args, output: &mut Output) -> anyhow::Result<Draft> {
    let mut flags = Draft::default();
    for text in &args.set {
        let mut one = spec_file::read_one(text)
            .map_err(|reason| {
                fault(format!("--set {text}: {reason}"), "see `corediscover fleet apply --help`")
            })
            .map_err(|error| error.context(Usage("invalid value of --set")))?;
        if let Some(name) = only_at_setup(&one).first() {
            let advice = match *name {
                "servers" => "run `corediscover operator servers set N` instead",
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
        one.acme.domains.append(&mut flags.acme.domains);
        flags = one.over(flags);
    }
    let file = args.spec_file.as_deref().map(read_spec_file).transpose()?.unwrap_or_default();
    // `secure` is not skipped: a machine whose setting differs is rejected.
    let mut unused = only_at_setup(&file);
    unused.retain(|name| *name != "secure");
    if !unused.is_empty() {
        output.note(&format!(
            "note: these settings only apply at provisioning time and were skipped: {}",
            unused.join(", ")
        ));
    }
    Ok(flags.over(file))
}
