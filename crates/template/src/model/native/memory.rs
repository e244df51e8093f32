//! Facts that are remembered between the runs of a template.

use std::collections::BTreeMap;
use std::sync::Arc;

use corediscover_model::address;
use jiff::Timestamp;
use parking_lot::Mutex;
use ring::digest;

use super::super::{Answer, Facts, Question};

/// Questions of one kind, with the answers that are known.
#[derive(Debug)]
struct Asked<Q, A>(BTreeMap<Q, Option<A>>);

impl<Q, A> Default for Asked<Q, A> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<Q: Ord + Clone, A: Clone> Asked<Q, A> {
    /// The answer. Without one, the question is noted.
    fn get(&mut self, question: &Q) -> Option<A> {
        match self.0.get(question) {
            Some(answer) => answer.clone(),
            None => self.0.entry(question.clone()).or_default().clone(),
        }
    }

    /// Answers what is open. Tells whether anything was.
    fn learn(&mut self, answer: impl Fn(&Q) -> A) -> bool {
        let mut is_new = false;
        for (question, known) in self.0.iter_mut().filter(|(_, known)| known.is_none()) {
            *known = Some(answer(question));
            is_new = true;
        }
        is_new
    }

    /// Opens all questions again.
    fn forget(&mut self) {
        self.0.values_mut().for_each(|answer| *answer = None);
    }
}

#[derive(Debug, Default)]
pub(super) struct Memory(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    answers: Asked<Question, Option<Arc<Answer>>>,
    variables: Asked<String, Option<String>>,
    programs: Asked<(String, Vec<String>), Result<Vec<u8>, String>>,
    zones: Asked<String, Option<Vec<u8>>>,
    addresses: Asked<(), Result<address::Facts, String>>,
    now: Timestamp,
    /// Random bytes are made from these, so that each run of a rendering has the same ones.
    seed: [u8; 32],
    drawn: u64,
}

impl Memory {
    /// Begins a rendering. It will mostly ask what the last one asked.
    pub(super) fn begin(&self, facts: &dyn Facts) {
        let known = &mut *self.0.lock();
        known.answers.forget();
        known.variables.forget();
        known.programs = Asked::default();
        known.addresses = Asked::default();
        known.now = facts.now();
        facts.random(&mut known.seed);
        known.learn(facts);
    }

    /// Begins a run.
    pub(super) fn rewind(&self) {
        self.0.lock().drawn = 0;
    }

    /// Finds out what the last run asked in vain. Tells whether there was anything.
    pub(super) fn learn(&self, facts: &dyn Facts) -> bool {
        self.0.lock().learn(facts)
    }
}

impl Known {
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

impl Facts for Memory {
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

    /// Nothing at first: the run goes on, so that one more run is enough for all programs.
    fn plugin(&self, program: &str, arguments: &[String]) -> Result<Vec<u8>, String> {
        let question = (program.to_owned(), arguments.to_vec());
        self.0.lock().programs.get(&question).unwrap_or_else(|| Ok(Vec::new()))
    }

    fn time_zone(&self, name: &str) -> Option<Vec<u8>> {
        self.0.lock().zones.get(&name.to_owned()).flatten()
    }
}
