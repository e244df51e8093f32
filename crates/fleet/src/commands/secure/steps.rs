//! Executes the steps of `fleet secure`.

use std::time::{Duration, Instant};

use anyhow::ensure;
use corediscover_base::key_ring::PlainText;
use corediscover_catalog::acl::{Level, SecurityMode};
use corediscover_host::hint::{causes, fault};
use corediscover_host::new_key::new_key;

use super::Run;
use crate::Machine;
use crate::commands::formed::retry_until;
use crate::model::securing::{Peer, Step};

/// Time for the units to notice their new token files. Until then, the audit would record their requests.
const TOKEN_PICKUP: Duration = Duration::from_secs(3);

impl Run<'_> {
    pub(super) fn execute(&mut self, step: &Step) -> anyhow::Result<()> {
        match step {
            Step::GiveKey { from, to } => self.give_key(*from, to),
            Step::RequireKey => {
                self.until_peers("has no cluster key", |peer| peer.keys().is_some())?;
                self.command_on(&[0], &["keyring", "--plain-text", "refuse"], &[])?;
                self.until_peers("still accepts machines without the key", |peer| {
                    peer.keys().is_some_and(|keys| keys.plain() == PlainText::Refused)
                })
            }
            Step::StartTokensUnit(machines) => {
                let installations: Vec<_> =
                    self.members.iter().map(|member| member.installation.clone()).collect();
                self.on(machines, |number, machine| machine.start_tokens_unit(&installations[number]))
                    .map(drop)
            }
            Step::SetMode(mode) => self.set_mode(*mode),
            Step::AwaitTokens => self.until(Machine::check_unit_tokens),
            Step::ShowAudit => self.check_earlier_audit(),
            Step::ClearAudit => {
                std::thread::sleep(TOKEN_PICKUP);
                self.command_on(&self.all(), &["acl", "audit", "--clear"], &[]).map(drop)
            }
            Step::Observe(time) => self.observe(*time),
            Step::Persist { secure, machines } => {
                self.on(machines, |_, machine| machine.save_secure(*secure)).map(drop)
            }
            Step::Restart(number) => self.restart(*number),
            Step::Verify => self.verify(),
        }
    }

    fn give_key(&mut self, from: Option<usize>, to: &[usize]) -> anyhow::Result<()> {
        let key = match from {
            Some(from) => self.command_on(&[from], &["keyring", "--print"], &[])?.concat(),
            None => new_key()?.to_base64(),
        };
        for number in to {
            self.command_on(&[*number], &["keyring", "--begin", "-"], key.as_bytes())?;
        }
        Ok(())
    }

    fn set_mode(&mut self, mode: SecurityMode) -> anyhow::Result<()> {
        // An agent with `-secure` reports `on` in any case, so prefer one that follows the cluster.
        let follower =
            self.members.iter().position(|member| member.mode() != SecurityMode::On).unwrap_or_default();
        self.command_on(&[follower], &["operator", "security", mode.as_str()], &[])?;
        self.until(|machine| {
            let now = machine.security()?.mode;
            ensure!(
                now == mode || mode == SecurityMode::Audit && now > mode,
                "the agent's mode is still `{now}`"
            );
            Ok(())
        })
    }

    /// Restarts an agent, and waits until it is back, so that the next restart keeps the quorum.
    fn restart(&mut self, number: usize) -> anyhow::Result<()> {
        let (wait, node) = (self.wait, self.members[number].node.clone());
        self.on(&[number], |_, machine| machine.restart_agent(wait))?;
        self.until(|machine| {
            let is_back = |peer: &Peer| peer.name == node && peer.status == "alive" && !peer.runs_secure();
            ensure!(machine.peers()?.iter().any(is_back), "{node} has not rejoined without --secure");
            let status = machine.permitted_status()?;
            ensure!(
                status["leader"].as_str().is_some_and(|leader| !leader.is_empty()),
                "the agent has no leader"
            );
            Ok(())
        })
    }

    fn verify(&mut self) -> anyhow::Result<()> {
        let probes = self.on(&self.all(), |_, machine| {
            let security = machine.security()?;
            let denies = security.mode == SecurityMode::On && security.default_policy == Level::Deny;
            ensure!(denies, "the agent does not enforce secure mode; its mode is `{}`", security.mode);
            Ok(machine.denies_anonymous_reads())
        })?;
        for (member, probe) in self.members.iter().zip(probes) {
            let warning = match probe {
                Ok(true) => continue,
                Ok(false) => "a KV read without a token was not refused. Remove the policies of the anonymous token, and \
                              the agent's `acl.tokens.default`"
                    .to_owned(),
                Err(error) => format!("a request without a token could not be tested: {}", causes(&error)),
            };
            self.output.note(&format!("warning: {}: {warning}", member.name));
        }
        Ok(())
    }

    pub(super) fn all(&self) -> Vec<usize> {
        (0..self.members.len()).collect()
    }

    /// Runs `work` on these machines in parallel. A failure on any of them ends the run.
    pub(super) fn on<Out: Send>(
        &mut self,
        numbers: &[usize],
        work: impl Fn(usize, &Machine) -> anyhow::Result<Out> + Sync,
    ) -> anyhow::Result<Vec<Out>> {
        let results = self.fleet.on(numbers, work, |_| None, self.output);
        if !self.fleet.failed.is_empty() {
            return Err(fault(
                format!("stopped after an error on {}", self.fleet.failed.join(", ")),
                "fix the errors above and run the command again: it resumes where it stopped",
            ));
        }
        Ok(results.into_iter().map(|(_, result)| result).collect())
    }

    fn command_on(&mut self, numbers: &[usize], words: &[&str], input: &[u8]) -> anyhow::Result<Vec<String>> {
        self.on(numbers, |_, machine| machine.agent_output(words, input))
    }

    /// Repeats `check` on every machine until it succeeds. After `--wait`, its last error ends the run.
    fn until(&mut self, check: impl Fn(&Machine) -> anyhow::Result<()> + Sync) -> anyhow::Result<()> {
        let end = Instant::now() + self.wait;
        self.on(&self.all(), |_, machine| retry_until(end, || check(machine))).map(drop)
    }

    /// Waits until all live members are `wanted` in every agent's member list. `problem` describes one that is not.
    fn until_peers(&mut self, problem: &str, wanted: fn(&Peer) -> bool) -> anyhow::Result<()> {
        self.until(|machine| {
            for peer in machine.peers()? {
                ensure!(peer.status != "alive" || wanted(&peer), "the member {} {problem}", peer.name);
            }
            Ok(())
        })
    }
}
