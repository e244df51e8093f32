//! The flags of `fleet status`, `journal` and `cat`.

use corediscover_fleet::commands::read::{JournalOptions, StatusOptions};

/// Arguments of `status`.
#[derive(clap::Args)]
pub(super) struct StatusArgs {
    /// Names of units, or of the machines to query for the cluster [default: show the whole cluster and its services].
    #[arg(value_name = "UNIT|HOST")]
    units: Vec<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    /// Accepted for scripts that were written for fleetctl; the command never waits for a unit.
    #[allow(dead_code, reason = "the flag asks for the only behaviour")]
    #[arg(long, hide = true)]
    no_block: bool,
}

impl From<StatusArgs> for StatusOptions {
    fn from(args: StatusArgs) -> Self {
        Self { units: args.units, json: args.json }
    }
}

/// Arguments of `journal`.
#[derive(clap::Args)]
pub(super) struct JournalArgs {
    /// Name of the unit.
    #[arg(value_name = "UNIT")]
    unit: String,
    /// Keep printing new lines.
    #[arg(long, short)]
    follow: bool,
    /// Number of lines to print, counted from the end.
    #[arg(long, short = 'n', default_value_t = 10)]
    lines: u32,
    /// Output format of journalctl, such as `cat` or `json`.
    #[arg(long, short, value_name = "FORMAT")]
    output: Option<String>,
    /// Fail if sudo is not available, instead of printing only the lines that the user may read.
    #[arg(long)]
    sudo: bool,
}

impl From<JournalArgs> for JournalOptions {
    fn from(args: JournalArgs) -> Self {
        Self { unit: args.unit, follow: args.follow, lines: args.lines, output: args.output, sudo: args.sudo }
    }
}

/// Arguments of `cat`.
#[derive(clap::Args)]
pub(super) struct CatArgs {
    /// Names of units.
    #[arg(required = true, value_name = "UNIT")]
    pub(super) units: Vec<String>,
}
