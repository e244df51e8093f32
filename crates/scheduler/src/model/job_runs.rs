//! The runs of a scheduled job on one machine. The unit's own processes record them, and the executor reports them.
//!
//! The record outlives updates and reboots, so that only a good run ends the alarm about a failed one.

use serde::{Deserialize, Serialize};

use super::run_status::ExitCause;

/// All times are seconds since 1970, on the machine's clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct JobRuns {
    /// The start of the run that has not ended yet.
    pub current: Option<i64>,
    pub last: Option<EndedRun>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct EndedRun {
    pub started: i64,
    /// `None` if the container's exit was not seen, as after a power loss.
    pub exit: Option<ExitCause>,
}

impl JobRuns {
    pub fn begin(&mut self, now: i64) {
        self.end(None);
        self.current = Some(now);
    }

    /// Ends the current run, if there is one.
    pub fn end(&mut self, exit: Option<ExitCause>) {
        if let Some(started) = self.current.take() {
            self.last = Some(EndedRun { started, exit });
        }
    }
}

impl EndedRun {
    pub fn failure(&self) -> Option<String> {
        match self.exit {
            Some(ExitCause::Status(0)) => None,
            None | Some(ExitCause::Stopped | ExitCause::StoppedWhileUnhealthy) => {
                Some("interrupted".to_owned())
            }
            Some(cause) => Some(cause.to_string()),
        }
    }
}
