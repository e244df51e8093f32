//! Explains what to do if a unit lacks another unit: the service of a timer or socket, or a peer in `MachineOf=`.

use corediscover_base::unit_file::{resolve_specifiers, unit_options};
use corediscover_base::unit_name::is_template;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::requirements::Requirements;
use corediscover_catalog::schedule::rows::Phase;
use corediscover_catalog::schedule::validation::is_yes;

/// The unit that a timer, path or socket starts. For a socket with `Accept=yes`, it is a template.
pub fn triggered_unit(name: &str, text: &str) -> Option<String> {
    let (stem, kind) = name.rsplit_once('.')?;
    let options = unit_options(text);
    let last =
        |key: &str| options.iter().rfind(|option| option.key == key).map(|option| option.value.clone());
    let named = match kind {
        "socket" if last("Accept").is_some_and(|value| is_yes(&value)) => Some("%p@.service".to_owned()),
        "socket" => last("Service"),
        "timer" | "path" => last("Unit"),
        _ => return None,
    };
    Some(named.map_or_else(|| format!("{stem}.service"), |value| resolve_specifiers(name, &value)))
}

/// The advice for a unit whose companion is missing or can be on another machine.
pub fn advice(overview: &Overview, name: &str, text: &str) -> Option<String> {
    let rules = Requirements::read(name, text).ok()?;
    let loaded = |other: &str| overview.units.get(other).filter(|unit| unit.desired > Phase::Inactive);
    let load = |other: &str| {
        let socket = if is_template(other) { format!("{name} ") } else { String::new() };
        format!("run `corediscover fleet load {socket}{other}`, and then `corediscover fleet start {name}`")
    };
    if let Some(peer) = rules.machine_of.iter().find(|peer| loaded(peer).is_none()) {
        return Some(format!("{name} follows {peer}, which is not loaded; {}", load(peer)));
    }
    let service = triggered_unit(name, text)?;
    let rule = if rules.global {
        format!("add Global=true to [X-Fleet] in {service}")
    } else {
        format!("add MachineOf={service} to [X-Fleet] in {name}")
    };
    let Some(theirs) = loaded(&service) else {
        return Some(format!(
            "{name} starts {service}, which the scheduler has not loaded; unless the machine has its own, {}. To keep \
             both units together, {rule}, and use --replace",
            load(&service)
        ));
    };
    let (node, _) =
        overview.units.get(name)?.current().find(|(node, _)| !theirs.copies.contains_key(*node))?;
    Some(format!(
        "{name} starts {service}, which is not on {node}; {rule}, and submit that file with `start --replace` or `load --replace`"
    ))
}

#[cfg(test)]
mod tests {
    use super::{Overview, advice};

    #[test]
    fn advice_names_the_command_that_loads_the_missing_unit() {
        for (name, text, wanted) in [
            ("backup.timer", "[Timer]\nOnCalendar=daily", "load backup.service`"),
            ("backup@a.timer", "[Timer]\nUnit=dump@%i.service", "load dump@a.service`"),
            ("echo.socket", "[Socket]\nAccept=yes", "load echo.socket echo@.service`"),
            ("side.service", "[X-Fleet]\nMachineOf=db.service", "load db.service`"),
        ] {
            let found = advice(&Overview::default(), name, text).unwrap();
            assert!(found.contains(wanted), "{found}");
        }
        assert_eq!(advice(&Overview::default(), "web.service", "[Service]\nExecStart=/bin/web"), None);
    }
}
