//! Confines a service and its check to the container that defines them.

use corediscover_base::container::facts::{Facts, Port};
use corediscover_base::container::parts_of;
use corediscover_catalog::state::CONSUL_SERVICE;

use super::endpoints::Endpoints;
use crate::address::labelled_address;
use crate::checks::Reach;
use crate::violation::Violation;
use crate::{Rules, Service, naming};

/// Refuses a service with the name of the servers, or with the ID or address of anything but its container.
pub(super) fn check_service(
    facts: &Facts,
    rules: &Rules,
    port: Port,
    service: &Service,
) -> Result<(), Violation> {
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

/// Refuses a check that would run on the host or connect to anything but the container, and restricts the redirects of
/// any other check.
pub(super) fn confine_check(facts: &Facts, rules: &Rules, service: &mut Service) -> Result<(), Violation> {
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
