//! Sends requests to the guard of a machine's data.

use anyhow::{Context as _, Result, ensure};
use corediscover_host::console::EXIT_USAGE;
use corediscover_scheduler::model::guard::{CopyReport, Request};

use crate::Machine;

impl Machine {
    /// Returns a report for each store of the request.
    pub fn guard(&self, request: &Request) -> Result<Vec<CopyReport>> {
        let output =
            self.run_as_root(&[self.program(), "scheduler", "guard"], &serde_json::to_vec(request)?)?;
        if output.code == i32::from(EXIT_USAGE) {
            self.check_release(self.program())?;
        }
        let name = &self.target.name;
        let json = output.expect_success(&format!("checking the data on {name}"))?;
        let reports: Vec<CopyReport> =
            serde_json::from_str(&json).with_context(|| format!("{name} sent an invalid response"))?;
        ensure!(reports.len() == request.stores().len(), "{name} reported other data than was requested");
        Ok(reports)
    }
}
