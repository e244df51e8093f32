//! Configures this process's logging: level, format and outputs.
//!
//! Lines go to standard error or, if standard error is connected to the journal, directly to the journal with
//! their fields. On request they also go to a file, to syslog, and to HTTP clients that stream the log.

mod file;
mod journal;
mod json;
mod monitor;
mod syslog;
mod text;

use std::sync::Mutex;

use anyhow::Context as _;
use tracing::Metadata;
use tracing_subscriber::fmt::{self, MakeWriter};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

pub use self::file::FileSettings;
use self::file::RotatingFile;
use self::journal::Journal;
use self::json::ConsulJson;
pub use self::monitor::{Monitor, follow};
pub use self::syslog::Facility;
use self::syslog::Syslog;

/// This program's identifier in the journal and in syslog.
const IDENTIFIER: &str = "corediscover";
/// The common prefix of this program's module paths.
const OWN_MODULES: &str = "corediscover";

/// The log format, and the outputs besides standard error.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outputs {
    /// Lines are JSON objects.
    pub json: bool,
    /// A file that gets every line.
    pub file: Option<FileSettings>,
    /// The facility under which syslog gets every line.
    pub syslog: Option<Facility>,
}

/// How much is logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verbosity {
    /// Errors only.
    Error,
    /// Errors and warnings.
    Warn,
    /// Information for operators.
    Info,
    /// Details for developers.
    Debug,
    /// Everything, from all libraries as well.
    Trace,
}

impl Verbosity {
    /// Parses a level as Consul does, ignoring case.
    pub fn parse(text: &str) -> Option<Self> {
        match text.to_ascii_lowercase().as_str() {
            "error" | "err" => Some(Self::Error),
            "warn" => Some(Self::Warn),
            "info" => Some(Self::Info),
            "debug" => Some(Self::Debug),
            "trace" => Some(Self::Trace),
            _ => None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
            Self::Trace => "trace",
        }
    }

    /// Libraries log only warnings and errors, except at level `trace`.
    fn filter(self) -> EnvFilter {
        if self == Self::Trace {
            return EnvFilter::new("trace");
        }
        EnvFilter::new(format!("warn,openraft=error,{OWN_MODULES}={}", self.name()))
    }

    /// Whether an event is logged at this level.
    fn includes(self, metadata: &Metadata<'_>) -> bool {
        let is_ours = metadata.target().starts_with(OWN_MODULES);
        let most = match self {
            Self::Error => tracing::Level::ERROR,
            Self::Warn => tracing::Level::WARN,
            Self::Info | Self::Debug if !is_ours => tracing::Level::WARN,
            Self::Info => tracing::Level::INFO,
            Self::Debug => tracing::Level::DEBUG,
            Self::Trace => tracing::Level::TRACE,
        };
        *metadata.level() <= most
    }
}

type Output = Box<dyn Layer<Registry> + Send + Sync>;

/// Changes the log level while the program runs.
pub struct Level(reload::Handle<EnvFilter, Registry>);

impl Level {
    /// Sets the log level: `trace`, `debug`, `info`, `warn` or `error`.
    pub fn set(&self, level: &str) {
        let Some(verbosity) = Verbosity::parse(level) else { return };
        if let Err(error) = self.0.reload(verbosity.filter()) {
            tracing::warn!("cannot change the log level: {error}");
        }
    }
}

/// Starts logging at `level` (`trace` to `error`). An output that cannot be opened is skipped with a warning.
///
/// # Errors
/// If the level does not exist, or logging was started before.
pub fn start(level: &str, outputs: &Outputs) -> anyhow::Result<Level> {
    let verbosity = Verbosity::parse(level).with_context(|| format!("`{level}` is not a log level"))?;
    let mut problems = Vec::new();
    let mut all: Vec<Output> = Vec::new();
    match Journal::of_standard_error().filter(|_| !outputs.json) {
        Some(journal) => all.push(journal.boxed()),
        None => all.push(lines(outputs.json, std::io::stderr)),
    }
    if let Some(settings) = &outputs.file {
        match RotatingFile::open(settings.clone()) {
            Ok(file) => all.push(lines(outputs.json, Mutex::new(file))),
            Err(error) => problems.push(format!("log_file has no effect: {error:#}")),
        }
    }
    if let Some(facility) = outputs.syslog {
        match Syslog::open(facility) {
            // The daemon adds time and level itself.
            Ok(syslog) => all.push(
                fmt::layer().with_ansi(false).without_time().with_level(false).with_writer(syslog).boxed(),
            ),
            Err(error) => problems.push(format!("enable_syslog has no effect: {error:#}")),
        }
    }
    let (filter, handle) = reload::Layer::new(verbosity.filter());
    let mut layers: Vec<Output> = vec![all.with_filter(filter).boxed()];
    layers.extend(monitor::layers());
    tracing_subscriber::registry()
        .with(layers)
        .try_init()
        .map_err(|error| anyhow::anyhow!("cannot start logging: {error}"))?;
    for problem in problems {
        tracing::warn!("{problem}");
    }
    Ok(Level(handle))
}

/// Writes every event as a line.
fn lines<W>(json: bool, writer: W) -> Output
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let lines = fmt::layer().with_ansi(false).with_writer(writer);
    if json { lines.event_format(ConsulJson).boxed() } else { lines.boxed() }
}

#[cfg(test)]
mod tests {
    use super::Verbosity;

    #[test]
    fn levels_are_case_insensitive_and_ordered() {
        assert_eq!(Verbosity::parse("WARN"), Some(Verbosity::Warn));
        assert_eq!(Verbosity::parse("err"), Some(Verbosity::Error));
        assert_eq!(Verbosity::parse("zz"), None);
        assert!(Verbosity::Trace > Verbosity::Debug && Verbosity::Info > Verbosity::Warn);
        assert_eq!(Verbosity::Info.filter().to_string().matches("corediscover=info").count(), 1);
    }
}
