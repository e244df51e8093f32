//! The flags of `fleet list-machines`, `list-units` and `list-unit-files`.

use std::io::IsTerminal as _;

use corediscover_fleet::commands::list::Options;

/// Arguments of the list commands.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Print IDs and hashes in full.
    #[arg(long, short = 'l', alias = "l")]
    full: bool,
    /// Omit the column headers.
    #[arg(long)]
    no_legend: bool,
    /// Print only these columns.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    fields: Vec<String>,
    /// Print JSON.
    #[arg(long, conflicts_with_all = ["full", "no_legend", "fields"])]
    json: bool,
}

impl From<Args> for Options {
    fn from(args: Args) -> Self {
        Self {
            full: args.full,
            no_legend: args.no_legend,
            fields: args.fields,
            json: args.json,
            is_terminal: std::io::stdout().is_terminal(),
        }
    }
}
