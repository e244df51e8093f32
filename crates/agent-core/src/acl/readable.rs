//! The catalog as one request may read it, and the blocking query index that goes with it.
//!
//! The index must not rise when only hidden rows change. For that, a token remembers a hash of each result that it
//! has read. It keeps no rows, so its memory does not depend on the size of the catalog.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash as _, Hasher as _, RandomState};
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use corediscover_catalog::acl::{Access, Kind, Permissions};
use corediscover_catalog::state::{Catalog, Selection, TableName, Visible};
use parking_lot::Mutex;

use super::TableRows;
use crate::cluster::{Replica, Topic};

/// Maximum number of results that a token remembers. A forgotten result gets the unfiltered index, as in Consul.
const RESULTS_MAX: usize = 1024;

/// The rows that a request reads, and the topic that announces their changes.
#[derive(Debug, Hash)]
pub struct Subject {
    pub topic: Topic,
    pub selection: Selection,
    /// Narrows the selection of a table. Only changes of these rows must raise the index.
    rows: Option<Box<TableRows>>,
}

impl Subject {
    pub fn new(topic: Topic, selection: Selection) -> Self {
        Self { topic, selection, rows: None }
    }
}

impl From<TableRows> for Subject {
    fn from(rows: TableRows) -> Self {
        let table = Self::from(Topic::Table(rows.table()));
        Self { rows: Some(Box::new(rows)), ..table }
    }
}

impl From<Topic> for Subject {
    fn from(topic: Topic) -> Self {
        let selection = match &topic {
            Topic::Nodes => Selection::Nodes,
            Topic::Services => Selection::Services,
            Topic::Checks => Selection::Checks,
            Topic::Discovery => Selection::Discovery,
            Topic::Node(key) => Selection::Node(key.clone()),
            Topic::Service(key) => Selection::Service(key.clone()),
            Topic::Table(name) => Selection::Table(*name),
            Topic::Key(_) | Topic::KeyPrefix(_) | Topic::Servers | Topic::Tokens(_) => Selection::Nothing,
        };
        Self::new(topic, selection)
    }
}

/// Dereferences to the readable excerpt of a catalog. The excerpt is built on first use, because a cached response
/// does not need it.
pub struct Readable {
    whole: Arc<Catalog>,
    /// `None` if ACLs are disabled.
    filter: Option<(Permissions, Selection)>,
    excerpt: OnceLock<Arc<Catalog>>,
}

impl Readable {
    pub fn new(whole: Arc<Catalog>, may: Option<&Permissions>, selection: &Selection) -> Self {
        Self { whole, filter: may.map(|may| (may.clone(), selection.clone())), excerpt: OnceLock::new() }
    }

    /// The unfiltered catalog.
    pub fn whole(&self) -> &Arc<Catalog> {
        &self.whole
    }

    /// Whether the caller's rules allow all selected rows, whatever they are.
    pub fn is_unfiltered(&self) -> bool {
        self.filter.as_ref().is_none_or(|(may, selection)| selection.is_readable_in_full(may))
    }

    fn part(&self) -> &Arc<Catalog> {
        match &self.filter {
            Some((may, selection)) => {
                self.excerpt.get_or_init(|| Arc::new(self.whole.excerpt(selection, may)))
            }
            None => &self.whole,
        }
    }

    fn hides(&self, selection: &Selection) -> bool {
        let seen = || Visible { whole: self.whole.clone(), part: self.part().clone() };
        match selection {
            Selection::Nodes => seen().hides_nodes(),
            Selection::Services => seen().hides_services(),
            Selection::Discovery => seen().hides_discovery(),
            Selection::Node(node) => seen().hides_of_node(node),
            Selection::Service(service) => seen().hides_of_service(service),
            // Only the handlers know which of these rows were requested: see `Read::note_hidden`.
            Selection::Nothing
            | Selection::Checks
            | Selection::FailingChecks
            | Selection::NodeWithChecks(_)
            | Selection::Table(_) => false,
        }
    }
}

impl Deref for Readable {
    type Target = Catalog;

    fn deref(&self) -> &Catalog {
        self.part()
    }
}

/// The result of a read.
pub struct Reading {
    pub catalog: Readable,
    /// The blocking query index.
    pub index: u64,
    /// Whether ACLs hid any of the selected rows.
    pub hides: bool,
}

impl Reading {
    /// Reads rows of which `may` hides none.
    pub(super) fn in_full(
        replica: &Replica,
        may: Option<&Permissions>,
        subject: &Subject,
        index: impl Fn(&Catalog) -> u64,
    ) -> Self {
        let whole = replica.snapshot();
        Self { index: index(&whole), catalog: Readable::new(whole, may, &subject.selection), hides: false }
    }
}

#[derive(Clone, Copy, PartialEq)]
struct Stamp {
    /// The unfiltered index at which the other fields were computed.
    source: u64,
    rows_hash: u64,
    index: u64,
    hides: bool,
}

/// The results that one token has read, by the hash of their subject.
#[derive(Default)]
pub(super) struct Stamps {
    hasher: RandomState,
    by_subject: Mutex<HashMap<u64, Stamp>>,
}

impl Stamps {
    /// See [`super::Caller::read`].
    pub(super) fn read(
        &self,
        replica: &Replica,
        may: &Permissions,
        subject: &Subject,
        client_index: u64,
        index: impl Fn(&Catalog) -> u64,
    ) -> Reading {
        let selection = &subject.selection;
        if selection.is_readable_in_full(may) {
            return Reading::in_full(replica, Some(may), subject, index);
        }
        let catalog = Readable::new(replica.snapshot(), Some(may), selection);
        // A recovered cluster may use indexes again.
        let key = self.hasher.hash_one((subject, catalog.whole.cluster(), catalog.whole.servers().epoch));
        let source = index(&catalog.whole);
        // The lock is not held while rows are hashed, because that can take milliseconds.
        let before = self.by_subject.lock().get(&key).copied();
        let mut stamp = match before {
            Some(stamp) if stamp.source == source => stamp,
            _ => self.stamp(&catalog, may, subject, source, before),
        };
        if before.is_none()
            && subject.rows.as_ref().is_some_and(|rows| rows.versions(&catalog.whole, may).is_empty())
        {
            // As in Consul, a missing or hidden row has the index of the table's listing. That read may see a later
            // catalog, whose index would hide the creation of the row from the next blocking query.
            let index: &dyn Fn(&Catalog) -> u64 = &index;
            stamp.index = self.read(replica, may, &subject.topic.clone().into(), 0, index).index.min(source);
        }
        if is_always_empty(selection, may) {
            stamp.index = 1;
        } else if stamp.index < client_index && client_index <= source {
            // The client got its index from another agent, possibly for rows that have been removed again.
            stamp.index = source;
        }
        if before != Some(stamp) {
            self.replace(key, before, stamp);
        }
        Reading { catalog, index: stamp.index, hides: stamp.hides }
    }

    /// Stores a stamp, unless another request has replaced `before` meanwhile.
    fn replace(&self, key: u64, before: Option<Stamp>, stamp: Stamp) {
        let mut stamps = self.by_subject.lock();
        if before.is_none() && stamps.len() >= RESULTS_MAX {
            stamps.clear();
        }
        if stamps.get(&key) == before.as_ref() {
            stamps.insert(key, stamp);
        }
    }

    fn stamp(
        &self,
        catalog: &Readable,
        may: &Permissions,
        subject: &Subject,
        source: u64,
        before: Option<Stamp>,
    ) -> Stamp {
        let mut hasher = self.hasher.build_hasher();
        let selection = &subject.selection;
        match &subject.rows {
            Some(rows) => rows.versions(&catalog.whole, may).hash(&mut hasher),
            None => catalog.hash_selected(selection, &mut hasher),
        }
        let rows_hash = hasher.finish();
        let index = match (before, selection) {
            (Some(before), _) if before.rows_hash == rows_hash => before.index,
            // A hidden name gets the same index as one that does not exist.
            (None, Selection::Node(name)) => catalog.node_index(name),
            (None, Selection::Service(name)) => catalog.service_index(name),
            _ => source,
        };
        Stamp { source, rows_hash, index, hides: catalog.hides(selection) }
    }
}

/// Whether the result is empty whatever the catalog contains, so that its index need not reveal any activity.
fn is_always_empty(selection: &Selection, may: &Permissions) -> bool {
    let reads_no = |kind| !may.allows_any(Access::Read, |other| other == kind);
    match selection {
        Selection::Table(TableName::Coordinates) => reads_no(Kind::Node),
        Selection::Service(_) => reads_no(Kind::Node) || reads_no(Kind::Service),
        _ => false,
    }
}
