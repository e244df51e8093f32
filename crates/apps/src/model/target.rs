//! The services that an application is meant to run.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::volume_backups::Policy;

use super::compose::PAUSE_MILLIS;
use super::record::{Revision, ServiceState};
use super::snapshot::Snapshot;
use super::translate::Translated;
use super::unit::{Description, Mount, version_of};
use super::{Problem, REPLICAS_MAX};

#[derive(Debug, Clone)]
pub struct Service {
    pub state: ServiceState,
    /// The sealed unit file of the version.
    pub text: String,
    pub description: Description,
}

impl Service {
    pub fn new(translated: &Translated, sealed: String) -> Self {
        let Translated { replicas, parallelism, monitor_seconds, depends_on, .. } = translated;
        let state = ServiceState {
            replicas: *replicas,
            parallelism: *parallelism,
            monitor_seconds: *monitor_seconds,
            depends_on: depends_on.clone(),
            ..Default::default()
        };
        let mut service = Self::with_text(&state, sealed);
        service.description.backup.clone_from(&translated.backup);
        service
    }

    pub(super) fn with_text(state: &ServiceState, text: String) -> Self {
        let description = Description::parse(&text);
        let state = ServiceState {
            version: version_of(&text),
            image: description.image.source.clone(),
            is_job: description.is_job,
            schedule: description.schedule.as_ref().map(ToString::to_string),
            endpoints: description.exposures.iter().map(ToString::to_string).collect(),
            ..state.clone()
        };
        Self { state, text, description }
    }

    pub(super) fn shares_data_with(&self, other: &Self) -> bool {
        self.description
            .stores("1")
            .any(|own| other.description.stores("1").any(|theirs| own.overlaps(&theirs)))
    }
}

#[derive(Debug, Clone, Default)]
pub struct Target {
    pub application: String,
    pub services: BTreeMap<String, Service>,
}

impl Target {
    /// The versions of a revision. They must be stored with a valid signature.
    pub fn of_revision(application: &str, revision: &Revision, snapshot: &Snapshot) -> Result<Self, Problem> {
        let mut services = BTreeMap::new();
        for (service, state) in &revision.services {
            let unit = UnitName { application, service, instance: &state.version }.unit();
            let text = snapshot.version_text(application, service, &state.version).ok_or_else(|| {
                let reason = format!("{unit} is gone, or is not signed by an allowed key");
                Problem::new(format!("revision {}", revision.number), reason, "deploy the Compose file again")
            })?;
            let stored = Service::with_text(state, text.to_owned());
            // The record is not signed, so it must not be able to start a second database on the same files.
            let running = snapshot.replicas(application).filter(|(name, _)| name.service == service).count();
            let is_guarded = stored.description.keeps_data() && stored.description.shares_data();
            if state.replicas > REPLICAS_MAX || (is_guarded && state.replicas as usize > running.max(1)) {
                let reason = format!("only a Compose file can give {service} {} replicas", state.replicas);
                return Err(Problem::new(
                    format!("revision {}", revision.number),
                    reason,
                    "deploy that file again",
                ));
            }
            services.insert(service.clone(), stored);
        }
        Ok(Self { application: application.to_owned(), services }.with_present_settings(snapshot))
    }

    /// Gives stored versions their settings. Those of backups are the ones that their data has now, so that only a deployment changes them.
    #[must_use]
    pub fn with_present_settings(mut self, snapshot: &Snapshot) -> Self {
        let versions = snapshot.versions(&self.application);
        for (name, Service { state, description, .. }) in &mut self.services {
            let unit = snapshot.version_unit(&self.application, name, &state.version);
            let stored = unit.and_then(|unit| snapshot.descriptions.get(&unit));
            description.login_digest = stored.and_then(|stored| stored.login_digest.clone());
            description.served_port = stored.and_then(|stored| stored.served_port);
            // The commands of a dump are a part of the version.
            let dump = stored.and_then(|stored| stored.backup.clone()).filter(|policy| policy.has_dump);
            let mut found: Option<Policy> = None;
            for mount in description.mounts.iter().filter(|mount| mount.is_writable) {
                let writers = versions.iter().filter(|(_, version)| version.mounts.contains(mount));
                // The service may have had another name.
                let latest = writers.clone().find(|(service, _)| service == name).or(writers.clone().next());
                let policy = latest.and_then(|(_, version)| version.backup.as_ref());
                if let Some(policy) = policy.filter(|policy| policy.sources.contains(&mount.source)) {
                    let empty = || Policy { sources: BTreeSet::new(), ..policy.clone() };
                    found.get_or_insert_with(empty).sources.insert(mount.source.clone());
                }
            }
            let adapt = |policy: Policy| match dump {
                Some(dump) => Policy { interval_seconds: policy.interval_seconds, ..dump },
                None if policy.has_dump => Policy { has_dump: false, pause_millis: PAUSE_MILLIS, ..policy },
                None => policy,
            };
            description.backup = found.map(adapt).or(description.backup.take());
        }
        self
    }

    /// Whether the backups include everything to which a service writes on its machine.
    pub fn has_backups_of(&self, service: &str) -> bool {
        let (description, policies) = (&self.services[service].description, self.policies());
        let mut written = description.mounts.iter().filter(|mount| mount.is_writable);
        let is_covered = |mount: &Mount| policies.clone().any(|policy| policy.covers(&mount.source));
        description.rules.pinned && written.all(is_covered)
    }

    pub fn policies(&self) -> impl Iterator<Item = &Policy> + Clone {
        self.services.values().filter_map(|service| service.description.backup.as_ref())
    }

    /// Gives the selected services with data the versions that they run, which a failed deployment may have left in place.
    #[must_use]
    pub fn with_pinned_as_they_run(
        mut self,
        snapshot: &Snapshot,
        is_selected: impl Fn(&str) -> bool,
    ) -> Self {
        let replicas = snapshot.replicas(&self.application);
        for (name, _) in
            replicas.filter(|(name, description)| description.keeps_data() && is_selected(name.service))
        {
            if let Some(text) = snapshot.trusted_text(&name.unit()) {
                let first = ServiceState { replicas: 1, parallelism: 1, ..ServiceState::default() };
                let state = self.services.get(name.service).map_or(&first, |service| &service.state);
                self.services.insert(name.service.to_owned(), Service::with_text(state, text.to_owned()));
            }
        }
        self
    }

    /// The services to which the rollback of `failed` returns. Those in `kept` may have changed their data.
    #[must_use]
    pub fn fallback(&self, failed: &Self, kept: &BTreeSet<String>) -> Self {
        let mut fallback = self.clone();
        for (name, service) in failed.services.iter().filter(|(name, _)| kept.contains(*name)) {
            // The service may have been renamed.
            fallback
                .services
                .retain(|name, old| failed.services.contains_key(name) || !old.shares_data_with(service));
            fallback.services.insert(name.clone(), service.clone());
        }
        fallback
    }

    pub fn states(&self) -> BTreeMap<String, ServiceState> {
        self.services.iter().map(|(name, service)| (name.clone(), service.state.clone())).collect()
    }

    pub fn unit<'a>(&'a self, service: &'a str, instance: &'a str) -> UnitName<'a> {
        UnitName { application: &self.application, service, instance }
    }

    pub fn networks(&self) -> BTreeSet<&str> {
        self.services
            .values()
            .flat_map(|service| service.description.networks.keys())
            .map(String::as_str)
            .collect()
    }
}
