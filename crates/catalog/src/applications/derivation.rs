//! Derives the definitions of services from the scheduler's units.
//!
//! The launched units alone would not show a service that is scaled to zero, or whose only replica is being replaced.
//! The application's revisions name those services, and the stored versions describe them.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::{Definition, RouteTags};
use crate::schedule::Schedule;
use crate::schedule::application::{Declaration, REPLICAS_MAX, UnitName};
use crate::schedule::rows::Phase;

/// The parts of an application's KV entry that matter here. The crate `apps` defines the whole entry.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Record {
    revisions: Vec<Revision>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Revision {
    outcome: String,
    services: BTreeMap<String, ServiceState>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ServiceState {
    version: String,
    replicas: u32,
}

/// The highest number of the launched replicas, by the text of their units.
type Launched<'a> = BTreeMap<&'a str, u32>;

/// Returns the definitions by application and service. `record` returns the KV entry of an application.
pub fn definitions<'a>(
    schedule: &Schedule,
    record: impl Fn(&str) -> Option<&'a [u8]>,
) -> BTreeMap<String, BTreeMap<String, Definition>> {
    let mut applications: BTreeMap<&str, BTreeMap<&str, Launched<'_>>> = BTreeMap::new();
    for (name, unit) in schedule.units.iter().filter_map(|(name, unit)| Some((UnitName::parse(name)?, unit)))
    {
        let launched = applications.entry(name.application).or_default().entry(name.service).or_default();
        if let Some((_, number)) = name.replica().filter(|_| unit.desired == Phase::Launched) {
            let highest = launched.entry(&unit.signed.text).or_default();
            *highest = number.max(*highest);
        }
    }
    let define = |(application, services): (&str, BTreeMap<&str, Launched<'_>>)| {
        let record: Record =
            record(application).and_then(|bytes| serde_json::from_slice(bytes).ok()).unwrap_or_default();
        let sources = Sources {
            schedule,
            latest: record.revisions.iter().rfind(|revision| revision.outcome != "rolled-back"),
            succeeded: record.revisions.iter().rfind(|revision| revision.outcome == "succeeded"),
        };
        let defined = services.iter().filter_map(|(&service, launched)| {
            let definition = sources.define(&UnitName { application, service, instance: "1" }, launched);
            (definition != Definition::default()).then(|| (service.to_owned(), definition))
        });
        (application.to_owned(), defined.collect())
    };
    applications.into_iter().map(define).collect()
}

struct Sources<'a> {
    schedule: &'a Schedule,
    /// The revision that is in effect, or is being deployed.
    latest: Option<&'a Revision>,
    succeeded: Option<&'a Revision>,
}

impl Sources<'_> {
    fn define(&self, name: &UnitName<'_>, launched: &Launched<'_>) -> Definition {
        let mut definition = Definition::default();
        for (text, highest) in launched {
            definition.add(read(name, text, *highest));
        }
        let running_routes = std::mem::take(&mut definition.routes);
        let latest = self.stored(self.latest, name);
        if launched.is_empty() && latest.is_none() {
            return definition;
        }
        definition.add(latest.unwrap_or_default());
        // A new route must not take requests from a shorter one before it has a replica, and a route that no replica
        // has any more must not stay open.
        definition.routes = match self.stored(self.succeeded, name) {
            Some(stored) if launched.is_empty() => stored.routes,
            Some(stored) => established(running_routes, &stored.routes),
            None if self.succeeded.is_none() => running_routes,
            None => RouteTags::new(),
        };
        definition
    }

    fn stored(&self, revision: Option<&Revision>, name: &UnitName<'_>) -> Option<Definition> {
        let ServiceState { version, replicas } = revision?.services.get(name.service)?;
        let unit = self.schedule.units.get(&UnitName { instance: version, ..*name }.unit())?;
        Some(read(name, &unit.signed.text, *replicas))
    }
}

fn read(name: &UnitName<'_>, text: &str, replicas: u32) -> Definition {
    let declared = Declaration::read(&name.unit(), text).unwrap_or_default();
    let pairs = |key| declared.all(key).filter_map(|value| value.split_once(' '));
    let mut definition = Definition::default();
    if declared.get(Declaration::STABLE).is_some() {
        definition.stable_count = replicas.min(REPLICAS_MAX);
    }
    for (network, name) in pairs(Declaration::NAME) {
        definition.names.entry(network.to_owned()).or_default().insert(name.to_ascii_lowercase());
    }
    for (port, tag) in pairs(Declaration::TAG).filter_map(|(port, tag)| Some((port.parse().ok()?, tag))) {
        definition.routes.entry(port).or_default().insert(tag.to_owned());
    }
    definition
}

/// The running routes that were also deployed successfully, perhaps with other options or another port.
fn established(mut running: RouteTags, succeeded: &RouteTags) -> RouteTags {
    let known: BTreeSet<&str> = succeeded.values().flatten().map(|tag| without_options(tag)).collect();
    running.retain(|_, tags| {
        tags.retain(|tag| known.contains(without_options(tag)));
        !tags.is_empty()
    });
    running
}

fn without_options(tag: &str) -> &str {
    tag.split_once(' ').map_or(tag, |(route, _)| route)
}

impl Definition {
    fn add(&mut self, other: Self) {
        self.stable_count = self.stable_count.max(other.stable_count);
        for (network, names) in other.names {
            self.names.entry(network).or_default().extend(names);
        }
        for (port, tags) in other.routes {
            self.routes.entry(port).or_default().extend(tags);
        }
    }
}
