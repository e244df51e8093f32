//! Converts the scheduler's overview to fleetctl's tables.

use corediscover_catalog::schedule::messages::Health;
use corediscover_catalog::schedule::overview::{Overview, UnitView};
use corediscover_catalog::schedule::requirements::HOSTNAME_KEY;
use corediscover_catalog::schedule::rows::{Phase, Presence};

use super::tables::{MachineRow, Place, UnitFileRow, UnitRow};

pub fn place(overview: &Overview, node: &str) -> Place {
    let machine = overview.machines.get(node);
    let (id, ip) = machine.map_or_default(|machine| (machine.machine_id.clone(), machine.address.clone()));
    Place { name: node.to_owned(), id, ip }
}

pub fn is_online(overview: &Overview, node: &str) -> bool {
    overview.machines.get(node).is_some_and(|machine| machine.presence == Presence::Online)
}

/// As in fleet, dead machines are not listed.
pub fn machine_rows(overview: &Overview) -> Vec<MachineRow> {
    let live = overview.machines.iter().filter(|(_, machine)| machine.presence != Presence::Dead);
    live.map(|(node, machine)| {
        // The name that every agent adds to the metadata has its own column.
        let mut metadata = machine.metadata.clone();
        metadata.retain(|key, value| key != HOSTNAME_KEY || value.as_str() != node.as_str());
        MachineRow { place: place(overview, node), hostname: node.clone(), metadata }
    })
    .collect()
}

pub fn unit_rows(overview: &Overview) -> Vec<UnitRow> {
    let mut rows = Vec::new();
    for (name, unit) in &overview.units {
        for (node, copy) in &unit.copies {
            let state = copy.state.clone();
            let presence = overview.machines.get(node).map_or(Presence::Dead, |machine| machine.presence);
            let (active, sub) = match state.health {
                _ if presence != Presence::Online => ("unknown".to_owned(), presence.word().to_owned()),
                Health::Refused if state.active.is_empty() => ("inactive".to_owned(), "refused".to_owned()),
                Health::Refused => (state.active, "refused".to_owned()),
                _ => (state.active, state.sub),
            };
            rows.push(UnitRow {
                unit: name.clone(),
                machine: place(overview, node),
                load: state.load,
                active,
                sub,
                hash: state.hash,
                hostname: node.clone(),
            });
        }
    }
    rows.sort_by_cached_key(|row| (row.unit.clone(), row.machine.id.clone()));
    rows
}

pub fn unit_file_rows(overview: &Overview) -> Vec<UnitFileRow> {
    let row = |(name, unit): (&String, &UnitView)| {
        let copy = unit.current().next().filter(|_| !unit.global);
        UnitFileRow {
            unit: name.clone(),
            hash: unit.hash.clone(),
            dstate: unit.desired.word().to_owned(),
            state: (!unit.global)
                .then(|| copy.map_or(Phase::Inactive, |(_, copy)| copy.state.phase).word().to_owned()),
            target: copy.map(|(node, _)| place(overview, node)),
            global: unit.global,
            description: String::new(),
        }
    };
    overview.units.iter().map(row).collect()
}
