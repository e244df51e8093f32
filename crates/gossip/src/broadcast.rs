//! The queue of claims to piggyback on datagrams: least-transmitted first, each a limited number of times.

use std::collections::{BTreeMap, BTreeSet};

use crate::codec::{Datagram, encode_claim};
use crate::message::Claim;

/// Maximum queue length. Beyond it the most-transmitted claim is dropped, and the next push/pull repairs the
/// loss.
const NEWS_MAX: usize = 20_000;

#[derive(Debug)]
struct QueuedClaim {
    name: String,
    /// Set for suspicions. Suspicions from different accusers are kept side by side; any other claim replaces
    /// its predecessors.
    accuser: Option<String>,
    bytes: Vec<u8>,
}

/// A claim's position in the queue: its transmit count, and its order among claims with that count.
type Place = (u32, u64);

/// The claims with the same transmit count.
#[derive(Debug, Default)]
struct Level {
    news: BTreeMap<u64, QueuedClaim>,
    /// The order keys by claim length, for finding the next claim that fits into the rest of a datagram.
    lengths: BTreeMap<usize, BTreeSet<u64>>,
}

impl Level {
    /// The first claim from `start` on that has at most `room` bytes.
    fn next_within(&self, start: u64, room: usize) -> Option<(u64, &QueuedClaim)> {
        let (order, news) = self.news.range(start..).next()?;
        if news.bytes.len() <= room {
            return Some((*order, news));
        }
        let fitting = self.lengths.range(..=room).filter_map(|(_, orders)| orders.range(start..).next());
        let order = *fitting.min()?;
        self.news.get(&order).map(|news| (order, news))
    }

    fn insert(&mut self, order: u64, news: QueuedClaim) {
        self.lengths.entry(news.bytes.len()).or_default().insert(order);
        self.news.insert(order, news);
    }

    fn remove(&mut self, order: u64) -> Option<QueuedClaim> {
        let news = self.news.remove(&order)?;
        if let Some(orders) = self.lengths.get_mut(&news.bytes.len()) {
            orders.remove(&order);
            if orders.is_empty() {
                self.lengths.remove(&news.bytes.len());
            }
        }
        Some(news)
    }
}

/// The broadcast queue. It holds thousands of claims while a large cluster starts, so no operation scans all
/// of them.
#[derive(Debug, Default)]
pub(crate) struct Broadcasts {
    levels: BTreeMap<u32, Level>,
    by_name: BTreeMap<String, Vec<Place>>,
    count: usize,
    /// Incremented whenever a claim enters a level. Later arrivals are sent first.
    arrivals: u64,
}

impl Broadcasts {
    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Whether a claim about `name` is queued.
    pub(crate) fn mentions(&self, name: &str) -> bool {
        self.by_name.contains_key(name)
    }

    /// Adds a claim, replacing older claims about the same member.
    pub(crate) fn add(&mut self, claim: &Claim) {
        let accuser = match claim {
            Claim::Suspect { accuser, .. } => Some(accuser.clone()),
            _ => None,
        };
        for place in self.by_name.get(claim.name()).cloned().unwrap_or_default() {
            let Some(news) = self.take(place) else { continue };
            if accuser.is_some() && news.accuser != accuser {
                self.put(place, news);
            }
        }
        if self.count >= NEWS_MAX {
            let last = self.levels.last_key_value().and_then(|(transmitted, level)| {
                let (order, _) = level.news.last_key_value()?;
                Some((*transmitted, *order))
            });
            if let Some(place) = last {
                self.take(place);
            }
        }
        let news = QueuedClaim { name: claim.name().to_owned(), accuser, bytes: encode_claim(claim) };
        let place = self.first_of(0);
        self.put(place, news);
    }

    /// Fills `datagram` with the least-sent claims. A claim that was sent `limit` times is dropped.
    pub(crate) fn fill(&mut self, datagram: &mut Datagram, limit: u32) {
        let mut sent = Vec::new();
        for (transmitted, level) in &self.levels {
            let mut start = 0;
            while let Some((order, news)) = level.next_within(start, datagram.room()) {
                datagram.add(&news.bytes);
                sent.push((*transmitted, order));
                start = order + 1;
            }
        }
        if sent.is_empty() {
            return;
        }
        // Iterate in reverse, so that the claims keep their order.
        for place in sent.into_iter().rev() {
            self.count_sending(place);
        }
        // The limit decreases when members are removed, so several levels may be at or above it.
        while let Some((transmitted, level)) = self.levels.last_key_value()
            && *transmitted >= limit
        {
            let places: Vec<Place> = level.news.keys().map(|order| (*transmitted, *order)).collect();
            for place in places {
                self.take(place);
            }
        }
    }

    /// A new position at the front of the claims with this transmit count.
    fn first_of(&mut self, transmitted: u32) -> Place {
        self.arrivals += 1;
        (transmitted, u64::MAX - self.arrivals)
    }

    /// Moves a claim to the next transmit count. This runs for every claim in every datagram, so `by_name` is
    /// updated in place.
    fn count_sending(&mut self, from: Place) {
        let Some(news) = self.remove(from) else { return };
        let to = self.first_of(from.0 + 1);
        let places = self.by_name.get_mut(&news.name).into_iter().flatten();
        for place in places.filter(|place| **place == from) {
            *place = to;
        }
        self.levels.entry(to.0).or_default().insert(to.1, news);
    }

    fn put(&mut self, place: Place, news: QueuedClaim) {
        match self.by_name.get_mut(&news.name) {
            Some(places) => places.push(place),
            None => _ = self.by_name.insert(news.name.clone(), vec![place]),
        }
        self.levels.entry(place.0).or_default().insert(place.1, news);
        self.count += 1;
    }

    /// Removes a claim from its level only.
    fn remove(&mut self, place: Place) -> Option<QueuedClaim> {
        let level = self.levels.get_mut(&place.0)?;
        let news = level.remove(place.1)?;
        if level.news.is_empty() {
            self.levels.remove(&place.0);
        }
        Some(news)
    }

    fn take(&mut self, place: Place) -> Option<QueuedClaim> {
        let news = self.remove(place)?;
        self.count -= 1;
        if let Some(places) = self.by_name.get_mut(&news.name) {
            places.retain(|known| *known != place);
            if places.is_empty() {
                self.by_name.remove(&news.name);
            }
        }
        Some(news)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use corediscover_base::rng::Rng;

    use super::{Broadcasts, QueuedClaim};
    use crate::codec::{Datagram, encode_claim};
    use crate::message::{Claim, Evidence, Message};

    /// A reference implementation: a plain list that is sorted after each datagram.
    #[derive(Default)]
    struct SortedList(Vec<(u32, QueuedClaim)>);

    impl SortedList {
        fn add(&mut self, claim: &Claim) {
            let accuser = match claim {
                Claim::Suspect { accuser, .. } => Some(accuser.clone()),
                _ => None,
            };
            self.0.retain(|(_, news)| {
                news.name != claim.name() || (accuser.is_some() && news.accuser != accuser)
            });
            let news = QueuedClaim { name: claim.name().to_owned(), accuser, bytes: encode_claim(claim) };
            self.0.insert(0, (0, news));
        }

        fn fill(&mut self, datagram: &mut Datagram, limit: u32) {
            let mut transmitted = false;
            for (times, news) in &mut self.0 {
                let added = datagram.add(&news.bytes);
                *times += u32::from(added);
                transmitted |= added;
            }
            if transmitted {
                self.0.retain(|(times, _)| *times < limit);
                self.0.sort_by_key(|(times, _)| *times);
            }
        }
    }

    fn claim(rng: &mut Rng) -> Claim {
        let name = format!("member-{}", rng.below(60));
        let incarnation = 1;
        let accuser = format!("n{}", rng.below(3));
        match rng.below(4) {
            0 => Claim::Suspect { name, incarnation, accuser, evidence: Evidence::Silent },
            1 => Claim::Failed { name, incarnation },
            _ => {
                let tags = BTreeMap::from([("id".to_owned(), "x".repeat(rng.below(400)))]);
                let tags = tags.try_into().unwrap();
                let address = ([10, 0, 0, 1], 8301).into();
                Claim::Alive { name, address, incarnation, tags, leaving: false }
            }
        }
    }

    #[test]
    fn send_order_matches_the_sorted_list_reference() {
        let mut rng = Rng::new(8);
        let (mut news, mut plain) = (Broadcasts::default(), SortedList::default());
        for round in 0..3000 {
            if rng.below(3) == 0 {
                let claim = claim(&mut rng);
                news.add(&claim);
                plain.add(&claim);
            }
            let limit = if round % 100 < 90 { 12 } else { 8 };
            let [one, other] = [(); 2].map(|()| Datagram::new("me", Message::Gossip));
            let mut datagrams = (one, other);
            news.fill(&mut datagrams.0, limit);
            plain.fill(&mut datagrams.1, limit);
            assert_eq!(datagrams.0.into_bytes(), datagrams.1.into_bytes(), "round {round}");
            assert_eq!((news.count, news.is_empty()), (plain.0.len(), plain.0.is_empty()));
            let name = format!("member-{}", rng.below(60));
            assert_eq!(news.mentions(&name), plain.0.iter().any(|(_, one)| one.name == name));
        }
    }
}
