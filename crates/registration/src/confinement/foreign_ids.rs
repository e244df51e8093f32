//! Protects the registered services and checks that are not this registrator's to replace.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_base::container::facts::Facts;

use super::RegistryState;
use super::precedence::IdSource;
use crate::Ownership;
use crate::checks::{health_check_id, user_check_id};
use crate::service::{META_CONTAINER, META_OWNER};
use crate::violation::Violation;

/// The IDs that no container may take. The keys are in lower case, because Consul's clients may ignore case.
pub(super) struct ForeignIds<'a> {
    services: BTreeMap<String, ForeignService>,
    /// The service IDs of the checks with each ID.
    checks: BTreeMap<String, Vec<&'a str>>,
}

enum ForeignService {
    /// Its metadata names a registrator: another one, or this one if the container could not be inspected.
    Marked,
    /// Another program or an operator has registered it.
    Unmarked,
}

impl<'a> ForeignIds<'a> {
    pub(super) fn new(containers: &[Facts], state: &'a RegistryState, ownership: &Ownership) -> Self {
        let listed: BTreeSet<&str> = containers.iter().map(Facts::short_id).collect();
        let mut ids = Self { services: BTreeMap::new(), checks: BTreeMap::new() };
        for (id, held) in &state.registered.services {
            let holder = held.meta.get(META_CONTAINER).map(String::as_str);
            // A container that could not be inspected may still be running.
            let is_unread = ownership.keeps(holder) && holder.is_none_or(|holder| !listed.contains(holder));
            if is_unread || !ownership.has(id, held) {
                let is_marked = held.meta.contains_key(META_OWNER);
                let service = if is_marked { ForeignService::Marked } else { ForeignService::Unmarked };
                ids.services.insert(id.to_lowercase(), service);
            }
        }
        for (id, service) in &state.check_services {
            ids.checks.entry(id.to_lowercase()).or_default().push(service);
        }
        ids
    }

    pub(super) fn check(&self, id: &str, source: IdSource) -> Result<(), Violation> {
        let key = id.to_lowercase();
        if self.would_replace_service(&key, source) || self.would_replace_check(&key) {
            return Err(Violation::ForeignId(id.to_owned()));
        }
        Ok(())
    }

    fn would_replace_service(&self, key: &str, source: IdSource) -> bool {
        match self.services.get(key) {
            None => false,
            Some(ForeignService::Marked) => true,
            // gliderlabs/registrator left unmarked services under the same default IDs, which their containers take over.
            Some(ForeignService::Unmarked) => source == IdSource::Image,
        }
    }

    /// The check of the service `db:1` has the same ID as the first check of the service `db`.
    fn would_replace_check(&self, key: &str) -> bool {
        let check_ids = [user_check_id(key), health_check_id(key)];
        let mut owners = check_ids.iter().filter_map(|check| self.checks.get(check)).flatten();
        owners.any(|owner| owner.to_lowercase() != key)
    }
}
