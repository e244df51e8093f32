//! The part of `fleet up` that gives all machines the same WAN settings.

use std::time::Duration;

use corediscover_host::console::Console;
use corediscover_host::hint::fault;
use corediscover_provision::model::wan::{FIREWALL_HINT, Wan};

use super::protection::ADD_KEY;
use crate::Machine;
use crate::commands::connected::Fleet;
use crate::commands::formed::until_formed;
use crate::model::formation::{Expected, Facts, Plan};

/// The cluster's WAN settings, and the machines that do not have them yet.
pub(super) struct Federation {
    wan: Wan,
    /// The machines that get the settings before their agent starts.
    stopped: Vec<usize>,
    /// The machines whose agent has to restart.
    running: Vec<usize>,
}

impl Federation {
    /// Combines the flags with the settings of the first machine that has any. Machines are updated in the order of
    /// the list, so that machine has the latest settings after an interrupted run.
    pub(super) fn choose(flags: Wan, plan: &Plan, facts: &[Facts], has_key: bool) -> anyhow::Result<Self> {
        flags.check().map_err(|error| fault(error, "nothing was changed; shorten --retry-join-wan"))?;
        let is_new = plan.parts.iter().all(|part| part.becomes.is_some());
        // A machine that is being added may still have the settings of another cluster.
        let members = facts.iter().zip(&plan.parts).filter(|(_, part)| is_new || part.becomes.is_none());
        let stored = members.map(|(facts, _)| &facts.wan).find(|wan| **wan != Wan::default());
        let wan = flags.over(stored.cloned().unwrap_or_default());
        let outdated: Vec<usize> = (0..facts.len()).filter(|number| facts[*number].wan != wan).collect();
        if wan.federates() && !has_key && !outdated.is_empty() {
            return Err(fault(
                "nothing was changed: federation needs a cluster key that all datacenters share",
                if is_new { "omit --no-encrypt, and pass the shared key with --key-file" } else { ADD_KEY },
            ));
        }
        let (running, stopped) = outdated.into_iter().partition(|number| facts[*number].runs);
        Ok(Self { wan, stopped, running })
    }

    pub(super) fn restarts_agents(&self) -> bool {
        !self.running.is_empty()
    }

    /// Stores the settings on a machine whose agent is about to start.
    pub(super) fn prepare(&self, number: usize, machine: &Machine) -> anyhow::Result<()> {
        if self.stopped.contains(&number) { machine.put_wan(&self.wan) } else { Ok(()) }
    }

    /// Restarts one agent at a time with the new settings, so that the cluster keeps its quorum. The cluster must
    /// have formed.
    pub(super) fn roll_out(
        &self,
        fleet: &mut Fleet,
        expected: &[Expected<'_>],
        wait: Duration,
        output: &mut dyn Console,
    ) -> anyhow::Result<()> {
        fleet.on(&self.running, |_, machine| machine.check_wan_address(&self.wan), |()| None, output);
        let change = |_, machine: &Machine| machine.change_wan(&self.wan, wait);
        let describe = |(): &()| Some("restarted with the new WAN settings".to_owned());
        for (at, number) in self.running.iter().enumerate() {
            // A machine that has failed may be a server that is down, so another restart could cost the quorum.
            let is_back = fleet.failed.is_empty()
                && !fleet.on(&[*number], change, describe, output).is_empty()
                && until_formed(fleet, expected, wait, output);
            if !is_back {
                let name = |number: &usize| fleet.machines[*number].target.name.as_str();
                let names: Vec<&str> = self.running[at..].iter().map(name).collect();
                return Err(fault(
                    format!("the new WAN settings are not in effect on {}", names.join(", ")),
                    "fix the errors above and run the command again: it resumes where it stopped",
                ));
            }
        }
        Ok(())
    }

    /// Prints the joined datacenters. It does not wait for them, because they may not have been set up yet.
    pub(super) fn report(&self, fleet: &Fleet, output: &mut dyn Console) {
        if !self.wan.federates() {
            return;
        }
        let list = |machine: &Machine| machine.ask_agent(&["catalog", "datacenters"]).ok().flatten();
        let list = fleet.machines.iter().find_map(list).unwrap_or_default();
        let names: Vec<&str> = list.lines().collect();
        output.note(&if names.len() > 1 {
            format!("federated datacenters: {}", names.join(", "))
        } else {
            "no other datacenter has joined yet, and the servers keep trying. Each datacenter needs --retry-join-wan, \
             its own --datacenter and the same key: save the output of `sudo corediscover keyring --print` from a \
             member, and pass it with --key-file".to_owned()
        });
        output.note(&format!("note: {FIREWALL_HINT}"));
    }
}
