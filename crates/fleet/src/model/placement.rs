//! Chooses the machine for a unit: the one with the fewest units among those that meet its requirements. Ties
//! go to the lowest machine-id, so that all users get the same result.

use corediscover_base::metadata::Metadata;
use corediscover_catalog::schedule::requirements::Requirements;

/// A candidate machine for a unit.
#[derive(Debug)]
pub struct Host<'a> {
    /// Its name in messages.
    pub name: &'a str,
    pub id: &'a str,
    pub metadata: &'a Metadata,
    /// Its units, with their requirements.
    pub units: Vec<(&'a str, &'a Requirements)>,
}

/// No machine can run the unit. Contains the reason for each machine.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("no machine can run it: {}", .0.join("; "))]
pub struct NoPlace(pub Vec<String>);

/// Chooses one of `hosts` for a unit that runs on a single machine.
///
/// # Errors
/// When no machine matches, with the reason for each.
pub fn place(unit: &str, requirements: &Requirements, hosts: &[Host<'_>]) -> Result<usize, NoPlace> {
    let mut best: Option<(usize, &Host<'_>)> = None;
    let mut reasons = Vec::new();
    for (number, host) in hosts.iter().enumerate() {
        if let Some(reason) = objection(unit, requirements, host) {
            reasons.push(format!("{}: {reason}", host.name));
            continue;
        }
        let load =
            |host: &Host<'_>| host.units.iter().filter(|(_, requirements)| !requirements.global).count();
        if best.is_none_or(|(_, other)| (load(host), host.id) < (load(other), other.id)) {
            best = Some((number, host));
        }
    }
    best.map(|(number, _)| number).ok_or(NoPlace(reasons))
}

/// Returns the reason why `host` cannot run the unit, or `None` if it can.
pub fn objection(unit: &str, requirements: &Requirements, host: &Host<'_>) -> Option<String> {
    if let Some(reason) = requirements.objection(host.id, host.metadata) {
        return Some(reason);
    }
    let others = || host.units.iter().filter(|(name, _)| *name != unit);
    if let Some(peer) = requirements.machine_of.iter().find(|peer| !others().any(|(name, _)| name == peer)) {
        return Some(format!("it does not have {peer}"));
    }
    others()
        .find(|(name, theirs)| requirements.conflicts_with(name) || theirs.conflicts_with(unit))
        .map(|(name, _)| format!("the unit conflicts with {name}"))
}

#[cfg(test)]
mod tests {
    use corediscover_base::metadata::Metadata;
    use corediscover_catalog::schedule::requirements::Requirements;
    use corediscover_ssh::model::machines::parse_metadata;

    use super::{Host, place};

    type Unit = (&'static str, Requirements);

    struct World {
        hosts: Vec<(&'static str, &'static str, Metadata, Vec<Unit>)>,
    }

    fn requirements(name: &str, section: &str) -> Requirements {
        Requirements::read(name, &format!("[X-Fleet]\n{section}")).unwrap()
    }

    impl World {
        /// Adds a machine. `units` has names and their `[X-Fleet]` sections.
        fn with(
            mut self,
            name: &'static str,
            id: &'static str,
            metadata: &str,
            units: &[(&'static str, &str)],
        ) -> Self {
            let metadata =
                if metadata.is_empty() { Metadata::new() } else { parse_metadata(metadata).unwrap() };
            let units = units.iter().map(|(unit, section)| (*unit, requirements(unit, section))).collect();
            self.hosts.push((name, id, metadata, units));
            self
        }

        fn place(&self, unit: &str, section: &str) -> Result<&str, String> {
            let hosts: Vec<Host<'_>> = self
                .hosts
                .iter()
                .map(|(name, id, metadata, units)| Host {
                    name,
                    id,
                    metadata,
                    units: units.iter().map(|(name, requirements)| (*name, requirements)).collect(),
                })
                .collect();
            place(unit, &requirements(unit, section), &hosts)
                .map(|number| self.hosts[number].0)
                .map_err(|error| error.to_string())
        }
    }

    fn three() -> World {
        World { hosts: Vec::new() }
            .with("a", "3333", "role=web", &[("x.service", ""), ("g.service", "Global=true")])
            .with("b", "1111", "role=db,disk=ssd", &[("y.service", "Conflicts=lonely*")])
            .with("c", "2222", "role=web", &[("z.service", ""), ("z2.service", "")])
    }

    #[test]
    fn picks_machine_with_fewest_units_then_lowest_id() {
        assert_eq!(three().place("n.service", ""), Ok("b"));
        assert_eq!(three().place("n.service", "MachineMetadata=role=web"), Ok("a"));
        let equal = World { hosts: Vec::new() }.with("a", "2", "", &[]).with("b", "1", "", &[]);
        assert_eq!(equal.place("n.service", ""), Ok("b"));
    }

    #[test]
    fn respects_requirements_and_gives_a_reason_per_machine() {
        assert_eq!(three().place("n.service", "MachineOf=z.service"), Ok("c"));
        assert_eq!(three().place("n.service", "Conflicts=[xy].service"), Ok("c"));
        assert_eq!(three().place("lonely.service", ""), Ok("a"));
        assert_eq!(three().place("n.service", "MachineID=22"), Ok("c"));
        assert_eq!(
            three().place("n.service", "MachineMetadata=role=web\nConflicts=[xz].service"),
            Err("no machine can run it: a: the unit conflicts with x.service; b: it does not have the metadata role=web; \
                 c: the unit conflicts with z.service"
                .to_owned())
        );
        assert_eq!(
            three().place("n.service", "MachineOf=none.service\nMachineMetadata=role=db"),
            Err("no machine can run it: a: it does not have the metadata role=db; b: it does not have none.service; \
                 c: it does not have the metadata role=db"
                .to_owned())
        );
    }
}
