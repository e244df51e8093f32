//! Chooses machines for several units that are started together.

use corediscover_base::metadata::Metadata;
use corediscover_base::unit_name;
use corediscover_base::unit_name::is_template;
use corediscover_catalog::schedule::requirements::{HOSTNAME_KEY, Requirements};

use super::placement::{Host, objection, place};
use super::survey::Survey;

/// A unit to be placed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnitToPlace {
    pub name: String,
    /// Content of the unit file.
    pub text: String,
    /// The parsed `[X-Fleet]` section.
    pub asks: Requirements,
}

/// A reachable machine that units can be scheduled on.
#[derive(Debug)]
pub struct Candidate<'a> {
    /// Its name in messages.
    pub name: &'a str,
    pub metadata: &'a Metadata,
    pub survey: &'a Survey,
}

impl Candidate<'_> {
    /// The listed metadata, together with the machine's name.
    fn all_metadata(&self) -> Metadata {
        let mut metadata = self.metadata.clone();
        metadata.entry(HOSTNAME_KEY.to_owned()).or_insert_with(|| self.survey.node_name());
        metadata
    }
}

/// Returns the machines for each unit in `wanted`, as indexes into `known`, or the reason why there is none.
/// A unit that is already on a machine stays there. `missing` lists the machines that did not respond and so
/// may already have a unit.
pub fn schedule(
    known: &[Candidate<'_>],
    wanted: &[UnitToPlace],
    missing: &[&str],
) -> Vec<Result<Vec<usize>, String>> {
    let requirements_of = |name: &str, text: &str| Requirements::read(name, text).unwrap_or_default();
    let held: Vec<Vec<(String, Requirements)>> = known
        .iter()
        .map(|machine| {
            let units = machine.survey.units.iter();
            units
                .filter(|unit| !is_template(&unit.name))
                .map(|unit| (unit.name.clone(), requirements_of(&unit.name, &unit.text)))
                .collect()
        })
        .collect();
    let mut schedule =
        Schedule { known, metadata: known.iter().map(Candidate::all_metadata).collect(), held };
    let mut results: Vec<Option<Result<Vec<usize>, String>>> = wanted.iter().map(|_| None).collect();
    // A unit may require one that comes later in the list, so repeat until no more units can be placed.
    loop {
        let mut placed = false;
        for (unit, result) in wanted.iter().zip(&mut results) {
            if result.as_ref().is_none_or(Result::is_err) {
                let found = schedule.find(unit, missing);
                placed |= found.is_ok();
                *result = Some(found);
            }
        }
        if !placed {
            break;
        }
    }
    results.into_iter().flatten().collect()
}

struct Schedule<'a> {
    known: &'a [Candidate<'a>],
    metadata: Vec<Metadata>,
    held: Vec<Vec<(String, Requirements)>>,
}

impl Schedule<'_> {
    fn find(&mut self, unit: &UnitToPlace, missing: &[&str]) -> Result<Vec<usize>, String> {
        if is_template(&unit.name) {
            // A template does not run. Its requirements only apply to its instances.
            return self.choose(&UnitToPlace { asks: Requirements::default(), ..unit.clone() }, missing);
        }
        let chosen = self.choose(unit, missing)?;
        for number in &chosen {
            let held = &mut self.held[*number];
            if !held.iter().any(|(name, _)| *name == unit.name) {
                held.push((unit.name.clone(), unit.asks.clone()));
            }
        }
        Ok(chosen)
    }

    fn choose(&self, unit: &UnitToPlace, missing: &[&str]) -> Result<Vec<usize>, String> {
        let hosts: Vec<Host<'_>> = self
            .known
            .iter()
            .zip(&self.held)
            .zip(&self.metadata)
            .map(|((machine, held), metadata)| Host {
                name: machine.name,
                id: &machine.survey.machine_id,
                metadata,
                units: held.iter().map(|(name, asks)| (name.as_str(), asks)).collect(),
            })
            .collect();
        if unit.asks.global {
            let fits = |(number, host)| objection(&unit.name, &unit.asks, host).is_none().then_some(number);
            let all: Vec<usize> = hosts.iter().enumerate().filter_map(fits).collect();
            return if all.is_empty() {
                Err("no machine matches its requirements".to_owned())
            } else {
                Ok(all)
            };
        }
        let there: Vec<usize> = homes(self.known, &unit.name);
        if !there.is_empty() {
            return Ok(there);
        }
        if !missing.is_empty() {
            return Err(format!(
                "no reachable machine has it, but it may be on {}: repair those machines, or omit them if they \
                 are permanently gone",
                missing.join(", ")
            ));
        }
        place(&unit.name, &unit.asks, &hosts).map(|number| vec![number]).map_err(|error| error.to_string())
    }
}

/// Returns the full name of a unit. As in fleetctl, a name without a type is a service, and only the last
/// component of a path (as in `stop units/*`) is used.
pub fn whole_name(name: &str) -> String {
    let name = name.rsplit('/').next().unwrap_or(name);
    let service = format!("{name}.service");
    let is_short =
        !name.is_empty() && unit_name::fault(name).is_some() && unit_name::fault(&service).is_none();
    if is_short { service } else { name.to_owned() }
}

/// Returns the machines that have the unit, which may be one of corediscover's own.
pub fn holders(known: &[Candidate<'_>], unit: &str) -> Vec<usize> {
    let has = |machine: &Candidate<'_>| machine.survey.all_units().any(|there| there.name == unit);
    (0..).zip(known).filter(|(_, machine)| has(machine)).map(|(number, _)| number).collect()
}

/// Returns the machines that have the unit as a submitted unit, which fleet may change.
pub fn homes(known: &[Candidate<'_>], unit: &str) -> Vec<usize> {
    let has = |machine: &Candidate<'_>| machine.survey.units.iter().any(|there| there.name == unit);
    (0..).zip(known).filter(|(_, machine)| has(machine)).map(|(number, _)| number).collect()
}

/// Returns the machines that have a different version of the unit and do not meet the new version's
/// requirements, each with the reason.
pub fn misfits<'a>(known: &[Candidate<'a>], unit: &UnitToPlace) -> Vec<(&'a str, String)> {
    let has_other = |machine: &&Candidate<'_>| {
        machine.survey.units.iter().any(|there| there.name == unit.name && there.text != unit.text)
    };
    let objection = |machine: &Candidate<'a>| {
        Some((machine.name, unit.asks.objection(&machine.survey.machine_id, &machine.all_metadata())?))
    };
    known.iter().filter(has_other).filter_map(objection).collect()
}

/// Returns the content of a submitted unit, falling back to that of its template.
pub fn text_of(known: &[Candidate<'_>], unit: &str) -> Option<String> {
    let find = |name: &str| {
        known
            .iter()
            .flat_map(|machine| &machine.survey.units)
            .find(|there| there.name == name)
            .map(|there| there.text.clone())
    };
    find(unit).or_else(|| find(&corediscover_base::unit_file::template_of(unit)?))
}

/// Like [`text_of`], but also finds corediscover's own units.
pub fn text_to_read(known: &[Candidate<'_>], unit: &str) -> Option<String> {
    let own = || known.iter().flat_map(|machine| &machine.survey.own).find(|there| there.name == unit);
    text_of(known, unit).or_else(|| own().map(|there| there.text.clone()))
}

#[cfg(test)]
mod tests {
    use corediscover_base::metadata::Metadata;
    use corediscover_catalog::schedule::requirements::Requirements;
    use corediscover_ssh::model::machines::parse_metadata;

    use super::{Candidate, UnitToPlace, misfits, schedule, text_of, whole_name};
    use crate::model::survey::{Desired, Survey, UnitRecord};

    fn survey(id: &str, units: &[(&str, &str)]) -> Survey {
        let unit = |(name, section): &(&str, &str)| UnitRecord {
            name: (*name).to_owned(),
            text: format!("[X-Fleet]\n{section}\n"),
            desired: Desired::Launched,
            load: String::new(),
            active: String::new(),
            sub: String::new(),
        };
        Survey { machine_id: id.to_owned(), units: units.iter().map(unit).collect(), ..Survey::default() }
    }

    fn wanted(name: &str, section: &str) -> UnitToPlace {
        let text = format!("[X-Fleet]\n{section}\n");
        UnitToPlace { name: name.to_owned(), asks: Requirements::read(name, &text).unwrap(), text }
    }

    #[track_caller]
    fn check(surveys: &[Survey], units: &[UnitToPlace], missing: &[&str], want: &str) {
        let web = parse_metadata("role=web").unwrap();
        let none = Metadata::new();
        let known: Vec<Candidate<'_>> = surveys
            .iter()
            .enumerate()
            .map(|(number, survey)| Candidate {
                name: ["a", "b", "c"][number],
                metadata: if number == 0 { &web } else { &none },
                survey,
            })
            .collect();
        let summary: Vec<String> = schedule(&known, units, missing)
            .into_iter()
            .map(|result| match result {
                Ok(numbers) => numbers.iter().map(|number| known[*number].name).collect::<Vec<_>>().join("+"),
                Err(why) => why,
            })
            .collect();
        assert_eq!(summary.join("; "), want);
    }

    #[test]
    fn spreads_new_units_and_leaves_existing_ones_in_place() {
        let three = [survey("1", &[]), survey("2", &[]), survey("3", &[("old.service", "")])];
        let units = [
            wanted("x.service", ""),
            wanted("y.service", ""),
            wanted("z.service", ""),
            wanted("old.service", ""),
        ];
        check(&three, &units, &[], "a; b; a; c");
        check(
            &three,
            &[
                wanted("g.service", "Global=true"),
                wanted("w.service", "Global=true\nMachineMetadata=role=web"),
            ],
            &[],
            "a+b+c; a",
        );
        let apart = [
            wanted("h@1.service", "Conflicts=h@*.service"),
            wanted("h@2.service", "Conflicts=h@*.service"),
            wanted("h@3.service", "Conflicts=h@*.service"),
        ];
        check(&three, &apart, &[], "a; b; c");
    }

    #[test]
    fn a_template_does_not_conflict_with_its_instances() {
        let apart = "Conflicts=h@*.service";
        let two = [survey("1", &[("h@.service", apart)]), survey("2", &[])];
        let units = ["h@1.service", "h@2.service", "h@3.service"].map(|name| wanted(name, apart));
        check(
            &two,
            &units,
            &[],
            "a; b; no machine can run it: a: the unit conflicts with h@1.service; b: the unit conflicts with h@2.service",
        );
        check(&two, &[wanted("g@.service", "Global=true\nMachineMetadata=role=none")], &[], "a");
    }

    #[test]
    fn a_unit_may_depend_on_a_later_one_in_the_list() {
        let three = [survey("1", &[]), survey("2", &[]), survey("3", &[])];
        check(
            &three,
            &[wanted("x.service", "MachineOf=y.service"), wanted("y.service", "MachineID=2")],
            &[],
            "b; b",
        );
        check(
            &three[..1],
            &[wanted("x.service", "MachineOf=y.service")],
            &[],
            "no machine can run it: a: it does not have y.service",
        );
        check(
            &three[1..],
            &[wanted("x.service", "Global=true\nMachineMetadata=role=db")],
            &[],
            "no machine matches its requirements",
        );
    }

    #[test]
    fn does_not_place_unit_that_may_be_on_an_unreachable_machine() {
        let two = [survey("1", &[]), survey("2", &[("old.service", "")])];
        check(
            &two,
            &[wanted("old.service", ""), wanted("x.service", "")],
            &["c"],
            "b; no reachable machine has it, but it may be on c: repair those machines, or omit them if they \
             are permanently gone",
        );
    }

    #[test]
    fn reports_machine_that_does_not_fit_the_replaced_unit() {
        let (survey, metadata) = (survey("1", &[("web.service", "")]), parse_metadata("role=web").unwrap());
        let known = [Candidate { name: "a", metadata: &metadata, survey: &survey }];
        let found = |section: &str| misfits(&known, &wanted("web.service", section));
        assert_eq!(
            found("MachineMetadata=role=db"),
            [("a", "it does not have the metadata role=db".to_owned())]
        );
        assert!(found("MachineMetadata=role=web").is_empty() && found("").is_empty());
    }

    #[test]
    fn unit_name_may_omit_its_type_or_be_a_path() {
        for (name, whole) in [
            ("web", "web.service"),
            ("web.service", "web.service"),
            ("web@1", "web@1.service"),
            ("my.app", "my.app.service"),
            ("data.mount", "data.mount"),
            ("units/web.service", "web.service"),
            ("./web", "web.service"),
            ("we b", "we b"),
            ("", ""),
        ] {
            assert_eq!(whole_name(name), whole);
        }
    }

    #[test]
    fn an_instance_has_the_text_of_its_template() {
        let survey = survey("1", &[("web@.service", "Global=true")]);
        let known = [Candidate { name: "a", metadata: &Metadata::new(), survey: &survey }];
        assert_eq!(text_of(&known, "web@1.service").as_deref(), Some("[X-Fleet]\nGlobal=true\n"));
        assert_eq!(text_of(&known, "web.service"), None);
    }
}
