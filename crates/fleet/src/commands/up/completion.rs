//! The steps of `fleet up` that need a running cluster.

use corediscover_base::shell::quote;
use corediscover_catalog::acl::SecurityMode;
use corediscover_catalog::schedule::signer::Signer;
use corediscover_host::console::Console;
use corediscover_host::hint::causes;
use corediscover_provision::model::proxy::IPV6_KEY;

use super::Options;
use super::federation::Federation;
use super::firewall::Firewalls;
use super::network::NetworkRollout;
use super::proof::Proof;
use super::protection::Protection;
use super::restore::Restore;
use crate::Machine;
use crate::commands::connected::Fleet;
use crate::commands::formed::{print_members, until_units_have_tokens, until_units_run};
use crate::commands::machines::MachineOptions;
use crate::commands::push::supply_new_machines;
use crate::commands::remembered::{Occasion, remember};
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
    /// The machines that are added to an existing cluster.
    pub(super) joining: Vec<usize>,
    /// Whether each machine has the proxy.
    pub(super) proxies: Vec<bool>,
    pub(super) firewalls: Firewalls,
    pub(super) runs_applications: bool,
}

impl Completion {
    pub(super) fn run(
        self,
        fleet: &mut Fleet,
        machines: &MachineOptions,
        options: &Options,
        output: &mut dyn Console,
    ) -> anyhow::Result<u8> {
        let Self {
            facts,
            protection,
            federation,
            network,
            signers,
            restore,
            unchanged,
            joining,
            proxies,
            firewalls,
            runs_applications,
        } = self;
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
            let added: Vec<_> = (0..facts.len())
                .filter(|at| !fleet.machines[*at].survey.has_scheduler || joining.contains(at))
                .collect();
            setup::start(fleet, &facts, signers, &unchanged, wait, output)?;
            supply_new_machines(fleet, &added, output);
        }
        let joined: Vec<usize> = fleet.working().into_iter().filter(|at| joining.contains(at)).collect();
        if let Some(first) = joined.first().filter(|_| options.settings.servers.is_none()) {
            match fleet.machines[*first].add_servers(joined.len()) {
                Ok(true) => output
                    .note("note: the cluster has three machines now, so two of its clients become servers"),
                Ok(false) => {}
                Err(error) => {
                    output.note(&format!("warning: {}; run `corediscover operator servers`", causes(&error)));
                }
            }
        }
        fleet.on(&joined, |_, machine| machine.mark_joined(), |()| None, output);
        let is_new = restore.is_none() && facts.iter().all(|facts| facts.unit.is_none());
        if is_new
            && proxies.contains(&true)
            && let Some(Err(error)) = fleet.machines.first().map(Machine::enable_proxy_ipv6)
        {
            output.note(&format!("warning: {}; run `corediscover kv put {IPV6_KEY} true`", causes(&error)));
        }
        let acme = acme::configure(fleet, &options.acme, wait, output);
        if let Some(restore) = &restore {
            restore.bring_volumes(fleet, machines, options, output);
        }
        let next_steps = restore.map(|restore| restore.finish(fleet, &signers.unwrap_or_default(), wait));
        let serving =
            Proof { facts: &facts, proxies: &proxies, firewalls: &firewalls, runs_applications, wait }
                .run(fleet, output);
        let occasion = if options.restore.is_some() { Occasion::Restored } else { Occasion::Formed };
        let name = remember(fleet, machines, occasion, output);
        print_members(fleet, output)?;
        federation.report(fleet, output);
        exposure::note_proxies(fleet, |at| serving.contains(&at), output);
        if let Some(line) = protection.summary(&facts) {
            output.note(&line);
        }
        if fleet.failed.is_empty() && acme.is_ok() {
            output.note(&next_commands(name.as_deref(), machines, runs_applications));
        }
        if let Some(text) = next_steps.transpose()? {
            output.note(&text);
        }
        acme.map(|()| fleet.code())
    }
}

/// `name` is the name under which the cluster was remembered.
fn next_commands(name: Option<&str>, machines: &MachineOptions, runs_applications: bool) -> String {
    let Some(name) = name else {
        return format!("next: `{}` shows the cluster and its services", machines.command(&["status"]));
    };
    let deploy = if runs_applications { "\n      `corediscover deploy` deploys a Compose file" } else { "" };
    format!(
        "this computer remembers the cluster as `{name}`\n\
         next: `corediscover fleet status` shows the cluster and its services{deploy}\n      \
         `corediscover ui` opens its web interface\n      \
         `corediscover fleet up --cluster {} HOST` adds a machine",
        quote(name)
    )
}
