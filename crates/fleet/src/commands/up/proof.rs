//! The last step of `fleet up`, which proves that names resolve and that the proxies serve.

use std::time::{Duration, Instant};

use corediscover_host::console::Console;
use corediscover_host::hint::fault;
use corediscover_provision::model::units::RESOLVED;

use super::firewall::Firewalls;
use crate::Machine;
use crate::commands::connected::Fleet;
use crate::commands::formed::retry_until;
use crate::model::formation::Facts;
use crate::model::proof::{ProxyState, ResolverStatus};
use crate::model::ufw::Rule;
use crate::up::LOOK_INTERVAL;

/// The units run by now, so only a restart of the resolver or the proxy can still be under way.
const SETTLING_TIME: Duration = Duration::from_secs(15);

pub(super) struct Proof<'a> {
    pub(super) facts: &'a [Facts],
    /// Whether each machine has the proxy.
    pub(super) proxies: &'a [bool],
    pub(super) firewalls: &'a Firewalls,
    pub(super) runs_applications: bool,
    pub(super) wait: Duration,
}

impl Proof<'_> {
    /// Marks the machines on which something does not work as failed. Returns the machines whose proxy serves.
    pub(super) fn run(&self, fleet: &mut Fleet, output: &mut dyn Console) -> Vec<usize> {
        let names = fleet.on(
            &fleet.working(),
            |at, machine| self.names(&self.facts[at], machine),
            Clone::clone,
            output,
        );
        let with_proxy: Vec<usize> = fleet.working().into_iter().filter(|at| self.proxies[*at]).collect();
        let proxies =
            fleet.on(&with_proxy, |at, machine| self.proxy(&self.facts[at], machine), |_| None, output);
        let serving: Vec<usize> =
            proxies.into_iter().filter(|(_, serves)| *serves).map(|(at, _)| at).collect();
        for at in self
            .firewalls
            .unopened_proxies()
            .filter(|at| serving.contains(at) && !self.facts[*at].has_proxy())
        {
            output.note(&format!(
                "note: clients reach the proxy on {} only if ufw lets them; --open-ports runs `{}` there",
                self.facts[at].name,
                Rule::command(&[Rule::for_proxy()])
            ));
        }
        let resolving = names.iter().filter(|(at, _)| self.facts[*at].resolved).count();
        if fleet.failed.is_empty() {
            let all = self.facts.len();
            let proxy = if with_proxy.is_empty() {
                String::new()
            } else {
                format!(", and the proxy serves on {}", serving.len())
            };
            let machines = if all == 1 { "machine" } else { "machines" };
            output.note(&format!("tested: names resolve on {resolving} of {all} {machines}{proxy}"));
        }
        serving
    }

    /// Returns a note if only the containers that the operator starts by hand cannot resolve names.
    fn names(&self, facts: &Facts, machine: &Machine) -> anyhow::Result<Option<String>> {
        let runs_applications = self.runs_applications || machine.has_restricted_proxy()?;
        if !facts.resolved && runs_applications {
            return Err(fault(
                "applications cannot run there, because systemd-resolved does not run",
                "run the command again with --install-packages, or install and start it yourself",
            ));
        }
        if !facts.resolved {
            return Ok(None);
        }
        let domain = facts.in_force().unwrap_or_default().domain;
        let domain = domain.as_str();
        retry_until(Instant::now() + SETTLING_TIME, || Self::programs_resolve(facts, machine, domain))?;
        // `Facts::left_out` reports each of these cases.
        if !facts.docker || facts.podman_lacks_dns {
            return Ok(None);
        }
        let mut status = machine.resolver_status(facts)?;
        if facts.units.contains(&RESOLVED)
            && !status.docker_told
            && !status.container_blocked
            && !facts.podman
        {
            machine.reapply_resolver()?;
            status = machine.resolver_status(facts)?;
        }
        let problem = format!("containers cannot resolve names in the domain {domain}");
        let ResolverStatus { container, container_fix, container_blocked, .. } = status;
        match (container, container_fix) {
            (Some(cause), Some(fix)) if container_blocked => {
                let flag = if fix.starts_with("ufw") { "add --open-ports, or " } else { "" };
                Err(fault(
                    format!("{problem}: {cause}"),
                    format!("{flag}run this there as root, and repeat the command: {fix}"),
                ))
            }
            (Some(cause), Some(fix)) if runs_applications => Ok(Some(format!(
                "applications resolve names, but your other containers do not: {cause}. If they need to, run there as root: {fix}"
            ))),
            (Some(cause), Some(fix)) => {
                Ok(Some(format!("warning: {problem}: {cause}. Run there as root: {fix}")))
            }
            (Some(result), None) if result != ResolverStatus::FOUND => Err(fault(
                format!("{problem}: {result}"),
                "`corediscover fleet doctor` shows the cause and the fix",
            )),
            (None, _) if runs_applications => Err(fault(
                format!("{problem}: systemd-resolved does not serve them"),
                "`corediscover fleet doctor` shows the cause and the fix",
            )),
            _ => Ok(None),
        }
    }

    fn programs_resolve(facts: &Facts, machine: &Machine, domain: &str) -> anyhow::Result<()> {
        if machine.observe(facts)?.resolves {
            return Ok(());
        }
        let problem = format!("programs cannot resolve names in the domain {domain}");
        let through_resolver = machine.resolver_status(facts)?.machine;
        Err(if through_resolver == ResolverStatus::FOUND {
            fault(
                format!("{problem}, because they do not query systemd-resolved"),
                "add --install-packages, or make /etc/resolv.conf there a link to /run/systemd/resolve/stub-resolv.conf",
            )
        } else {
            fault(
                format!("{problem}: {through_resolver}"),
                "`corediscover fleet doctor` shows the cause and the fix",
            )
        })
    }

    /// Returns false for a proxy that waits for an adoption.
    fn proxy(&self, facts: &Facts, machine: &Machine) -> anyhow::Result<bool> {
        if machine.is_proxy_waiting()? {
            return Ok(false);
        }
        if !facts.can_proxy() {
            return Err(fault(
                "the proxy cannot run, because neither HAProxy nor Docker is installed",
                "install one of them, and run the command again",
            ));
        }
        let start = Instant::now();
        loop {
            match machine.observe(facts)?.proxy {
                ProxyState::Serving => return Ok(true),
                ProxyState::Starting if start.elapsed() < self.wait => {}
                ProxyState::Down if start.elapsed() < SETTLING_TIME => {}
                state => return Err(machine.proxy_failure(state)),
            }
            std::thread::sleep(LOOK_INTERVAL);
        }
    }
}
