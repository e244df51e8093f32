//! Prepares the machines for the installation: their firewalls, their addresses and their software.

use anyhow::ensure;
use corediscover_catalog::volume_backups;
use corediscover_host::console::Console;
use corediscover_host::hint::fault;

use super::Options;
use super::addresses::AddressTest;
use super::firewall::{Firewalls, Guarded};
use super::network::NetworkRollout;
use super::software::{Installations, Need};
use crate::commands::binaries::Binary;
use crate::commands::connected::Fleet;
use crate::model::addresses::{GOSSIP, Participant, Port, RPC};
use crate::model::formation::{Facts, Plan};
use crate::model::release::{OLDEST_SUPPORTED, is_unsupported};
use crate::model::software::{Features, System};
use crate::{Machine, on_all};

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// Whether the operator permits a kind of change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consent {
    /// A flag has permitted it.
    Given,
    /// The command asks if it has a terminal, and otherwise makes no change.
    Ask,
}

impl Consent {
    pub(super) fn is_obtained(self, question: &str, output: &mut dyn Console) -> bool {
        self == Self::Given || output.confirm(question) == Some(true)
    }
}

pub(super) struct Preparation<'a> {
    pub(super) options: &'a Options,
    pub(super) plan: &'a Plan,
    pub(super) network: &'a NetworkRollout,
    /// The binary that each machine will receive.
    pub(super) uploads: &'a [Option<&'a Binary>],
    /// Whether each machine is to have the proxy.
    pub(super) proxies: &'a [bool],
    pub(super) runs_applications: bool,
}

impl Preparation<'_> {
    /// Updates `facts` with the new software and the tested addresses. All questions and refusals precede the first change.
    pub(super) fn run(
        &self,
        fleet: &mut Fleet,
        facts: &mut [Facts],
        output: &mut dyn Console,
    ) -> anyhow::Result<Firewalls> {
        let all: Vec<usize> = (0..facts.len()).collect();
        let systems = fleet.on(&all, |_, machine| machine.system(), |_| None, output);
        ensure!(
            systems.len() == all.len(),
            "nothing was changed: the software of some machines could not be read"
        );
        let systems: Vec<System> = systems.into_iter().map(|(_, system)| system).collect();
        self.check_proxy_ports(fleet, facts, &systems)?;
        self.check_snap_docker(facts, &systems, output)?;
        let needs = all.iter().map(|number| self.need(*number, &facts[*number], &systems[*number])).collect();
        let installations = Installations::choose(needs, self.options.install_packages, output)?;

        let ports: Vec<Port> =
            [RPC].into_iter().chain(GOSSIP).chain(self.network.port().map(Port::udp)).collect();
        let guarded = |&number: &usize| Guarded {
            number,
            name: facts[number].name.clone(),
            has_proxy: self.proxies[number],
        };
        let guarded = all.iter().filter(|number| systems[**number].has_ufw).map(guarded).collect();
        let adds_machines = all.iter().any(|number| self.is_new(*number));
        // The address test leaves this port out, because a cluster without backups of volumes works without it.
        let backups = self.runs_applications.then_some(Port::tcp(volume_backups::PORT));
        let opened: Vec<Port> = ports.iter().copied().chain(backups).collect();
        let firewalls = Firewalls::choose(guarded, &opened, adds_machines, self.options.open_ports, output);
        if adds_machines {
            firewalls.warn_about_absent(&fleet.down, facts, output);
        }
        self.check_named_binaries(fleet)?;
        let participants = Participant::all(facts, self.plan);
        firewalls.open(fleet, facts, &participants, output)?;
        let test = AddressTest { fleet, facts, uploads: self.uploads, ports: &ports, firewalls: &firewalls };
        let addresses = test.run(participants.clone(), output);
        if addresses.is_err() {
            // A remaining copy does no harm, and the next run replaces it.
            drop(on_all(&fleet.machines, Machine::discard_staged, |_, _| {}));
        }
        firewalls.narrow(fleet, &participants, addresses.as_ref().ok(), output)?;
        let chosen = addresses?.chosen;

        if !installations.is_empty() {
            installations.run(fleet, output)?;
            let read = fleet.on(&all, |_, machine| machine.read_facts(), |_| None, output);
            ensure!(
                read.len() == all.len(),
                "corediscover was not installed: some machines could not be read"
            );
            for (number, new) in read {
                facts[number] = Facts { key: facts[number].key, ..new };
            }
        }
        for (facts, address) in facts.iter_mut().zip(chosen) {
            facts.advertise = Some(address);
        }
        Ok(firewalls)
    }

    /// Refuses a file of `--binary` whose release is not supported. The machines run it, because this computer may have
    /// another architecture. The installation uses the uploaded copies, and reports why an upload has failed.
    fn check_named_binaries(&self, fleet: &Fleet) -> anyhow::Result<()> {
        let receivers: Vec<_> = fleet.machines.iter().zip(self.uploads.iter().copied()).collect();
        let describe_unsupported = |&(machine, binary): &(&Machine, Option<&Binary>)| {
            let binary = binary?;
            let path = binary.named.as_ref()?;
            let version = machine.version_of(machine.stage(binary.content()).ok()?).ok()??;
            is_unsupported(&version).then(|| format!("{} is corediscover {version}", path.display()))
        };
        let Some(problem) = on_all(&receivers, describe_unsupported, |_, _| {}).into_iter().flatten().next()
        else {
            return Ok(());
        };
        // A remaining copy does no harm, and the next run replaces it.
        drop(on_all(&fleet.machines, Machine::discard_staged, |_, _| {}));
        Err(fault(
            format!("nothing was changed: {problem}, which is older than release {OLDEST_SUPPORTED}"),
            format!("pass release {OLDEST_SUPPORTED} or later with --binary"),
        ))
    }

    fn is_new(&self, number: usize) -> bool {
        self.plan.parts[number].becomes.is_some()
    }

    fn need<'a>(&self, number: usize, facts: &Facts, system: &'a System) -> Need<'a> {
        let is_new = self.is_new(number);
        let features = Features {
            proxy: self.proxies[number],
            network: self.network.installs(number),
            // A member's missing resolver must not prevent its upgrade, so the proof reports it.
            applications: self.runs_applications && (is_new || !facts.has_proxy()),
        };
        Need { number, name: facts.name.clone(), is_new, system, missing: system.missing(features) }
    }

    /// Refuses applications on a new machine whose Docker is a snap. The discovery of its containers still works.
    fn check_snap_docker(
        &self,
        facts: &[Facts],
        systems: &[System],
        output: &mut dyn Console,
    ) -> anyhow::Result<()> {
        const ADVICE: &str = "remove it with `snap remove docker`, which also removes its containers and volumes, and run the \
                              command again with --install-packages";
        let affected =
            (0..facts.len()).filter(|number| self.is_new(*number) && systems[*number].has_snap_docker);
        let names = affected.map(|number| facts[number].name.as_str()).collect::<Vec<_>>().join(", ");
        if names.is_empty() {
            return Ok(());
        }
        if self.runs_applications {
            return Err(fault(
                format!("nothing was changed: applications cannot use the Docker snap on {names}"),
                ADVICE,
            ));
        }
        output.note(&format!(
            "warning: the Docker snap on {names} ignores /etc/docker/daemon.json, so its containers cannot resolve the cluster's names"
        ));
        Ok(())
    }

    /// Refuses a new proxy whose port is taken. It may wait for a container of Compose, which an adoption stops.
    fn check_proxy_ports(&self, fleet: &Fleet, facts: &[Facts], systems: &[System]) -> anyhow::Result<()> {
        let ports: &[u16] =
            if self.options.acme.is_empty() { &[HTTP_PORT] } else { &[HTTP_PORT, HTTPS_PORT] };
        let mut problems = Vec::new();
        for (number, (facts, system)) in facts.iter().zip(systems).enumerate() {
            let Some((port, program)) = ports.iter().find_map(|port| system.listeners.get_key_value(port))
            else {
                continue;
            };
            let is_new = self.proxies[number] && !facts.has_proxy() && !system.has_proxy_drop_in;
            if is_new && !(facts.docker && fleet.machines[number].compose_port_holder()?.is_some()) {
                let program = program.as_deref().unwrap_or("another program");
                problems.push(format!("on {}, {program} listens on port {port}", facts.name));
            }
        }
        if problems.is_empty() {
            return Ok(());
        }
        Err(fault(
            format!(
                "nothing was changed: the proxy cannot have its port, because {}",
                problems.join(", and ")
            ),
            "stop and disable that program, or move it to another port, then run the command again",
        ))
    }
}
