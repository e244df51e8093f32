//! Formats the scheduler's units for `status`, `fleet status` and `explain`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use corediscover_base::count::counted;
use corediscover_base::table::{indented, lay_out, visible};
use corediscover_catalog::schedule::application::Tally;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::detail::expanded;
use corediscover_catalog::schedule::messages::Health;
use corediscover_catalog::schedule::overview::{Overview, UnitView};
use corediscover_catalog::schedule::rows::{Drain, Move, Phase, Presence, Role};

/// The node and the state of each copy, or one entry without a node.
fn copies(overview: &Overview, name: &str, unit: &UnitView) -> Vec<(String, String)> {
    if unit.copies.is_empty() {
        let state = if unit.desired == Phase::Inactive { "inactive" } else { "not placed" };
        return vec![("-".to_owned(), state.to_owned())];
    }
    let each = unit.copies.iter().map(|(node, copy)| {
        let is_online =
            overview.machines.get(node).is_some_and(|machine| machine.presence == Presence::Online);
        let state = match (copy.role, copy.state.health) {
            _ if !is_online => "unknown",
            (Role::Released, _) => "stopping",
            (Role::Outgoing, _) => "moving away",
            (_, Health::Refused) => "refused",
            _ if copy.state.has_finished()
                || (copy.state.has_completed() && UnitName::parse(name).is_some()) =>
            {
                "finished"
            }
            _ if copy.state.waits_for_data() => "waits for its data",
            _ if copy.state.is_unhealthy() => "unhealthy",
            (_, Health::Failed) => "failed",
            (_, Health::Pending) => "not ready",
            (_, Health::Ready) if copy.held => "old version",
            (_, Health::Ready) if !copy.up_to_date => "changing",
            (_, Health::Ready) if unit.desired == Phase::Loaded => "loaded",
            (_, Health::Ready) => "ready",
        };
        (node.clone(), state.to_owned())
    });
    each.collect()
}

fn dated(entry: &Move) -> String {
    let time = i64::try_from(entry.time)
        .ok()
        .and_then(|time| jiff::Timestamp::from_second(time).ok())
        .unwrap_or_default();
    format!("{time} {entry}")
}

/// The line that announces the scheduler's problems above the tables; empty if there are none.
pub fn headline(overview: &Overview) -> String {
    if overview.alarms.is_empty() {
        return String::new();
    }
    format!("The scheduler reports {}; see the warnings below\n", counted(overview.alarms.len(), "problem"))
}

/// The table of applications; empty if there are none.
fn applications(overview: &Overview) -> String {
    let mut rows = vec![["Application", "Service", "Ready"].map(str::to_owned)];
    let mut states: BTreeMap<(&str, &str), String> = BTreeMap::new();
    for (application, services) in overview.applications() {
        for (service, Tally { ready, total }) in services {
            let tally = if total == 0 { "scheduled job".to_owned() } else { format!("{ready} of {total}") };
            states.insert((application, service), tally);
        }
    }
    // A stopped service has no alarm, so only this row shows that it was forgotten.
    let loaded = overview.units.iter().filter(|(_, unit)| unit.desired == Phase::Loaded);
    let replicas =
        loaded.filter_map(|(name, _)| UnitName::parse(name)).filter(|name| name.replica().is_some());
    for key in replicas.map(|name| (name.application, name.service)).collect::<BTreeSet<_>>() {
        states
            .entry(key)
            .and_modify(|state| state.push_str(", and others are stopped"))
            .or_insert_with(|| "stopped".to_owned());
    }
    rows.extend(
        states
            .into_iter()
            .map(|((application, service), state)| [application.to_owned(), service.to_owned(), state]),
    );
    if rows.len() == 1 { String::new() } else { format!("\n{}", lay_out(&rows)) }
}

/// The tables of applications and units, and the machines that receive no units.
pub fn table(overview: &Overview) -> Result<String, std::fmt::Error> {
    let mut rows = vec![["Unit", "Machine", "State", "Last move"].map(str::to_owned)];
    for (name, unit) in overview.units.iter().filter(|(_, unit)| unit.desired > Phase::Inactive) {
        let moved = unit.moves.last().map_or_else(|| "-".to_owned(), dated);
        rows.extend(
            copies(overview, name, unit)
                .into_iter()
                .map(|(node, state)| [name.clone(), node, state, moved.clone()]),
        );
    }
    let mut text = if rows.len() == 1 {
        "\nThe scheduler runs no units\n".to_owned()
    } else {
        format!("{}\n{}", applications(overview), lay_out(&rows))
    };
    for (node, machine) in &overview.machines {
        let presence = (machine.presence != Presence::Online).then(|| machine.presence.word());
        let states: Vec<&str> =
            presence.into_iter().chain((machine.drain != Drain::Off).then_some("drained")).collect();
        if !states.is_empty() {
            writeln!(text, "{} receives no units: {}", visible(node), states.join(", "))?;
        }
    }
    Ok(text)
}

/// Everything that is known about one unit.
pub fn details(overview: &Overview, name: &str, unit: &UnitView) -> String {
    let mut lines = vec![format!("Unit {name} (desired state: {})", unit.desired.word())];
    lines.extend(overview.pins.get(name).map(|pin| format!("  pinned to {}", pin.node)));
    for ((node, state), copy) in copies(overview, name, unit).into_iter().zip(unit.copies.values()) {
        let detail = if copy.state.detail.is_empty() {
            String::new()
        } else {
            format!(": {}", expanded(&copy.state.detail))
        };
        lines.push(format!("  {state} on {node}{detail}"));
    }
    lines.extend(
        unit.excluded.iter().flatten().map(|(node, reason)| format!("  cannot run on {node}: {reason}")),
    );
    lines.extend(unit.moves.iter().map(|entry| format!("  {}", dated(entry))));
    lines.iter().map(|line| indented(line) + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::{Overview, Phase, UnitView, table};

    #[test]
    fn stopped_replicas_are_listed_with_their_application() {
        let units = [
            ("db@1", Phase::Loaded),
            ("old@v1", Phase::Inactive),
            ("web@v1-1", Phase::Launched),
            ("web@v1-2", Phase::Loaded),
        ];
        let units = units.map(|(name, desired)| {
            (format!("app.shop.{name}.service"), UnitView { desired, ..UnitView::default() })
        });
        let text = table(&Overview { units: units.into(), ..Overview::default() }).unwrap();
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(
            words.contains("Ready shop db stopped shop web 0 of 1, and others are stopped Unit"),
            "{text}"
        );
    }
}
