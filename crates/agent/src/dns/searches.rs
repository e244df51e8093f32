//! Keeps the results of searches that visit many rows, so that they run once for each change of those rows and not
//! once for each query.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use corediscover_model::catalog::Catalog;
use corediscover_model::dns::{AddressIndex, Candidates, LargeService, Question};
use parking_lot::Mutex;

/// The lists of candidates are dropped when they take this much memory.
const BYTES_MAX: usize = 4 << 20;
/// The memory for one candidate, and the estimated overhead of a list.
const CANDIDATE_BYTES: usize = 16;
const LIST_BYTES: usize = 512;

/// The inputs of a search other than the rows themselves.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Conditions {
    /// The number of recoveries, after which a cluster may use indexes again.
    pub(super) epoch: u64,
    /// See [`super::responder::Responder::sight_number`].
    pub(super) sight: u64,
    pub(super) dead_nodes: Arc<BTreeSet<Arc<str>>>,
}

struct Kept<T> {
    conditions: Conditions,
    indexes: (u64, u64),
    result: Arc<T>,
}

impl<T> Kept<T> {
    fn valid(&self, conditions: &Conditions, indexes: (u64, u64)) -> Option<Arc<T>> {
        (self.indexes == indexes && self.conditions == *conditions).then(|| self.result.clone())
    }
}

/// Lists of candidates by lower-case name and record type.
#[derive(Default)]
struct Lists {
    by_question: HashMap<(Vec<u8>, u16), Kept<Candidates>>,
    /// The size of all lists that were ever inserted, so that the lists of deleted services are dropped in time.
    bytes: usize,
}

/// No lock is held during a search, so that it delays no other query.
#[derive(Default)]
pub(super) struct Searches {
    lists: Mutex<Lists>,
    addresses: Mutex<Option<Kept<AddressIndex>>>,
}

impl Searches {
    pub(super) fn candidates(
        &self,
        service: &LargeService<'_>,
        question: &Question,
        conditions: &Conditions,
    ) -> Arc<Candidates> {
        let (key, indexes) =
            ((question.name.as_wire().to_ascii_lowercase(), question.kind.0), service.indexes);
        if let Some(result) =
            self.lists.lock().by_question.get(&key).and_then(|kept| kept.valid(conditions, indexes))
        {
            return result;
        }
        let result = Arc::new(service.candidates());
        let mut lists = self.lists.lock();
        if lists.bytes >= BYTES_MAX {
            *lists = Lists::default();
        }
        lists.bytes += LIST_BYTES + result.count() * CANDIDATE_BYTES;
        lists
            .by_question
            .insert(key, Kept { conditions: conditions.clone(), indexes, result: result.clone() });
        result
    }

    pub(super) fn addresses(&self, catalog: &Catalog, conditions: &Conditions) -> Arc<AddressIndex> {
        let indexes = (catalog.nodes_index(), catalog.services_index());
        if let Some(result) = self.addresses.lock().as_ref().and_then(|kept| kept.valid(conditions, indexes))
        {
            return result;
        }
        let result = Arc::new(AddressIndex::of(catalog));
        *self.addresses.lock() =
            Some(Kept { conditions: conditions.clone(), indexes, result: result.clone() });
        result
    }
}
