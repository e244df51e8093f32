//! Keeps the state of searches that would otherwise visit many rows for each query.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::model::{AddressIndex, Candidates, Question};

/// Maximum number of questions with kept candidates. The one that was unused for longest makes room.
const REQUESTS_MAX: usize = 128;
/// Candidates refer to the catalog of their last answer. They are dropped once that is this many log entries old.
const AGE_MAX: u64 = 10_000;

struct Kept {
    /// The log index and the sequence number of the last use.
    index: u64,
    number: u64,
    candidates: Arc<Mutex<Candidates>>,
}

#[derive(Default)]
struct Questions {
    /// By lower-case name and record type.
    kept: HashMap<(Vec<u8>, u16), Kept>,
    uses: u64,
}

#[derive(Default)]
pub(crate) struct Searches {
    questions: Mutex<Questions>,
    pub(crate) addresses: Mutex<AddressIndex>,
}

impl Searches {
    /// The candidates for a question at this log index. They have their own lock, so that a search delays no other name.
    pub(crate) fn candidates(&self, question: &Question, index: u64) -> Arc<Mutex<Candidates>> {
        let key = (question.name.as_wire().to_ascii_lowercase(), question.kind.0);
        let Questions { kept, uses } = &mut *self.questions.lock();
        let candidates = kept.remove(&key).map_or_default(|kept| kept.candidates);
        let evicted = kept.values().map(|kept| kept.number).min().filter(|_| kept.len() >= REQUESTS_MAX);
        kept.retain(|_, kept| kept.index.abs_diff(index) < AGE_MAX && Some(kept.number) != evicted);
        *uses += 1;
        kept.insert(key, Kept { index, number: *uses, candidates: candidates.clone() });
        candidates
    }
}
