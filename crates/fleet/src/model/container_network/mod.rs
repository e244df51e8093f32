//! Plans the container network's part of `fleet up`.

mod facts;
#[cfg(test)]
mod tests;

use corediscover_catalog::network::Settings;
use corediscover_provision::model::network::{NetworkOptions, NetworkOptionsError};

pub(crate) use self::facts::{NetworkFacts, SCRIPT};

/// The change to one machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// The machine stays outside the network.
    Skip,
    /// The machine keeps its unit, which is started if it is down.
    Keep,
    Install(NetworkOptions),
    Remove,
}

#[derive(Debug, Default)]
pub(crate) struct NetworkPlan {
    /// The steps, in the order of the machines.
    pub(crate) steps: Vec<Step>,
    pub(crate) settings: Settings,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(transparent)]
    Invalid(#[from] NetworkOptionsError),
    #[error(
        "the container network already runs with --network-range {} --network-block-prefix {} --network-max-machines {} \
         --network-port {}. Omit these flags, or first turn the network off on all machines with --no-network",
        .0.range, .0.block_prefix, .0.max_machines, .0.port
    )]
    OtherSettings(Settings),
    #[error("the container network cannot be used:\n{}", .0.join("\n"))]
    Machines(Vec<String>),
}

/// Chooses the step of each machine. `running` has the settings of the cluster's network, if there is one.
pub(crate) fn plan(
    flags: NetworkOptions,
    running: Option<Settings>,
    machines: &[NetworkFacts],
) -> Result<NetworkPlan, Refusal> {
    let inherits = |machine: &NetworkFacts| machine.is_new && running.is_some();
    let has_network = machines.iter().any(|machine| machine.is_enabled || inherits(machine));
    let has_flags = flags != NetworkOptions::default();
    if has_flags && flags.enabled.is_none() && !has_network {
        return Err(NetworkOptionsError::NotEnabled.into());
    }
    if let Some(running) = running.filter(|running| flags.shared.or(*running) != *running) {
        return Err(Refusal::OtherSettings(running));
    }
    let common = flags.over(inherited(running, machines));
    let step = |machine: &NetworkFacts| match flags.enabled {
        Some(false) if machine.is_installed => Step::Remove,
        Some(false) => Step::Skip,
        _ if machine.is_enabled && !has_flags => Step::Keep,
        _ if machine.is_enabled => {
            Step::Install(NetworkOptions { mtu: flags.mtu.or(machine.options.mtu), ..common })
        }
        Some(true) => Step::Install(common),
        None if machine.is_new && has_network => Step::Install(common),
        None => Step::Skip,
    };
    let steps: Vec<Step> = machines.iter().map(step).collect();
    let base = running.unwrap_or_default();
    let installs = steps.iter().any(|step| matches!(step, Step::Install(_)));
    let settings = if installs { common.resolve(base)? } else { common.shared.or(base) };

    let mut obstacles = Vec::new();
    for (machine, step) in machines.iter().zip(&steps) {
        let reasons = match step {
            Step::Install(_) => machine.obstacles(settings.range),
            // A problem of the running network must not prevent an upgrade, so it is reported afterwards.
            Step::Skip | Step::Keep | Step::Remove => Vec::new(),
        };
        obstacles.extend(reasons.iter().map(|reason| format!("{}: {reason}", machine.name)));
    }
    if obstacles.is_empty() { Ok(NetworkPlan { steps, settings }) } else { Err(Refusal::Machines(obstacles)) }
}

/// The settings from the members' units that apply where no flag is given.
fn inherited(running: Option<Settings>, machines: &[NetworkFacts]) -> NetworkOptions {
    let members = || machines.iter().filter(|machine| machine.is_enabled).map(|machine| machine.options);
    // A unit may have settings that the cluster has refused.
    let fits = |options: &NetworkOptions| running.is_none_or(|running| options.shared.or(running) == running);
    let first = members().find(fits).unwrap_or_default();
    NetworkOptions { mtu: first.mtu.filter(|_| members().all(|other| other.mtu == first.mtu)), ..first }
}
