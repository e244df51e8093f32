//! A cache of [`Facts`] for Tera templates. One render may take several passes, and the cache is filled
//! between them.

use std::collections::BTreeMap;
use std::sync::Arc;

use corediscover_base::address;
use jiff::Timestamp;
use parking_lot::Mutex;
use ring::digest;

use super::super::{Answer, Facts, Question};

/// Lookups of one kind, with their results if they have been resolved.
#[derive(Debug)]
struct Lookups<Q, A>(BTreeMap<Q, Option<A>>);

impl<Q, A> Default for Lookups<Q, A> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<Q: Ord + Clone, A: Clone> Lookups<Q, A> {
    /// Returns the cached result. On a miss, records the lookup as pending.
    fn get(&mut self, question: &Q) -> Option<A> {
        match self.0.get(question) {
            Some(answer) => answer.clone(),
            None => self.0.entry(question.clone()).or_default().clone(),
        }
    }

    /// Resolves all pending lookups. Returns whether there were any.
    fn learn(&mut self, answer: impl Fn(&Q) -> A) -> bool {
        let mut is_new = false;
        for (question, known) in self.0.iter_mut().filter(|(_, known)| known.is_none()) {
            *known = Some(answer(question));
            is_new = true;
        }
        is_new
    }

    /// Marks all lookups as pending again.
    fn forget(&mut self) {
        self.0.values_mut().for_each(|answer| *answer = None);
    }
}

#[derive(Debug, Default)]
pub(super) struct FactsCache(Mutex<Cache>);

#[derive(Debug, Default)]
struct Cache {
    answers: Lookups<Question, Option<Arc<Answer>>>,
    variables: Lookups<String, Option<String>>,
    programs: Lookups<(String, Vec<String>), Result<Vec<u8>, String>>,
    zones: Lookups<String, Option<Vec<u8>>>,
    addresses: Lookups<(), Result<address::Facts, String>>,
    now: Timestamp,
    /// Random bytes are derived from this seed, so that every pass of a render gets the same ones.
    seed: [u8; 32],
    drawn: u64,
}

impl FactsCache {
    /// Starts a render and prefetches the previous render's lookups, most of which will be needed again.
    pub(super) fn begin(&self, facts: &dyn Facts) {
        let known = &mut *self.0.lock();
        known.answers.forget();
        known.variables.forget();
        known.programs = Lookups::default();
        known.addresses = Lookups::default();
        known.now = facts.now();
        facts.random(&mut known.seed);
        known.learn(facts);
    }

    /// Starts a new pass.
    pub(super) fn rewind(&self) {
        self.0.lock().drawn = 0;
    }

    /// Resolves the lookups that missed the cache in the last pass. Returns whether there were any.
    pub(super) fn learn(&self, facts: &dyn Facts) -> bool {
        self.0.lock().learn(facts)
    }
}

impl Cache {
    fn learn(&mut self, facts: &dyn Facts) -> bool {
        let is_new = [
            self.answers.learn(|question| facts.get(question)),
            self.variables.learn(|name| facts.env(name)),
            self.programs.learn(|(program, arguments)| facts.plugin(program, arguments)),
            self.zones.learn(|name| facts.time_zone(name)),
            self.addresses.learn(|()| facts.addresses()),
        ];
        is_new.contains(&true)
    }
}

impl Facts for FactsCache {
    fn get(&self, question: &Question) -> Option<Arc<Answer>> {
        self.0.lock().answers.get(question).flatten()
    }

    fn env(&self, name: &str) -> Option<String> {
        self.0.lock().variables.get(&name.to_owned()).flatten()
    }

    fn now(&self) -> Timestamp {
        self.0.lock().now
    }

    fn random(&self, bytes: &mut [u8]) {
        let known = &mut *self.0.lock();
        for chunk in bytes.chunks_mut(digest::SHA256_OUTPUT_LEN) {
            known.drawn += 1;
            let input = [&known.seed[..], &known.drawn.to_le_bytes()].concat();
            let hash = digest::digest(&digest::SHA256, &input);
            chunk.copy_from_slice(&hash.as_ref()[..chunk.len()]);
        }
    }

    fn addresses(&self) -> Result<address::Facts, String> {
        self.0.lock().addresses.get(&()).unwrap_or_else(|| Ok(address::Facts::default()))
    }

    /// Returns empty output on a cache miss, so that the pass continues and one more pass is enough for all
    /// plugins.
    fn plugin(&self, program: &str, arguments: &[String]) -> Result<Vec<u8>, String> {
        let question = (program.to_owned(), arguments.to_vec());
        self.0.lock().programs.get(&question).unwrap_or_else(|| Ok(Vec::new()))
    }

    fn time_zone(&self, name: &str) -> Option<Vec<u8>> {
        self.0.lock().zones.get(&name.to_owned()).flatten()
    }
}
