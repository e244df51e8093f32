//! Tests the addresses of the new machines before `fleet up` installs anything.

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::{Context as _, ensure};
use corediscover_host::console::Console;
use corediscover_host::hint::fault;
use corediscover_scheduler::operations::report::report_failure;
use serde::de::DeserializeOwned;

use super::firewall::Firewalls;
use crate::address_test::COMMAND;
use crate::commands::binaries::Binary;
use crate::commands::connected::Fleet;
use crate::model::addresses::{
    Attempt, Finding, GOSSIP, Outcome, Participant, Port, Request, Verdict, attempts, verdict,
};
use crate::model::formation::Facts;
use crate::{Machine, on_all};

/// The result of a successful test.
pub(super) struct Addresses {
    /// The address of each machine.
    pub(super) chosen: Vec<IpAddr>,
    /// The addresses from which the machines connect to the chosen ones.
    pub(super) sources: BTreeSet<IpAddr>,
}

pub(super) struct AddressTest<'a> {
    pub(super) fleet: &'a Fleet,
    pub(super) facts: &'a [Facts],
    /// The binary that each machine will receive.
    pub(super) uploads: &'a [Option<&'a Binary>],
    pub(super) ports: &'a [Port],
    pub(super) firewalls: &'a Firewalls,
}

impl AddressTest<'_> {
    pub(super) fn run(
        &self,
        mut machines: Vec<Participant>,
        output: &mut dyn Console,
    ) -> anyhow::Result<Addresses> {
        let numbers: Vec<usize> = (0..machines.len()).collect();
        let is_needed = machines.len() > 1 && machines.iter().any(|machine| machine.is_new);
        let programs =
            on_all(&numbers, |number| is_needed.then(|| self.program(*number)).flatten(), |_, _| {});
        let findings =
            self.listen(&mut machines, &programs).and_then(|()| self.connect(&machines, &programs));
        let stop = |number: &usize| {
            let program = programs[*number].filter(|_| machines[*number].token.is_some())?;
            // A listener that remains ends by itself, and the agent's unit retries until its ports are free.
            request::<()>(&self.fleet.machines[*number], program, &Request::Stop).ok()
        };
        on_all(&numbers, stop, |_, _| {});
        self.conclude(&machines, &findings?, output)
    }

    /// The path of a binary that can run the test on a machine. The installation reports why an upload has failed.
    fn program(&self, number: usize) -> Option<&'static str> {
        let machine = &self.fleet.machines[number];
        let program = match self.uploads[number] {
            Some(binary) => machine.stage(binary.content()).ok()?,
            None => machine.program(),
        };
        // This ends the listener of an interrupted run.
        request::<()>(machine, program, &Request::Stop).ok().map(|()| program)
    }

    fn listen(&self, machines: &mut [Participant], programs: &[Option<&str>]) -> anyhow::Result<()> {
        for (number, machine) in machines.iter_mut().enumerate() {
            machine.can_connect = programs[number].is_some();
            if self.facts[number].runs {
                machine.ports = vec![GOSSIP[0]];
            } else if machine.is_new
                && machine.can_connect
                && !self.facts[number].starting.iter().any(is_agent)
            {
                machine.ports = self.ports.to_vec();
                machine.token = Some(format!("corediscover address test {}-{number}", std::process::id()));
            }
        }
        let listen = |(number, machine): &(usize, &Participant)| {
            let (Some(token), Some(program)) = (machine.token.clone(), programs[*number]) else {
                return Ok(());
            };
            let listen = Request::Listen {
                token,
                ports: machine.ports.clone(),
                is_ipv6: machine.candidates[0].is_ipv6(),
            };
            let taken: Vec<Port> = request(&self.fleet.machines[*number], program, &listen)?;
            if taken.is_empty() {
                return Ok(());
            }
            Err(fault(
                format!(
                    "nothing was installed: on {}, another program listens on {}",
                    machine.name,
                    Port::list(&taken)
                ),
                "stop that program, which `ss -lntup` shows there, and run the command again",
            ))
        };
        on_all(&machines.iter().enumerate().collect::<Vec<_>>(), listen, |_, _| {}).into_iter().collect()
    }

    /// Tests the preferred addresses, and then all addresses of the machines for which that has failed.
    fn connect(&self, machines: &[Participant], programs: &[Option<&str>]) -> anyhow::Result<Vec<Finding>> {
        let numbers = || 0..machines.len();
        let mut findings =
            self.attempt(&numbers().flat_map(|to| attempts(machines, to, 1)).collect::<Vec<_>>(), programs)?;
        let failed: Vec<usize> = numbers()
            .filter(|to| matches!(verdict(machines, *to, &findings), Verdict::Unreachable(_)))
            .collect();
        findings.retain(|finding| !failed.contains(&finding.attempt.to));
        let more: Vec<Attempt> = failed.iter().flat_map(|to| attempts(machines, *to, usize::MAX)).collect();
        findings.extend(self.attempt(&more, programs)?);
        Ok(findings)
    }

    fn attempt(&self, attempts: &[Attempt], programs: &[Option<&str>]) -> anyhow::Result<Vec<Finding>> {
        let connect = |from: &usize| -> anyhow::Result<Vec<Finding>> {
            let own: Vec<&Attempt> = attempts.iter().filter(|attempt| attempt.from == *from).collect();
            let Some(program) = programs[*from].filter(|_| !own.is_empty()) else { return Ok(Vec::new()) };
            let checks = own.iter().map(|attempt| attempt.check.clone()).collect();
            let outcomes: Vec<Outcome> =
                request(&self.fleet.machines[*from], program, &Request::Connect { checks })?;
            ensure!(outcomes.len() == own.len(), "{} has not tested all addresses", self.facts[*from].name);
            Ok(own
                .into_iter()
                .cloned()
                .zip(outcomes)
                .map(|(attempt, outcome)| Finding { attempt, outcome })
                .collect())
        };
        let results = on_all(&(0..programs.len()).collect::<Vec<_>>(), connect, |_, _| {});
        Ok(results.into_iter().collect::<anyhow::Result<Vec<_>>>()?.concat())
    }

    fn conclude(
        &self,
        machines: &[Participant],
        findings: &[Finding],
        output: &mut dyn Console,
    ) -> anyhow::Result<Addresses> {
        let verdicts: Vec<Verdict> = (0..machines.len()).map(|to| verdict(machines, to, findings)).collect();
        let address = |(verdict, machine): (&Verdict, &Participant)| match verdict {
            Verdict::Reachable(address) | Verdict::Untested(address) => *address,
            Verdict::Unreachable(_) => machine.candidates[0],
        };
        let chosen: Vec<IpAddr> = verdicts.iter().zip(machines).map(address).collect();
        let mut unreachable = Vec::new();
        for (number, (verdict, machine)) in verdicts.iter().zip(machines).enumerate() {
            let name = machine.name.as_str();
            match verdict {
                Verdict::Unreachable(reasons) => {
                    let problem = format!("the other machines cannot connect to it:\n{}", reasons.join("\n"));
                    report_failure(name, &fault(problem, self.advice(number, machine, &chosen)), output);
                    unreachable.push(name);
                }
                _ if !machine.is_new => {}
                Verdict::Reachable(address) => output.note(&format!("{name}: is reachable at {address}")),
                Verdict::Untested(address) => {
                    output.note(&format!(
                        "{name}: uses the address {address}, which no other machine could test"
                    ));
                }
            }
        }
        if !unreachable.is_empty() {
            return Err(fault(
                format!("nothing was installed: the other machines cannot reach {}", unreachable.join(", ")),
                "fix the errors above or leave these machines out, then run the command again",
            ));
        }
        let source = |finding: &Finding| match finding.outcome {
            Outcome::Reached { source } if finding.attempt.check.address == chosen[finding.attempt.to] => {
                Some(source)
            }
            _ => None,
        };
        Ok(Addresses { sources: findings.iter().filter_map(source).collect(), chosen })
    }

    fn advice(&self, number: usize, machine: &Participant, chosen: &[IpAddr]) -> String {
        if let Some(advice) = self.firewalls.advice(number, chosen) {
            return advice;
        }
        let ports = Port::list(self.ports);
        let other_address = if machine.is_new {
            format!("If it has another address, pass `--advertise {}=ADDRESS`", machine.name)
        } else {
            "The member keeps its address, so the new machines need a route to it".to_owned()
        };
        format!(
            "allow {ports} between all machines, in their own firewalls and in your provider's. {other_address}"
        )
    }
}

/// An agent that is still starting already has its ports.
fn is_agent(unit: &&str) -> bool {
    *unit == corediscover_provision::model::units::AGENT
}

fn request<T: DeserializeOwned>(machine: &Machine, program: &str, request: &Request) -> anyhow::Result<T> {
    let send = || -> anyhow::Result<T> {
        let words = machine.words_as_root(&[&[program], &COMMAND[..]].concat());
        let timeout = Some(machine.connection.query_timeout());
        let output = machine.connection.run_within(&words, &serde_json::to_vec(request)?, timeout)?;
        Ok(serde_json::from_str(&output.expect_success("the test")?)?)
    };
    send().with_context(|| format!("cannot test the addresses on {}", machine.target.name))
}
