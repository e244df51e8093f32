//! Follows a short name or a stable address of an application to its containers.

use corediscover_catalog::applications::{AppService, Applications};
use corediscover_catalog::schedule::application::UnitName;
use corediscover_registration::directory::{Directory, Forward};

use super::chain::{self, LookupKind};
use super::report::Kind;
use super::subject::SubjectReport;
use super::{Facts, instances};

/// The number of stable addresses in a summary.
const ADDRESSES_MAX: usize = 8;

/// The services that have this name, with or without `tasks.` and a network, or this container or stable address.
pub(super) fn find<'a>(facts: &Facts<'a>, requested: &str) -> Vec<UnitName<'a>> {
    let requested = requested.to_ascii_lowercase();
    let requested = requested.strip_prefix("tasks.").unwrap_or(&requested);
    let is_meant = |service: &AppService| {
        let mut names = service
            .definition
            .names
            .iter()
            .flat_map(|(network, names)| names.iter().map(move |name| (name, network)));
        names.any(|(name, network)| name == requested || requested.rsplit_once('.') == Some((name, network)))
            || requested
                .parse()
                .is_ok_and(|address| service.addresses.values().any(|all| all.contains(&address)))
    };
    let services = facts.view.catalog.table::<Applications>().services();
    // Compose names a container `APPLICATION-SERVICE-NUMBER`.
    let replica_of = requested.rsplit_once('-').filter(|(_, number)| number.parse::<u32>().is_ok());
    let has_replica = |name: &UnitName<'_>| {
        replica_of.is_some_and(|(start, _)| {
            start.eq_ignore_ascii_case(&format!("{}-{}", name.application, name.service))
        })
    };
    services.filter(|(name, service)| is_meant(service) || has_replica(name)).map(|(name, _)| name).collect()
}

pub(super) fn report(facts: &Facts<'_>, services: &[UnitName<'_>]) -> SubjectReport {
    let directory = Directory::of(facts.view.catalog, facts.view.agent);
    let forwards = directory.forwards();
    let (mut sentences, mut chains) = (Vec::new(), Vec::new());
    for name in services {
        let own: Vec<&Forward<'_>> = forwards.iter().filter(|forward| forward.service == *name).collect();
        let mut targets: Vec<String> = own.iter().take(ADDRESSES_MAX).copied().map(describe).collect();
        if own.len() > ADDRESSES_MAX {
            targets.push("`corediscover network status` lists the others".to_owned());
        } else if own.is_empty() {
            targets.push("its names resolve to the addresses of its containers".to_owned());
        }
        sentences.push(format!(
            "the service `{}` of the application `{}`: {}",
            name.service,
            name.application,
            targets.join(", ")
        ));
        let found = instances::of_service(facts, &name.catalog_name());
        if found.is_empty() {
            let (application, service) = (name.application, name.service);
            sentences.push(format!(
                "`corediscover app -p {application} ps {service}` shows whether it is stopped or failing"
            ));
        }
        chains.extend(found.iter().map(|found| chain::of_instance(facts, found, &LookupKind::Service(None))));
    }
    let subject = services.first().map_or_default(UnitName::catalog_name);
    SubjectReport { kind: Kind::Service, subject, summary: sentences.join("; "), chains }
}

fn describe(Forward { network, address, target, .. }: &Forward<'_>) -> String {
    match target {
        Some(container) => format!(
            "{address} in {network} leads to {} at {} on {}",
            container.name, container.address, container.node
        ),
        None => format!("{address} in {network} leads to no container that the catalog shows"),
    }
}
