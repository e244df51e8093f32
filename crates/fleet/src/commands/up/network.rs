//! The container network's part of `fleet up`: checks the machines, applies the plan, and waits for the tunnels.

use std::time::{Duration, Instant};

use anyhow::ensure;
use corediscover_host::console::Console;
use corediscover_host::hint::fault;
use corediscover_network::model::status::{Problem, Status};
use corediscover_provision::model::network::{INSECURE_WARNING, NetworkOptions};

use crate::Machine;
use crate::commands::connected::Fleet;
use crate::commands::formed::retry_until;
use crate::model::container_network::{self, NetworkFacts, NetworkPlan, Step};
use crate::model::formation::{Facts, Plan};

/// WireGuard repeats a handshake that got no response every five seconds.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);

/// The planned changes to the container network. The default changes nothing.
#[derive(Default)]
pub(super) struct NetworkRollout {
    plan: NetworkPlan,
    machines: Vec<NetworkFacts>,
}

impl NetworkRollout {
    /// Plans the changes and checks that they are possible, without changing any machine.
    pub(super) fn prepare(
        fleet: &mut Fleet,
        flags: NetworkOptions,
        cluster: &Plan,
        joining: &[usize],
        output: &mut dyn Console,
    ) -> anyhow::Result<Self> {
        let member = cluster.parts.iter().position(|part| part.becomes.is_none());
        let cluster_network = |fleet: &Fleet| fleet.machines[member?].cluster_network();
        let is_needed = flags != NetworkOptions::default()
            || fleet.machines.iter().any(Machine::has_network_unit)
            || (!joining.is_empty() && cluster_network(fleet).is_some());
        if !is_needed {
            return Ok(Self::default());
        }
        let all: Vec<usize> = (0..fleet.machines.len()).collect();
        let read = fleet.on(&all, |_, machine| machine.network_facts(), |_| None, output);
        ensure!(
            read.len() == all.len(),
            "nothing was changed: some machines could not be checked for the container network"
        );
        let complete = |(number, facts): (usize, NetworkFacts)| NetworkFacts {
            is_new: cluster.parts[number].becomes.is_some() || joining.contains(&number),
            ..facts
        };
        let machines: Vec<NetworkFacts> = read.into_iter().map(complete).collect();
        let running = machines.iter().find_map(|machine| machine.joined).or_else(|| cluster_network(fleet));
        let plan = container_network::plan(flags, running, &machines).map_err(|refusal| {
            fault(format!("nothing was changed: {refusal}"), "fix this, then run the command again")
        })?;
        let rollout = Self { plan, machines };
        let leaving = rollout.select(fleet, |step| step == Step::Remove);
        let check = |_, machine: &Machine| machine.agent_output(&["network", "leave", "--dry-run"], &[]);
        if fleet.on(&leaving, check, |_| None, output).len() < leaving.len() {
            return Err(fault(
                format!(
                    "nothing was changed: {} cannot leave the container network",
                    fleet.failed.join(", ")
                ),
                "remove or disconnect the containers that use the network, then run the command again",
            ));
        }
        Ok(rollout)
    }

    /// Whether the machine is about to join the network, or to get its unit again.
    pub(super) fn installs(&self, number: usize) -> bool {
        matches!(self.plan.steps.get(number), Some(Step::Install(_)))
    }

    /// The UDP port of the tunnels, if any machine has them.
    pub(super) fn port(&self) -> Option<u16> {
        let is_used = self.plan.steps.iter().any(|step| matches!(step, Step::Keep | Step::Install(_)));
        is_used.then_some(self.plan.settings.port)
    }

    /// Whether the machine joins or leaves the network, or gets other settings.
    pub(super) fn changes(&self, number: usize) -> bool {
        match self.plan.steps.get(number) {
            Some(Step::Install(new)) => {
                let NetworkFacts { is_enabled, options: old, .. } = &self.machines[number];
                !is_enabled || (old.shared, old.mtu) != (new.shared, new.mtu)
            }
            Some(Step::Remove) => true,
            Some(Step::Skip | Step::Keep) | None => false,
        }
    }

    /// Applies the plan to a cluster that has formed. A machine whose network does not work is marked as failed.
    pub(super) fn apply(
        &self,
        fleet: &mut Fleet,
        facts: &[Facts],
        is_secure: bool,
        wait: Duration,
        output: &mut dyn Console,
    ) {
        let change = |number: usize, machine: &Machine| match self.plan.steps[number] {
            Step::Install(options) => {
                let is_changed = machine.install_network(options, &facts[number])? || self.changes(number);
                Ok(is_changed.then_some("set up the container network"))
            }
            Step::Remove => machine.remove_network().map(|()| Some("removed the container network")),
            Step::Keep => machine.start_network("start").map(|()| None),
            Step::Skip => Ok(None),
        };
        fleet.on(&self.select(fleet, |_| true), change, |line| line.map(str::to_owned), output);

        let is_peer = |step| matches!(step, Step::Keep | Step::Install(_));
        let started = self.select(fleet, is_peer);
        if started.is_empty() {
            return;
        }
        let inspect = |_, machine: &Machine| {
            let status = machine.network_status(wait)?;
            check_problems(&status).map(|warnings| (status, warnings))
        };
        let statuses = fleet.on(&started, inspect, |(_, warnings)| warnings.clone(), output);
        for (number, (status, _)) in &statuses {
            if let Step::Install(NetworkOptions { mtu: Some(wanted), .. }) = self.plan.steps[*number]
                && let Some(device) = status.device.filter(|device| device.mtu != wanted)
            {
                output.note(&format!(
                    "warning: {} uses the MTU {} instead of {wanted}; /etc/corediscover/network.env there takes precedence",
                    self.machines[*number].name, device.mtu
                ));
            }
        }

        // Only the listed machines are known to be up, so other peers need no handshake.
        let ready = self.select(fleet, is_peer);
        let end = Instant::now() + HANDSHAKE_TIMEOUT;
        let connect = |number: usize, machine: &Machine| {
            let others = statuses
                .iter()
                .filter(|(other, _)| *other != number)
                .map(|(other, (status, _))| (facts[*other].name.as_str(), status));
            retry_until(end, || {
                self.check_handshakes(&machine.network_status(Duration::ZERO)?, others.clone())
            })
        };
        fleet.on(&ready, connect, |()| None, output);

        for number in self.select(fleet, |step| step == Step::Skip) {
            output
                .note(&format!("{}: is not in the container network; --network adds it", facts[number].name));
        }
        if !is_secure {
            output.note(INSECURE_WARNING);
        }
    }

    /// The machines that have not failed and whose step is `wanted`.
    fn select(&self, fleet: &Fleet, wanted: impl Fn(Step) -> bool) -> Vec<usize> {
        let is_selected = |number: &usize| {
            wanted(self.plan.steps[*number]) && !fleet.failed.contains(&self.machines[*number].name)
        };
        (0..self.machines.len()).filter(is_selected).collect()
    }

    fn check_handshakes<'a>(
        &self,
        status: &Status,
        others: impl Iterator<Item = (&'a str, &'a Status)>,
    ) -> anyhow::Result<()> {
        // A machine is recognized by its block, because its node name may differ from its host name.
        let is_connected = |other: &Status| {
            let owns = |address| other.networks.iter().any(|network| network.block.contains(address));
            status.peers.iter().any(|peer| owns(&peer.address) && peer.is_connected())
        };
        let silent: Vec<&str> =
            others.filter(|(_, other)| !is_connected(other)).map(|(name, _)| name).collect();
        if silent.is_empty() {
            return Ok(());
        }
        let port = status.settings.unwrap_or(self.plan.settings).port;
        Err(fault(
            format!("the container network has no WireGuard handshake with {}", silent.join(", ")),
            format!(
                "allow port {port}/udp between all machines in your firewalls; the network then connects by itself"
            ),
        ))
    }
}

/// Fails if the network does not work on the machine, and otherwise returns its warnings.
fn check_problems(status: &Status) -> anyhow::Result<Option<String>> {
    let describe = |problem: &Problem| format!("{}; to fix this: {}", problem.message, problem.fix);
    // During a restore, every machine would report every service, because the units start after the network.
    let problems = status.problems.iter().filter(|problem| !problem.is_about_stopped_service());
    let lines = problems.map(describe).collect::<Vec<_>>().join("\n");
    if status.problems.iter().all(|problem| problem.kind.is_warning()) {
        return Ok((!lines.is_empty()).then(|| format!("warning: {lines}")));
    }
    Err(fault(
        format!("the container network does not work:\n{lines}"),
        "fix these problems and run the command again, or turn the network off with --no-network",
    ))
}
