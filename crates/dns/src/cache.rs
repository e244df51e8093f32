//! Cache of encoded answers, one per worker so that no lock is needed.
//!
//! An answer stays valid while the catalog's version, or the index of the answer's service, is unchanged.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use corediscover_base::dns::RecursorQuery;
use corediscover_base::dns::wire::{HEADER_BYTES, Query};

use crate::model::{Target, Transport};
use crate::responder::{Dependency, Responder};

/// Number of cached variants per answer, each with its records in a different order.
const VARIANTS_MAX: usize = 4;
/// Number of times a variant of a small answer is sent before it is replaced. Most clients use the first
/// address, so the order has to vary.
const USES_MIN: u32 = 16;
/// Number of times a variant of the largest answers is sent before it is replaced.
const USES_MAX: u32 = 128;
/// A variant is sent once for every this many bytes of its size, because larger answers cost more to encode.
const BYTES_PER_USE: usize = 16;
/// Maximum number of answers in one cache generation; two generations are kept.
const RESPONSES_MAX: usize = 16_384;
/// Maximum size of one cache generation, per worker.
const BYTES_MAX: usize = 4 << 20;
/// Estimated memory overhead per cached answer.
const ANSWER_OVERHEAD_BYTES: usize = 256;

/// The result of looking up a query in the cache.
pub(crate) enum CacheOutcome {
    /// The answer was appended to the output.
    Answered,
    /// The query must be handed to the slow path.
    Unusual,
}

struct Variant {
    bytes: Vec<u8>,
    uses_left: u32,
}

impl Variant {
    fn new(bytes: Vec<u8>) -> Self {
        let uses = u32::try_from(bytes.len() / BYTES_PER_USE).unwrap_or(USES_MAX);
        Self { bytes, uses_left: uses.clamp(USES_MIN, USES_MAX) }
    }
}

struct Entry {
    version: u64,
    basis: Dependency,
    hidden: Arc<BTreeSet<Arc<str>>>,
    /// See [`Responder::sight_number`].
    sight: u64,
    orders: Vec<Variant>,
    next: usize,
}

/// Encoded answers by name in lower case, record type and EDNS size.
pub(crate) struct Cache {
    responder: Arc<Responder>,
    young: HashMap<Box<[u8]>, Entry>,
    old: HashMap<Box<[u8]>, Entry>,
    young_bytes: usize,
    key: Vec<u8>,
}

impl Cache {
    pub(crate) fn new(responder: Arc<Responder>) -> Self {
        Self { responder, young: HashMap::new(), old: HashMap::new(), young_bytes: 0, key: Vec::new() }
    }

    /// Appends the answer to a UDP question to `output`.
    pub(crate) fn serve(&mut self, query: &Query<'_>, output: &mut Vec<u8>) -> CacheOutcome {
        self.make_key(query);
        // Read the version before the catalog, so that a change in between invalidates the answer.
        let version = self.responder.replica.version();
        if !self.young.contains_key(self.key.as_slice())
            && let Some((key, entry)) = self.old.remove_entry(self.key.as_slice())
        {
            self.insert(key, entry);
        }
        if let Some(entry) = self.young.get_mut(self.key.as_slice())
            && is_current(entry, version, &self.responder)
        {
            entry.next = (entry.next + 1) % VARIANTS_MAX;
            if let Some(order) = entry.orders.get_mut(entry.next)
                && order.uses_left > 0
            {
                order.uses_left -= 1;
                patch(query, &order.bytes, output);
                return CacheOutcome::Answered;
            }
        }
        self.prepare(query, version, output)
    }

    fn prepare(&mut self, query: &Query<'_>, version: u64, output: &mut Vec<u8>) -> CacheOutcome {
        let question = self.responder.question(&query.to_name(), query.kind);
        let is_ours = question.target != Target::Outside;
        // The first reverse lookup indexes the whole catalog, which would block the worker.
        if matches!(question.target, Target::Reverse(_)) || !is_ours && self.responder.recursion {
            return CacheOutcome::Unusual;
        }
        if self.responder.depends_on_client(&question) {
            return CacheOutcome::Unusual;
        }
        let (hidden, sight) = (self.responder.dead_nodes.load_full(), self.responder.sight_number());
        let head = query.head(self.responder.recursion);
        let response = self.responder.respond(&question, head, Transport::Udp, None, rand::random());
        if response.outside != RecursorQuery::Nothing || matches!(response.basis, Dependency::Loading(_)) {
            return CacheOutcome::Unusual;
        }
        output.extend_from_slice(&response.bytes);
        if !is_ours {
            return CacheOutcome::Answered;
        }
        let size = response.bytes.len();
        let order = Variant::new(response.bytes);
        match self.young.get_mut(self.key.as_slice()) {
            Some(entry) if entry.version == version && !has_remote_change(entry) => {
                if let Some(place) = entry.orders.get_mut(entry.next) {
                    *place = order;
                } else {
                    self.young_bytes += size;
                    entry.next = entry.orders.len();
                    entry.orders.push(order);
                }
            }
            _ => {
                let entry =
                    Entry { version, basis: response.basis, hidden, sight, orders: vec![order], next: 0 };
                self.insert(self.key.as_slice().into(), entry);
            }
        }
        CacheOutcome::Answered
    }

    fn insert(&mut self, key: Box<[u8]>, entry: Entry) {
        let size = ANSWER_OVERHEAD_BYTES
            + key.len()
            + entry.orders.iter().map(|order| order.bytes.len()).sum::<usize>();
        if self.young.len() >= RESPONSES_MAX || self.young_bytes + size > BYTES_MAX {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        self.young_bytes += size;
        self.young.insert(key, entry);
    }

    fn make_key(&mut self, query: &Query<'_>) {
        self.key.clear();
        self.key.extend_from_slice(query.name);
        self.key.make_ascii_lowercase();
        self.key.extend_from_slice(&query.kind.0.to_be_bytes());
        if let Some(size) = query.edns {
            self.key.extend_from_slice(&size.to_be_bytes());
        }
    }
}

/// Whether a cached answer is still valid. If only unrelated data has changed, updates the entry's version.
fn is_current(entry: &mut Entry, version: u64, responder: &Responder) -> bool {
    if has_remote_change(entry) {
        return false;
    }
    if entry.version == version || matches!(entry.basis, Dependency::Remote { is_failover: false, .. }) {
        entry.version = version;
        return true;
    }
    let Dependency::Service { name, index } = &entry.basis else { return false };
    let is_same = responder.service_index(name) == *index
        && responder.sight_number() == entry.sight
        && Arc::ptr_eq(&entry.hidden, &responder.dead_nodes.load());
    if is_same {
        entry.version = version;
    }
    is_same
}

fn has_remote_change(entry: &Entry) -> bool {
    matches!(&entry.basis, Dependency::Remote { name, version, .. } if name.use_version() != *version)
}

/// Copies a cached answer and patches in the query's ID, RD flag and letter case of the name.
fn patch(query: &Query<'_>, kept: &[u8], output: &mut Vec<u8>) {
    let start = output.len();
    output.extend_from_slice(kept);
    let message = &mut output[start..];
    message[..2].copy_from_slice(&query.id.to_be_bytes());
    message[2] = message[2] & !1 | u8::from(query.recursion_desired);
    message[HEADER_BYTES..HEADER_BYTES + query.name.len()].copy_from_slice(query.name);
}
