//! Compatibility tests against gossip recorded from release 0.1 (`tests/fixtures/protocol-1/gossip`): this
//! version decodes it, and encodes the same values to the same bytes.

use std::net::SocketAddr;

use crate::codec::{Datagram, decode_datagram, decode_frame, encode_claim, encode_frame};
use crate::format_2::{self, Message as Message2, Packet};
use crate::message::{Claim, Evidence, Frame, Head, Message, State};
use crate::roster::Roster;
use crate::round_trip::Note;

const PROBE: &[u8] =
    include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/protocol-2/gossip/probe"));
const ANSWER: &[u8] =
    include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/protocol-2/gossip/answer"));

macro_rules! recorded {
    ($name:literal) => {
        &include_bytes!(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../tests/fixtures/protocol-1/gossip/",
            $name
        ))[..]
    };
}

fn at(number: u8) -> SocketAddr {
    ([127, 77, 5, number], 8301).into()
}

#[track_caller]
fn assert_datagram(bytes: &[u8], from: &str, message: Message, claims: &[Claim]) {
    let head = Head { from: from.to_owned(), message: message.clone() };
    assert_eq!(decode_datagram(bytes, &Roster::default()).unwrap(), (head, claims.to_vec()));
    let mut datagram = Datagram::new(from, message);
    assert!(claims.iter().all(|claim| datagram.add(&encode_claim(claim))));
    assert_eq!(datagram.into_bytes(), bytes, "an earlier release wrote this with other bytes");
}

#[test]
fn probe_messages_match_the_recorded_bytes() {
    let ping =
        Message::Ping { sequence: 896_021_544, target: "m4".to_owned(), digest: 9_634_441_974_359_071_691 };
    assert_datagram(recorded!("ping"), "m2", ping, &[]);
    assert_datagram(recorded!("ack"), "m1", Message::Ack { sequence: 941_168_074 }, &[]);
    let request = Message::PingRequest { sequence: 312_486_980, target: "m5".to_owned(), address: at(5) };
    assert_datagram(recorded!("ping-request"), "m1", request, &[]);
    assert_datagram(recorded!("nack"), "m6", Message::Nack { sequence: 312_486_980 }, &[]);
}

#[test]
fn gossiped_claims_match_the_recorded_bytes() {
    let suspect = Claim::Suspect {
        name: "m5".to_owned(),
        incarnation: 2,
        accuser: "m1".to_owned(),
        evidence: Evidence::Refused,
    };
    assert_datagram(recorded!("gossip.suspect"), "m1", Message::Gossip, &[suspect]);
    let failed = Claim::Failed { name: "m5".to_owned(), incarnation: 2 };
    assert_datagram(recorded!("gossip.failed"), "m2", Message::Gossip, &[failed]);
    let left = Claim::Left { name: "m6".to_owned(), address: at(6), incarnation: 3 };
    assert_datagram(recorded!("gossip.left"), "m6", Message::Gossip, &[left]);

    let (_, claims) = decode_datagram(recorded!("gossip.alive"), &Roster::default()).unwrap();
    let [Claim::Alive { name, address, incarnation: 1, tags, leaving: false }] = &claims[..] else {
        panic!("{claims:?}")
    };
    assert_eq!((name.as_str(), *address), ("m6", at(6)));
    assert_eq!((tags.as_map().get("role"), tags.as_map().get("spare")), (Some("node"), Some("1")));
    assert_datagram(recorded!("gossip.alive"), "m3", Message::Gossip, &claims);
}

#[test]
fn sync_frame_matches_the_recorded_bytes() {
    let frame = decode_frame(recorded!("sync")).unwrap();
    assert_eq!(encode_frame(&frame), recorded!("sync"), "an earlier release wrote this with other bytes");
    let Frame::Sync { from, entries } = frame else { panic!("{frame:?}") };
    let found: Vec<_> =
        entries.iter().map(|entry| (entry.name.as_str(), entry.address, entry.state)).collect();
    assert_eq!(
        (from.as_str(), found),
        ("m1", vec![("m1", at(1), State::Alive), ("m4", at(4), State::Alive)])
    );
    assert_eq!(entries[0].tags.as_map().get("expect"), Some("5"));
}

#[test]
fn format_2_datagrams_match_the_recorded_bytes() {
    let note = Note::try_from(&b"note"[..]).unwrap();
    for (name, bytes, message) in [
        ("probe", PROBE, Message2::Probe { number: 7, target: "me".to_owned(), note: note.clone() }),
        ("answer", ANSWER, Message2::Answer { number: 7, note }),
    ] {
        let packet = Packet { datacenter: String::new(), from: "other".to_owned(), messages: vec![message] };
        assert_eq!(format_2::decode(bytes).as_ref(), Ok(&packet), "{name}");
        assert_eq!(format_2::encode(&packet), bytes, "{name}");
    }
}
