//! Parses the `exec` block, which configures a command, its environment, and how it is notified of changes.

use std::time::Duration;

use corediscover_base::configuration::item::{Converted, Item};
use corediscover_host::handler::Line;
use rustix::process::Signal;

use super::values;
use crate::Environment;

/// Default time that the process gets to stop, as in consul-template.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);

/// How the process is notified that a file has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reload {
    Restart,
    Signal(Signal),
    /// The process watches its files itself, or a template's command notifies it.
    Nothing,
}

/// The settings of an `exec` block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Process {
    /// The command to run.
    pub(crate) line: Option<Line>,
    is_enabled: bool,
    pub(crate) environment: Environment,
    pub(crate) reload: Reload,
    /// Signal that stops the process; without one, the process is only killed after the timeout.
    pub(crate) kill_signal: Option<Signal>,
    /// Time that the process gets to stop before it is killed.
    pub(crate) kill_timeout: Duration,
    /// Maximum random delay before the process is notified of a change.
    pub(crate) splay: Duration,
    /// Timeout; applies only to a template's one-shot command.
    pub(crate) time_max: Option<Duration>,
}

impl Default for Process {
    fn default() -> Self {
        Self {
            line: None,
            is_enabled: true,
            environment: Environment::default(),
            reload: Reload::Restart,
            kill_signal: Some(Signal::INT),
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
            "reload_signal" if values::is_null_signal(item) => self.reload = Reload::Nothing,
            "reload_signal" => self.reload = values::signal(item)?.map_or(Reload::Restart, Reload::Signal),
            "kill_signal" if values::is_null_signal(item) => self.kill_signal = None,
            "kill_signal" => self.kill_signal = values::signal(item)?.or(Some(Signal::INT)),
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
    pub(crate) fn enabled_line(&self) -> Option<&Line> {
        self.line.as_ref().filter(|_| self.is_enabled)
    }
}
