//! Prints the output of commands: data to stdout, and everything else to stderr.
//!
//! Anyone who can write to the cluster chooses names that commands print, so control characters are escaped on a
//! terminal. Pipes and files get the exact text.

use std::borrow::Cow;
use std::io::{ErrorKind, IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::sync::{LazyLock, OnceLock};
use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::console::{Console, ProgressBar};
use corediscover_host::hint;
use corediscover_template::daemon::EXIT_FLAGS;
use indicatif::{MultiProgress, ProgressFinish, ProgressStyle};

use super::table::visible;
use super::{EXIT_FAILED, EXIT_USAGE, hints};

/// Exit code when stdout is a closed pipe, as in `corediscover … | head`. Shells report the same code for a
/// process killed by SIGPIPE.
const EXIT_BROKEN_PIPE: u8 = 141;

static STDOUT_IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| std::io::stdout().is_terminal());

/// The progress bars on stderr, once a command has shown one.
static BARS: OnceLock<MultiProgress> = OnceLock::new();
const BAR_TEMPLATE: &str = "{spinner} {prefix:16} [{wide_bar}] {bytes:>11} of {total_bytes:11} {elapsed:>3}";
/// A bar is also redrawn while no data flows, to show that the command still runs.
const BAR_INTERVAL: Duration = Duration::from_millis(200);

fn show_bar(label: String, total_bytes: u64) -> indicatif::ProgressBar {
    let style = ProgressStyle::with_template(BAR_TEMPLATE).unwrap_or_else(|_| ProgressStyle::default_bar());
    let bar = indicatif::ProgressBar::new(total_bytes)
        .with_style(style.progress_chars("=> ").tick_chars(r"-\|/ "))
        .with_prefix(label)
        .with_finish(ProgressFinish::AndClear);
    let bar = BARS.get_or_init(MultiProgress::new).add(bar);
    bar.enable_steady_tick(BAR_INTERVAL);
    bar
}

/// Removes the progress bars while `print` runs, and draws them again below its output.
fn above_bars<T>(print: impl FnOnce() -> T) -> T {
    match BARS.get() {
        Some(bars) => bars.suspend(print),
        None => print(),
    }
}

/// Prepares a name for a listing on stdout. On a terminal, its line breaks and invisible characters are escaped,
/// so that it cannot pass for another entry.
pub(super) fn listed(name: &str) -> Cow<'_, str> {
    if *STDOUT_IS_TERMINAL { visible(name).into() } else { name.into() }
}

/// Escapes all control characters except tabs and line ends.
fn escape_controls(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.replace("\r\n", "\n").chars() {
        if character.is_control() && !matches!(character, '\n' | '\t') {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Error for a closed stdout pipe, on which the command exits without a message.
#[derive(Debug, thiserror::Error)]
#[error("standard output is closed")]
struct StdoutClosed;

/// Prints the output of a command.
pub(crate) struct Output {
    /// Exit code for usage errors.
    usage_code: u8,
}

impl Output {
    /// Output with corediscover's own exit code for usage errors.
    pub(super) fn standard() -> Self {
        Self { usage_code: EXIT_USAGE }
    }

    /// Output for the binary invoked as `consul`, where usage errors exit like any other failure.
    pub(super) fn of_consul() -> Self {
        Self { usage_code: EXIT_FAILED }
    }

    pub(super) fn is_consul(&self) -> bool {
        self.usage_code == EXIT_FAILED
    }

    /// Output for `template`, where usage errors exit with consul-template's code.
    pub(super) fn of_template() -> Self {
        Self { usage_code: EXIT_FLAGS }
    }

    /// Returns the exit code for usage errors.
    pub(super) fn usage_code(&self) -> u8 {
        self.usage_code
    }

    /// Prints a usage error without a prefix, as Consul does, and returns the exit code.
    pub(super) fn refuse(&mut self, text: &str) -> u8 {
        self.note(text);
        self.usage_code
    }

    /// Prints text, with no newline added.
    ///
    /// # Errors
    /// When stdout cannot be written, for example on a full disk. A broken pipe error is never printed.
    #[allow(clippy::unused_self, reason = "the output is a value so that tests and commands share one")]
    pub(crate) fn data(&mut self, text: &str) -> anyhow::Result<()> {
        self.listing(text.as_bytes())
    }

    /// Like [`Output::data`], for text with values that may not be UTF-8.
    pub(super) fn listing(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        if *STDOUT_IS_TERMINAL {
            return self.bytes(escape_controls(&String::from_utf8_lossy(bytes)).as_bytes());
        }
        self.bytes(bytes)
    }

    /// Prints bytes exactly as given, even on a terminal.
    ///
    /// # Errors
    /// As [`Output::data`].
    #[allow(clippy::unused_self, reason = "the output is a value so that tests and commands share one")]
    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        let mut stdout = std::io::stdout().lock();
        match above_bars(|| stdout.write_all(bytes).and_then(|()| stdout.flush())) {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Err(StdoutClosed.into()),
            written => written.context("cannot write to standard output"),
        }
    }

    /// Prints a line for the user to stderr. Write errors are ignored.
    pub(crate) fn note(&mut self, text: &str) {
        let text = &hints::complete(text);
        if std::io::stderr().is_terminal() {
            self.verbatim_note(&escape_controls(text));
        } else {
            self.verbatim_note(text);
        }
    }

    /// Like [`Output::note`], but never escapes. It is for the output of a command that the user chose to run.
    #[allow(clippy::unused_self, reason = "the output is a value so that tests and commands share one")]
    pub(super) fn verbatim_note(&mut self, text: &str) {
        drop(above_bars(|| writeln!(std::io::stderr(), "{text}")));
    }

    /// Prints an error with its causes and its hint.
    pub(super) fn failure(&mut self, error: &anyhow::Error, code: u8) -> ExitCode {
        if error.is::<StdoutClosed>() {
            return ExitCode::from(EXIT_BROKEN_PIPE);
        }
        self.note(&hint::report(error));
        ExitCode::from(code)
    }

    /// Prints clap's usage error or help. Help goes to stdout and counts as success.
    pub(super) fn usage(&mut self, error: &clap::Error) -> ExitCode {
        match error.print() {
            // Write errors on stderr are ignored, as in `note`.
            _ if error.use_stderr() => ExitCode::from(self.usage_code),
            Ok(()) => ExitCode::SUCCESS,
            Err(failure) if failure.kind() == ErrorKind::BrokenPipe => ExitCode::from(EXIT_BROKEN_PIPE),
            Err(_) => ExitCode::FAILURE,
        }
    }
}

impl Console for Output {
    fn data(&mut self, text: &str) -> anyhow::Result<()> {
        Output::data(self, text)
    }

    fn bytes(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        Output::bytes(self, bytes)
    }

    fn note(&mut self, text: &str) {
        Output::note(self, text);
    }

    fn verbatim_note(&mut self, text: &str) {
        Output::verbatim_note(self, text);
    }

    fn report(&mut self, text: &str) -> anyhow::Result<()> {
        let text = hints::complete(text);
        Output::data(self, &text)
    }

    fn use_cluster(&mut self, name: &str, is_default: bool) {
        hints::use_cluster(name, is_default);
    }

    fn confirm(&mut self, question: &str) -> Option<bool> {
        if !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
            return None;
        }
        drop(write!(std::io::stderr(), "{} [y/N] ", escape_controls(question)));
        let mut line = String::new();
        let is_read = std::io::stdin().read_line(&mut line).is_ok();
        Some(is_read && ["y", "yes"].contains(&line.trim().to_ascii_lowercase().as_str()))
    }

    fn progress_bar(&mut self, label: &str, total_bytes: u64) -> ProgressBar {
        if !std::io::stderr().is_terminal() {
            return Box::new(|_| {});
        }
        let label = visible(label);
        // The bar appears with its first chunk, so that queued transfers do not fill the screen.
        let bar = LazyLock::new(move || show_bar(label, total_bytes));
        Box::new(move |bytes| {
            bar.inc(bytes);
            if bar.position() > total_bytes {
                bar.set_length(bar.position());
            }
        })
    }
}
