//! Builds the rules that map containers to services, from the registrator's settings and this machine's
//! address.

use std::net::{IpAddr, SocketAddr};

use corediscover_catalog::acl::SecurityMode;
use corediscover_host::names;
use corediscover_registration::{Ownership, Rules, Survey, confinement};

use super::Settings;
use super::engine::{Engine, Identity};
use super::registry::Registry;

/// Builds the rules without this machine's address, which may change and is looked up separately.
pub(super) fn rules(settings: &Settings, identity: &Identity) -> Rules {
    let owner = match &settings.hostname {
        // Two registrators with the same agent are distinguished by their configured host names.
        Some(hostname) => format!("{}/{hostname}", identity.id),
        None if identity.id.is_empty() => identity.hostname.clone(),
        None => identity.id.clone(),
    };
    Rules {
        hostname: settings.hostname.clone().unwrap_or_else(|| identity.hostname.clone()),
        owner,
        forced_address: settings.address.clone(),
        machine_address: None,
        internal: settings.internal,
        explicit: settings.explicit,
        address_label: settings.address_label.clone(),
        tags: settings.tags.clone(),
        drain: settings.drain,
        compat: settings.compat,
    }
}

/// Builds the part of the ownership that does not depend on the containers.
pub(super) fn ownership(rules: &Rules) -> Ownership {
    Ownership {
        owner: rules.owner.clone(),
        hostname: rules.hostname.clone(),
        machine_address: rules.forced_address.clone().or_else(|| rules.machine_address.clone()),
        ..Ownership::default()
    }
}

/// Determines this machine's address: the agent's advertised address or, if that is loopback, the address of
/// the machine's host name. If neither is usable, the whole cluster is on this machine and the agent's
/// loopback address is used.
pub(super) async fn machine_address(
    registry: &dyn Registry,
    hostname: &str,
) -> anyhow::Result<Option<String>> {
    let is_useful = |address: &IpAddr| !address.is_loopback() && !address.is_unspecified();
    let of_agent: Option<IpAddr> = registry.machine_address().await?.and_then(|text| text.parse().ok());
    if let Some(address) = of_agent.filter(is_useful) {
        return Ok(Some(address.to_string()));
    }
    let of_hostname = match names::resolve(hostname, 0).await {
        Ok(found) => found.iter().map(SocketAddr::ip).find(is_useful),
        Err(error) => {
            tracing::debug!("{hostname} does not resolve: {error}");
            None
        }
    };
    let own = of_agent.filter(IpAddr::is_loopback);
    Ok(of_hostname.or(own).map(|address| address.to_string()))
}

/// Computes how a registrator with these settings would treat all containers, including stopped ones. Changes
/// nothing.
///
/// # Errors
/// If the engine or the registry does not respond.
pub async fn survey(
    settings: &Settings,
    engine: &dyn Engine,
    registry: &dyn Registry,
) -> anyhow::Result<Survey> {
    let mut rules = rules(settings, &engine.identity().await?);
    let listing = engine.list(true, true).await?;
    if let Some(why) = listing.unanswered {
        anyhow::bail!(why);
    }
    let state = registry.state().await?;
    if rules.forced_address.is_none() {
        rules.machine_address = machine_address(registry, &rules.hostname).await?;
    }
    if state.mode != SecurityMode::On {
        return Ok(Survey::of(listing.containers, &rules, state.registered));
    }
    let ownership =
        Ownership { kept_containers: listing.unreadable.into_keys().collect(), ..ownership(&rules) };
    let (wanted, remarks) =
        confinement::wanted(&listing.containers, &rules, settings.trust, &state, &ownership);
    Ok(Survey { containers: listing.containers, wanted, remarks, registered: state.registered })
}
