//! Queries an agent for its name and tags without joining its cluster.

use crate::codec::{decode_frame, encode_frame};
use crate::message::{Frame, State};
use crate::tags::Tags;

/// The request frame to send over TCP: a push/pull with an empty member list.
pub fn who_are_you(asker: &str) -> Vec<u8> {
    encode_frame(&Frame::Sync { from: asker.to_owned(), entries: Vec::new() })
}

/// Parses the responding agent's name and tags; `None` if the agent has left or the reply is from another
/// program.
pub fn who_answered(reply: &[u8]) -> Option<(String, Tags)> {
    let Ok(Frame::Sync { from, entries }) = decode_frame(reply) else { return None };
    let own = entries.into_iter().find(|entry| entry.name == from)?;
    (own.state != State::Left).then_some((own.name, own.tags))
}

/// Whether the reply only reports that one of the two sides lacks the encryption key.
pub fn is_refusal(reply: &[u8]) -> bool {
    matches!(decode_frame(reply), Ok(Frame::KeyNeeded | Frame::NoKey))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use super::{who_answered, who_are_you};
    use crate::tags::Tags;
    use crate::{Config, Input, Output, Swim};

    #[test]
    fn agent_reports_its_name_and_tags_to_a_non_member() {
        let tags = Tags::try_from(BTreeMap::from([("id".to_owned(), "7".to_owned())])).unwrap();
        let address = "10.0.0.1:8301".parse().unwrap();
        let mut agent = Swim::new(Config::default(), "one".to_owned(), address, tags.clone(), 1);
        let request = Input::StreamRequest { stream: 4, bytes: who_are_you("two") };
        let outputs = agent.step(Duration::ZERO, request);
        let [Output::Reply { stream: 4, bytes: Some(reply) }] = &outputs[..] else { panic!("{outputs:?}") };
        assert_eq!(who_answered(reply), Some(("one".to_owned(), tags)));
        assert_eq!(agent.members().len(), 1, "the agent is the only member");
        assert_eq!(who_answered(b"HTTP/1.1 400 Bad Request"), None);
    }
}
