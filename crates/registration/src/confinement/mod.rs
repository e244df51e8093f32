//! Restricts what a container's labels and variables can make the agent of a secured cluster do.
//!
//! An image can set labels, variables and exposed ports, so these are not trusted. A container's name, networks
//! and published ports come from whoever may use Docker, and systemd units come from root.

mod endpoints;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use corediscover_base::container::facts::{Facts, Port};
use corediscover_base::container::parts_of;
use corediscover_catalog::acl::SecurityMode;
use corediscover_catalog::state::CONSUL_SERVICE;

use self::endpoints::Endpoints;
use crate::address::labelled_address;
use crate::checks::{Reach, health_check_id, user_check_id};
use crate::service::{META_CONTAINER, META_OWNER};
use crate::violation::Violation;
use crate::{DesiredService, Ownership, Registered, Remark, Rules, Service, application, naming};

/// The restrictions that `-trust` lifts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Trust {
    /// Checks may connect to any address, follow any redirect, and run scripts.
    pub checks: bool,
    /// Services may have any ID, name and address.
    pub services: bool,
}

/// The content and the security mode of a registry.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RegistryState {
    pub registered: Registered,
    pub mode: SecurityMode,
    /// The service ID of each check, by check ID. It is empty for a check of the node.
    pub check_services: BTreeMap<String, String>,
}

/// Like [`naming::wanted`], with the restrictions of secure mode.
pub fn wanted(
    containers: &[Facts],
    rules: &Rules,
    trust: Trust,
    state: &RegistryState,
    ownership: &Ownership,
) -> (BTreeMap<String, DesiredService>, BTreeSet<(String, Remark)>) {
    let foreign = ForeignIds::new(containers, state, ownership);
    let (mut candidates, mut remarks) = (Vec::new(), BTreeSet::new());
    for facts in containers {
        let (found, mut own_remarks) = naming::read_with_ports(facts, rules);
        let is_unit = facts.id.ends_with(".service");
        for (port, mut desired) in found {
            let service = &mut desired.service;
            let has_default_id = service.id == naming::id(facts, rules, port);
            // The image has no influence on the services of an application.
            let is_trusted = is_unit || application::is_marked(&service.tags);
            let mut verdict = Ok(());
            if !is_trusted && !trust.services {
                verdict = check_service(facts, rules, port, service)
                    .and_then(|()| foreign.check(&service.id, has_default_id));
            }
            if !is_trusted && !trust.checks {
                verdict = verdict.and_then(|()| confine_check(facts, rules, service));
            }
            match verdict {
                Ok(()) => candidates.push((is_trusted || has_default_id, port, desired)),
                Err(violation) => own_remarks.push(Remark::Confined { port, violation }),
            }
        }
        remarks.extend(own_remarks.into_iter().map(|remark| (facts.short_id().to_owned(), remark)));
    }
    // The first candidate gets an ID. A label can neither take an ID from its holder, nor reserve another
    // container's default ID in advance.
    let age = |one: &DesiredService| (one.started_at.clone(), one.container.clone());
    if trust.services {
        candidates.sort_by_cached_key(|(_, _, desired)| std::cmp::Reverse(age(desired)));
    } else {
        candidates.sort_by_cached_key(|(is_entitled, _, desired)| {
            let held = state.registered.services.get(&desired.service.id);
            let is_holder = held.and_then(|held| held.meta.get(META_CONTAINER)) == Some(&desired.container);
            (!is_entitled, !is_holder, age(desired))
        });
    }
    let (mut services, mut used) = (BTreeMap::new(), BTreeSet::new());
    for (is_entitled, port, desired) in candidates {
        let id = desired.service.id.clone();
        let is_unique = used.insert(id.to_lowercase());
        if is_unique || ((is_entitled || trust.services) && !services.contains_key(&id)) {
            services.insert(id, desired);
        } else {
            remarks.insert((desired.container, Remark::SameId { port, id }));
        }
    }
    (services, remarks)
}

fn check_service(facts: &Facts, rules: &Rules, port: Port, service: &Service) -> Result<(), Violation> {
    if [&service.id, &service.name].iter().any(|name| name.eq_ignore_ascii_case(CONSUL_SERVICE)) {
        return Err(Violation::ReservedName);
    }
    // The executor attributes a service with such an ID to the unit of the container that it names.
    if service.id != naming::id(facts, rules, port)
        && parts_of(&service.id).is_some_and(|(_, container)| container != facts.name)
    {
        return Err(Violation::ContainerId(service.id.clone()));
    }
    // With `-useIpFromLabel`, the operator has decided to take addresses from labels.
    let is_labelled = labelled_address(facts, rules) == Some(&service.address);
    let registered = Port { number: service.port, ..port };
    if is_labelled || (Endpoints { facts, rules, service }).contain(&service.address, registered) {
        return Ok(());
    }
    Err(Violation::Address { address: service.address.clone(), port: service.port })
}

fn confine_check(facts: &Facts, rules: &Rules, service: &mut Service) -> Result<(), Violation> {
    let Some(mut check) = service.check.take() else { return Ok(()) };
    match check.reach() {
        Reach::Script => return Err(Violation::Script),
        Reach::Network(target) if !(Endpoints { facts, rules, service }).contain_target(target) => {
            let is_labelled = labelled_address(facts, rules) == Some(&service.address);
            return Err(if is_labelled { Violation::LabelledAddress } else { Violation::CheckTarget });
        }
        Reach::Network(_) | Reach::Nothing => check.restrict_redirects(),
    }
    service.check = Some(check);
    Ok(())
}

/// The IDs that no container may take. The keys are in lower case, because Consul's clients may ignore case.
struct ForeignIds<'a> {
    /// For each service that is not ours to replace, whether a registrator has marked it.
    services: BTreeMap<String, bool>,
    /// The service IDs of the checks with each ID.
    checks: BTreeMap<String, Vec<&'a str>>,
}

impl<'a> ForeignIds<'a> {
    fn new(containers: &[Facts], state: &'a RegistryState, ownership: &Ownership) -> Self {
        let listed: BTreeSet<&str> = containers.iter().map(Facts::short_id).collect();
        let mut ids = Self { services: BTreeMap::new(), checks: BTreeMap::new() };
        for (id, held) in &state.registered.services {
            let holder = held.meta.get(META_CONTAINER).map(String::as_str);
            // A container that could not be inspected may still be running.
            let is_unread = ownership.keeps(holder) && holder.is_none_or(|holder| !listed.contains(holder));
            if is_unread || !ownership.has(id, held) {
                ids.services.insert(id.to_lowercase(), held.meta.contains_key(META_OWNER));
            }
        }
        for (id, service) in &state.check_services {
            ids.checks.entry(id.to_lowercase()).or_default().push(service);
        }
        ids
    }

    fn check(&self, id: &str, is_default: bool) -> Result<(), Violation> {
        let id_key = id.to_lowercase();
        // gliderlabs/registrator left unmarked services under the same default IDs.
        let has_service = self.services.get(&id_key).is_some_and(|is_marked| *is_marked || !is_default);
        // The check of the service `db:1` has the same ID as the first check of the service `db`.
        let check_ids = [user_check_id(&id_key), health_check_id(&id_key)];
        let mut owners = check_ids.iter().filter_map(|check| self.checks.get(check)).flatten();
        if has_service || owners.any(|owner| owner.to_lowercase() != id_key) {
            return Err(Violation::ForeignId(id.to_owned()));
        }
        Ok(())
    }
}
