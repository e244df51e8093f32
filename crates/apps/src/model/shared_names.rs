//! Tells the operator about the networks and names that an application has in common with others.

use std::collections::BTreeSet;

use super::snapshot::Snapshot;
use super::target::Target;
use super::unit::Description;

/// The names of a service in one network. Release 0.4 has not declared them.
fn names(service: &str, description: &Description, network: &str) -> BTreeSet<String> {
    let declared = description.names.get(network).into_iter().flatten().map(String::as_str);
    declared.chain([service]).map(str::to_ascii_lowercase).collect()
}

pub fn notes(target: &Target, snapshot: &Snapshot) -> BTreeSet<String> {
    let (application, networks) = (&target.application, target.networks());
    let mut own = BTreeSet::new();
    for (name, service) in &target.services {
        own.extend(
            service
                .description
                .networks
                .keys()
                .flat_map(|network| names(name, &service.description, network)),
        );
    }
    let mut notes = BTreeSet::new();
    for (unit, theirs) in
        snapshot.all_units().filter(|(unit, _)| unit.application != application && unit.replica().is_some())
    {
        let other = unit.application;
        for network in theirs.networks.keys().filter(|network| networks.contains(network.as_str())) {
            notes.insert(format!("note: {application} shares the network {network} with {other}, so their containers there can reach each other"));
            notes.extend(names(unit.service, theirs, network).intersection(&own).map(|name| {
                format!(
                    "warning: {other} also has the name {name}, in the network {network}. A container reaches the {name} of its own \
                     application if they have a network in common. To avoid any doubt, rename one of them"
                )
            }));
        }
    }
    notes
}
