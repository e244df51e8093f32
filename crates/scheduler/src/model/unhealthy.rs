//! Chooses the hung replicas that may restart now.
//!
//! A failing database makes all replicas of a service unhealthy together, so only the leader can restart them one at a
//! time. It grants a restart by giving the copy a new token.

use std::collections::BTreeMap;

use corediscover_catalog::schedule::Schedule;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::detail::{
    self, CHECK_PENDING, NOT_STARTED, RESTART_DUE, STARTING, STOPPING,
};
use corediscover_catalog::schedule::rows::{Presence, Role};

pub(super) struct HungCopy<'a> {
    pub(super) unit: &'a str,
    pub(super) node: &'a str,
    token: u64,
}

/// At most one copy of each service, and none while another copy of that service is starting.
pub(super) fn copies_to_restart(table: &Schedule) -> Vec<HungCopy<'_>> {
    let mut hung: BTreeMap<(&str, &str), Vec<HungCopy<'_>>> = BTreeMap::new();
    let mut starting = Vec::new();
    for (unit, placement) in &table.placements {
        let Some(name) = UnitName::parse(unit).filter(|name| name.replica().is_some()) else { continue };
        let service = (name.application, name.service);
        for (node, slot) in placement.slots.iter().filter(|(_, slot)| slot.role == Role::Current) {
            let Some(machine) =
                table.machines.get(node).filter(|machine| machine.presence == Presence::Online)
            else {
                continue;
            };
            match machine.state_of(unit, slot).map(|state| detail::cause(&state.detail)) {
                Some(RESTART_DUE) => {
                    hung.entry(service).or_default().push(HungCopy { unit, node, token: slot.token });
                }
                None | Some(STOPPING | NOT_STARTED | STARTING | CHECK_PENDING) => starting.push(service),
                Some(_) => {}
            }
        }
    }
    for service in &starting {
        hung.remove(service);
    }
    // The oldest token belongs to the copy whose last restart was longest ago.
    hung.into_values().filter_map(|copies| copies.into_iter().min_by_key(|copy| copy.token)).collect()
}
