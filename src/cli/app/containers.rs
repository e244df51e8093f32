//! The flags of `app cp` and `app stats`.

use std::io::IsTerminal as _;

use corediscover_apps::operations::stats::{self, Refresh};
use corediscover_apps::operations::{Access, Reporter, copy};
use corediscover_host::console::Console;

#[derive(clap::Args)]
pub(super) struct CopyArgs {
    /// `SERVICE:PATH`, a local path, or `-` for a tar archive on standard input.
    source: String,
    /// `SERVICE:PATH`, a local path, or `-` for a tar archive on standard output.
    destination: String,
    /// Number of the replica [default: all as the destination, and the first as the source].
    #[arg(long, value_name = "NUMBER")]
    index: Option<u32>,
    /// Keep the owners of the files, as `docker cp --archive` does.
    #[arg(long, short)]
    archive: bool,
    /// If the source is a symbolic link, copy its target.
    #[arg(long, short = 'L')]
    follow_link: bool,
    /// Compose's flag, which describes the default.
    #[arg(long, hide = true, conflicts_with = "index")]
    all: bool,
}

impl CopyArgs {
    pub(super) fn run(
        self,
        access: &Access,
        application: &str,
        console: &mut dyn Console,
    ) -> anyhow::Result<u8> {
        let Self { source, destination, index, archive, follow_link, .. } = self;
        // In Compose, 0 is the default.
        let options = copy::Options { index: index.filter(|index| *index > 0), archive, follow_link };
        copy::run(access, application, &copy::Request::parse(&source, &destination)?, options, console)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    Table,
    Json,
}

#[derive(clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(super) struct StatsArgs {
    /// Services to show [default: all].
    services: Vec<String>,
    /// Print one sample, and exit.
    #[arg(long)]
    no_stream: bool,
    /// Also show stopped containers.
    #[arg(long, short)]
    all: bool,
    /// Print JSON. Without --no-stream, each sample is one line.
    #[arg(long)]
    json: bool,
    /// Compose's flag.
    #[arg(long, hide = true, conflicts_with = "json")]
    format: Option<Format>,
    /// Compose's flag. Nothing is ever truncated.
    #[arg(long, hide = true)]
    no_trunc: bool,
}

impl StatsArgs {
    pub(super) fn run(
        self,
        access: &Access,
        application: &str,
        console: &mut dyn Console,
    ) -> anyhow::Result<u8> {
        let refresh = if self.no_stream {
            Refresh::Once
        } else if std::io::stdout().is_terminal() {
            Refresh::Redraw
        } else {
            Refresh::Append
        };
        let options = stats::Options { services: self.services, all: self.all, refresh };
        let json = self.json || self.format == Some(Format::Json);
        stats::run(access, application, &options, &mut Reporter { console, json })
    }
}
