//! Prints the agents' log messages during a simulation run, with the simulated time and the process.

use std::fmt;
use std::sync::Once;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

use super::running;

static START: Once = Once::new();

/// The simulated time.
struct Clock;

impl FormatTime for Clock {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let seconds = running::elapsed().unwrap_or_default().as_secs_f64();
        match running::process() {
            Some(process) => write!(writer, "{seconds:>8.3} s process {process}"),
            None => write!(writer, "{seconds:>8.3} s"),
        }
    }
}

/// Starts to print log messages if `CDSIM_LOG` has a filter.
pub(super) fn start() {
    START.call_once(|| {
        let Ok(wanted) = std::env::var("CDSIM_LOG") else { return };
        tracing_subscriber::fmt()
            .with_env_filter(EnvFilter::new(wanted))
            .with_timer(Clock)
            .with_ansi(false)
            .with_writer(std::io::stderr)
            .init();
    });
}
