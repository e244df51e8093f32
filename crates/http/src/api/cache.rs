//! A cache of the encoded bodies of listings. A body is valid until a table that it was built from changes.

use std::collections::HashMap;

use bytes::Bytes;
use corediscover_catalog::state::{Catalog, Key, Status};
use parking_lot::Mutex;

/// The cache is emptied when it has grown to this size, so it exceeds the size by at most one body.
const BYTES_MAX: usize = 16 << 20;
/// Outdated bodies are not removed from a cache that is smaller than this.
const SWEEP_BYTES_MIN: usize = 1 << 20;
/// Estimated memory overhead per cached body and per selector.
const OVERHEAD_BYTES: usize = 256;

/// A response that many clients request.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) enum Listing {
    Services,
    Nodes,
    /// The checks with one status, or all checks.
    Checks(Option<Status>),
    Instances(Key),
    Health {
        service: Key,
        only_passing: bool,
    },
    ServiceChecks(Key),
    ProxyRoutes,
}

/// The number of recoveries, after which a cluster may use indexes again, and the index of the last change.
type Version = (u64, u64);

impl Listing {
    /// The service that the listing is restricted to.
    pub(crate) fn service(&self) -> Option<&str> {
        match self {
            Self::Services | Self::Nodes | Self::Checks(_) | Self::ProxyRoutes => None,
            Self::Instances(service) | Self::Health { service, .. } | Self::ServiceChecks(service) => {
                Some(service)
            }
        }
    }
}

/// A listing with the parameters that select its rows.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct CacheKey {
    pub(crate) listing: Listing,
    pub(crate) selectors: Vec<(&'static str, String)>,
}

impl CacheKey {
    /// The memory for this key with its body.
    fn bytes(&self, body: &Bytes) -> usize {
        let selectors = self.selectors.iter().map(|(_, value)| OVERHEAD_BYTES + value.len());
        OVERHEAD_BYTES + self.listing.service().map_or(0, str::len) + selectors.sum::<usize>() + body.len()
    }

    fn version(&self, catalog: &Catalog) -> Version {
        let index = match &self.listing {
            // A selector can refer to the rows of other tables.
            _ if !self.selectors.is_empty() => catalog.discovery_index(),
            Listing::Services => catalog.services_index(),
            Listing::Nodes => catalog.nodes_index(),
            Listing::Checks(_) => catalog.checks_index(),
            Listing::Instances(service) => catalog.service_index(service),
            // Before protocol 4, a service's index does not rise when one of its checks moves to another service.
            Listing::Health { .. } | Listing::ServiceChecks(_) | Listing::ProxyRoutes => {
                catalog.discovery_index()
            }
        };
        (catalog.servers().epoch, index)
    }
}

/// The cached bodies.
#[derive(Debug, Default)]
pub(crate) struct Listings(Mutex<Bodies>);

#[derive(Debug, Default)]
struct Bodies {
    by_listing: HashMap<CacheKey, (Version, Bytes)>,
    bytes: usize,
    bytes_after_sweep: usize,
}

impl Bodies {
    /// Removes outdated bodies, such as those of deleted services, which no request would replace. This happens
    /// only when the cache has doubled in size, so that the average cost of an insertion is constant.
    fn sweep(&mut self, catalog: &Catalog) {
        if self.bytes < SWEEP_BYTES_MIN.max(2 * self.bytes_after_sweep) {
            return;
        }
        self.by_listing.retain(|key, (version, _)| *version == key.version(catalog));
        self.bytes = self.by_listing.iter().map(|(key, (_, body))| key.bytes(body)).sum();
        self.bytes_after_sweep = self.bytes;
    }
}

impl Listings {
    /// The cached body of a listing, if it is valid for this catalog.
    pub(crate) fn get(&self, key: &CacheKey, catalog: &Catalog) -> Option<Bytes> {
        let wanted = key.version(catalog);
        let bodies = self.0.lock();
        bodies.by_listing.get(key).filter(|(version, _)| *version == wanted).map(|(_, body)| body.clone())
    }

    /// Caches and returns a body that was encoded from this catalog.
    pub(crate) fn insert(&self, key: CacheKey, catalog: &Catalog, mut body: Vec<u8>) -> Bytes {
        // Requests for arbitrary names must not fill the cache.
        if key.listing.service().is_some_and(|name| catalog.service(name).is_none()) {
            return body.into();
        }
        body.shrink_to_fit();
        let (version, body) = (key.version(catalog), Bytes::from(body));
        let mut bodies = self.0.lock();
        if let Some((_, old)) = bodies.by_listing.remove(&key) {
            bodies.bytes -= key.bytes(&old);
        }
        bodies.sweep(catalog);
        if bodies.bytes >= BYTES_MAX {
            *bodies = Bodies::default();
        }
        bodies.bytes += key.bytes(&body);
        bodies.by_listing.insert(key, (version, body.clone()));
        body
    }
}

#[cfg(test)]
mod tests {
    use corediscover_catalog::state::{Catalog, Command};

    use super::{BYTES_MAX, CacheKey, Listing, Listings, SWEEP_BYTES_MIN};

    #[test]
    fn a_body_is_kept_until_its_table_changes_or_the_cache_is_full() {
        let key = |listing| CacheKey { listing, selectors: Vec::new() };
        let (listings, mut catalog) = (Listings::default(), Catalog::default());
        listings.insert(key(Listing::Nodes), &catalog, b"nodes".to_vec());
        listings.insert(key(Listing::Services), &catalog, b"services".to_vec());
        catalog.apply(5, &Command::Register(Box::default()));
        assert_eq!(listings.get(&key(Listing::Nodes), &catalog), None);
        assert_eq!(listings.get(&key(Listing::Services), &catalog).unwrap(), "services");
        listings.insert(key(Listing::Nodes), &catalog, vec![0; BYTES_MAX]);
        listings.insert(key(Listing::Checks(None)), &catalog, Vec::new());
        assert_eq!(listings.get(&key(Listing::Nodes), &catalog), None);
    }

    #[test]
    fn an_outdated_body_is_freed_before_the_cache_is_full() {
        let key = |listing| CacheKey { listing, selectors: Vec::new() };
        let (listings, mut catalog) = (Listings::default(), Catalog::default());
        listings.insert(key(Listing::Services), &catalog, b"services".to_vec());
        let outdated = listings.insert(key(Listing::Nodes), &catalog, vec![0; SWEEP_BYTES_MIN]);
        assert!(!outdated.is_unique());
        catalog.apply(5, &Command::Register(Box::default()));
        listings.insert(key(Listing::Checks(None)), &catalog, Vec::new());
        assert!(outdated.is_unique());
        assert_eq!(listings.get(&key(Listing::Services), &catalog).unwrap(), "services");
    }
}
