//! Passes HAProxy's processes from one run of the proxy to the next, and ends those that have been replaced.

use futures_util::future::join_all;
use rustix::process::Signal;
use tokio::time::{Duration, Instant};

use super::Supervisor;
use crate::masters;
use crate::model::Grace;
use crate::process::{Files, Process};

/// Maximum number of old processes. Each exits when its last connection, such as a WebSocket, closes.
const RETIRED_MAX: usize = 8;
/// How long the connections of an old process may last after a reload.
const RETIREMENT: Duration = Duration::from_hours(1);

impl Supervisor {
    /// Takes over the processes of an earlier run. The newest one keeps serving until the first configuration is ready.
    pub(crate) async fn adopt(&mut self) -> anyhow::Result<()> {
        for (number, master) in masters::find(&self.settings.folder).into_iter().rev() {
            self.number = self.number.max(number);
            let mut process = Process::adopt(Files::new(&self.settings.folder, number), master)?;
            let listeners = process.listeners();
            if listeners.is_empty() {
                tracing::info!("stopping an HAProxy process whose files are gone");
                process.end(Signal::TERM).await;
            } else if self.current.is_none() && process.responds().await {
                tracing::info!("HAProxy still serves configuration {number}");
                (self.current, self.listening) = (Some(process), listeners);
                (self.is_stale, self.grace) = (true, Grace::resumed());
            } else {
                process.signal(Signal::USR1);
                self.retired.insert(0, process);
            }
        }
        Ok(())
    }

    /// Makes a new process the current one.
    pub(super) fn succeed(&mut self, process: Process) {
        self.listening = process.listeners();
        if let Some(mut old) = self.current.replace(process) {
            old.signal(Signal::USR1);
            // A restart of the proxy must cut no connection.
            old.deadline = self.has_served.then(|| Instant::now() + RETIREMENT);
            self.retired.push(old);
        }
        self.tidy_retired();
        if self.retired.len() > RETIRED_MAX {
            tracing::warn!(
                "closing the connections of the oldest HAProxy process, because only {RETIRED_MAX} old ones are kept"
            );
            self.retired[0].signal(Signal::TERM);
        }
    }

    pub(super) fn tidy_retired(&mut self) {
        self.retired.retain_mut(|process| !process.has_ended());
        for process in &self.retired {
            if process.deadline.is_some_and(|deadline| deadline <= Instant::now()) {
                process.signal(Signal::TERM);
            }
        }
    }

    /// Stops all processes, allowing in-flight requests a short grace period.
    pub(crate) async fn end(mut self) {
        let all = self.current.iter_mut().chain(&mut self.retired);
        join_all(all.map(|process| process.end(Signal::USR1))).await;
        self.remove_keys();
    }

    /// Leaves all processes running for the next run.
    pub(crate) fn release(self) {
        self.remove_keys();
        self.current.into_iter().chain(self.retired).for_each(Process::release);
    }

    fn remove_keys(&self) {
        if let Err(error) = self.certificates.remove() {
            tracing::warn!("{error:#}");
        }
    }
}
