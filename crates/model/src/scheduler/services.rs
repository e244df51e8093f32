//! Finds the registered services that belong to a unit.
//!
//! Docker's daemon starts containers outside the unit's control group, so the unit's text is the only link.

use std::collections::BTreeSet;

use crate::registration::ownership::parts_of;
use crate::registration::unit;
use crate::unit_file::{command_words, resolve_specifiers, unit_options};

/// A service of the local agent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalService {
    pub id: String,
    pub name: String,
    /// The container id or unit name that the registrator has recorded.
    pub source: String,
    /// A description of the first check that does not pass.
    pub failing: Option<String>,
    /// Whether the executor has put the service into maintenance mode.
    pub withdrawn: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceMatcher {
    unit: String,
    containers: BTreeSet<String>,
    ids: BTreeSet<String>,
    /// The service names in the text.
    pub names: BTreeSet<String>,
    /// Whether the unit is ready only once it has a service.
    pub expects_service: bool,
}

impl ServiceMatcher {
    pub fn of(name: &str, text: &str) -> Self {
        let (declared, _) = unit::read(name, &[text]);
        let mut matcher = Self { unit: name.to_owned(), ..Self::default() };
        let commands = unit_options(text).into_iter().filter(|option| option.key.starts_with("ExecStart"));
        let mut words = Vec::new();
        for option in commands {
            // Splitting twice finds the command in `sh -c '…'`.
            let line = command_words(&resolve_specifiers(name, &option.value));
            let line: Vec<String> = line.iter().flat_map(|word| command_words(word)).collect();
            let is_engine = |word: &String| word.ends_with("docker") || word.ends_with("podman");
            let creates = |word: &String| word == "create" || (word == "run" && option.key == "ExecStart");
            words.extend(
                line.into_iter().skip_while(|word| !is_engine(word)).skip_while(|word| !creates(word)),
            );
        }
        let literal = |value: &str| (!value.contains(['$', '%'])).then(|| value.to_owned());
        let apart = words.windows(2).filter(|pair| pair[0] == "--name").map(|pair| pair[1].as_str());
        matcher.containers = apart
            .chain(words.iter().filter_map(|word| word.strip_prefix("--name=")))
            .filter_map(literal)
            .collect();
        let mut is_certain = true;
        for word in words.iter().chain(&declared.environment) {
            let Some((key, value)) = word.split_once("SERVICE_").and_then(|(_, rest)| rest.split_once('='))
            else {
                continue;
            };
            match key.rsplit('_').next() {
                _ if key.contains("CHECK") => {}
                Some("NAME") => matcher.names.extend(literal(value)),
                Some("ID") if literal(value).is_some() => matcher.ids.extend(literal(value)),
                Some("ID" | "IGNORE") => is_certain = false,
                _ => {}
            }
        }
        let publishes =
            words.iter().any(|word| word.starts_with("--publish") || ["-p", "-P"].contains(&word.as_str()));
        let is_identified =
            !matcher.containers.is_empty() || !matcher.ids.is_empty() || !matcher.names.is_empty();
        matcher.expects_service = !declared.exposed.is_empty() || (publishes && is_identified && is_certain);
        matcher
    }

    /// Whether the service certainly belongs to the unit.
    pub fn owns(&self, service: &LocalService) -> bool {
        service.source == self.unit
            || self.ids.contains(&service.id)
            || parts_of(&service.id).is_some_and(|(_, container)| self.containers.contains(container))
    }

    /// Whether the service's checks count for the unit. For a container without a fixed name, all local containers
    /// of its service count.
    pub fn depends_on(&self, service: &LocalService) -> bool {
        let is_unnamed = self.containers.is_empty() && self.ids.is_empty() && !service.source.contains('.');
        self.owns(service) || (is_unnamed && self.names.contains(&service.name))
    }
}
