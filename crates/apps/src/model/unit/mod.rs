//! The unit file of a service's version.
//!
//! The text contains no value that could be secret, and no user's text in a command.

mod anchor;
mod replica_rules;
mod text;

use std::collections::{BTreeMap, BTreeSet};

pub use corediscover_catalog::schedule::application::without_replica_rules;
use corediscover_catalog::schedule::application::{ANCHOR_PREFIX, Declaration, UnitName};
use corediscover_catalog::schedule::cron::Cron;
use corediscover_catalog::schedule::requirements::Requirements;
use corediscover_catalog::volume_backups::Policy;
use corediscover_scheduler::model::unit_data::Store;

pub use self::anchor::{anchor_name, anchor_text};
pub use self::replica_rules::{ReplicaRules, Settings};
use super::exposure::Exposure;
use super::image::Image;
use super::local::Remembered;
use super::resources::Resource;
use super::short_digest;

/// The name in [`Description::colocations`] that `x-together` gives all services.
pub const TOGETHER: &str = "application";

/// Whether other applications may join a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sharing {
    Private,
    Shared,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Mount {
    /// A volume or an absolute path. `%i` stands for the number of the replica.
    pub source: String,
    pub is_writable: bool,
}

/// The exit status (`EX_TEMPFAIL`) of a unit's main process whose container was stopped. With status 0, systemd would
/// take the container for a finished one.
pub const EXIT_STOPPED: u8 = 75;

/// The facts about a version that plans need. They are all in the unit's signed text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Description {
    pub image: Image,
    /// Whether it runs once in each deployment.
    pub is_job: bool,
    /// The times at which a scheduled job runs. Its unit stays in the table, like a replica.
    pub schedule: Option<Cron>,
    /// The data on the machine.
    pub mounts: Vec<Mount>,
    /// The volumes that must exist already, and are never deleted.
    pub external: BTreeSet<String>,
    pub remembered: Remembered,
    /// The devices and external networks that its machine must have.
    pub resources: BTreeSet<Resource>,
    /// The cluster's networks.
    pub networks: BTreeMap<String, Sharing>,
    /// The names of the Docker networks that Compose has created on the server from which it was adopted.
    pub adopted_networks: BTreeSet<String>,
    /// The services of an application that have one of these names in common run on one machine.
    pub colocations: BTreeSet<String>,
    /// Whether it is pinned only for the sake of its colocations, or exclusive only for that of its schedule.
    pub is_stateless: bool,
    /// The abilities that it needs of an executor, besides those of lasting containers.
    pub needs: BTreeSet<String>,
    /// Whether some of its files travel in bundles.
    pub has_bundles: bool,
    pub exposures: Vec<Exposure>,
    /// Whether an update keeps the name of each replica, and stops it first.
    pub is_in_place: bool,
    /// Whether no machine may have two replicas.
    pub is_one_per_machine: bool,
    /// The service whose namespaces the container joins.
    pub follows: Option<String>,
    pub rules: Requirements,
    /// Whether a container that ends by itself with status 0 has finished.
    pub may_finish: bool,
    pub restarts_unhealthy: bool,
    /// The paths to which other applications may write too.
    pub shared: BTreeSet<String>,
    /// The service's names in each of its networks.
    pub names: BTreeMap<String, BTreeSet<String>>,
    /// Whether those names resolve to stable addresses.
    pub has_stable_addresses: bool,
    /// The proxy's tags for each port of the container.
    pub tags: BTreeMap<u16, BTreeSet<String>>,
    /// How long a replica that is being stopped may take to finish its requests.
    pub drain_seconds: u64,
    /// It and the following fields are [`Settings`], so [`Self::render`] leaves them out. Release 0.5 has stored it in the version.
    pub backup: Option<Policy>,
    pub login_digest: Option<String>,
    pub served_port: Option<u16>,
}

/// The settings for systemd.
#[derive(Debug, Clone, Default)]
pub struct Supervision {
    /// A value of `Restart=`.
    pub restart: &'static str,
    pub restart_seconds: u64,
    pub stop_seconds: u64,
}

impl Description {
    pub fn settings(&self) -> Settings {
        Settings {
            backup: self.backup.clone(),
            login_digest: self.login_digest.clone(),
            served_port: self.served_port,
        }
    }

    /// Whether the container is meant to do its work and exit, in a deployment or on a schedule.
    pub fn runs_to_completion(&self) -> bool {
        self.is_job || self.schedule.is_some()
    }

    /// Whether a new version may change data in a way that an older one cannot read.
    pub fn keeps_data(&self) -> bool {
        ((self.rules.pinned || self.rules.exclusive) && !self.is_stateless)
            || (self.rules.global && self.mounts.iter().any(|mount| mount.is_writable))
    }

    /// Whether two replicas would write to the same files.
    pub fn shares_data(&self) -> bool {
        self.rules.exclusive
            || self.mounts.iter().any(|mount| mount.is_writable && !mount.source.contains("%i"))
    }

    /// The data to which one instance writes.
    pub fn written<'a>(&'a self, instance: &'a str) -> impl Iterator<Item = Store> + 'a {
        self.mounts.iter().filter(|mount| mount.is_writable).filter_map(|mount| mount.store(instance))
    }

    /// The data that one instance reads or writes.
    pub fn stores<'a>(&'a self, instance: &'a str) -> impl Iterator<Item = Store> + 'a {
        self.mounts.iter().filter_map(|mount| mount.store(instance))
    }

    pub fn networks_that_are(&self, wanted: Sharing) -> impl Iterator<Item = &String> {
        self.networks.iter().filter(move |(_, sharing)| **sharing == wanted).map(|(name, _)| name)
    }
}

impl Mount {
    pub fn store(&self, instance: &str) -> Option<Store> {
        Store::of_source(&self.source.replace("%i", instance))
    }

    /// A volume that is only read may still hold data, which is on one machine.
    pub fn is_data(&self) -> bool {
        self.is_writable || !self.source.starts_with('/')
    }
}

/// The name of the version with this sealed text.
pub fn version_of(text: &str) -> String {
    format!("v{}", short_digest(without_replica_rules(text), 10))
}

/// Whether release 0.4 has stored this unit of a service. Such a unit creates a container at each start.
pub fn is_from_release_0_4(name: &str, text: &str) -> bool {
    Declaration::read(name, text).is_some_and(|declared| declared.get(Declaration::LASTING).is_none())
}

/// The application to which a unit or an anchor belongs.
pub fn application_of(name: &str) -> Option<&str> {
    let anchor = || Some(name.strip_prefix(ANCHOR_PREFIX)?.split_once('@')?.0);
    UnitName::parse(name).map(|name| name.application).or_else(anchor)
}

/// Whether systemd and the scheduler's parser both read a value exactly as it is written.
pub fn is_literal(value: &str) -> bool {
    value.len() <= 1000
        && value.trim() == value
        && !value.contains(|one: char| one.is_control() || "%$`\\\"".contains(one))
}
