//! The table of remote members, with the indexes that every datagram needs: the live members, the ring order
//! and the digest.
//!
//! The indexes are updated incrementally on each change, so that the table is not scanned repeatedly.

use std::collections::BTreeMap;
use std::collections::btree_map::Iter;
use std::net::SocketAddr;
use std::sync::Arc;

use corediscover_base::rng::fingerprint;

use crate::member::MemberStatus;
use crate::member_list::MemberList;
use crate::message::State;
use crate::record::{Mark, Record};

/// Name and address of a member.
#[derive(Debug, Clone)]
pub(crate) struct LiveMember {
    pub(crate) name: Arc<str>,
    pub(crate) address: SocketAddr,
}

/// The members by name, including failed and left ones that are still remembered.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    records: BTreeMap<Arc<str>, Record>,
    /// The alive and suspected members, sorted by name.
    living: Vec<LiveMember>,
    /// The alive, unsuspected members, by their position on the ring of name hashes.
    ring: BTreeMap<u64, LiveMember>,
    /// The names of live members, by address.
    by_address: BTreeMap<SocketAddr, Arc<str>>,
    failed: usize,
    /// A hash of the live members and their incarnations.
    digest: u64,
    /// The members that are visible to the rest of the agent.
    shown: MemberList,
}

impl Roster {
    pub(crate) fn get(&self, name: &str) -> Option<&Record> {
        self.records.get(name)
    }

    /// The live member at an address. If there are several, for example after a rename, the latest one.
    pub(crate) fn at(&self, address: SocketAddr) -> Option<&Record> {
        self.records.get(self.by_address.get(&address)?)
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.records.contains_key(name)
    }

    /// Skips the encoded name, address, incarnation and tags at the start of `bytes` if they match the
    /// member's record, and returns the rest.
    pub(crate) fn behind_known<'a>(&self, name: &str, bytes: &'a [u8]) -> Option<&'a [u8]> {
        let known = self.get(name)?.claim?;
        let (fields, rest) = bytes.split_at_checked(known.length)?;
        (Mark::of(fields) == known).then_some(rest)
    }

    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(crate) fn iter(&self) -> Iter<'_, Arc<str>, Record> {
        self.records.iter()
    }

    /// The members that are alive or suspected, by name.
    pub(crate) fn living(&self) -> &[LiveMember] {
        &self.living
    }

    /// The addresses of the servers that are alive or suspected.
    pub(crate) fn servers(&self) -> impl Iterator<Item = SocketAddr> {
        let records = self.shown.servers().filter_map(|server| self.get(&server.name));
        records.filter(|record| record.is_live()).map(|record| record.address)
    }

    /// The number of alive, unsuspected members.
    pub(crate) fn unsuspected(&self) -> usize {
        self.ring.len()
    }

    /// The number of failed members.
    pub(crate) fn failed(&self) -> usize {
        self.failed
    }

    /// A hash of the live members and their incarnations.
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    /// The members as other parts of the agent see them.
    pub(crate) fn shown(&self) -> &MemberList {
        &self.shown
    }

    /// The unsuspected member that follows a position on the ring.
    pub(crate) fn after(&self, place: u64) -> Option<&LiveMember> {
        self.ring.range(place..).chain(&self.ring).next().map(|(_, living)| living)
    }

    /// All unsuspected members with their positions, going backwards around the ring from `place`.
    pub(crate) fn before(&self, place: u64) -> impl Iterator<Item = (u64, &LiveMember)> {
        let around = self.ring.range(..place).rev().chain(self.ring.range(place..).rev());
        around.map(|(place, living)| (*place, living))
    }

    /// Adds or replaces a member.
    pub(crate) fn put(&mut self, name: &str, record: Record) {
        let known = self.records.get_key_value(name).map(|(name, _)| name.clone());
        let name = known.unwrap_or_else(|| name.into());
        let before = self.records.insert(name.clone(), record.clone());
        self.follow(&name, before.as_ref(), Some(&record));
    }

    /// Changes a member, if there is one with this name.
    pub(crate) fn change(&mut self, name: &str, change: impl FnOnce(&mut Record)) {
        if let Some(mut record) = self.records.get(name).cloned() {
            change(&mut record);
            self.put(name, record);
        }
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<Record> {
        let (name, record) = self.records.remove_entry(name)?;
        self.follow(&name, Some(&record), None);
        Some(record)
    }

    /// Updates the indexes after a record has changed.
    fn follow(&mut self, name: &Arc<str>, before: Option<&Record>, now: Option<&Record>) {
        for living in [before, now].into_iter().flatten().filter(|record| record.is_live()) {
            self.digest ^= fingerprint(living.place, living.incarnation);
        }
        let is_failed = |record: Option<&Record>| record.is_some_and(|record| record.state == State::Failed);
        self.failed = self.failed + usize::from(is_failed(now)) - usize::from(is_failed(before));

        if let Some(before) = before.filter(|record| record.is_live())
            && self.by_address.get(&before.address) == Some(name)
        {
            self.by_address.remove(&before.address);
        }
        if let Some(now) = now.filter(|record| record.is_live()) {
            self.by_address.insert(now.address, name.clone());
        }

        let living = |record: &Record| LiveMember { name: name.clone(), address: record.address };
        let place = self.living.binary_search_by(|known| known.name.cmp(name));
        match (place, now.filter(|record| record.is_live()).map(living)) {
            (Ok(at), Some(now)) => self.living[at] = now,
            (Ok(at), None) => _ = self.living.remove(at),
            (Err(at), Some(now)) => self.living.insert(at, now),
            (Err(_), None) => {}
        }
        let unsuspected = |record: &&Record| record.state == State::Alive;
        match now.filter(unsuspected) {
            Some(now) => _ = self.ring.insert(now.place, living(now)),
            None => _ = before.filter(unsuspected).and_then(|before| self.ring.remove(&before.place)),
        }
        match now.filter(|now| now.status() != MemberStatus::None) {
            Some(now) if before.is_some_and(|before| before.looks_like(now)) => {}
            Some(now) => self.shown.set(name.clone(), now.member(name)),
            None => self.shown.remove(name),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use corediscover_base::rng::{Rng, fingerprint, scatter};

    use super::Roster;
    use crate::member::MemberStatus;
    use crate::message::State;
    use crate::record::Record;
    use crate::simulator::Simulation;
    use crate::tags::Tags;

    fn record(name: &str, state: State, number: usize) -> Record {
        Record {
            address: Simulation::address(number),
            tags: Tags::default(),
            incarnation: 1,
            state,
            leaving: false,
            since: Duration::ZERO,
            age_then: Duration::ZERO,
            place: scatter(name),
            keys: None,
            claim: None,
        }
    }

    /// Checks every index against a full scan of the members.
    fn check(roster: &Roster) {
        let all = || roster.iter();
        let living = || all().filter(|(_, record)| record.is_live());
        let names: Vec<_> = living().map(|(name, record)| (name.clone(), record.address)).collect();
        let kept: Vec<_> = roster.living().iter().map(|one| (one.name.clone(), one.address)).collect();
        assert_eq!(kept, names);
        let digest = living().fold(0, |sum, (_, one)| sum ^ fingerprint(one.place, one.incarnation));
        assert_eq!(roster.digest(), digest);
        for number in 0..13 {
            let address = Simulation::address(number);
            let at = roster.at(address);
            assert!(at.is_none_or(|record| record.address == address && record.is_live()));
        }
        assert_eq!(roster.failed(), all().filter(|(_, record)| record.state == State::Failed).count());
        let shown = all().filter(|(_, record)| record.status() != MemberStatus::None);
        let shown: Vec<_> = shown.map(|(name, record)| record.member(name)).collect();
        assert_eq!(roster.shown().to_vec(), shown);

        let alive = || all().filter(|(_, record)| record.state == State::Alive);
        assert_eq!(roster.unsuspected(), alive().count());
        for place in [0, scatter("m3"), u64::MAX] {
            let next = alive().min_by_key(|(_, record)| record.place.wrapping_sub(place));
            assert_eq!(roster.after(place).map(|one| &one.name), next.map(|(name, _)| name));
            let mut before: Vec<_> =
                alive().map(|(name, one)| (place.wrapping_sub(one.place).wrapping_sub(1), name)).collect();
            before.sort();
            let found: Vec<_> = roster.before(place).map(|(_, one)| &one.name).collect();
            assert_eq!(found, before.into_iter().map(|(_, name)| name).collect::<Vec<_>>());
        }
    }

    #[test]
    fn indexes_match_a_full_scan_after_random_changes() {
        let mut rng = Rng::new(3);
        let mut roster = Roster::default();
        let states = [State::Alive, State::Alive, State::Suspect, State::Failed, State::Left, State::Pruned];
        for _ in 0..400 {
            let number = rng.below(12);
            let name = format!("m{number}");
            let state = states[rng.below(states.len())];
            match rng.below(4) {
                0 => _ = roster.remove(&name),
                1 => roster.put(&name, record(&name, state, number + rng.below(2))),
                _ => roster.change(&name, |known| {
                    known.state = state;
                    known.incarnation += 1;
                }),
            }
            check(&roster);
        }
        assert!(roster.len() > 3, "the run leaves some members");
    }
}
