//! Gossip format 2, which carries round-trip probes, user events, keyrings and encrypted packets.
//!
//! SWIM's own messages use format 1 (see [`crate::codec`]), which cannot be extended: a receiver drops a whole
//! datagram, including the ping in it, if it contains an unknown message or field.
//!
//! ```text
//! header  format      1 byte   2 (format 1 begins with 1)
//!         version     1 byte   of this layout; a receiver ignores datagrams of a later one
//!         key id      1 + n    length and bytes; empty: not encrypted
//!         nonce       1 + n    length and bytes; empty without encryption
//!         datacenter  1 + n    the sender's; empty: the same as the receiver's
//! body    sender      1 + n    its name
//!         messages             each: kind (1 byte), length (2 bytes, big endian), content
//! ```
//!
//! With a key id the body is encrypted, and is a whole datagram or frame of any format: see [`crate::sealed`]. The
//! datacenter is in the header because it decides which key ring applies.
//!
//! Receivers skip messages of unknown kinds, and bytes after the last field that they know. So a later release can add
//! kinds and fields without a new version.

use corediscover_base::key_ring::KeyRing;

use crate::codec::{DATAGRAM_BYTES_MAX, check_name};
use crate::round_trip::Note;
use crate::user_event::{USER_EVENT_BYTES_MAX, UserEvent, UserEventId};

/// First byte of every datagram of this format.
pub(crate) const FORMAT: u8 = 2;
/// Latest version of the layout that this release reads, and the one that it writes.
pub(crate) const VERSION: u8 = 1;

const KIND_PROBE: u8 = 1;
const KIND_ANSWER: u8 = 2;
const KIND_EVENT: u8 = 3;
const KIND_RING: u8 = 4;

/// A datagram of format 2.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Packet {
    /// The sender's datacenter; empty when it is the receiver's too.
    pub(crate) datacenter: String,
    /// Name of the sender.
    pub(crate) from: String,
    pub(crate) messages: Vec<Message>,
}

/// The messages that this release supports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Message {
    /// Asks `target` for an immediate [`Message::Answer`], to measure the round trip.
    Probe { number: u32, target: String, note: Note },
    /// The response to the probe with this number.
    Answer { number: u32, note: Note },
    /// A user event, which every member passes on.
    Event(UserEvent),
    /// The sender's keyring. Only sent and accepted in encrypted datagrams.
    Ring(KeyRing),
}

/// Why a datagram cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unreadable {
    /// From a later release, or an encrypted envelope nested in another one.
    Newer,
    /// Truncated, too long, or not written by a member.
    Malformed,
}

/// Encodes a datagram.
pub(crate) fn encode(packet: &Packet) -> Vec<u8> {
    let mut bytes = encode_head(&packet.datacenter, &packet.from);
    packet.messages.iter().for_each(|message| bytes.extend(encode_message(message)));
    bytes
}

/// Encodes the start of a datagram, up to its messages.
pub(crate) fn encode_head(datacenter: &str, from: &str) -> Vec<u8> {
    let mut bytes = vec![FORMAT, VERSION];
    let (key_id, nonce) = (&[], &[]);
    put_short(&mut bytes, key_id);
    put_short(&mut bytes, nonce);
    put_short(&mut bytes, datacenter.as_bytes());
    put_short(&mut bytes, from.as_bytes());
    bytes
}

/// Encodes a message for appending to a datagram.
pub(crate) fn encode_message(message: &Message) -> Vec<u8> {
    let mut content = Vec::new();
    let kind = match message {
        Message::Probe { number, target, note } => {
            content.extend(number.to_be_bytes());
            put_short(&mut content, target.as_bytes());
            put_long(&mut content, note.as_bytes());
            KIND_PROBE
        }
        Message::Answer { number, note } => {
            content.extend(number.to_be_bytes());
            put_long(&mut content, note.as_bytes());
            KIND_ANSWER
        }
        Message::Event(event) => {
            content.extend(event.id.0);
            content.extend(event.time.to_be_bytes());
            put_long(&mut content, event.name.as_bytes());
            put_long(&mut content, &event.payload);
            for filter in [&event.node_filter, &event.service_filter, &event.tag_filter] {
                put_long(&mut content, filter.as_bytes());
            }
            KIND_EVENT
        }
        Message::Ring(ring) => {
            content.extend(serde_json::to_vec(ring).expect("strings and numbers always serialize"));
            KIND_RING
        }
    };
    let mut bytes = vec![kind];
    put_long(&mut bytes, &content);
    bytes
}

/// Decodes a datagram.
pub(crate) fn decode(bytes: &[u8]) -> Result<Packet, Unreadable> {
    if bytes.len() > DATAGRAM_BYTES_MAX {
        return Err(Unreadable::Malformed);
    }
    let mut rest = bytes;
    let [format, version] = take_array(&mut rest)?;
    if format != FORMAT || version == 0 {
        return Err(Unreadable::Malformed);
    }
    if version > VERSION {
        return Err(Unreadable::Newer);
    }
    let (key_id, _nonce) = (take_short(&mut rest)?, take_short(&mut rest)?);
    let datacenter = text(take_short(&mut rest)?)?;
    if !key_id.is_empty() {
        return Err(Unreadable::Newer);
    }
    let from = take_name(&mut rest)?;
    let mut messages = Vec::new();
    while !rest.is_empty() {
        let [kind] = take_array(&mut rest)?;
        let mut content = take_long(&mut rest)?;
        messages.extend(decode_message(kind, &mut content)?);
    }
    Ok(Packet { datacenter, from, messages })
}

/// Returns `None` for an unknown message kind.
fn decode_message(kind: u8, content: &mut &[u8]) -> Result<Option<Message>, Unreadable> {
    let message = match kind {
        KIND_PROBE => Message::Probe {
            number: u32::from_be_bytes(take_array(content)?),
            target: take_name(content)?,
            note: take_note(content)?,
        },
        KIND_ANSWER => {
            Message::Answer { number: u32::from_be_bytes(take_array(content)?), note: take_note(content)? }
        }
        KIND_EVENT => Message::Event(take_event(content)?),
        KIND_RING => Message::Ring(serde_json::from_slice(content).map_err(|_| Unreadable::Malformed)?),
        _ => return Ok(None),
    };
    Ok(Some(message))
}

fn take_event(content: &mut &[u8]) -> Result<UserEvent, Unreadable> {
    let event = UserEvent {
        id: UserEventId(take_array(content)?),
        time: u64::from_be_bytes(take_array(content)?),
        name: text(take_long(content)?)?,
        payload: take_long(content)?.to_vec(),
        node_filter: text(take_long(content)?)?,
        service_filter: text(take_long(content)?)?,
        tag_filter: text(take_long(content)?)?,
    };
    // A larger event could not be forwarded by members with longer names.
    if event.size() > USER_EVENT_BYTES_MAX { Err(Unreadable::Malformed) } else { Ok(event) }
}

/// Writes a one-byte length and up to 255 bytes. Names and datacenters are always shorter.
pub(crate) fn put_short(bytes: &mut Vec<u8>, content: &[u8]) {
    let length = u8::try_from(content.len()).unwrap_or(u8::MAX);
    bytes.push(length);
    bytes.extend(&content[..usize::from(length)]);
}

/// Writes a two-byte length and up to 65,535 bytes. Datagrams are always shorter.
fn put_long(bytes: &mut Vec<u8>, content: &[u8]) {
    let length = u16::try_from(content.len()).unwrap_or(u16::MAX);
    bytes.extend(length.to_be_bytes());
    bytes.extend(&content[..usize::from(length)]);
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> Result<&'a [u8], Unreadable> {
    let (taken, after) = rest.split_at_checked(length).ok_or(Unreadable::Malformed)?;
    *rest = after;
    Ok(taken)
}

pub(crate) fn take_array<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], Unreadable> {
    let (taken, after) = rest.split_first_chunk().ok_or(Unreadable::Malformed)?;
    *rest = after;
    Ok(*taken)
}

pub(crate) fn take_short<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], Unreadable> {
    let [length] = take_array(rest)?;
    take(rest, usize::from(length))
}

fn take_long<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], Unreadable> {
    let length = u16::from_be_bytes(take_array(rest)?);
    take(rest, usize::from(length))
}

fn text(bytes: &[u8]) -> Result<String, Unreadable> {
    std::str::from_utf8(bytes).map(str::to_owned).map_err(|_| Unreadable::Malformed)
}

fn take_name(rest: &mut &[u8]) -> Result<String, Unreadable> {
    let name = text(take_short(rest)?)?;
    check_name(&name).map_err(|_| Unreadable::Malformed)?;
    Ok(name)
}

fn take_note(rest: &mut &[u8]) -> Result<Note, Unreadable> {
    Note::try_from(take_long(rest)?).map_err(|_| Unreadable::Malformed)
}

#[cfg(test)]
mod tests {
    use corediscover_base::rng::Rng;

    use super::{FORMAT, Message, Packet, Unreadable, VERSION, decode, encode};
    use crate::member::NAME_BYTES_MAX;
    use crate::round_trip::{NOTE_BYTES_MAX, Note};
    use crate::{DATAGRAM_BYTES_MAX, PROTOCOL_VERSION, UserEvent, UserEventId};

    fn note(bytes: &[u8]) -> Note {
        Note::try_from(bytes).unwrap()
    }

    fn answer() -> Packet {
        let messages = vec![Message::Answer { number: 7, note: note(b"xy") }];
        Packet { datacenter: String::new(), from: "n1".to_owned(), messages }
    }

    #[test]
    fn the_layout_is_as_documented() {
        let bytes = encode(&answer());
        assert_eq!(bytes, b"\x02\x01\0\0\0\x02n1\x02\0\x08\0\0\0\x07\0\x02xy");
        assert_eq!(decode(&bytes), Ok(answer()));
        assert_ne!(FORMAT, PROTOCOL_VERSION, "format 1 and format 2 differ in the first byte");
    }

    #[test]
    fn event_has_the_documented_layout_and_a_size_limit() {
        let event = |payload: usize| UserEvent {
            id: UserEventId([7; 16]),
            time: 5,
            name: "e".to_owned(),
            payload: vec![b'p'; payload],
            node_filter: "^n".to_owned(),
            service_filter: String::new(),
            tag_filter: String::new(),
        };
        let packet = |payload| Packet { messages: vec![Message::Event(event(payload))], ..answer() };
        let bytes = encode(&packet(1));
        let fields = b"\0\0\0\0\0\0\0\x05\0\x01e\0\x01p\0\x02^n\0\0\0\0";
        assert_eq!(bytes, [&b"\x02\x01\0\0\0\x02n1\x03\0\x26"[..], &[7; 16], fields].concat());
        assert_eq!(decode(&bytes), Ok(packet(1)));
        assert_eq!(decode(&encode(&packet(600))), Err(Unreadable::Malformed));
    }

    #[test]
    fn unknown_kinds_and_fields_are_skipped() {
        let unknown_kind = b"\xc8\0\x03abc";
        let mut bytes = encode(&Packet { messages: Vec::new(), ..answer() });
        bytes.extend(unknown_kind);
        // An `Answer` with an extra field of two bytes.
        bytes.extend(b"\x02\0\x0a\0\0\0\x07\0\x02xy??");
        bytes.extend(unknown_kind);
        assert_eq!(decode(&bytes), Ok(answer()));
    }

    #[test]
    fn distinguishes_newer_and_encrypted_datagrams_from_malformed_ones() {
        let bytes = encode(&answer());
        let with = |position: usize, byte: u8| {
            let mut bytes = bytes.clone();
            bytes[position] = byte;
            decode(&bytes)
        };
        assert_eq!(with(1, VERSION + 1), Err(Unreadable::Newer));
        assert_eq!(decode(b"\x02\x01\x01k\x01n\0encrypted"), Err(Unreadable::Newer));
        assert_eq!(with(0, 3), Err(Unreadable::Malformed));
        assert_eq!(with(1, 0), Err(Unreadable::Malformed));
        assert_eq!(with(6, 0x07), Err(Unreadable::Malformed), "a control character in the name");
        // The end of the sender's name is the only place where a datagram can end early.
        let whole = [bytes.len(), 8];
        for length in (0..=bytes.len()).filter(|length| !whole.contains(length)) {
            assert_eq!(decode(&bytes[..length]), Err(Unreadable::Malformed), "{length} bytes");
        }
    }

    #[test]
    fn enforces_size_limits_of_notes_names_and_datagrams() {
        assert!(Note::try_from(&[0; NOTE_BYTES_MAX + 1][..]).is_err());
        let name = "n".repeat(NAME_BYTES_MAX);
        let largest = Message::Probe { number: 1, target: name.clone(), note: note(&[1; NOTE_BYTES_MAX]) };
        let mut packet = Packet { datacenter: "d".repeat(64), from: name, messages: vec![largest] };
        let bytes = encode(&packet);
        assert!(bytes.len() <= DATAGRAM_BYTES_MAX, "{} bytes", bytes.len());
        assert_eq!(decode(&bytes).as_ref(), Ok(&packet));
        packet.from.push('n');
        assert_eq!(decode(&encode(&packet)), Err(Unreadable::Malformed));
        // An `Answer` whose note is one byte too long.
        let long = u16::try_from(NOTE_BYTES_MAX + 1).unwrap();
        let mut bytes = b"\x02\x01\0\0\0\x01n\x02".to_vec();
        bytes.extend((long + 6).to_be_bytes());
        bytes.extend([0; 4]);
        bytes.extend(long.to_be_bytes());
        bytes.resize(bytes.len() + usize::from(long), 0);
        assert_eq!(decode(&bytes), Err(Unreadable::Malformed));
        assert_eq!(decode(&[FORMAT; DATAGRAM_BYTES_MAX + 1]), Err(Unreadable::Malformed));
    }

    #[test]
    fn random_packets_round_trip() {
        let mut rng = Rng::new(5);
        for _ in 0..2000 {
            let mut text = |least: usize, most: usize| -> String {
                let length = least + rng.below(most - least + 1);
                (0..length).map(|_| char::from(b'a' + u8::try_from(rng.below(26)).unwrap())).collect()
            };
            let (datacenter, from) = (text(0, 64), text(1, 40));
            let contents: Vec<(String, String)> =
                (0..from.len() % 4).map(|_| (text(1, 40), text(0, 200))).collect();
            let messages = contents.into_iter().map(|(target, content)| {
                let (number, note) = (u32::try_from(content.len()).unwrap() << 20, note(content.as_bytes()));
                if content.len() % 2 == 0 {
                    Message::Probe { number, target, note }
                } else {
                    Message::Answer { number, note }
                }
            });
            let packet = Packet { datacenter, from, messages: messages.collect() };
            assert_eq!(decode(&encode(&packet)), Ok(packet));
        }
    }
}
