//! Formats the registrator's log like that of gliderlabs/registrator.

use std::fmt;

use anyhow::Context as _;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use crate::cli::table::visible;

/// Prints log lines as Go's log package does (date, time, text), for tools that parse the original's log.
struct GoLines;

impl<S, N> FormatEvent<S, N> for GoLines
where
    S: tracing::Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &tracing::Event<'_>,
    ) -> fmt::Result {
        let now = jiff::Timestamp::now().strftime("%Y/%m/%d %H:%M:%S");
        let mut message = String::new();
        context.format_fields(Writer::new(&mut message), event)?;
        // Messages quote containers' labels, in which a line break could forge a log line.
        writeln!(writer, "{now} {}", visible(message.trim_end()))
    }
}

/// Writes the log of this process to stderr.
pub(super) fn to_stderr() -> anyhow::Result<()> {
    let filter = tracing_subscriber::EnvFilter::builder()
        .with_default_directive(tracing::level_filters::LevelFilter::INFO.into())
        .from_env()
        .context("cannot parse RUST_LOG")?;
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        // Otherwise a failed write to stderr is itself reported on stderr, which crashes the process.
        .log_internal_errors(false)
        .event_format(GoLines)
        .finish();
    tracing::subscriber::set_global_default(subscriber).context("logging was already started in this process")
}
