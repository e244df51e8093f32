//! Marks a machine while `fleet up` adds it to a cluster. Its agent makes it a member early, and a repeated command would
//! otherwise leave it without the container network and the pushed images.

use super::Machine;

/// The file exists until the machine has everything that a new one inherits.
pub const JOINING_FILE: &str = "/etc/corediscover/joining";

impl Machine {
    pub(crate) fn mark_joining(&self) -> anyhow::Result<()> {
        let text = b"`corediscover fleet up` has not finished adding this machine. Run it again.\n";
        self.put_file_if_other(JOINING_FILE, text, "0644").map(drop)
    }

    pub(crate) fn is_joining(&self) -> anyhow::Result<bool> {
        Ok(self.run_as_root(&["test", "-e", JOINING_FILE], &[])?.code == 0)
    }

    pub(crate) fn mark_joined(&self) -> anyhow::Result<()> {
        let output = self.run_as_root(&["rm", "-f", "--", JOINING_FILE], &[])?;
        output.expect_success(&format!("removing {JOINING_FILE}")).map(drop)
    }
}
