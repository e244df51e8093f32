//! Refuses joins to and from agents whose release is too old.
//!
//! Such an agent gets no RPC connection, and the refusal instead of the member list. It is not removed from the member
//! list, though: members of release 0.5 keep spreading it, and `status` must be able to name it.
//!
//! A new server must see an existing cluster, or it would bootstrap another one. An outdated server without a cluster
//! therefore gets the list, and the list in an outdated agent's reply is merged.
//!
//! Only the entry that an agent sends about itself decides, because the stored one may predate its upgrade.

use corediscover_base::protocol::Outdated;

use super::Swim;
use crate::interface::Refusal;
use crate::message::Entry;

/// Whether the sender of these entries is a server without a cluster.
pub(super) fn could_bootstrap(from: &str, entries: &[Entry]) -> bool {
    let sender = entries.iter().find(|entry| entry.name == from);
    sender.is_some_and(|sender| sender.tags.are_of_a_server() && sender.tags.cluster().is_none())
}

impl Swim {
    /// Reports and returns the refusal if the sender of these entries is too old for this member.
    pub(super) fn refuse_outdated(&mut self, from: &str, entries: &[Entry]) -> Option<Outdated> {
        let sender = entries.iter().find(|entry| entry.name == from)?;
        if sender.tags.are_supported() || !self.tags.are_supported() {
            return None;
        }
        let outdated = Outdated { name: from.to_owned() };
        self.refuse(from, sender.address, Refusal::Outdated(outdated.clone()));
        Some(outdated)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::SocketAddr;
    use std::time::Duration;

    use corediscover_base::protocol::{self, OLDEST_SUPPORTED, Outdated};

    use crate::{Config, Event, Input, JoinFailure, Output, Refusal, Swim, Tags};

    const OLD: u32 = OLDEST_SUPPORTED - 1;

    fn address(number: u8) -> SocketAddr {
        ([10, 0, 0, number], 8301).into()
    }

    fn member(number: u8, version: u32) -> Swim {
        let tags = Tags::try_from(BTreeMap::from([(protocol::TAG.to_owned(), version.to_string())])).unwrap();
        Swim::new(Config::default(), format!("m{number}"), address(number), tags, number.into())
    }

    fn outdated(name: &str) -> Outdated {
        Outdated { name: name.to_owned() }
    }

    /// The outcome of a join, and what else the two members have reported.
    struct Join {
        result: Result<(), JoinFailure>,
        events: Vec<Event>,
    }

    impl Join {
        fn run(joiner: &mut Swim, target: &mut Swim) -> Self {
            let mut outputs = joiner.step(Duration::ZERO, Input::Join { request: 1, to: target.address });
            let (mut result, mut events) = (None, Vec::new());
            while let Some(output) = outputs.pop() {
                match output {
                    Output::Exchange { exchange: stream, bytes, .. } => {
                        outputs.extend(target.step(Duration::ZERO, Input::StreamRequest { stream, bytes }));
                    }
                    Output::Reply { stream: exchange, bytes: Some(bytes) } => {
                        outputs.extend(joiner.step(Duration::ZERO, Input::StreamReply { exchange, bytes }));
                    }
                    Output::Event(Event::JoinEnded { result: ended, .. }) => result = Some(ended),
                    Output::Event(event) => events.push(event),
                    Output::Reply { .. } | Output::Datagram { .. } => {}
                }
            }
            Self { result: result.unwrap(), events }
        }

        fn reports(&self, name: &str) -> bool {
            let wanted = Refusal::Outdated(outdated(name));
            self.events
                .iter()
                .any(|event| matches!(event, Event::Refused { refusal, .. } if *refusal == wanted))
        }
    }

    #[test]
    fn outdated_agent_cannot_join_and_its_error_quotes_the_refusal() {
        let (mut old, mut new) = (member(1, OLD), member(2, protocol::CURRENT));
        let join = Join::run(&mut old, &mut new);
        assert!(join.reports("m1"));
        let error = join.result.unwrap_err().to_string();
        assert!(error.contains(&outdated("m1").to_string()), "{error}");
        assert!(old.members.is_empty() && new.members.is_empty());
        assert!(!Join::run(&mut old, &mut new).reports("m1"), "a retry is not reported again");
    }

    #[test]
    fn outdated_server_without_a_cluster_learns_of_the_members() {
        let tags = BTreeMap::from([("role".to_owned(), "consul".to_owned())]);
        let mut old =
            Swim::new(Config::default(), "m1".to_owned(), address(1), Tags::try_from(tags).unwrap(), 1);
        let mut new = member(2, protocol::CURRENT);
        assert!(Join::run(&mut old, &mut new).reports("m1"));
        assert!(old.members.get("m2").is_some());
    }

    #[test]
    fn join_to_an_outdated_agent_fails_but_reveals_its_cluster() {
        let (mut old, mut new) = (member(1, OLD), member(2, protocol::CURRENT));
        let join = Join::run(&mut new, &mut old);
        assert!(join.reports("m1"));
        assert_eq!(join.result, Err(JoinFailure::Outdated(outdated("m1"))));
        assert!(new.members.get("m1").is_some());
    }

    #[test]
    fn upgraded_member_joins_although_it_is_listed_with_its_old_tags() {
        let mut new = member(2, protocol::CURRENT);
        assert!(Join::run(&mut new, &mut member(1, OLD)).result.is_err());
        assert_eq!(Join::run(&mut member(1, OLDEST_SUPPORTED), &mut new).result, Ok(()));
    }
}
