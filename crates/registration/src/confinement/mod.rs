//! Restricts what a container's labels and variables can make the agent of a secured cluster do.
//!
//! An image can set labels, variables and exposed ports, so these are not trusted. A container's name, networks
//! and published ports come from whoever may use Docker, and systemd units come from root.
//!
//! A service passes two stages. First, `restrictions` and `foreign_ids` refuse it if it would affect anything but its own
//! container. Then `precedence` decides between the remaining services that have the same ID.

mod endpoints;
mod foreign_ids;
mod precedence;
mod restrictions;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use corediscover_base::container::facts::{Facts, Port};
use corediscover_catalog::acl::SecurityMode;

use self::foreign_ids::ForeignIds;
use self::precedence::{Assignment, Candidate, IdSource, Precedence};
use crate::violation::Violation;
use crate::{DesiredService, Ownership, Registered, Remark, Rules, Service, application, naming};

/// The restrictions that `-trust` lifts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Trust {
    /// Checks may connect to any address, follow any redirect, and run scripts.
    pub checks: bool,
    /// Services may have any ID, name and address.
    pub services: bool,
}

/// The content and the security mode of a registry.
#[derive(Debug, Clone, Default)]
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
    let admission = Admission { rules, trust, foreign_ids: ForeignIds::new(containers, state, ownership) };
    let mut candidates = Vec::new();
    let mut remarks = BTreeSet::new();
    for facts in containers {
        let (services, mut own_remarks) = naming::read_with_ports(facts, rules);
        for (port, desired) in services {
            match admission.admit(facts, port, desired) {
                Ok(candidate) => candidates.push(candidate),
                Err(violation) => own_remarks.push(Remark::Confined { port, violation }),
            }
        }
        remarks.extend(own_remarks.into_iter().map(|remark| (facts.short_id().to_owned(), remark)));
    }

    let precedence =
        if trust.services { Precedence::Newest } else { Precedence::StrongestClaim(&state.registered) };
    let Assignment { services, displaced } = precedence.assign_ids(candidates);
    for Candidate { port, desired, .. } in displaced {
        remarks.insert((desired.container, Remark::SameId { port, id: desired.service.id }));
    }
    (services, remarks)
}

/// Decides which restrictions apply to a service, and enforces them.
struct Admission<'a> {
    rules: &'a Rules,
    trust: Trust,
    foreign_ids: ForeignIds<'a>,
}

impl Admission<'_> {
    fn admit(&self, facts: &Facts, port: Port, mut desired: DesiredService) -> Result<Candidate, Violation> {
        let service = &mut desired.service;
        if is_defined_by_operator(facts, service) {
            return Ok(Candidate { id_source: IdSource::Operator, port, desired });
        }
        let has_default_id = service.id == naming::id(facts, self.rules, port);
        let id_source = if has_default_id { IdSource::Operator } else { IdSource::Image };
        if !self.trust.services {
            restrictions::check_service(facts, self.rules, port, service)?;
            self.foreign_ids.check(&service.id, id_source)?;
        }
        if !self.trust.checks {
            restrictions::confine_check(facts, self.rules, service)?;
        }
        Ok(Candidate { id_source, port, desired })
    }
}

/// No image has any influence on the services of a systemd unit or of an application.
fn is_defined_by_operator(facts: &Facts, service: &Service) -> bool {
    facts.id.ends_with(".service") || application::is_marked(&service.tags)
}
