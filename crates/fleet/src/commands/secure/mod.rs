//! `fleet secure`: takes a running cluster to secure mode without a restart, or back to open.

mod audit;
mod steps;

use std::time::Duration;

use corediscover_catalog::acl::SecurityMode;
use corediscover_host::console::{Console, EXIT_SUCCESS};
use corediscover_host::hint::{advise, fault};

use super::connected::Fleet;
use super::machines::MachineOptions;
use crate::model::securing::{Goal, Member, Step, plan, unlisted};

/// Options of `fleet secure`. The command's help describes the flags with the same names.
pub struct Options {
    pub hosts: Vec<String>,
    /// The mode that `--audit`, `--audit-only` and `--undo` select.
    pub goal: Goal,
    pub report: bool,
    pub clear: bool,
    pub force: bool,
    pub dry_run: bool,
    pub wait: Duration,
}

/// One run of the command.
struct Run<'a> {
    fleet: Fleet,
    /// The state of each machine before the first step.
    members: Vec<Member>,
    /// The command line that repeats `fleet secure` on the same machines.
    command: String,
    wait: Duration,
    clear: bool,
    force: bool,
    output: &'a mut dyn Console,
}

pub fn run(machines: &MachineOptions, options: &Options, output: &mut dyn Console) -> anyhow::Result<u8> {
    let wait = options.wait;
    let goal = options.goal;
    let mut fleet = Fleet::reach_hosts("secure", &options.hosts, machines, output)?;
    let all: Vec<usize> = (0..fleet.machines.len()).collect();
    let members = fleet.on(&all, |_, machine| machine.read_member(), |_| None, output);
    if !fleet.failed.is_empty() {
        return Err(fault(
            format!("nothing was changed: {} cannot be used", fleet.failed.join(", ")),
            "fix the errors above. If a machine is gone for good, run `corediscover force-leave NAME`, \
             and leave that machine out",
        ));
    }
    let members = members.into_iter().map(|(_, member)| member).collect();
    let command = machines.command_for(&options.hosts, &["secure"]);
    let mut run = Run { fleet, members, command, wait, clear: options.clear, force: options.force, output };
    if options.report {
        return run.report();
    }
    let steps = plan(&run.members, goal).map_err(|refusal| {
        advise(refusal.into(), "nothing was changed; fix this, then run the command again")
    })?;
    if steps.is_empty() {
        run.output.note("nothing to change: the security mode is already `off`");
        return Ok(EXIT_SUCCESS);
    }
    run.announce(&steps);
    for (at, step) in steps.iter().enumerate() {
        let line = format!("step {} of {}: {}", at + 1, steps.len(), step.describe(&run.members));
        if options.dry_run {
            run.output.data(&format!("{line}\n"))?;
        } else {
            run.output.note(&line);
            run.execute(step)?;
        }
    }
    if !options.dry_run {
        run.conclude(goal, &steps)?;
    }
    Ok(EXIT_SUCCESS)
}

impl Run<'_> {
    /// Prints the consequences that the steps do not show.
    fn announce(&mut self, steps: &[Step]) {
        let left = unlisted(&self.members, "left");
        if !left.is_empty() {
            self.output.note(&format!(
                "warning: these members have left or were shut down, and are not changed: {}. If one of them will \
                 return, start it and add it to the list",
                left.join(", ")
            ));
        }
        if steps.contains(&Step::SetMode(SecurityMode::Off)) {
            self.output.note(
                "warning: without ACLs, every user of a member can read the cluster key, and a cluster that was formed \
                 through etcd stores its key there",
            );
        }
        if steps.contains(&Step::SetMode(SecurityMode::On)) {
            self.output.note(
                "note: afterwards, rotate the cluster key, and give new machines user-data with `secure: true` and \
                 that key (docs/security.md)",
            );
        }
    }

    /// Prints the result, and what the operator should do next.
    fn conclude(&mut self, goal: Goal, steps: &[Step]) -> anyhow::Result<()> {
        let Self { command, members, output, .. } = self;
        match goal {
            Goal::Off => {
                output.data(
                    "Secure mode is off. The cluster key and any ACL settings of your own still apply.\n",
                )?;
                for name in unlisted(members, "failed") {
                    output.note(&format!(
                        "warning: {name} is down and keeps its `secure` setting; repeat this command when it is back"
                    ));
                }
            }
            Goal::Audit => {
                output.data("The audit is running. The cluster is not secured yet.\n")?;
                output.note(&format!(
                    "next: `{command} --report` lists the requests that need tokens, and `{command}` secures the cluster"
                ));
            }
            Goal::On(_) => {
                output.data("The cluster is secured.\n")?;
                let is_change =
                    |step: &Step| matches!(step, Step::SetMode(SecurityMode::On) | Step::Persist { .. });
                if steps.iter().any(is_change) {
                    let uses_etcd = members.iter().any(|member| member.installation.uses_etcd);
                    let etcd = if uses_etcd { ", and so could every client of etcd" } else { "" };
                    output.note(&format!(
                        "warning: until ACLs denied by default, every user of these machines could read the cluster \
                         key{etcd}. That key grants full access. To rotate it, run this in a root shell (`sudo -i`) on one member:\n  {ROTATE}\n\
                         next: `fleet up` secures the machines that it adds. User-data for new machines needs \
                         `secure: true` and the current key (docs/security.md). `{command} --undo` turns secure mode off"
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Shell command that replaces the cluster key. `echo` is built into the shell, so no key is on a command line.
const ROTATE: &str = "old=$(corediscover keyring --print) && new=$(corediscover keygen) && \
    echo \"$new\" | corediscover keyring --install - && echo \"$new\" | corediscover keyring --use - && \
    echo \"$old\" | corediscover keyring --remove -";
