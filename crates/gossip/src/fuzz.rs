//! Fuzz targets for `corediscover::fuzz`: arbitrary bytes as a format 2 datagram, and as plaintext or
//! encrypted input to a member with an encryption key.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use corediscover_base::cluster_key::ClusterKey;
use corediscover_base::key_ring::KeyRing;
use corediscover_base::protocol;

use crate::codec::encode_frame;
use crate::format_2::{decode, encode};
use crate::message::{Entry, Frame, State};
use crate::sealed::is_sealed;
use crate::tags::Tags;
use crate::{Config, DATAGRAM_BYTES_MAX, Input, Opened, Output, Sealer, Secrets, Swim, TAG_KEYS, open};

fn addresses() -> (SocketAddr, SocketAddr) {
    (([127, 0, 0, 1], 8301).into(), ([127, 0, 0, 2], 8301).into())
}

/// The member list of `other`, which has these tags.
fn other(tags: &Tags) -> Vec<u8> {
    let other = Entry {
        name: "other".to_owned(),
        address: addresses().1,
        incarnation: 1,
        tags: tags.clone(),
        state: State::Alive,
        leaving: false,
        age: 0,
    };
    encode_frame(&Frame::Sync { from: "other".to_owned(), entries: vec![other] })
}

/// Checks that decoded packets round-trip, and feeds the bytes to a member that knows the sender.
pub fn format_2(bytes: &[u8]) {
    if let Ok(packet) = decode(bytes) {
        assert_eq!(decode(&encode(&packet)).as_ref(), Ok(&packet));
    }
    let (here, there) = addresses();
    let tags = BTreeMap::from([(protocol::TAG.to_owned(), protocol::CURRENT.to_string())]);
    let tags = Tags::try_from(tags).expect("one short tag");
    let known = other(&tags);
    let mut swim = Swim::new(Config::default(), "me".to_owned(), here, tags, 1);
    swim.step(Duration::ZERO, Input::StreamRequest { stream: 1, bytes: known });
    for output in swim.step(Duration::from_millis(1), Input::Datagram { from: there, bytes: bytes.to_vec() })
    {
        if let Output::Datagram { bytes, .. } = output {
            assert!(bytes.len() <= DATAGRAM_BYTES_MAX);
        }
    }
    assert_eq!(swim.members().len(), 2, "messages of format 2 must not change the membership");
}

/// The key of the cluster in [`encrypted`].
fn cluster_key() -> ClusterKey {
    ClusterKey::new(&[7; 32]).expect("32 bytes")
}

/// Feeds the bytes to a member with an encryption key, both raw and encrypted with that key. The member must
/// never respond in plaintext, except with `Frame::KeyNeeded`.
pub fn encrypted(bytes: &[u8]) {
    let (here, there) = addresses();
    let ring = KeyRing::new(cluster_key());
    let mut sealer = Sealer::new(2);
    let sealed = sealer.seal(ring.primary(), bytes);
    assert_eq!(open(Some(&ring), &sealed), Opened::Sealed(ring.primary().id(), bytes.to_vec()));
    let tags = BTreeMap::from([
        (protocol::TAG.to_owned(), protocol::CURRENT.to_string()),
        (TAG_KEYS.to_owned(), ring.state().to_string()),
    ]);
    let tags = Tags::try_from(tags).expect("two short tags");
    let known = sealer.seal(ring.primary(), &other(&tags));
    let mut swim = Swim::new(Config::default(), "me".to_owned(), here, tags, 1);
    let secrets = Secrets { ring: ring.into(), hears_plain: false, speaks_plain: false, random: 1 };
    swim.step(Duration::ZERO, Input::SetSecrets(Some(secrets)));
    swim.step(Duration::ZERO, Input::StreamRequest { stream: 1, bytes: known });
    let clear = Some(encode_frame(&Frame::KeyNeeded));
    for bytes in [bytes.to_vec(), sealed] {
        let datagram = Input::Datagram { from: there, bytes: bytes.clone() };
        for input in [datagram, Input::StreamRequest { stream: 2, bytes }, Input::Tick] {
            for output in swim.step(Duration::from_millis(1), input) {
                match output {
                    Output::Datagram { bytes, .. } => {
                        assert!(is_sealed(&bytes) && bytes.len() <= DATAGRAM_BYTES_MAX);
                    }
                    Output::Exchange { bytes, .. } => assert!(is_sealed(&bytes)),
                    Output::Reply { bytes, .. } => {
                        assert!(
                            bytes.is_none() || bytes == clear || bytes.is_some_and(|bytes| is_sealed(&bytes))
                        );
                    }
                    Output::Event(_) => {}
                }
            }
        }
    }
}

/// Seed inputs: a keyring message in plaintext and encrypted, and a ping.
pub fn encrypted_seeds() -> Vec<Vec<u8>> {
    use crate::format_2::{Message, Packet};

    let key = cluster_key();
    let messages = vec![Message::Ring(KeyRing::new(key.clone()))];
    let ring = encode(&Packet { datacenter: String::new(), from: "other".to_owned(), messages });
    let sealed = Sealer::new(7).seal(&key, &ring);
    let ping = encode_frame(&Frame::Ping { target: "me".to_owned() });
    vec![ring, sealed, ping]
}

/// Seed inputs: a probe, its response, both in one datagram, a later version, an encrypted datagram and an
/// event.
pub fn format_2_seeds() -> Vec<Vec<u8>> {
    use crate::format_2::{Message, Packet};
    use crate::round_trip::Note;

    let note = Note::try_from(&b"note"[..]).expect("the note is within the limit");
    let probe = Message::Probe { number: 7, target: "me".to_owned(), note: note.clone() };
    let answer = Message::Answer { number: 7, note };
    let event = crate::UserEvent {
        id: crate::UserEventId([7; 16]),
        time: 3,
        name: "deploy".to_owned(),
        payload: b"v2".to_vec(),
        node_filter: "^n[0-9]+$".to_owned(),
        service_filter: "web".to_owned(),
        tag_filter: "v1|v2".to_owned(),
    };
    let packet = |datacenter: &str, messages: &[Message]| {
        let (datacenter, from) = (datacenter.to_owned(), "other".to_owned());
        encode(&Packet { datacenter, from, messages: messages.to_vec() })
    };
    vec![
        packet("", std::slice::from_ref(&probe)),
        packet("", std::slice::from_ref(&answer)),
        packet("dc2", &[probe, answer]),
        b"\x02\x02later".to_vec(),
        b"\x02\x01\x03key\x03one\0encrypted".to_vec(),
        packet("", &[Message::Event(event)]),
    ]
}
