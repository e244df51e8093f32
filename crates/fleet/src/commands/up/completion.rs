//! The steps of `fleet up` that need a running cluster.

use corediscover_catalog::acl::SecurityMode;
use corediscover_catalog::schedule::signer::Signer;
use corediscover_host::console::Console;
use corediscover_host::hint::causes;
use corediscover_provision::model::proxy::IPV6_KEY;

use super::Options;
use super::federation::Federation;
use super::network::NetworkRollout;
use super::protection::Protection;
use super::restore::Restore;
use crate::Machine;
use crate::commands::connected::Fleet;
use crate::commands::formed::{print_members, until_units_have_tokens, until_units_run};
use crate::commands::machines::MachineOptions;
use crate::commands::push::supply_new_machines;
use crate::commands::remembered::{name_in_environment, remember};
use crate::commands::scheduled::setup;
use crate::commands::{acme, exposure};
use crate::model::formation::Facts;

pub(super) struct Completion {
    pub(super) facts: Vec<Facts>,
    pub(super) protection: Protection,
    pub(super) federation: Federation,
    pub(super) network: NetworkRollout,
    /// `None` if the cluster has no scheduler.
    pub(super) signers: Option<Vec<Signer>>,
    pub(super) restore: Option<Restore>,
    /// The machines on which the earlier steps have changed nothing.
    pub(super) unchanged: Vec<usize>,
    /// Whether each machine has the proxy.
    pub(super) proxies: Vec<bool>,
}

impl Completion {
    pub(super) fn run(
        self,
        fleet: &mut Fleet,
        machines: &MachineOptions,
        options: &Options,
        output: &mut dyn Console,
    ) -> anyhow::Result<u8> {
        let Self { facts, protection, federation, network, signers, restore, unchanged, proxies } = self;
        let wait = options.wait;
        until_units_run(fleet, output);
        if let Some(restore) = &restore {
            restore.apply(fleet, wait, output)?;
        }
        if protection.mode != SecurityMode::Off {
            until_units_have_tokens(fleet, wait, output);
        }
        // The network comes first, because the scheduler's units may use it.
        network.apply(fleet, &facts, protection.mode == SecurityMode::On, wait, output);
        if let Some(signers) = &signers {
            let added: Vec<_> =
                (0..facts.len()).filter(|at| !fleet.machines[*at].survey.has_scheduler).collect();
            setup::start(fleet, &facts, signers, &unchanged, wait, output)?;
            supply_new_machines(fleet, &added, output);
        }
        let is_new = restore.is_none() && facts.iter().all(|facts| facts.unit.is_none());
        if is_new
            && proxies.contains(&true)
            && let Some(Err(error)) = fleet.machines.first().map(Machine::enable_proxy_ipv6)
        {
            output.note(&format!(
                "warning: {}; run `corediscover kv put {IPV6_KEY} true` on a machine",
                causes(&error)
            ));
        }
        let acme = acme::configure(fleet, &options.acme, wait, output);
        let next_steps = restore.map(|restore| restore.finish(fleet, &signers.unwrap_or_default(), wait));
        print_members(fleet, &machines.command_for(&options.hosts, &["status"]), output)?;
        federation.report(fleet, output);
        exposure::note_proxies(fleet, |at| proxies[at], output);
        if let Some(line) = protection.summary(&facts) {
            output.note(&line);
        }
        remember_machines(fleet, machines, options, output);
        if let Some(text) = next_steps.transpose()? {
            output.note(&text);
        }
        acme.map(|()| fleet.code())
    }
}

fn remember_machines(fleet: &Fleet, machines: &MachineOptions, options: &Options, output: &mut dyn Console) {
    // The addresses of Vagrant's machines are valid only in its directory.
    if machines.vagrant || machines.no_scheduler || !fleet.has_scheduler() {
        return;
    }
    let name = remember(fleet, machines, options.cluster.as_deref(), options.restore.is_some(), output);
    let is_named = options.cluster.is_some() || name_in_environment().is_some();
    if let Some(name) = name.filter(|_| options.apps || options.restore.is_some() || is_named) {
        output.note(&format!(
            "this computer remembers the cluster as `{name}`; `corediscover deploy` deploys to it"
        ));
    }
}
