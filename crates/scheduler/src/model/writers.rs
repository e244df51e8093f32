//! Decides whether two units may write to the same data at the same time.

use std::collections::BTreeSet;

use corediscover_catalog::schedule::application::{Declaration, RUN_PREFIX, UnitName};

use super::guard::GuardedStores;
use super::unit_data::Store;

/// A unit, as far as it writes to data on its machine.
#[derive(Debug, Clone, Default)]
pub(super) struct Writer {
    stores: BTreeSet<Store>,
    /// Set for a replica or a job of an application.
    service: Option<Service>,
}

#[derive(Debug, Clone)]
struct Service {
    application: String,
    name: String,
    /// `None` for a unit of release 0.4, which does not list the services with which it shares data.
    shares_with: Option<BTreeSet<String>>,
}

impl Writer {
    pub(super) fn of(name: &str, text: &str) -> Self {
        let parsed = UnitName::parse(name).filter(|name| !name.instance.starts_with(RUN_PREFIX));
        let service = parsed.zip(Declaration::read(name, text)).map(|(name, declared)| {
            let listed: BTreeSet<String> =
                declared.all(Declaration::SHARES_DATA_WITH).map(str::to_owned).collect();
            Service {
                application: name.application.to_owned(),
                name: name.service.to_owned(),
                shares_with: (declared.get(Declaration::LASTING).is_some() || !listed.is_empty())
                    .then_some(listed),
            }
        });
        Self { stores: GuardedStores::of(name, text).owned, service }
    }

    pub(super) fn overlaps(&self, other: &Self) -> bool {
        self.stores.iter().any(|own| other.stores.iter().any(|theirs| own.overlaps(theirs)))
    }

    /// Whether both are services of one application that write to the same data, although no Compose file had them
    /// do so together. One of them then replaces the other, as after a rename.
    pub(super) fn is_rival_of(&self, other: &Self) -> bool {
        let Some((own, theirs)) = self.service.as_ref().zip(other.service.as_ref()) else { return false };
        let lists =
            |one: &Service, other: &Service| one.shares_with.iter().any(|all| all.contains(&other.name));
        own.application == theirs.application
            && own.name != theirs.name
            && (own.shares_with.is_some() || theirs.shares_with.is_some())
            && !lists(own, theirs)
            && !lists(theirs, own)
            && self.overlaps(other)
    }
}
