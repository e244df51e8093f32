//! Makes Flatcar and Fedora CoreOS take the reboot lock. By default, all of their machines reboot as soon as an update arrives.

use corediscover_provision::model::reboot;
use corediscover_provision::model::units::Manager;

use super::Machine;
use crate::model::formation::Facts;

const SCRIPT: &str = include_str!("scripts/coordinate-reboots.sh");

impl Machine {
    /// Runs before the agent's first start. Returns a line for the operator if the machine has such an updater.
    pub(crate) fn coordinate_reboots(&self, facts: &Facts) -> anyhow::Result<Option<String>> {
        let unit = reboot::unit_file(&self.client_spec(facts)?, Manager::Systemd)?;
        let output = self.run_as_root(&["sh", "-c", SCRIPT], unit.text.as_bytes())?;
        let updater = output.expect_success("configuring the reboots after updates")?;
        Ok((!updater.is_empty())
            .then(|| format!("reboots after updates now wait for the cluster's lock ({})", updater.trim())))
    }
}
