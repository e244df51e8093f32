//! What is rendered, where it goes, and what runs afterwards.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use super::command::Command;
use super::file::FileSettings;
use super::quiet::Wait;
use crate::model::Options;

/// Everything that a renderer does.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// The templates.
    pub templates: Vec<TemplateSettings>,
    /// End when every file is written, instead of following its answers.
    pub once: bool,
    /// Begin without the templates that cannot be read, if their mistakes are not fatal.
    pub skips_mistakes: bool,
    /// Show what would be written, and write nothing.
    pub preview: Option<Preview>,
    /// How the agent is asked.
    pub asking: Asking,
    /// Variables that all commands get, and templates see: the agent's address and the like.
    pub variables: Vec<(String, String)>,
}

/// What is shown in place of a written file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Preview {
    /// All of it.
    Text,
    /// How it differs from the file that is there.
    Difference,
}

/// One template.
#[derive(Debug, Clone)]
pub struct TemplateSettings {
    /// The template.
    pub source: Source,
    /// The file that it makes; there may be none with a preview.
    pub destination: Option<PathBuf>,
    /// How the template is read.
    pub options: Options,
    /// How the file is written.
    pub file: FileSettings,
    /// Decides whether a new file may take the place of the old one. `%s` stands for its path.
    pub check: Option<Command>,
    /// Runs after the file has changed.
    pub command: Option<Command>,
    /// How long changes are collected before the next run.
    pub wait: Option<Wait>,
    /// Whether a mistake in the template ends the program.
    pub error_is_fatal: bool,
}

/// Where a template comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// A file.
    File(PathBuf),
    /// The configuration itself.
    Text(String),
}

/// How the agent is asked.
#[derive(Debug, Clone)]
pub struct Asking {
    /// How old an answer may be that does not come from the leader; zero for the leader's alone.
    pub max_stale: Duration,
    /// How long the agent may wait for a change before it answers.
    pub wait: Duration,
    /// The namespace for questions that name none.
    pub namespace: String,
    /// What happens when there is no answer.
    pub retry: Retry,
}

/// When a question is asked again.
#[derive(Debug, Clone, Copy)]
pub struct Retry {
    /// How often before the program gives up; `None` for ever. An answer that was there once is awaited for ever.
    pub attempts: Option<u32>,
    /// The first pause; each further one is twice as long.
    pub pause: Duration,
    /// The longest pause; zero for no limit.
    pub pause_max: Duration,
}

/// Consul-template's.
impl Default for Asking {
    fn default() -> Self {
        Self {
            max_stale: Duration::from_secs(2),
            wait: Duration::from_mins(1),
            namespace: String::new(),
            retry: Retry::default(),
        }
    }
}

/// Consul-template's.
impl Default for Retry {
    fn default() -> Self {
        Self { attempts: Some(12), pause: Duration::from_millis(250), pause_max: Duration::from_mins(1) }
    }
}

impl Retry {
    /// The pause after this many failures, from 1.
    pub(super) fn pause_after(&self, failures: u32) -> Duration {
        let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
        let longest = if self.pause_max.is_zero() { Duration::MAX } else { self.pause_max };
        self.pause.saturating_mul(factor).min(longest)
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Text(_) => f.write_str("(contents)"),
        }
    }
}

/// `in.ctmpl => out`.
impl fmt::Display for TemplateSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.source)?;
        self.destination.as_ref().map_or(Ok(()), |path| write!(f, " => {}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Retry;

    #[test]
    fn pauses_double_up_to_the_longest() {
        let pauses = [1, 2, 3, 9, 40].map(|failures| Retry::default().pause_after(failures));
        assert_eq!(pauses.map(|pause| pause.as_millis()), [250, 500, 1000, 60_000, 60_000]);
        let unlimited = Retry { pause_max: Duration::ZERO, ..Retry::default() };
        assert_eq!(unlimited.pause_after(11), Duration::from_secs(256));
    }
}
