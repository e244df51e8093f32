//! Parses the `exec` block, which configures a command, its environment, and how it is notified of changes.

use std::time::Duration;

use rustix::process::Signal;

use super::values;
use crate::host::handler::Line;
use crate::model::configuration::item::{Converted, Item};
use crate::render::Environment;

/// Default time that the process gets to stop, as in consul-template.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);

/// The settings of an `exec` block.
#[derive(Debug, Clone)]
pub(super) struct Process {
    /// The command to run.
    pub(super) line: Option<Line>,
    is_enabled: bool,
    pub(super) environment: Environment,
    /// Signal sent when a file changes; without one, the process is restarted.
    pub(super) reload_signal: Option<Signal>,
    /// Signal that stops the process.
    pub(super) kill_signal: Signal,
    /// Time that the process gets to stop before it is killed.
    pub(super) kill_timeout: Duration,
    /// Maximum random delay before the process is notified of a change.
    pub(super) splay: Duration,
    /// Timeout; applies only to a template's one-shot command.
    pub(super) time_max: Option<Duration>,
}

impl Default for Process {
    fn default() -> Self {
        Self {
            line: None,
            is_enabled: true,
            environment: Environment::default(),
            reload_signal: None,
            kill_signal: Signal::INT,
            kill_timeout: KILL_TIMEOUT,
            splay: Duration::ZERO,
            time_max: None,
        }
    }
}

impl Process {
    /// Applies a key of the `exec` block.
    pub(super) fn set(&mut self, key: &str, item: Item<'_>) -> Converted<()> {
        match key {
            "command" => self.line = values::line(item)?,
            "enabled" => self.is_enabled = item.boolean()?,
            "timeout" => self.time_max = Some(item.duration()?),
            "reload_signal" => self.reload_signal = values::signal(item)?,
            "kill_signal" => self.kill_signal = values::signal(item)?.unwrap_or(Signal::INT),
            "kill_timeout" => self.kill_timeout = item.duration()?,
            "splay" => self.splay = item.duration()?,
            "env.pristine" => self.environment.pristine = item.boolean()?,
            "env.custom" => self.environment.custom.extend(item.texts()?),
            "env.allowlist" | "env.whitelist" => self.environment.allowed.extend(values::patterns(item)?),
            "env.denylist" | "env.blacklist" => self.environment.denied.extend(values::patterns(item)?),
            other => return Err(format!("unknown key `{other}`")),
        }
        Ok(())
    }

    /// Returns the command, unless it is disabled.
    pub(super) fn enabled_line(&self) -> Option<&Line> {
        self.line.as_ref().filter(|_| self.is_enabled)
    }
}
