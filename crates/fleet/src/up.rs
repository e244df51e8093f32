//! The per-machine part of `fleet up`: installs the binary and the units, and starts the units. Existing
//! members keep their units and data.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_base::cluster_key::ClusterKey;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_provision::model::Spec;
use corediscover_provision::model::binary::{BINARY_PATH, LINK_PATH};
use corediscover_provision::model::in_force::InForce;
use corediscover_provision::model::network::NETWORK;
use corediscover_provision::model::proxy::PROXY;
use corediscover_provision::model::reboot::REBOOT;
use corediscover_provision::model::scheduler::SCHEDULER;
use corediscover_provision::model::system::Systemd;
use corediscover_provision::model::template::TEMPLATE;
use corediscover_provision::model::tokens::TOKENS;
use corediscover_provision::model::units::{AGENT, REGISTRATOR, UnitFile};
use corediscover_scheduler::unmanaged::SYSTEM;

use super::Machine;
use super::queries::with_variable;
use crate::model::formation::{Facts, SCRIPT};

/// Path at which a new binary is tested before it replaces the old one.
pub(super) const NEW_BINARY_PATH: &str = "/opt/bin/.corediscover.new";
/// File mode of the binary.
pub(super) const BINARY_MODE: &str = "0755";
/// File mode of unit files.
const UNIT_MODE: &str = "0644";
/// Lines of the agent's journal that are shown if it does not join the cluster.
pub const JOURNAL_LINES: &str = "15";
/// Interval between checks of whether the machines have formed a cluster.
pub const LOOK_INTERVAL: Duration = Duration::from_millis(500);

const LINK_SCRIPT: &str = include_str!("scripts/link-binary.sh");

/// Our long-running units other than the agent's. The resolver's unit restarts with the agent's automatically.
const OTHERS: [&str; 7] = [TOKENS, REGISTRATOR, PROXY, TEMPLATE, REBOOT, SCHEDULER, NETWORK];
const RESTART_SCRIPT: &str = include_str!("scripts/restart-units.sh");

/// The units to install on a machine.
#[derive(Debug)]
pub enum Units {
    /// All units: the machine is new.
    All {
        units: Vec<UnitFile>,
        /// The content of the settings file.
        settings: InForce,
        /// The cluster key, whose file the agent's unit refers to.
        key: Option<ClusterKey>,
    },
    /// Only the missing units, because the machine is already a member and keeps its existing units.
    Lacking(Vec<UnitFile>),
}

/// The changes made to a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InstallReport {
    /// Whether the binary was installed.
    pub binary: bool,
    /// Number of units written.
    pub units: usize,
    /// Whether it was a member of the cluster before.
    pub is_member: bool,
    /// Whether its agent was down and was started.
    pub started: bool,
    /// Other units that were down and were started.
    pub revived: Vec<&'static str>,
    /// Units that were already starting.
    pub starting: Vec<&'static str>,
    /// Whether the machine keeps a binary that differs from the one being installed.
    pub keeps: bool,
    /// Whether its units still run the old binary and have to be restarted.
    pub to_restart: bool,
}

impl Machine {
    /// Reads the machine's state for `fleet up`, without changing anything.
    ///
    /// # Errors
    /// If the machine cannot be used, because it lacks systemd or root access.
    pub fn read_facts(&self) -> anyhow::Result<Facts> {
        if !self.survey.systemd {
            return Err(fault(
                "systemd is not running on the machine",
                "`fleet up` is for machines with systemd; `corediscover cmd:run` starts an agent with Docker alone",
            ));
        }
        self.check_root()?;
        let advertise = self.target.metadata.get("advertise").map(|text| text.parse::<IpAddr>());
        let mut facts = Facts {
            name: self.target.name.clone(),
            hostname: self.survey.hostname.clone(),
            machine_id: self.survey.machine_id.clone(),
            advertise: advertise
                .transpose()
                .context("advertise= in the list of machines is not an IP address")?,
            connected_to: self.connection.address,
            reached_at: self.survey.reached_at,
            ..Facts::default()
        };
        let agent = self.agent_variable();
        let words = with_variable(agent.as_deref(), &["sh", "-c", SCRIPT]);
        let (words, input) = self.connection.with_token(&words);
        let words = self.words_as_root(&words);
        let output = self.connection.run_within(&words, &input, Some(self.connection.query_timeout()))?;
        facts.read(&output.expect_success("reading the machine's state")?);
        Ok(facts)
    }

    /// Installs the binary, unless the machine keeps its own, and installs, enables and starts the units. An
    /// existing member keeps its units and data, and any of its units that are down are started.
    ///
    /// # Errors
    /// If a step fails. The error identifies the step.
    pub fn set_up(
        &self,
        binary: &[u8],
        keeps: bool,
        units: &Units,
        facts: &Facts,
    ) -> anyhow::Result<InstallReport> {
        let mut done = InstallReport::default();
        if keeps {
            done.keeps = !self.has_file(BINARY_PATH, binary)?;
        } else {
            done.binary = self.bring(binary)?;
        }
        self.run_as_root(&["sh", "-c", LINK_SCRIPT, "sh", BINARY_PATH, LINK_PATH], &[])?
            .expect_success("putting `corediscover` on the PATH")?;
        if facts.selinux {
            // systemd may not execute files in /opt that have the label of plain data, as on Fedora CoreOS.
            self.run_as_root(&["chcon", "-t", "bin_t", "--", BINARY_PATH], &[])?
                .expect_success("setting the binary's SELinux label")?;
        }
        match units {
            Units::All { units, settings, key } => {
                let is_new_key = key.as_ref().map(|key| self.put_key(key)).transpose()? == Some(true);
                let has_new_settings = self.put_settings(settings)?;
                done.units = self.put_units(units)?;
                let is_other = done.units > 0 || has_new_settings || is_new_key;
                // Do this even if nothing was written this time, because an earlier run may have been
                // interrupted before this step.
                let verb = if is_other || done.binary || facts.stale { "restart" } else { "start" };
                self.enable(units, verb)?;
                done.started = !facts.runs;
            }
            Units::Lacking(units) => {
                done.is_member = true;
                done.units = self.put_units(units)?;
                if !units.is_empty() {
                    self.enable(units, "start")?;
                }
                done.to_restart = facts.runs && !keeps && (done.binary || facts.stale);
                if facts.runs {
                    done.starting.clone_from(&facts.starting);
                    done.revived.clone_from(&facts.down);
                    if !done.revived.is_empty() {
                        self.systemctl(&["--no-block", "start"], &done.revived)?;
                    }
                } else {
                    let others = facts.enabled.iter().copied().filter(|unit| *unit != AGENT);
                    let names: Vec<&str> = std::iter::once(AGENT).chain(others).collect();
                    self.systemctl(&["--no-block", "start"], &names)?;
                    done.started = true;
                }
            }
        }
        Ok(done)
    }

    /// The spec for an additional unit that uses this machine's agent.
    pub(super) fn client_spec(&self, facts: &Facts) -> anyhow::Result<Spec> {
        Ok(Spec {
            fleet: false,
            binary: format!("path={}", self.program()).parse()?,
            systemd: Systemd::found(facts.systemd),
            client: vec![self.agent_address().ip()],
            ..Spec::default()
        })
    }

    /// Writes missing and changed units; returns their number.
    pub(super) fn put_units(&self, units: &[UnitFile]) -> anyhow::Result<usize> {
        let mut written = 0;
        for unit in units {
            let path = format!("{SYSTEM}/{}", unit.name);
            written += usize::from(self.put_file_if_other(&path, unit.text.as_bytes(), UNIT_MODE)?);
        }
        Ok(written)
    }

    /// Enables the written units at boot, and applies `verb` to them now.
    pub(super) fn enable(&self, units: &[UnitFile], verb: &str) -> anyhow::Result<()> {
        let names: Vec<&str> = units.iter().map(|unit| unit.name).collect();
        self.systemctl(&["daemon-reload"], &[])?;
        self.systemctl(&["enable", "--quiet"], &names)?;
        self.systemctl(&["--no-block", verb], &names).map(|_| ())
    }

    /// Installs the binary unless it is already there. Returns whether it was installed.
    fn bring(&self, binary: &[u8]) -> anyhow::Result<bool> {
        if self.stage(binary)? == BINARY_PATH {
            return Ok(false);
        }
        self.run_as_root(&["mv", "-f", "--", NEW_BINARY_PATH, BINARY_PATH], &[])?
            .expect_success("moving the binary")
            .context("cannot replace the old binary")
            .hint("check that the file system is writable")?;
        Ok(true)
    }

    /// Returns the path of a tested copy of the binary, which is uploaded unless the machine has one.
    pub(crate) fn stage(&self, binary: &[u8]) -> anyhow::Result<&'static str> {
        if self.has_file(BINARY_PATH, binary)? {
            return Ok(BINARY_PATH);
        }
        self.put_file_if_other(NEW_BINARY_PATH, binary, BINARY_MODE)?;
        let tried = self
            .run_as_root(&[NEW_BINARY_PATH, "version"], &[])?
            .expect_success("running the binary")
            .context("the new binary does not run there, so it was not installed")
            .hint("pass a release binary, which is statically linked, with --binary; if it is one, check that the file is complete");
        if let Err(error) = tried {
            self.discard_staged()?;
            return Err(error);
        }
        Ok(NEW_BINARY_PATH)
    }

    pub(crate) fn discard_staged(&self) -> anyhow::Result<()> {
        self.run_as_root(&["rm", "-f", "--", NEW_BINARY_PATH], &[])?
            .expect_success("removing the new binary")
            .map(drop)
    }

    /// Restarts the units that run the binary, the agent first. Waits up to `limit` for the agent to be ready.
    ///
    /// # Errors
    /// If systemd reports an error.
    pub fn restart(&self, limit: Duration) -> anyhow::Result<()> {
        let words = [&["sh", "-c", RESTART_SCRIPT, "sh", AGENT], &OTHERS[..]].concat();
        let output = self.connection.run_within(&self.words_as_root(&words), &[], Some(limit))?;
        output
            .expect_success("the restart")
            .map(|_| ())
            .hint(format!("`journalctl -u {AGENT}` on that machine shows the agent's log"))
    }

    /// Runs a corediscover subcommand against the machine's agent, and returns its output if it succeeds.
    ///
    /// # Errors
    /// If the connection is lost.
    pub fn ask_agent(&self, words: &[&str]) -> anyhow::Result<Option<String>> {
        let output = self.subcommand(words, &[])?;
        Ok((output.code == 0).then(|| output.text()))
    }
}
