//! Derives an application's state from its units. Its record may have been deleted, or restored from a snapshot.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_catalog::schedule::application::UnitName;
use corediscover_scheduler::model::progress::{Progress, progress};

use super::record::{Outcome, Record, Revision, ServiceState};
use super::restart::STAND_IN;
use super::snapshot::Snapshot;
use super::target::{Service, Target};

/// The action of a revision that no command has made.
const FOUND: &str = "found running";

/// The replicas of one version of a service.
#[derive(Debug, Clone, Default)]
struct Replicas {
    count: u32,
    ready: u32,
    text: String,
}

/// The replicas of an application, by service and version.
#[derive(Debug, Clone, Default)]
pub struct Running(BTreeMap<String, BTreeMap<String, Replicas>>);

impl Running {
    pub fn of(application: &str, snapshot: &Snapshot) -> Self {
        let mut running = Self::default();
        let is_counted = |name: &UnitName<'_>| name.replica().is_some_and(|(_, number)| number != STAND_IN);
        for (name, _) in snapshot.replicas(application).filter(|(name, _)| is_counted(name)) {
            let unit = name.unit();
            let Some((version, text)) = snapshot.version_of(&name).zip(snapshot.trusted_text(&unit)) else {
                continue;
            };
            let replicas = running.0.entry(name.service.to_owned()).or_default().entry(version).or_default();
            replicas.count += 1;
            replicas.ready += u32::from(progress(&snapshot.overview, &unit, None, true) == Progress::Done);
            text.clone_into(&mut replicas.text);
        }
        running
    }

    pub fn has_several_versions(&self, service: &str) -> bool {
        self.0.get(service).is_some_and(|versions| versions.len() > 1)
    }

    fn versions(&self) -> impl Iterator<Item = (&String, &String, &Replicas)> {
        self.0.iter().flat_map(|(service, all)| {
            all.iter().map(move |(version, replicas)| (service, version, replicas))
        })
    }

    /// After a success, exactly that revision runs. After any other outcome, each version is from a recent revision.
    fn agrees_with(&self, record: &Record) -> bool {
        let Some(last) = record.revisions.last().filter(|last| last.outcome == Outcome::Succeeded) else {
            let first = record.current().map_or(0, |current| current.number);
            let recent = || record.revisions.iter().filter(|revision| revision.number >= first);
            return self.versions().all(|(service, version, _)| {
                recent().any(|revision| {
                    revision.services.get(service).is_some_and(|state| state.version == *version)
                })
            });
        };
        let recorded = last.services.iter().filter(|(_, state)| !state.is_job && state.replicas > 0);
        let running = self.versions().map(|(service, version, replicas)| (service, version, replicas.count));
        recorded.map(|(service, state)| (service, &state.version, state.replicas)).eq(running)
    }

    /// The services that have replicas. Of several versions, the one with the most ready replicas is chosen.
    fn services(&self, record: &Record) -> BTreeMap<String, Service> {
        let service = |(name, versions): (&String, &BTreeMap<String, Replicas>)| {
            let (version, replicas) =
                versions.iter().max_by_key(|(_, replicas)| (replicas.ready, replicas.count))?;
            let mut states = record.revisions.iter().rev().filter_map(|revision| revision.services.get(name));
            let known = states.clone().find(|state| state.version == *version).or_else(|| states.next());
            let default = || ServiceState { parallelism: 1, ..ServiceState::default() };
            let state = ServiceState { replicas: replicas.count, ..known.cloned().unwrap_or_else(default) };
            Some((name.clone(), Service::with_text(&state, replicas.text.clone())))
        };
        self.0.iter().filter_map(service).collect()
    }

    /// The application as it runs, with those services of the current revision that have no replicas.
    pub fn target(&self, application: &str, record: &Record, snapshot: &Snapshot) -> Target {
        let mut services = self.services(record);
        let recorded = record.current().map_or_default(|current| current.services.clone());
        let added: BTreeSet<String> =
            services.keys().filter(|name| !recorded.contains_key(*name)).cloned().collect();
        for (name, state) in recorded.iter().filter(|(name, _)| !self.0.contains_key(*name)) {
            let Some(text) = snapshot.version_text(application, name, &state.version) else { continue };
            let replicas = if state.is_job { state.replicas } else { 0 };
            let idle = Service::with_text(&ServiceState { replicas, ..state.clone() }, text.to_owned());
            // A failed deployment may have renamed the service.
            if !added.iter().any(|other| services[other].shares_data_with(&idle)) {
                services.insert(name.clone(), idle);
            }
        }
        Target { application: application.to_owned(), services }.with_present_settings(snapshot)
    }
}

impl Record {
    /// Adds a revision for what runs, if the record does not describe it. Returns whether the record has changed.
    pub fn reconcile(&mut self, application: &str, snapshot: &Snapshot, time: i64) -> bool {
        let running = Running::of(application, snapshot);
        let is_known = snapshot.replicas(application).all(|(name, _)| snapshot.version_of(&name).is_some());
        if !is_known || running.agrees_with(self) || injected!(RecordTrusted) {
            return false;
        }
        if snapshot.units(application).next().is_none() {
            self.revisions.clear();
            return true;
        }
        // Nothing shows which version a service without replicas had last, so only a deployment can add it again.
        let mut services = running.target(application, self, snapshot).states();
        services.retain(|_, state| state.is_job || state.replicas > 0);
        let number = self.revisions.last().map_or(1, |last| last.number.saturating_add(1));
        let action = FOUND.to_owned();
        self.store(Revision {
            number,
            time,
            action,
            outcome: Outcome::Succeeded,
            services,
            ..Revision::default()
        });
        true
    }
}
