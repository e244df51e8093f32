//! Tests on a machine that what `fleet up` has installed works.

use corediscover_host::hint::fault;
use corediscover_provision::model::proxy::PROXY;
use corediscover_provision::model::units::RESOLVED;

use super::Machine;
use crate::model::formation::Facts;
use crate::model::proof::{self, Observation, ProxyState, ResolverStatus};
use crate::model::waiting_proxy;
use crate::up::JOURNAL_LINES;

impl Machine {
    pub(crate) fn observe(&self, facts: &Facts) -> anyhow::Result<Observation> {
        // The agent derives the address from this name, so the answer does not depend on ACLs.
        let name = format!("7f000001.addr.{}", facts.in_force().unwrap_or_default().domain.as_str());
        let output = self.connection.look(&self.words_as_root(&["sh", "-c", proof::SCRIPT, "sh", &name]))?;
        Ok(Observation::read(&output.expect_success("testing the machine")?))
    }

    pub(crate) fn resolver_status(&self, facts: &Facts) -> anyhow::Result<ResolverStatus> {
        let settings = facts.in_force().unwrap_or_default();
        let (domain, port) = (settings.domain.as_str(), settings.dns_port.number().to_string());
        let address = self.agent_address().ip().to_string();
        let flags = ["--domain", domain, "--address", &address, "--dns-port", &port];
        let words = [&[self.program(), "resolved", "status", "--json"], &flags[..]].concat();
        // The command also prints its findings when it fails.
        let output = self.connection.look(&self.words_as_root(&words))?;
        let failure =
            |_| ResolverStatus { machine: output.errors().trim().to_owned(), ..ResolverStatus::default() };
        Ok(serde_json::from_slice(&output.stdout).unwrap_or_else(failure))
    }

    /// Repeats the resolver's setup, which fails while a firewall blocks the containers or Docker is missing.
    pub(crate) fn reapply_resolver(&self) -> anyhow::Result<()> {
        self.systemctl(&["restart"], &[RESOLVED]).map(drop)
    }

    /// Whether the proxy waits for an adoption.
    pub(crate) fn is_proxy_waiting(&self) -> anyhow::Result<bool> {
        Ok(self.run_as_root(&["test", "-e", waiting_proxy::DROP_IN], &[])?.code == 0)
    }

    /// The error for a proxy that does not serve. Its log names the cause and the fix.
    pub(crate) fn proxy_failure(&self, state: ProxyState) -> anyhow::Error {
        let journal = self.journal(PROXY, JOURNAL_LINES).unwrap_or_else(|error| format!("{error:#}"));
        let problem =
            if state == ProxyState::Starting { "has not started HAProxy in time" } else { "does not run" };
        fault(
            format!("the proxy {problem}; its log ends with:\n{}", journal.trim_end()),
            "fix the cause in the log, and run the command again; if HAProxy is missing, add --install-packages",
        )
    }
}
