//! Holds an agent's current settings and reloads them at runtime.

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::Settings;

type Read = Box<dyn Fn() -> anyhow::Result<Settings> + Send + Sync>;
type OnReload = Box<dyn Fn(&Settings) + Send + Sync>;

/// The current settings and the function that rereads them. Survives a restart of the agent within the same
/// process.
pub struct Source {
    read: Read,
    taken: OnReload,
    in_force: Mutex<Settings>,
    asked: Notify,
}

impl Source {
    /// `settings` are the initial settings, and `read` reads them again. `taken` is called after each reload
    /// to apply settings that live outside the agent, such as the log level.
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

    /// Returns a copy of the current settings.
    pub fn settings(&self) -> Settings {
        self.in_force.lock().clone()
    }

    /// Requests a reload; called on SIGHUP. If no agent is running, the next agent to start performs the
    /// reload.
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
    /// Fails on the same configuration errors as at startup.
    pub fn read(&self) -> anyhow::Result<Settings> {
        (self.read)()
    }

    /// Applies the reloadable settings. Returns the names of changed settings that need a restart.
    pub fn take(&self, read: Settings) -> Vec<&'static str> {
        let mut in_force = self.in_force.lock();
        let others = in_force.take_reloadable(read);
        (self.taken)(&in_force);
        others
    }
}
