//! The flags of `fleet secure`.

use corediscover_fleet::commands::machines::{MachineOptions, parse_duration};
use corediscover_fleet::commands::secure::{self, Options};
use corediscover_fleet::model::securing::Goal;

use crate::cli::Output;

/// Arguments of `secure`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// All members of the cluster, as [user@]host[:port]; an alternative to --machines or --vagrant.
    #[allow(rustdoc::broken_intra_doc_links, reason = "the comment is help text")]
    #[arg(value_name = "HOST")]
    pub(super) hosts: Vec<String>,
    /// How long to watch for requests that default deny would refuse.
    #[arg(long, value_name = "DURATION", default_value = "2m", conflicts_with_all = ["audit_only", "report", "undo"])]
    audit: String,
    /// Start the audit and leave it running, for example for a week.
    #[arg(long, conflicts_with_all = ["report", "undo", "force"])]
    audit_only: bool,
    /// Only list the requests that the running audit has recorded; exits with status 1 if there are any.
    #[arg(long, conflicts_with_all = ["undo", "force", "dry_run"])]
    report: bool,
    /// Discard the requests that an earlier audit has recorded, because their programs have tokens now.
    #[arg(long, conflicts_with_all = ["report", "undo"])]
    clear: bool,
    /// Deny by default even if the audit finds requests that will then be refused.
    #[arg(long, conflicts_with = "undo")]
    force: bool,
    /// Turn secure mode or the audit off. The cluster key is kept.
    #[arg(long)]
    undo: bool,
    /// Only show the steps.
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for each step to take effect on all machines.
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    wait: String,
}

pub(super) fn run(machines: &MachineOptions, args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let wait = parse_duration("--wait", &args.wait, "invalid value of --wait")?;
    let goal = match (args.undo, args.audit_only) {
        (true, _) => Goal::Off,
        (_, true) => Goal::Audit,
        _ => Goal::On(parse_duration("--audit", &args.audit, "invalid value of --audit")?),
    };
    let options = Options {
        hosts: args.hosts,
        goal,
        report: args.report,
        clear: args.clear,
        force: args.force,
        dry_run: args.dry_run,
        wait,
    };
    secure::run(machines, &options, output)
}
