//! The part of `fleet up` that stores the WAN settings on one machine.

use std::time::Duration;

use corediscover_host::hint::WithHint as _;
use corediscover_provision::model::binary::BINARY_PATH;
use corediscover_provision::model::units::AGENT;
use corediscover_provision::model::wan::{DROP_IN, FILE, NEW_FILE, VARIABLE, Wan};
use corediscover_scheduler::unmanaged::SYSTEM;

use super::Machine;
use super::settings::{CHANGE_SCRIPT, MODE};

const HEAD: &str = "# Written by corediscover fleet up: the settings for federation with other datacenters.";

impl Machine {
    /// Checks that the installed binary can detect the WAN address, without which the agent would not start.
    ///
    /// # Errors
    /// If the machine has no such address.
    pub fn check_wan_address(&self, wan: &Wan) -> anyhow::Result<()> {
        let Some(source) = &wan.advertise else { return Ok(()) };
        self.run_as_root(&[BINARY_PATH, "address", "--", &source.to_string()], &[])?
            .expect_success("detecting the address for --advertise-wan")
            .map(|_| ())
    }

    /// Stores the settings for an agent that is not running.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn put_wan(&self, wan: &Wan) -> anyhow::Result<()> {
        self.put_wan_at(FILE, wan)
    }

    /// Stores the settings and restarts the agent. Waits up to `limit` for the agent to be ready.
    ///
    /// # Errors
    /// If a file cannot be written, or the agent does not start.
    pub fn change_wan(&self, wan: &Wan, limit: Duration) -> anyhow::Result<()> {
        self.put_wan_at(NEW_FILE, wan)?;
        let words = self.words_as_root(&["sh", "-c", CHANGE_SCRIPT, "sh", NEW_FILE, FILE, "", AGENT]);
        self.connection
            .run_within(&words, &[], Some(limit))?
            .expect_success("the restart")
            .map(|_| ())
            .hint(format!("`journalctl -u {AGENT}` on that machine shows the agent's log"))
    }

    /// The file is written last, because the next run skips a machine whose file is up to date.
    fn put_wan_at(&self, path: &str, wan: &Wan) -> anyhow::Result<()> {
        let drop_in = format!("{HEAD}\n[Service]\nEnvironment={VARIABLE}={FILE}\n");
        self.put_file_if_other(&format!("{SYSTEM}/{AGENT}.d/{DROP_IN}"), drop_in.as_bytes(), MODE)?;
        self.systemctl(&["daemon-reload"], &[])?;
        self.put_file(path, format!("{HEAD}\n{}", wan.text()).as_bytes(), MODE)
    }
}
