//! Turns the container network on and off on a machine, and reads its state.

use std::time::Duration;

use corediscover_catalog::network::{Settings, Topology};
use corediscover_host::hint::fault;
use corediscover_network::model::status::Status;
use corediscover_provision::model::Spec;
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::network::{self, NETWORK, NetworkOptions};
use corediscover_provision::model::units::Manager;
use corediscover_scheduler::unmanaged::SYSTEM;

use super::Machine;
use super::down::refusal;
use super::queries::with_variable;
use super::up::JOURNAL_LINES;
use crate::model::container_network::{NetworkFacts, SCRIPT};
use crate::model::formation::Facts;

impl Machine {
    pub(crate) fn network_facts(&self) -> anyhow::Result<NetworkFacts> {
        let output = self.run_api_client(&["sh", "-c", SCRIPT], &[])?;
        Ok(NetworkFacts::read(
            &self.target.name,
            &output.expect_success("reading the container network's state")?,
        ))
    }

    /// The settings of the cluster's network, if there is one and the agent lets us read them.
    pub(crate) fn cluster_network(&self) -> Option<Settings> {
        let topology = self.connection.get_json(self.agent_address(), "/v1/network/topology").ok()?;
        serde_json::from_value::<Topology>(topology).ok()?.settings
    }

    /// Writes and enables the unit, and restarts it if it has changed. Returns whether it has changed.
    pub(crate) fn install_network(&self, options: NetworkOptions, facts: &Facts) -> anyhow::Result<bool> {
        let spec = Spec { network: options, ..self.client_spec(facts)? };
        // A member may have the settings file's drop-in only for its other units, depending on the release that set it up.
        if facts.settings != Draft::default() {
            self.put_drop_in(NETWORK)?;
        }
        let units = [network::unit_file(&spec, Manager::Systemd)?];
        let is_changed = self.put_units(&units)? > 0;
        self.systemctl(&["daemon-reload"], &[])?;
        self.systemctl(&["enable", "--quiet"], &[NETWORK])?;
        self.start_network(if is_changed { "restart" } else { "start" }).map(|()| is_changed)
    }

    /// Starts or restarts the unit. It waits for the unit, so that the next status is not that of an earlier process.
    pub(crate) fn start_network(&self, verb: &str) -> anyhow::Result<()> {
        if self.run_as_root(&["systemctl", verb, "--", NETWORK], &[])?.code == 0 {
            return Ok(());
        }
        Err(fault(
            format!(
                "{NETWORK} did not start; its log ends with:\n{}",
                self.journal(NETWORK, JOURNAL_LINES)?.trim_end()
            ),
            "fix the cause, then run this command again",
        ))
    }

    /// Reads the network's status, after waiting up to `wait` for its problems to disappear.
    pub(crate) fn network_status(&self, wait: Duration) -> anyhow::Result<Status> {
        let seconds = format!("{}s", wait.as_secs().max(1));
        let words = self.words_as_root(&[self.program(), "network", "status", "--json", "--wait", &seconds]);
        let output = self.connection.run_within(&words, &[], Some(wait + self.connection.query_timeout()))?;
        // If there are problems, the command fails, but still prints the status.
        serde_json::from_slice(&output.stdout).map_err(|_| {
            let errors = output.errors();
            let (error, advice) = refusal(&errors);
            fault(format!("cannot read the container network's status: {error}"), advice)
        })
    }

    /// Takes the machine out of the network. The unit's file is removed last, so that a failed run can be repeated.
    pub(crate) fn remove_network(&self) -> anyhow::Result<()> {
        if self.has_network_unit() {
            self.systemctl(&["disable", "--quiet"], &[NETWORK])?;
            self.systemctl(&["stop"], &[NETWORK])?;
        }
        let agent = self.agent_variable();
        let words = with_variable(agent.as_deref(), &[self.program(), "network", "leave"]);
        let (words, input) = self.connection.with_token(&words);
        let output = self.run_as_root(&words, &input)?;
        if output.code != 0 {
            let errors = output.errors();
            let (error, advice) = refusal(&errors);
            return Err(fault(
                format!("{NETWORK} was disabled, but leaving the network failed: {error}"),
                advice,
            ));
        }
        self.run_as_root(&["rm", "-f", "--", &format!("{SYSTEM}/{NETWORK}")], &[])?
            .expect_success("removing the network's unit")?;
        self.systemctl(&["daemon-reload"], &[]).map(drop)
    }

    pub(crate) fn has_network_unit(&self) -> bool {
        self.survey.all_units().any(|unit| unit.name == NETWORK)
    }
}
