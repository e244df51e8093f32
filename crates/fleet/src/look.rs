//! What `fleet status` and `fleet doctor` ask a machine.

use std::io::{Read, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_provision::model::in_force::InForce;
use corediscover_provision::model::units::AGENT;
use serde_json::Value;

use super::{Answer, Connection, Machine};
use crate::model::examination::Clock;
use crate::model::formation::flag_in_unit;
use crate::model::overview::{CONTAINERS_SCRIPT, Runs};

/// The agent's HTTP port, unless its unit names another.
const HTTP_PORT: u16 = 8500;
/// Most bytes of an answer of the agent.
const ANSWER_BYTES_MAX: u64 = 64 << 20;
/// Runs a command with the token from standard input: every user of the machine sees command lines.
const WITH_TOKEN: &str = r#"IFS= read -r CONSUL_HTTP_TOKEN && export CONSUL_HTTP_TOKEN && exec "$@""#;

impl Connection {
    /// Sends `GET path` to an HTTP server on the machine, through sshd, and parses the answer as JSON.
    fn get_json(&self, place: SocketAddr, path: &str) -> anyhow::Result<Value> {
        let mut channel = self
            .session
            .channel_direct_tcpip(&place.ip().to_string(), place.port(), None)
            .with_context(|| format!("sshd there does not connect us to its agent at {place}"))
            .hint("check that the agent runs, and that sshd allows `AllowTcpForwarding`")?;
        // With this version the server closes the connection after the answer and sends it in one piece.
        let token = self.token.expose();
        let token = if token.is_empty() { String::new() } else { format!("X-Consul-Token: {token}\r\n") };
        let request = format!("GET {path} HTTP/1.0\r\nHost: {place}\r\n{token}\r\n");
        let mut answer = Vec::new();
        let asked = channel
            .write_all(request.as_bytes())
            .and_then(|()| Read::take(&mut channel, ANSWER_BYTES_MAX).read_to_end(&mut answer));
        asked.with_context(|| format!("the agent at {place} does not answer"))?;
        let text = String::from_utf8_lossy(&answer);
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or((&*text, ""));
        let status = head.lines().next().unwrap_or_default();
        if status.split(' ').nth(1) != Some("200") {
            return Err(fault(
                format!("the agent at {place} answers {path} with `{status}`: {}", body.trim()),
                "`corediscover doctor` on that machine looks for the cause",
            ));
        }
        serde_json::from_str(body).with_context(|| format!("the agent's answer to {path} is not understood"))
    }

    /// A command that asks the agent there, and its standard input: the command gets our token.
    pub(super) fn with_token<'a>(&self, words: &[&'a str]) -> (Vec<&'a str>, Vec<u8>) {
        if self.token.is_empty() {
            return (words.to_vec(), Vec::new());
        }
        let input = format!("{}\n", self.token.expose()).into_bytes();
        (["sh", "-c", WITH_TOKEN, "sh"].iter().chain(words).copied().collect(), input)
    }

    /// As [`Connection::look`], for a command that asks the agent there.
    ///
    /// # Errors
    /// As there.
    pub fn ask(&self, words: &[&str]) -> anyhow::Result<Answer> {
        let (words, input) = self.with_token(words);
        self.run_within(&words, &input, Some(self.patience))
    }
}

impl Machine {
    /// Where the machine's agent listens, according to its settings file and its unit.
    fn agent_address(&self) -> SocketAddr {
        let unit = self.survey.all_units().find(|unit| unit.name == AGENT);
        let unit = unit.map_or("", |unit| unit.text.as_str());
        // A value that was changed by hand and cannot be read counts as not there.
        let settings = InForce::of(unit).unwrap_or_default().under(&self.survey.settings);
        let port = flag_in_unit(unit, "http-port").and_then(|port| port.parse().ok());
        SocketAddr::new(settings.spec().agent_address(), port.unwrap_or(HTTP_PORT))
    }

    /// The variable that tells our commands on the machine where its agent is; `None` if they look there anyway.
    pub(super) fn agent_variable(&self) -> Option<String> {
        let address = self.agent_address();
        let usual = SocketAddr::from((Ipv4Addr::LOCALHOST, HTTP_PORT));
        (address != usual).then(|| format!("CONSUL_HTTP_ADDR={address}"))
    }

    /// The state of the cluster as the machine's agent sees it; null if there is no answer.
    ///
    /// # Errors
    /// If the connection is lost.
    pub fn cluster_status(&self) -> anyhow::Result<Value> {
        let words = [self.program(), "status", "--json"];
        let answer = self.connection.ask(&with_variable(self.agent_variable().as_deref(), &words))?;
        // Without a leader the command fails, and still prints what the agent knows.
        Ok(serde_json::from_slice(&answer.stdout).unwrap_or_default())
    }

    /// Reads what runs on the machine: the services and checks of its agent, and its containers.
    ///
    /// # Errors
    /// If the agent does not answer.
    pub fn runs(&self) -> anyhow::Result<Runs> {
        let agent = self.agent_address();
        let services = self.connection.get_json(agent, "/v1/agent/services")?;
        let checks = self.connection.get_json(agent, "/v1/agent/checks")?;
        // Docker only answers root and its group. Without an answer, containers are shown without their start.
        let script = ["sh", "-c", CONTAINERS_SCRIPT];
        let words = if self.check_root().is_ok() { self.words_as_root(&script) } else { script.to_vec() };
        Ok(Runs { services, checks, containers: self.connection.look(&words)?.text() })
    }

    /// Runs `corediscover doctor` there; returns its report, and how far the machine's clock is from ours.
    ///
    /// # Errors
    /// If it does not run.
    pub fn examine(&self) -> anyhow::Result<(Value, Clock)> {
        let before = seconds_now();
        let seconds = self.connection.look(&["date", "+%s"])?.expect_success("reading the clock")?;
        let clock = Clock::read(&seconds, i64::midpoint(before, seconds_now()));
        let (words, input) = self.connection.with_token(&[self.program(), "doctor", "--json"]);
        let words = if self.check_root().is_ok() { self.words_as_root(&words) } else { words };
        let answer = self.connection.run_within(&words, &input, Some(self.connection.patience))?;
        let report = serde_json::from_slice::<Value>(&answer.stdout)
            .ok()
            .with_context(|| format!("`corediscover doctor` does not run there: {}", answer.errors().trim()));
        Ok((report.hint("`corediscover fleet up` brings the program to machines without it")?, clock))
    }
}

/// A command with this variable in its environment.
pub(super) fn with_variable<'a>(variable: Option<&'a str>, words: &[&'a str]) -> Vec<&'a str> {
    let before = variable.into_iter().flat_map(|variable| ["env", variable]);
    before.chain(words.iter().copied()).collect()
}

/// Our own time, in seconds since 1970.
fn seconds_now() -> i64 {
    let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}
