//! Formats log lines as Consul does, with the level in brackets. Clients of `/v1/agent/monitor` search for it.

use std::fmt;

use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// Formats an event as `TIME [LEVEL] module: message fields`.
pub(super) struct ConsulText;

impl<S, N> FormatEvent<S, N> for ConsulText
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let metadata = event.metadata();
        let level = format!("[{}]", metadata.level());
        write!(writer, "{:.3} {level:7} {}: ", jiff::Timestamp::now(), metadata.target())?;
        context.format_fields(writer.by_ref(), event)?;
        writeln!(writer)
    }
}
