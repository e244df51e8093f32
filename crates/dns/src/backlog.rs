//! A fair queue for DNS queries that arrive faster than they can be answered. Clients are served round-robin,
//! so a client that floods the server delays only itself.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;

/// Queue capacity: the number of queries that can be answered in 25 ms. When the queue is full, a query of
/// the client with the longest backlog is dropped.
const WAITING_MAX: usize = 4096;

/// Queued queries by client.
pub(crate) struct Backlog<Question> {
    of: HashMap<IpAddr, VecDeque<Question>>,
    /// Clients with queued queries, in the order in which they are served.
    turns: VecDeque<IpAddr>,
    count: usize,
}

impl<Question> Default for Backlog<Question> {
    fn default() -> Self {
        Self { of: HashMap::new(), turns: VecDeque::new(), count: 0 }
    }
}

impl<Question> Backlog<Question> {
    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Queues a query. If the queue is full, drops a query of the client with the longest backlog, possibly
    /// this query. Returns `false` if a query was dropped.
    pub(crate) fn push(&mut self, client: IpAddr, question: Question) -> bool {
        let full = self.count >= WAITING_MAX;
        if full {
            let own = self.of.get(&client).map_or(0, VecDeque::len);
            // Fast path: a client with more than its fair share is flooding the server.
            if own > WAITING_MAX / self.turns.len().max(1) || !self.drop_one_of_the_largest(own) {
                return false;
            }
        }
        let waiting = self.of.entry(client).or_default();
        if waiting.is_empty() {
            self.turns.push_back(client);
        }
        waiting.push_back(question);
        self.count += 1;
        !full
    }

    /// Takes the next query, visiting the clients round-robin.
    pub(crate) fn pop(&mut self) -> Option<Question> {
        let client = self.turns.pop_front()?;
        let waiting = self.of.get_mut(&client)?;
        let question = waiting.pop_front();
        self.count -= 1;
        if waiting.is_empty() {
            self.of.remove(&client);
        } else {
            self.turns.push_back(client);
        }
        question
    }

    fn drop_one_of_the_largest(&mut self, more_than: usize) -> bool {
        let largest = self.of.values_mut().max_by_key(|waiting| waiting.len());
        let Some(waiting) = largest.filter(|waiting| waiting.len() > more_than.max(1)) else { return false };
        waiting.pop_back();
        self.count -= 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::{Backlog, WAITING_MAX};

    fn client(number: u8) -> IpAddr {
        [10, 0, 0, number].into()
    }

    #[test]
    fn clients_are_served_round_robin() {
        let mut backlog = Backlog::default();
        for question in 0..100 {
            assert!(backlog.push(client(1), (1, question)));
        }
        assert!(backlog.push(client(2), (2, 0)));
        assert!(backlog.push(client(2), (2, 1)));
        assert!(backlog.push(client(3), (3, 0)));
        let first: Vec<_> = (0..6).map(|_| backlog.pop().unwrap()).collect();
        assert_eq!(first, [(1, 0), (2, 0), (3, 0), (1, 1), (2, 1), (1, 2)]);
        let rest = std::iter::from_fn(|| backlog.pop()).count();
        assert_eq!(rest, 103 - 6);
        assert!(backlog.is_empty() && backlog.of.is_empty() && backlog.turns.is_empty());
    }

    #[test]
    fn flooding_client_loses_only_its_own_queries() {
        let mut backlog = Backlog::default();
        let mut lost = 0;
        for question in 0..3 * WAITING_MAX {
            lost += usize::from(!backlog.push(client(1), question));
        }
        assert_eq!(lost, 2 * WAITING_MAX);
        for number in 2..50 {
            for question in 0..10 {
                backlog.push(client(number), question);
            }
        }
        assert_eq!(backlog.count, WAITING_MAX);
        let of = |number| backlog.of[&client(number)].len();
        assert!((2..50).all(|number| of(number) == 10), "no other client lost a question");
        assert_eq!(of(1), WAITING_MAX - 48 * 10);
    }

    #[test]
    fn capacity_holds_when_every_query_has_a_different_client() {
        let mut backlog = Backlog::default();
        for number in 0..2 * WAITING_MAX {
            let [_, high, low, _] = u32::try_from(number * 256).unwrap().to_be_bytes();
            backlog.push(IpAddr::from([10, high, low, 1]), number);
        }
        assert_eq!(backlog.count, WAITING_MAX);
        assert_eq!(std::iter::from_fn(|| backlog.pop()).count(), WAITING_MAX);
    }
}
