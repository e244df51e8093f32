//! Reads an agent's settings again while it runs.

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Settings;

type Read = Box<dyn Fn() -> anyhow::Result<Settings> + Send + Sync>;
type Taken = Box<dyn Fn(&Settings) + Send + Sync>;

/// The sources of the settings, and the settings in use. Survives a restart of the agent within the same process.
pub struct Source {
    read: Read,
    taken: Taken,
    in_force: Mutex<Settings>,
    asked: Notify,
}

impl Source {
    /// `settings` were read at the start, and `read` reads them again. `taken` is called after a reload, for settings
    /// outside of the agent, such as the log level.
    pub fn new(
        settings: Settings,
        read: impl Fn() -> anyhow::Result<Settings> + Send + Sync + 'static,
        taken: impl Fn(&Settings) + Send + Sync + 'static,
    ) -> Self {
        Self {
            read: Box::new(read),
            taken: Box::new(taken),
            in_force: Mutex::new(settings),
            asked: Notify::new(),
        }
    }

    /// The settings in use.
    pub fn settings(&self) -> Settings {
        self.in_force.lock().clone()
    }

    /// Requests a reload, for SIGHUP. If no agent runs, the next one does it.
    pub fn ask(&self) {
        self.asked.notify_one();
    }

    /// Completes when a reload was requested.
    pub async fn asked(&self) {
        self.asked.notified().await;
    }

    /// Reads flags and files again, without applying them.
    ///
    /// # Errors
    /// As when the agent starts.
    pub fn read(&self) -> anyhow::Result<Settings> {
        (self.read)()
    }

    /// Applies the settings that can change at runtime; returns the names of the others that differ.
    pub fn take(&self, read: Settings) -> Vec<&'static str> {
        let mut in_force = self.in_force.lock();
        let others = in_force.take_reloadable(read);
        (self.taken)(&in_force);
        others
    }
}
