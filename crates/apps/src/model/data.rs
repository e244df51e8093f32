//! Decides what a plan means for the data: which data is new, which is missing, and which is left behind.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use corediscover_catalog::schedule::application::UnitName;
use corediscover_scheduler::model::guard::{CopyReport, CopyState};
use corediscover_scheduler::model::unit_data::Store;

use super::compose::FailureAction;
use super::container::VolumeSettings;
use super::image::repository;
use super::snapshot::Snapshot;
use super::target::{Service, Target};
use super::unit::{anchor_name, is_from_release_0_4};

/// A sent file that a running container has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedFile {
    pub unit: String,
    pub service: String,
    pub node: String,
    /// The path in the container.
    pub target: String,
}

/// The content with which new data starts.
#[derive(Debug, Clone)]
pub enum FirstContent {
    /// A path on the workstation.
    Upload(PathBuf),
    Changed(ChangedFile),
}

/// The wishes about data that only `deploy` has.
#[derive(Debug, Clone, Default)]
pub struct DataOptions {
    /// The services that may start with whatever their machine has.
    pub without_data: BTreeSet<String>,
    pub first_contents: BTreeMap<Store, FirstContent>,
    /// The volumes that machines create, by name.
    pub volumes: BTreeMap<String, VolumeSettings>,
    /// By service.
    pub failure_actions: BTreeMap<String, FailureAction>,
}

/// Data that a machine has to accept as current before its first writer starts.
#[derive(Debug, Clone)]
pub struct Claim {
    pub node: String,
    pub store: Store,
    pub first_content: Option<FirstContent>,
    pub has_content: bool,
}

/// The reason why a service must not start on data that the cluster has recorded on this machine.
pub fn recorded_data_problem(store: &Store, report: &CopyReport) -> Option<String> {
    // Release 0.4 has kept no records, but `deploy` creates one before it stores a new anchor.
    let has_vanished =
        report.state == CopyState::Unrecorded && report.is_missing && !injected!(MissingDataIgnored);
    report.obstacle.clone().or_else(|| has_vanished.then(|| format!("{store} does not exist")))
}

/// Data that the application has used so far, and no service of the target mounts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeftBehind {
    pub store: Store,
    pub node: Option<String>,
}

impl LeftBehind {
    /// `before` is the application as it runs.
    pub fn all(before: &Target, target: &Target, snapshot: &Snapshot) -> BTreeSet<Self> {
        let is_used = |store: &Store| {
            let mut descriptions = target.services.values().map(|service| &service.description);
            descriptions.any(|description| description.stores("1").any(|other| other.contains(store)))
        };
        let written = before.services.values().flat_map(|service| service.description.written("1"));
        let left = written.filter(|store| !is_used(store)).map(|store| {
            let anchor = anchor_name(&target.application, &store);
            Self { node: snapshot.overview.pins.get(&anchor).map(|pin| pin.node.clone()), store }
        });
        left.collect()
    }

    pub fn warning(&self) -> String {
        let Self { store, node } = self;
        let advice = match store {
            Store::Volume { name, .. } => format!("mount a volume that has `name: {name}`"),
            Store::Path(_) => "mount it under its earlier path".to_owned(),
        };
        let place = node.as_deref().unwrap_or("its machine");
        format!(
            "warning: no service mounts {store} any more. It stays on {place}. To keep using it, {advice}"
        )
    }
}

/// How much of a running application a target replaces with other software.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replacement {
    Partial,
    /// Only services with data remain. Unrelated projects often have the same database.
    AllButData,
    /// At most the services with data remain, and nothing else resembles the application.
    All,
}

impl Replacement {
    pub fn of(before: &Target, target: &Target) -> Self {
        let (remaining, replaced): (Vec<_>, Vec<_>) = before.services.iter().partition(|(name, old)| {
            let image = repository(&old.description.image.source);
            target.services.get(*name).is_some_and(|new| repository(&new.description.image.source) == image)
        });
        let adds_service = target.services.keys().any(|name| !before.services.contains_key(name));
        let has_successor = |name: &String, old: &Service| {
            let image = repository(&old.description.image.source);
            target
                .services
                .iter()
                .any(|(other, new)| other == name || repository(&new.description.image.source) == image)
        };
        match remaining[..] {
            _ if replaced.is_empty() => Self::Partial,
            [] => Self::All,
            _ if !remaining.iter().all(|(_, service)| service.description.keeps_data()) => Self::Partial,
            _ if adds_service && !replaced.iter().any(|(name, old)| has_successor(name, old)) => Self::All,
            _ => Self::AllButData,
        }
    }
}

/// The services whose containers of release 0.4 the target replaces with lasting ones.
pub fn upgraded_services<'a>(target: &'a Target, snapshot: &'a Snapshot) -> BTreeSet<&'a str> {
    let is_replaced = |name: &UnitName<'_>| {
        let unit = name.unit();
        is_from_release_0_4(&unit, &snapshot.files[&unit].text)
            && target.services.get(name.service).is_some_and(|new| !is_from_release_0_4(&unit, &new.text))
    };
    let replicas = snapshot.replicas(&target.application).map(|(name, _)| name);
    replicas.filter(is_replaced).map(|name| name.service).collect()
}
