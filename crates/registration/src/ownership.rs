//! Decides which registered services belong to this registrator and may be removed when their container is
//! gone.
//!
//! An agent has one registrator per hostname. The engine ID alone does not identify the owner of a service:
//! it changes on an upgrade from Docker 20.10 or when the data directory moves, and Podman returns a new one
//! on each call.

use std::collections::BTreeSet;

use corediscover_base::container::parts_of;
use corediscover_base::unit_file::template_of;

use crate::registered::RegisteredService;
use crate::service::{META_HOSTNAME, META_OWNER, OWNER_UNKNOWN};

/// The data for deciding whether this registrator owns a service and may remove it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ownership {
    /// The owner recorded in the metadata of our services: the engine ID, followed by `/HOSTNAME` if the
    /// hostname was configured.
    pub owner: String,
    /// First part of the service ids on this machine.
    pub hostname: String,
    /// This machine's address.
    pub machine_address: Option<String>,
    /// The owners of other running registrators that share our hostname.
    pub others: BTreeSet<String>,
    /// `-cleanup`: also remove services that gliderlabs/registrator left behind. Those have no owner
    /// metadata, so they are recognised by the format of their IDs.
    pub cleanup: bool,
    /// Short IDs of stopped or unreadable containers, and names of unreadable units, whose services must stay
    /// registered. The name of a template unit covers all its instances.
    pub kept_containers: BTreeSet<String>,
    /// Whether the container engine is unreachable, so that only units are known. The services of all
    /// containers must then stay registered.
    pub only_units: bool,
    /// Names of the running containers. `-cleanup` never removes their services.
    pub running_names: BTreeSet<String>,
}

impl Ownership {
    /// Whether this machine's registrator registered the service, under the current engine ID or an earlier
    /// one.
    pub fn has(&self, id: &str, held: &RegisteredService) -> bool {
        let Some(owner) = held.meta.get(META_OWNER) else { return false };
        if *owner == self.owner {
            return true;
        }
        if self.others.contains(owner) {
            return false;
        }
        // Only this machine's registrator registers services with this machine's address.
        let is_at_our_address = self.machine_address.as_ref() == Some(&held.address);
        if owner == OWNER_UNKNOWN {
            // The registry is shared by all machines, and other programs may write there too.
            return is_at_our_address && parts_of(id).is_some_and(|(hostname, _)| hostname == self.hostname);
        }
        match hostname_of(id, owner, held) {
            Some(hostname) => hostname == self.hostname,
            None => is_at_our_address,
        }
    }

    /// Whether the services of this container or unit must stay registered. `container` is `None` if the
    /// registry does not record it.
    pub(crate) fn keeps(&self, container: Option<&str>) -> bool {
        let Some(container) = container else { return self.only_units };
        let has = |name: &str| self.kept_containers.contains(name);
        let is_unit = container.ends_with(".service");
        (self.only_units && !is_unit)
            || has(container)
            || template_of(container).is_some_and(|template| has(&template))
    }
}

/// Returns the hostname of the registrator that registered the service. For releases that do not write
/// [`META_HOSTNAME`], it is taken from the owner (if the hostname was configured) or from the service ID
/// (unless `SERVICE_ID` replaced it).
fn hostname_of<'a>(id: &'a str, owner: &'a str, held: &'a RegisteredService) -> Option<&'a str> {
    let stored = held.meta.get(META_HOSTNAME).map(String::as_str);
    let configured = || owner.split_once('/').map(|(_, hostname)| hostname);
    stored.or_else(configured).or_else(|| Some(parts_of(id)?.0))
}

#[cfg(test)]
mod tests {
    use super::Ownership;
    use crate::registered::RegisteredService;
    use crate::service::{META_HOSTNAME, META_OWNER, OWNER_UNKNOWN};

    #[test]
    fn ownership_survives_an_engine_id_change_but_excludes_other_machines() {
        let default = Ownership {
            owner: "NEW".to_owned(),
            hostname: "vm".to_owned(),
            machine_address: Some("10.0.0.1".to_owned()),
            others: ["PODMAN".to_owned()].into(),
            ..Ownership::default()
        };
        let named =
            Ownership { owner: "NEW/blue".to_owned(), hostname: "blue".to_owned(), ..default.clone() };
        // Columns: ID, owner, stored hostname, address, and whether the service is ours without and with
        // `-hostname blue`.
        for (id, owner, hostname, address, ours) in [
            ("vm:web:80", "NEW", "vm", "10.0.0.1", (true, false)),
            ("vm:web:80", "OLD", "vm", "172.17.0.2", (true, false)),
            ("vm:web:80", "OLD", "", "172.17.0.2", (true, false)),
            ("vm:dns:53:udp", "OLD", "", "172.17.0.2", (true, false)),
            ("mine", "OLD", "vm", "172.17.0.2", (true, false)),
            ("vm:web:80", "PODMAN", "vm", "10.0.0.1", (false, false)),
            ("other:web:80", "OLD", "", "10.0.0.2", (false, false)),
            ("mine", "OLD", "other", "10.0.0.1", (false, false)),
            ("mine", "OLD", "", "10.0.0.2", (false, false)),
            ("mine", "OLD", "", "10.0.0.1", (true, true)),
            ("blue:web:80", "OLD/blue", "", "10.0.0.1", (false, true)),
            ("mine", "OLD/blue", "", "10.0.0.1", (false, true)),
            ("vm:web:80", "", "", "10.0.0.1", (false, false)),
        ] {
            let given = |(key, value): (&str, &str)| {
                Some((key.to_owned(), value.to_owned())).filter(|(_, value)| !value.is_empty())
            };
            let meta = [(META_OWNER, owner), (META_HOSTNAME, hostname)].into_iter().filter_map(given);
            let held = RegisteredService {
                address: address.to_owned(),
                meta: meta.collect(),
                ..RegisteredService::default()
            };
            assert_eq!((default.has(id, &held), named.has(id, &held)), ours, "{id} of {owner} on {hostname}");
        }
    }

    #[test]
    fn without_an_owner_both_the_id_and_the_address_must_be_ours() {
        let ownership = Ownership {
            owner: "ME".to_owned(),
            hostname: "vm".to_owned(),
            machine_address: Some("10.0.0.1".to_owned()),
            ..Ownership::default()
        };
        for (id, address, ours) in [
            ("vm:web:80", "10.0.0.1", true),
            ("vm:web:80", "10.0.0.2", false),
            ("other:web:80", "10.0.0.1", false),
            ("by-hand", "10.0.0.1", false),
        ] {
            let held = RegisteredService {
                address: address.to_owned(),
                meta: [(META_OWNER.to_owned(), OWNER_UNKNOWN.to_owned())].into(),
                ..RegisteredService::default()
            };
            assert_eq!(ownership.has(id, &held), ours, "{id} at {address}");
        }
    }
}
