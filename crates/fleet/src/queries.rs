//! The queries that `fleet up`, `fleet status` and `fleet doctor` run on a machine.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use corediscover_host::hint::WithHint as _;
use corediscover_provision::model::in_force::{InForce, flag_in_unit};
use corediscover_provision::model::units::AGENT;
use serde_json::Value;

use super::Machine;
use crate::model::examination::Clock;
use crate::model::overview::{CONTAINERS_SCRIPT, Runs};

/// The agent's HTTP port, unless its unit sets a different one.
const HTTP_PORT: u16 = 8500;

impl Machine {
    /// Where the machine's agent listens, according to its settings file and its unit.
    pub(super) fn agent_address(&self) -> SocketAddr {
        let unit = self.survey.all_units().find(|unit| unit.name == AGENT);
        let unit = unit.map_or("", |unit| unit.text.as_str());
        // A hand-edited value that cannot be parsed is treated as absent.
        let settings = InForce::of(unit).unwrap_or_default().under(&self.survey.settings);
        let port = flag_in_unit(unit, "http-port").and_then(|port| port.parse().ok());
        SocketAddr::new(settings.spec().agent_address(), port.unwrap_or(HTTP_PORT))
    }

    /// The environment variable that points commands on the machine to its agent; `None` if the agent uses
    /// the default address.
    pub(super) fn agent_variable(&self) -> Option<String> {
        let address = self.agent_address();
        let usual = SocketAddr::from((Ipv4Addr::LOCALHOST, HTTP_PORT));
        (address != usual).then(|| format!("CONSUL_HTTP_ADDR={address}"))
    }

    /// The state of the cluster as the machine's agent sees it; null if there is no response.
    ///
    /// # Errors
    /// If the connection is lost.
    pub fn cluster_status(&self) -> anyhow::Result<Value> {
        let output = self.subcommand(&["status", "--json"], &[])?;
        // Without a leader the command fails, but still prints the agent's view.
        Ok(serde_json::from_slice(&output.stdout).unwrap_or_default())
    }

    /// The name of the machine's running agent. A configuration file or the data directory can override the one in its unit.
    pub(crate) fn node(&self) -> Option<String> {
        self.cluster_status().ok()?["node"].as_str().map(str::to_owned)
    }

    /// Lists the services and checks of the machine's agent, and the machine's containers.
    ///
    /// # Errors
    /// If the agent does not respond.
    pub fn runs(&self) -> anyhow::Result<Runs> {
        let agent = self.agent_address();
        let services = self.connection.get_json(agent, "/v1/agent/services")?;
        let checks = self.connection.get_json(agent, "/v1/agent/checks")?;
        // Only root and the `docker` group can query Docker. If the query fails, containers are shown without
        // a start time.
        let script = ["sh", "-c", CONTAINERS_SCRIPT];
        let words = if self.check_root().is_ok() { self.words_as_root(&script) } else { script.to_vec() };
        Ok(Runs { services, checks, containers: self.connection.look(&words)?.text() })
    }

    /// Runs `corediscover doctor` on the machine. Returns its report and the offset of the machine's clock
    /// from ours.
    ///
    /// # Errors
    /// If the command cannot be run.
    pub fn examine(&self) -> anyhow::Result<(Value, Clock)> {
        let before = seconds_now();
        let seconds = self.connection.look(&["date", "+%s"])?.expect_success("reading the clock")?;
        let clock = Clock::read(&seconds, i64::midpoint(before, seconds_now()));
        let (words, input) = self.connection.with_token(&[self.program(), "doctor", "--json"]);
        let words = if self.check_root().is_ok() { self.words_as_root(&words) } else { words };
        let output = self.connection.run_within(&words, &input, Some(self.connection.query_timeout()))?;
        let report = serde_json::from_slice::<Value>(&output.stdout)
            .ok()
            .with_context(|| format!("cannot run `corediscover doctor` there: {}", output.errors().trim()));
        Ok((report.hint("`corediscover fleet up` installs the binary on machines that lack it")?, clock))
    }
}

/// Prefixes the command with `env` so that it runs with `variable` set.
pub(super) fn with_variable<'a>(variable: Option<&'a str>, words: &[&'a str]) -> Vec<&'a str> {
    let before = variable.into_iter().flat_map(|variable| ["env", variable]);
    before.chain(words.iter().copied()).collect()
}

/// The local Unix time.
fn seconds_now() -> i64 {
    let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}
