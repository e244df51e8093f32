//! The connection between a command's logic and the command line that runs it: output, exit codes and usage errors.

/// The command succeeded.
pub const EXIT_SUCCESS: u8 = 0;
/// The command failed.
pub const EXIT_FAILED: u8 = 1;
/// The command line was invalid.
pub const EXIT_USAGE: u8 = 2;

/// Receives what a long-running command reports while it works. Only the command line writes to the terminal.
pub trait Console: Send {
    /// Writes text to standard output, with no newline added. Control characters are escaped on a terminal.
    fn data(&mut self, text: &str) -> anyhow::Result<()>;

    /// Like [`Console::data`], for a report that suggests commands. They get the flags that selected the cluster, as in notes.
    fn report(&mut self, text: &str) -> anyhow::Result<()> {
        self.data(text)
    }

    /// Writes bytes to standard output exactly as given.
    fn bytes(&mut self, bytes: &[u8]) -> anyhow::Result<()>;

    /// Writes a line to standard error. Control characters are escaped on a terminal.
    fn note(&mut self, text: &str);

    /// Like [`Console::note`], but never escapes. It is for the output of a command that the user chose to run.
    fn verbatim_note(&mut self, text: &str);

    /// Asks a question that the user answers with yes or no. Returns `None` if there is no terminal.
    fn confirm(&mut self, _question: &str) -> Option<bool> {
        None
    }

    /// Makes the commands in later messages work on this remembered cluster. `is_default` is true if they need no flag for that.
    fn use_cluster(&mut self, _name: &str, _is_default: bool) {}

    /// Adds a progress bar for a transfer of about `total_bytes`. It is visible only on a terminal.
    fn progress_bar(&mut self, _label: &str, _total_bytes: u64) -> ProgressBar {
        Box::new(|_| {})
    }
}

/// Receives the size of each transferred chunk. The bar disappears when this is dropped.
pub type ProgressBar = Box<dyn Fn(u64) + Send + Sync>;

/// An error context that makes the command exit with [`EXIT_USAGE`].
#[derive(Debug)]
pub struct Usage(pub &'static str);

impl std::fmt::Display for Usage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.0)
    }
}
