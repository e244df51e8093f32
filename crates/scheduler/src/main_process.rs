//! Signals the first process of a container without Docker. With `live-restore`, it keeps running while Docker is down.

use corediscover_host::process::start_ticks;
use rustix::process::{Pid, Signal, kill_process};

use crate::model::run_status::MainProcess;

impl MainProcess {
    pub fn is_alive(&self) -> bool {
        start_ticks(self.id) == Some(self.start_ticks)
    }

    /// Sends the container's stop signal, or SIGTERM if that is a real-time signal.
    pub fn terminate(&self) {
        self.signal(Signal::from_named_raw(self.stop_signal).unwrap_or(Signal::TERM));
    }

    pub fn kill(&self) {
        self.signal(Signal::KILL);
    }

    fn signal(&self, signal: Signal) {
        if let Some(id) = Pid::from_raw(self.id).filter(|_| self.is_alive()) {
            // For root, this fails only if the process has just exited.
            kill_process(id, signal).unwrap_or_default();
        }
    }
}
