//! Finds the registered services that belong to a unit.
//!
//! Docker's daemon starts containers outside the unit's control group, so the unit's text is the only link.

use std::collections::BTreeSet;

use corediscover_base::container::{parts_of, unit};
use corediscover_base::unit_file::{UnitOption, command_words, resolve_specifiers, unit_options};

use super::application::{Declaration, UnitName};

/// The characters that systemd allows before the program of a command.
pub const COMMAND_PREFIXES: [char; 5] = ['-', '@', ':', '+', '!'];

/// A container that a unit runs.
pub struct Container {
    /// `docker` or `podman`, with its path if the unit gives one.
    pub engine: String,
    /// `None` if the container has no name, or the name depends on a variable.
    pub name: Option<String>,
    arguments: Vec<String>,
}

/// Finds `docker run` in the unit's main command, and `docker create` in any of its start commands.
pub fn containers(unit: &str, text: &str) -> Vec<Container> {
    if let Some(name) = application_unit(unit, text) {
        return vec![Container {
            engine: "docker".to_owned(),
            name: Some(name.container()),
            arguments: Vec::new(),
        }];
    }
    let is_plain =
        |word: &str| word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/_.-".contains(&byte));
    let container = |option: UnitOption| {
        // Splitting twice finds the command in `sh -c '…'`.
        let line = command_words(&resolve_specifiers(unit, &option.value));
        let mut words = line.iter().flat_map(|word| command_words(word));
        let engine = words
            .by_ref()
            .map(|word| word.trim_start_matches(COMMAND_PREFIXES).to_owned())
            .find(|word| is_plain(word) && matches!(word.rsplit('/').next(), Some("docker" | "podman")))?;
        let verb =
            words.find(|word| ["run", "create", "network", "volume", "exec"].contains(&word.as_str()))?;
        let arguments: Vec<String> = words.collect();
        // A second `--name` belongs to the program in the container.
        let name =
            arguments.iter().flat_map(|word| word.splitn(2, '=')).skip_while(|word| *word != "--name").nth(1);
        let name = name.filter(|name| is_plain(name)).map(str::to_owned);
        (verb == "create" || (verb == "run" && option.key == "ExecStart")).then_some(Container {
            engine,
            name,
            arguments,
        })
    };
    unit_options(text)
        .into_iter()
        .filter(|option| option.key.starts_with("ExecStart"))
        .filter_map(container)
        .collect()
}

fn application_unit<'a>(unit: &'a str, text: &str) -> Option<UnitName<'a>> {
    UnitName::parse(unit).filter(|_| Declaration::read(unit, text).is_some())
}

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
        let mut words = Vec::new();
        for container in containers(name, text) {
            matcher.containers.extend(container.name);
            words.extend(container.arguments);
        }
        let literal = |value: &str| (!value.contains(['$', '%'])).then(|| value.to_owned());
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
        let is_replica =
            application_unit(name, text).is_some_and(|name| name.replica().is_some() && !name.is_scheduled());
        matcher.expects_service =
            is_replica || !declared.exposed.is_empty() || (publishes && is_identified && is_certain);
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
