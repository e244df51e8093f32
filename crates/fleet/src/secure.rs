//! The per-machine part of `fleet secure`.

use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::acl::audit::AuditReport;
use corediscover_catalog::acl::{Level, MachineToken, SecurityStatus};
use corediscover_host::hint::{WithHint as _, fault, split_answer};
use corediscover_provision::model::Spec;
use corediscover_provision::model::in_force::FILE;
use corediscover_provision::model::system::Systemd;
use corediscover_provision::model::tokens::{self, TOKENS};
use corediscover_provision::model::units::{AGENT, Manager};
use serde::de::DeserializeOwned;

use super::Machine;
use super::settings::MODE;
use crate::model::securing::{Installation, Member, Peer, SCRIPT};

/// Succeeds if the directory $1 has all the files in the remaining arguments.
const HAS_FILES: &str = r#"cd "$1" && shift && for file; do [ -s "$file" ] || exit; done"#;
const WITH_CONFIG_FILE: &str = include_str!("scripts/with-config-file.sh");
/// The words of `validate` before a setting that keeps an agent with `secure` from starting.
const CONFLICT: &str = "-secure cannot be combined with ";

impl Machine {
    /// Reads the machine's state for `fleet secure`, without changing anything.
    ///
    /// # Errors
    /// If we lack root access or a required token, or the agent does not respond.
    pub fn read_member(&self) -> anyhow::Result<Member> {
        self.check_root()?;
        self.check_release(self.program())?;
        let status = self.permitted_status()?;
        if status.is_null() {
            return Err(fault(
                format!("no agent responds at {}", self.agent_address()),
                "start it with `systemctl start corediscover-agent`, or set up a new machine with `corediscover fleet up`",
            ));
        }
        let node = status["node"].as_str().map_or_else(|| self.survey.node_name(), str::to_owned);
        let peers = self.peers()?;
        let security = self.security()?;
        let has_leader = status["leader"] != "";
        if has_leader && security.default_policy != Level::Off {
            // Even with default allow, only a token may change the mode. Find that out before the first step.
            self.agent_output(&["acl", "policy", "list"], &[])?;
        }
        let installation = self.installation()?;
        let conflict = self.conflicting_setting(&installation)?;
        Ok(Member {
            name: self.target.name.clone(),
            node,
            has_leader,
            security,
            peers,
            installation,
            conflict,
        })
    }

    /// Validates the agent's own configuration together with `secure`. We restart no agent, so a conflict would
    /// otherwise appear only at the next boot. Other errors are expected, because the unit's flags are missing.
    fn conflicting_setting(&self, installation: &Installation) -> anyhow::Result<Option<String>> {
        let paths =
            [installation.flag_values("config-file"), installation.flag_values("config-dir")].concat();
        let format = installation.flag_values("config-format").pop().unwrap_or_default();
        let extra = if format == "json" {
            r#"{"secure": true}"#.to_owned()
        } else {
            installation.flag_values("hcl").join("\n") + "\nsecure = true\n"
        };
        let mut words =
            vec!["sh", "-c", WITH_CONFIG_FILE, "sh", self.program(), "validate", "--config-format", &format];
        words.extend(paths.iter().map(String::as_str));
        let errors = self.run_as_root(&words, extra.as_bytes())?.errors();
        Ok(errors
            .split_once(CONFLICT)
            .and_then(|(_, rest)| rest.lines().next())
            .map(|line| split_answer(line).0.to_owned()))
    }

    fn installation(&self) -> anyhow::Result<Installation> {
        let output = self.connection.look(&self.words_as_root(&["sh", "-c", SCRIPT]))?;
        Ok(Installation::read(&output.expect_success("reading the machine's settings")?))
    }

    fn agent_json<T: DeserializeOwned>(&self, words: &[&str]) -> anyhow::Result<T> {
        serde_json::from_str(&self.agent_output(words, &[])?)
            .with_context(|| format!("cannot parse the output of `corediscover {}`", words.join(" ")))
    }

    /// Reads the agent's member list.
    pub fn peers(&self) -> anyhow::Result<Vec<Peer>> {
        self.agent_json(&["members", "--json"])
    }

    /// Reads the security mode that the agent enforces.
    pub fn security(&self) -> anyhow::Result<SecurityStatus> {
        self.agent_json(&["operator", "security", "--json"])
    }

    /// Reads the requests that the agent's audit has recorded.
    pub fn audit(&self) -> anyhow::Result<AuditReport> {
        self.agent_json(&["acl", "audit", "--json"])
    }

    /// Enables and starts the tokens unit. The unit is written unless a package or user-data has provided it.
    pub fn start_tokens_unit(&self, installation: &Installation) -> anyhow::Result<()> {
        let spec = Spec {
            fleet: false,
            binary: format!("path={}", self.program()).parse()?,
            systemd: Systemd::found(installation.systemd),
            ..Spec::default()
        };
        let units = [tokens::unit_file(&spec, Manager::Systemd)?];
        if self.survey.all_units().all(|unit| unit.name != TOKENS) {
            self.put_units(&units)?;
        }
        self.enable(&units, "start")
    }

    /// Checks that the agent has registered its tokens, and that the tokens unit has passed them on.
    pub fn check_unit_tokens(&self) -> anyhow::Result<()> {
        if !self.security()?.tokens_ready {
            return Err(fault(
                "the agent has not registered its machine's tokens",
                format!("`journalctl -u {AGENT}` on that machine shows the cause"),
            ));
        }
        let mut words = vec!["sh", "-c", HAS_FILES, "sh", MachineToken::RUN_DIRECTORY];
        words.extend(MachineToken::UNITS.map(MachineToken::name));
        if self.connection.look(&self.words_as_root(&words))?.code != 0 {
            return Err(fault(
                format!("the units' tokens are missing from {}", MachineToken::RUN_DIRECTORY),
                format!("`journalctl -u {TOKENS}` on that machine shows the cause"),
            ));
        }
        Ok(())
    }

    /// Sets `secure` in the settings file, for the agent's next start.
    pub fn save_secure(&self, secure: bool) -> anyhow::Result<()> {
        // The file is read again, because it may have changed during a long audit.
        let text = self.installation()?.settings_with(secure).map_err(anyhow::Error::msg)?;
        // The file comes last, because it marks this step as done. An agent starts normally while it is missing.
        self.put_drop_in(AGENT)?;
        self.systemctl(&["daemon-reload"], &[])?;
        self.put_file(FILE, text.as_bytes(), MODE)
    }

    /// Restarts only the agent, and waits up to `limit` until it is ready.
    pub fn restart_agent(&self, limit: Duration) -> anyhow::Result<()> {
        let words = self.words_as_root(&["systemctl", "restart", "--", AGENT]);
        self.connection
            .run_within(&words, &[], Some(limit))?
            .expect_success("the restart")
            .map(drop)
            .hint(format!("`journalctl -u {AGENT}` on that machine shows the agent's log"))
    }

    /// Whether the agent refuses to read a KV entry for a request without a token.
    ///
    /// # Errors
    /// If sshd does not forward the request.
    pub fn denies_anonymous_reads(&self) -> anyhow::Result<bool> {
        let response = self.connection.get(self.agent_address(), "/v1/kv/corediscover-probe?stale", "")?;
        Ok(response.split(' ').nth(1) == Some("403"))
    }
}
