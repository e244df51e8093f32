//! The scheduler's table, as far as applications need it.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_catalog::schedule::application::{ANCHOR_PREFIX, RUN_PREFIX, UnitName};
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::requirements::HOSTNAME_KEY;
use corediscover_catalog::schedule::rows::{Phase, SignedUnit};

use super::unit::{Description, application_of, version_of, without_replica_rules};

#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    pub overview: Overview,
    /// The files that [`Snapshot::names`] lists.
    pub files: BTreeMap<String, SignedUnit>,
    /// The units and anchors of all applications.
    pub descriptions: BTreeMap<String, Description>,
    /// The units that no allowed signer has signed. Nothing is derived from their text.
    pub untrusted: BTreeSet<String>,
}

impl Snapshot {
    /// The units that belong to an application, or that affect placement.
    pub fn names(overview: &Overview) -> Vec<String> {
        let units = overview.units.iter().filter(|(name, unit)| {
            unit.desired > Phase::Inactive
                || overview.pins.contains_key(*name)
                || application_of(name).is_some()
        });
        units.map(|(name, _)| name.clone()).collect()
    }

    pub fn new(overview: Overview, mut files: BTreeMap<String, SignedUnit>) -> Self {
        files.retain(|name, _| overview.units.contains_key(name));
        let own = files.values().filter(|file| application_of(&file.name).is_some());
        let descriptions = own.map(|file| (file.name.clone(), Description::parse(&file.text))).collect();
        Self { overview, files, descriptions, untrusted: BTreeSet::new() }
    }

    /// The units of all applications, without their anchors.
    pub fn all_units(&self) -> impl Iterator<Item = (UnitName<'_>, &Description)> {
        self.descriptions.iter().filter_map(|(name, description)| Some((UnitName::parse(name)?, description)))
    }

    pub fn units<'a>(
        &'a self,
        application: &'a str,
    ) -> impl Iterator<Item = (UnitName<'a>, &'a Description)> {
        self.all_units().filter(move |(name, _)| name.application == application)
    }

    pub fn replicas<'a>(
        &'a self,
        application: &'a str,
    ) -> impl Iterator<Item = (UnitName<'a>, &'a Description)> {
        self.units(application).filter(|(name, _)| name.replica().is_some())
    }

    pub fn anchors<'a>(
        &'a self,
        application: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a Description)> {
        let is_own =
            move |name: &str| name.starts_with(ANCHOR_PREFIX) && application_of(name) == Some(application);
        self.descriptions.iter().filter(move |(name, _)| is_own(name))
    }

    pub fn waits_for_data(&self, unit: &str) -> bool {
        self.overview
            .units
            .get(unit)
            .is_some_and(|view| view.current().any(|(_, copy)| copy.state.waits_for_data()))
    }

    pub fn meets_constraints(&self, description: &Description, node: &str) -> bool {
        let metadata = self.overview.machines.get(node).map(|machine| &machine.metadata);
        description.rules.metadata.iter().all(|(key, values)| {
            metadata.and_then(|metadata| metadata.get(key)).is_some_and(|value| values.contains(value))
                || (key == HOSTNAME_KEY && values.contains(node))
        })
    }

    pub fn trusted_text(&self, unit: &str) -> Option<&str> {
        self.files
            .get(unit)
            .filter(|_| !self.untrusted.contains(unit))
            .map(|file| without_replica_rules(&file.text))
    }

    /// The trusted unit that stores a version, or else one of its replicas.
    pub fn version_unit(&self, application: &str, service: &str, version: &str) -> Option<String> {
        let of_replica = || {
            let mut names = self.replicas(application).map(|(name, _)| name);
            names
                .find(|name| name.service == service && self.version_of(name).as_deref() == Some(version))
                .map(|name| name.unit())
        };
        let holder = UnitName { application, service, instance: version }.unit();
        Some(holder).filter(|holder| self.trusted_text(holder).is_some()).or_else(of_replica)
    }

    pub fn version_text(&self, application: &str, service: &str, version: &str) -> Option<&str> {
        self.trusted_text(&self.version_unit(application, service, version)?)
    }

    /// The version of a service that a unit has.
    pub fn version_of(&self, name: &UnitName<'_>) -> Option<String> {
        self.trusted_text(&name.unit()).filter(|_| !name.instance.starts_with(RUN_PREFIX)).map(version_of)
    }

    /// The trusted units that store earlier decisions. The first decision in this list stays in effect.
    pub fn decisions(&self, application: &str) -> Vec<Description> {
        let versions = self.versions(application).into_iter().map(|(_, version)| version);
        let anchors = self.anchors(application).filter(|(name, _)| !self.untrusted.contains(*name));
        versions.chain(anchors.map(|(_, anchor)| anchor)).cloned().collect()
    }

    /// The trusted versions of an application, with their services. Those that run come first, and then the newest.
    pub fn versions<'a>(&'a self, application: &'a str) -> Vec<(&'a str, &'a Description)> {
        let mut units: Vec<_> =
            self.units(application).filter(|(name, _)| self.version_of(name).is_some()).collect();
        units.sort_by_cached_key(|(name, _)| {
            std::cmp::Reverse((name.replica().is_some(), self.files[&name.unit()].version))
        });
        units.into_iter().map(|(name, description)| (name.service, description)).collect()
    }
}
