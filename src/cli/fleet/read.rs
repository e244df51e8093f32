//! The flags of `fleet status`, `journal` and `cat`.

use corediscover_fleet::commands::journal;
use corediscover_fleet::commands::read::StatusOptions;

/// Arguments of `status`.
#[derive(clap::Args)]
pub(super) struct StatusArgs {
    /// Names of units, or of the machines to query for the cluster [default: show the whole cluster and its services].
    #[arg(value_name = "UNIT|HOST")]
    pub(super) units: Vec<String>,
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
    /// Names of units. A template such as `web@` selects all its instances.
    #[arg(required = true, value_name = "UNIT")]
    units: Vec<String>,
    /// Keep printing new lines.
    #[arg(long, short)]
    follow: bool,
    /// Number of lines to print, counted from the end [default: 10, or all with --since].
    #[arg(long, short = 'n')]
    lines: Option<u32>,
    /// Omit lines before this time, such as `10m`, `yesterday` or `2026-03-05 14:30`, in your time zone.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    since: Option<String>,
    /// Output format of journalctl, such as `cat` or `json`.
    #[arg(long, short, value_name = "FORMAT")]
    output: Option<String>,
    /// Fail if sudo is not available, instead of printing only the lines that the user may read.
    #[arg(long)]
    sudo: bool,
}

impl From<JournalArgs> for journal::Options {
    fn from(args: JournalArgs) -> Self {
        let JournalArgs { units, follow, lines, since, output, sudo } = args;
        Self { units, follow, lines, since, output, sudo }
    }
}

/// Arguments of `cat`.
#[derive(clap::Args)]
pub(super) struct CatArgs {
    /// Names of units.
    #[arg(required = true, value_name = "UNIT")]
    pub(super) units: Vec<String>,
}
