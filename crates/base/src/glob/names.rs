//! Matches a pattern against many names at once. Each name is one bit, so one pass over the pattern covers 128
//! names, and nothing backtracks.

use std::collections::BTreeMap;

use super::{Part, parse_pattern};

const BLOCK: usize = u128::BITS as usize;

/// A set of names, by their positions in the list that [`Names::new`] received.
#[derive(Clone, Default)]
pub struct NameSet(Vec<u128>);

impl NameSet {
    pub fn contains(&self, number: usize) -> bool {
        self.0.get(number / BLOCK).is_some_and(|bits| (bits >> (number % BLOCK)) & 1 == 1)
    }

    pub fn insert(&mut self, number: usize) {
        self.0.resize(self.0.len().max(number / BLOCK + 1), 0);
        self.0[number / BLOCK] |= 1 << (number % BLOCK);
    }

    pub fn add_all(&mut self, other: &Self) {
        self.0.resize(self.0.len().max(other.0.len()), 0);
        self.0.iter_mut().zip(&other.0).for_each(|(ours, theirs)| *ours |= theirs);
    }
}

/// One offset within the names of a block.
#[derive(Clone, Default)]
struct Column {
    /// The names that have each character at this offset.
    characters: BTreeMap<char, u128>,
    /// The names whose length is this offset.
    ends: u128,
}

impl Column {
    fn accepted_by(&self, part: &Part) -> u128 {
        if let Part::One(character) = part {
            return self.characters.get(character).copied().unwrap_or_default();
        }
        self.characters
            .iter()
            .filter(|(character, _)| part.takes(**character))
            .fold(0, |all, (_, names)| all | names)
    }
}

/// An index of names that contain no `/`.
pub struct Names(Vec<Vec<Column>>);

impl Names {
    pub fn new(names: &[&str]) -> Self {
        let block = |names: &[&str]| {
            let longest = names.iter().map(|name| name.len()).max().unwrap_or_default();
            let mut columns = vec![Column::default(); longest + 1];
            for (bit, name) in names.iter().enumerate() {
                for (column, character) in columns.iter_mut().zip(name.chars()) {
                    *column.characters.entry(character).or_default() |= 1 << bit;
                }
                columns[name.chars().count()].ends |= 1 << bit;
            }
            columns
        };
        Self(names.chunks(BLOCK).map(block).collect())
    }

    /// The names for which [`super::glob()`] is true.
    pub fn matching(&self, pattern: &str) -> NameSet {
        let Some(mut parts) = parse_pattern(pattern) else { return NameSet::default() };
        parts.dedup_by(|one, other| matches!((one, other), (Part::Star, Part::Star)));
        // Each state is an offset, with the names that the parts so far match up to that offset.
        let (mut states, mut next) = (Vec::<(usize, u128)>::new(), Vec::new());
        let block = |columns: &Vec<Column>| {
            states.clear();
            states.push((0, u128::MAX));
            for part in &parts {
                let Some(&(first, _)) = states.first() else { break };
                next.clear();
                if matches!(part, Part::Star) {
                    let (mut earlier, mut reached) = (states.iter().peekable(), 0);
                    for offset in first..columns.len() {
                        reached |= earlier.next_if(|(at, _)| *at == offset).map_or(0, |(_, names)| *names);
                        next.push((offset, reached));
                    }
                } else {
                    let advanced =
                        states.iter().map(|&(at, names)| (at + 1, names & columns[at].accepted_by(part)));
                    next.extend(advanced.filter(|(_, names)| *names != 0));
                }
                std::mem::swap(&mut states, &mut next);
            }
            states.iter().fold(0, |all, &(at, names)| all | (names & columns[at].ends))
        };
        NameSet(self.0.iter().map(block).collect())
    }
}

#[cfg(test)]
mod tests {
    use histories::chance::Chance;

    use super::Names;
    use crate::glob::glob;

    #[test]
    fn index_agrees_with_matching_each_name() {
        let mut rng = Chance::new(1);
        let mut word = |parts: &[&str]| -> String { (0..rng.below(7)).map(|_| rng.pick(parts)).collect() };
        let names: Vec<String> = (0..300).map(|_| word(&["a", "b", "c", "é"])).collect();
        let index = Names::new(&names.iter().map(String::as_str).collect::<Vec<_>>());
        for _ in 0..500 {
            let pattern = word(&["a", "b", "*", "*", "?", "[a-b]", "[^a]", "\\c", "["]);
            let found = index.matching(&pattern);
            for (number, name) in names.iter().enumerate() {
                assert_eq!(found.contains(number), glob(&pattern, name), "{pattern} {name}");
            }
        }
    }
}
