//! Makes the kernel's rules, links and routes match a plan.

use corediscover_catalog::network::DEVICE;
use corediscover_host::runtime::spawn_blocking;

use crate::kernel::{self, conntrack, wireguard};
use crate::model::plan::{Key, Plan};
use crate::model::routing::Link;
use crate::model::stable::Targets;
use crate::model::status::{Problem, ProblemKind};
use crate::model::{client_address, essential_chains};
use crate::problem;

pub(crate) struct Kernel {
    pub private_key: Key,
    /// The MTU of the WireGuard device, or `None` to follow the underlying interface.
    pub mtu: Option<u32>,
    /// The targets that the rules have, and to which all UDP flows lead; `None` if that is unknown.
    pub forwarded: Option<Targets>,
}

impl Kernel {
    /// Returns the bridges that existed before. A failure that leaves the network working is added to `warnings`.
    pub(crate) async fn configure(
        &mut self,
        plan: &Plan,
        targets: Targets,
        warnings: &mut Vec<Problem>,
    ) -> Result<Vec<String>, Problem> {
        let rules = self.configure_rules(plan, targets, warnings).await;
        let links = self.configure_links(plan, rules.is_ok()).await;
        rules.map_err(problem::of_kind(ProblemKind::Firewall))?;
        links.map_err(problem::of_kind(ProblemKind::Device))
    }

    /// Changes only the targets of stable addresses.
    pub(crate) async fn forward(&mut self, plan: &Plan, targets: Targets) -> anyhow::Result<()> {
        if self.forwarded.as_ref() == Some(&targets) {
            return Ok(());
        }
        self.configure_rules(plan, targets, &mut Vec::new()).await
    }

    async fn configure_rules(
        &mut self,
        plan: &Plan,
        targets: Targets,
        warnings: &mut Vec<Problem>,
    ) -> anyhow::Result<()> {
        let before = self.forwarded.take();
        let chains = essential_chains(plan, &targets);
        let (essential, optional, drops_forwarded) = kernel::with_rules(|rules| {
            (rules.changes(&chains), rules.changes(&client_address::chains(plan)), rules.drops_forwarded)
        })
        .await?;
        kernel::change_rules(&essential?).await?;
        // With another policy, forwarding would make the machine a router. Docker sets that policy only if it finds
        // forwarding turned off.
        if drops_forwarded {
            kernel::enable_forwarding()?;
        }
        let mut warn = |result: anyhow::Result<()>, effect: &'static str| {
            warnings.extend(
                result.err().map(|error| problem::of_kind(ProblemKind::Applications)(error.context(effect))),
            );
        };
        warn(
            async { kernel::change_rules(&optional?).await }.await,
            "published ports may not reach this machine's replicas",
        );
        let moved =
            if before.as_ref() == Some(&targets) { Ok(()) } else { move_flows(targets.clone()).await };
        self.forwarded = moved.is_ok().then_some(targets);
        warn(moved, "UDP clients may keep sending to replicas that have been replaced");
        Ok(())
    }

    async fn configure_links(&self, plan: &Plan, has_rules: bool) -> anyhow::Result<Vec<String>> {
        let routing = kernel::routing().await?;
        // No tunnel is opened without the isolation, but an open one still follows the plan.
        anyhow::ensure!(
            has_rules || routing.link(DEVICE).is_some_and(Link::is_up),
            "the firewall rules are missing"
        );
        if routing.link(DEVICE).is_none() {
            wireguard::create(plan.settings.port).await?;
        }
        if let Some(update) = wireguard::Device::read().await?.update_for(plan, self.private_key) {
            update.apply().await?;
        }
        let mtu = self.mtu.or_else(|| routing.fitting_mtu(plan.advertised));
        let changed = kernel::change_routing(&routing.changes(plan, mtu)).await;
        changed.and(kernel::enable_proxy_arp(plan))?;
        Ok(routing.bridges().map(str::to_owned).collect())
    }
}

async fn move_flows(targets: Targets) -> anyhow::Result<()> {
    if targets.is_empty() {
        return Ok(());
    }
    let is_outdated = move |flow: &conntrack::Flow| {
        targets.get(&flow.requested).is_some_and(|target| *target != flow.reached)
    };
    let selection = is_outdated.clone();
    // This takes a second, which must not delay the next change of the rules.
    drop(spawn_blocking(move || {
        if let Err(error) = conntrack::delete_unanswered_connections(selection) {
            tracing::warn!(
                "clients may keep trying to connect to replicas that have been replaced: {error:#}"
            );
        }
    }));
    spawn_blocking(move || conntrack::delete_udp_flows(is_outdated)).await?
}
