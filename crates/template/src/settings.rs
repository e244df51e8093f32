//! Renderer configuration: the templates, their destinations and commands, and how the agent is queried.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use super::command::Command;
use super::file::FileSettings;
use super::quiet::Wait;
use super::retry::Retry;
use super::vault::VaultSettings;
use crate::model::Options;

/// The configuration of a renderer.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    pub templates: Vec<TemplateSettings>,
    /// Exit once every file is written, instead of watching for changes.
    pub once: bool,
    /// Skip templates that cannot be read or parsed, unless their errors are fatal.
    pub skips_mistakes: bool,
    /// Show what would be written, and write nothing.
    pub preview: Option<Preview>,
    /// Options for queries to the agent.
    pub asking: QuerySettings,
    pub vault: VaultSettings,
    /// Environment variables for all commands and templates, such as the agent's address.
    pub variables: Vec<(String, String)>,
}

/// The output to show instead of writing a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Preview {
    /// The full content.
    Text,
    /// A diff against the existing file.
    Difference,
}

/// The configuration of one template.
#[derive(Debug, Clone)]
pub struct TemplateSettings {
    pub source: Source,
    /// The file to write. It is optional for a preview.
    pub destination: Option<PathBuf>,
    /// Options for parsing and rendering the template.
    pub options: Options,
    pub file: FileSettings,
    /// A command that validates the new file before it replaces the old one. `%s` is replaced by the new
    /// file's path.
    pub check: Option<Command>,
    /// Runs after the file has changed.
    pub command: Option<Command>,
    /// How long to wait for changes to settle before rendering again.
    pub wait: Option<Wait>,
    /// Whether an error in the template makes the process exit.
    pub error_is_fatal: bool,
}

/// Where a template comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// A file.
    File(PathBuf),
    /// Inline content from the configuration.
    Text(String),
}

/// Options for queries to the agent.
#[derive(Debug, Clone)]
pub struct QuerySettings {
    /// Maximum staleness of a response from a non-leader. If zero, all reads go to the leader.
    pub max_stale: Duration,
    /// The wait time of blocking queries.
    pub wait: Duration,
    /// The default namespace for queries.
    pub namespace: String,
    /// The retry policy for failed queries.
    pub retry: Retry,
}

/// The defaults of consul-template.
impl Default for QuerySettings {
    fn default() -> Self {
        Self {
            max_stale: Duration::from_secs(2),
            wait: Duration::from_mins(1),
            namespace: String::new(),
            retry: Retry::default(),
        }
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

/// Formats the template as `SOURCE => DESTINATION`, for log messages.
impl fmt::Display for TemplateSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.source)?;
        self.destination.as_ref().map_or(Ok(()), |path| write!(f, " => {}", path.display()))
    }
}
