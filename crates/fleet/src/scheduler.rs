//! Sets up the scheduler's executor on a machine, and edits the machine's allowed signers.

use corediscover_catalog::schedule::{METADATA_FILE, SIGNERS_FILE};
use corediscover_provision::model::scheduler::{self, SCHEDULER};
use corediscover_provision::model::units::Manager;

use super::Machine;
use crate::model::formation::Facts;

const MODE: &str = "0644";

impl Machine {
    /// The content of the `allowed_signers` file; empty if there is none.
    pub fn read_signers(&self) -> anyhow::Result<String> {
        self.check_root()?;
        let words = ["sh", "-c", r#"[ ! -e "$1" ] || cat -- "$1""#, "sh", SIGNERS_FILE];
        let text = self.run_as_root(&words, &[])?.expect_success("reading the allowed signers")?;
        Ok(text.trim_start_matches('\u{feff}').to_owned())
    }

    pub fn write_signers(&self, text: &str) -> anyhow::Result<()> {
        self.put_file(SIGNERS_FILE, text.as_bytes(), MODE)
    }

    /// Enables and starts the executor. Metadata is written only if the machine's entry in the list has any, so
    /// that naming a machine without its metadata moves no units. Returns whether the metadata has changed.
    pub fn start_scheduler(&self, facts: &Facts) -> anyhow::Result<bool> {
        let metadata: String =
            self.target.metadata.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
        let is_changed =
            !metadata.is_empty() && self.put_file_if_other(METADATA_FILE, metadata.as_bytes(), MODE)?;
        let units = [scheduler::unit_file(&self.client_spec(facts)?, Manager::Systemd)?];
        if self.survey.all_units().all(|unit| unit.name != SCHEDULER) {
            self.put_units(&units)?;
        }
        self.enable(&units, "start").map(|()| is_changed)
    }
}
