//! Wire format 1 for datagrams and TCP frames: a version byte, then `MessagePack`. Decoding never panics.
//!
//! A receiver drops a whole datagram with an unknown message or field, so this format stays as it is; see `format_2`.

use corediscover_base::protocol::Outdated;
use serde::de::DeserializeOwned;
use serde::{Deserialize as _, Serialize};

use crate::member::NAME_BYTES_MAX;
use crate::message::{Claim, Entry, Frame, Head, Message};
use crate::record::Mark;
use crate::roster::Roster;

/// First byte of every datagram and frame.
pub const PROTOCOL_VERSION: u8 = 1;
/// Longest datagram in bytes: fits unfragmented into Ethernet's 1,500 with IPv6 headers and a tunnel around it.
pub const DATAGRAM_BYTES_MAX: usize = 1400;
/// Longest frame in bytes: `MEMBERS_MAX` members with the longest tags.
pub const FRAME_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Typical size of a member's entry in a frame.
const ENTRY_BYTES_USUAL: usize = 256;
/// Maximum nesting depth; our values have five levels. Deeper nesting could overflow the decoder's stack.
const DEPTH_MAX: usize = 16;
/// Maximum number of members; ten times the design target.
pub(crate) const MEMBERS_MAX: usize = 10_000;
/// Highest accepted incarnation. Real incarnations count refutations and stay small; the limit leaves room to
/// refute a forged one.
const INCARNATION_MAX: u64 = 1 << 48;
/// The prefix of an encoded [`Claim::Alive`], up to the name: a map with the key "a", whose value has five
/// elements.
const ALIVE_START: [u8; 4] = [0x81, 0xa1, b'a', 0x95];
/// The prefix of an encoded [`Frame::Sync`], up to its sender.
const SYNC_START: [u8; 5] = [PROTOCOL_VERSION, 0x81, 0xa1, b's', 0x92];
/// The marker of an array of 16 to 65,535 elements, which is followed by the length.
const LONG_LIST_START: u8 = 0xdc;
/// The marker of an [`Entry`]: an array of seven elements.
const ENTRY_START: u8 = 0x97;
/// The encoded `state` and `leaving` fields of an entry that is alive and not leaving.
const ALIVE_AND_STAYING: [u8; 3] = [0xa1, b'a', 0xc2];

/// Why bytes cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CodecError {
    /// Another program, or another version of this one.
    #[error("not a message of protocol version {PROTOCOL_VERSION}")]
    Version,
    /// Corrupt or forged.
    #[error("malformed message: {0}")]
    Malformed(String),
    /// Well-formed, but beyond what any member would send.
    #[error("implausible message: {0}")]
    Implausible(&'static str),
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    rmp_serde::to_vec(value)
        .expect("maps have string keys and lengths are known, so encoding into memory cannot fail")
}

fn decode<T: DeserializeOwned>(bytes: &mut &[u8]) -> Result<T, CodecError> {
    let mut decoder = rmp_serde::Deserializer::new(bytes);
    decoder.set_max_depth(DEPTH_MAX);
    T::deserialize(&mut decoder).map_err(|error| CodecError::Malformed(error.to_string()))
}

/// Encodes a claim for appending to a datagram.
pub(crate) fn encode_claim(claim: &Claim) -> Vec<u8> {
    encode(claim)
}

/// A datagram being filled.
pub(crate) struct Datagram {
    bytes: Vec<u8>,
    length_max: usize,
}

impl Datagram {
    pub(crate) fn new(from: &str, message: Message) -> Self {
        let mut bytes = vec![PROTOCOL_VERSION];
        bytes.extend(encode(&Head { from: from.to_owned(), message }));
        Self { bytes, length_max: DATAGRAM_BYTES_MAX }
    }

    /// Lowers the size limit, to leave room for the encryption overhead.
    pub(crate) fn within(self, length_max: usize) -> Self {
        Self { length_max, ..self }
    }

    /// Adds an encoded claim if there is room for it.
    pub(crate) fn add(&mut self, claim: &[u8]) -> bool {
        let fits = claim.len() <= self.room();
        if fits {
            self.bytes.extend_from_slice(claim);
        }
        fits
    }

    /// How many bytes still fit.
    pub(crate) fn room(&self) -> usize {
        self.length_max.saturating_sub(self.bytes.len())
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }
}

/// The [`Mark`] of a [`Claim::Alive`]. An [`Entry`] encodes the same fields in the same way.
pub(crate) fn mark_of(claim: &Claim) -> Option<Mark> {
    let bytes = encode_claim(claim);
    let (_leaving, fields) = bytes.strip_prefix(&ALIVE_START)?.split_last()?;
    Some(Mark::of(fields))
}

/// Skips the claim at the start of `bytes` if it only repeats a member's current record, and returns the rest.
fn behind_known_claim<'a>(bytes: &'a [u8], members: &Roster) -> Option<&'a [u8]> {
    let fields = bytes.strip_prefix(&ALIVE_START)?;
    let mut rest = members.behind_known(first_string(fields)?, fields)?;
    decode::<bool>(&mut rest).ok().map(|_leaving| rest)
}

/// Like [`behind_known_claim`], for a member list entry. The sender's own entry is never skipped.
fn behind_known_entry<'a>(bytes: &'a [u8], from: &str, members: &Roster) -> Option<&'a [u8]> {
    let fields = bytes.strip_prefix(&[ENTRY_START])?;
    let name = first_string(fields).filter(|name| *name != from)?;
    let mut rest = members.behind_known(name, fields)?.strip_prefix(&ALIVE_AND_STAYING)?;
    decode::<u64>(&mut rest).ok().map(|_age| rest)
}

/// The string that `bytes` begin with, if it is short enough for a name.
fn first_string(bytes: &[u8]) -> Option<&str> {
    let (&kind, rest) = bytes.split_first()?;
    let (length, rest) = match kind {
        0xa0..=0xbf => (kind & 0x1f, rest),
        0xd9 => rest.split_first().map(|(length, rest)| (*length, rest))?,
        _ => return None,
    };
    str::from_utf8(rest.get(..usize::from(length))?).ok()
}

/// Decodes a datagram's head and claims, skipping claims that only repeat a record in `members`.
pub(crate) fn decode_datagram(bytes: &[u8], members: &Roster) -> Result<(Head, Vec<Claim>), CodecError> {
    let (Some(&PROTOCOL_VERSION), true) = (bytes.first(), bytes.len() <= DATAGRAM_BYTES_MAX) else {
        return Err(CodecError::Version);
    };
    let mut rest = &bytes[1..];
    let head: Head = decode(&mut rest)?;
    check_name(&head.from)?;
    let mut claims = Vec::new();
    while !rest.is_empty() {
        if let Some(behind) = behind_known_claim(rest, members) {
            rest = behind;
            continue;
        }
        let claim: Claim = decode(&mut rest)?;
        check_name(claim.name())?;
        check_incarnation(claim.incarnation())?;
        claims.push(claim);
    }
    Ok((head, claims))
}

/// Encodes a TCP request or reply.
pub(crate) fn encode_frame(frame: &Frame) -> Vec<u8> {
    let mut bytes = vec![PROTOCOL_VERSION];
    if let Frame::Sync { entries, .. } = frame {
        bytes.reserve(entries.len() * ENTRY_BYTES_USUAL);
    }
    rmp_serde::encode::write(&mut bytes, frame).expect("encoding into memory cannot fail");
    bytes
}

/// Encodes the reply to an outdated member. Its release has no frame for a refusal, but it logs why it cannot decode
/// a reply. This reply is a [`Frame::Pong`] with the message in place of its fields, so that error quotes the message.
pub(crate) fn encode_refusal(outdated: &Outdated) -> Vec<u8> {
    #[derive(Serialize)]
    enum Reply {
        #[serde(rename = "o")]
        Pong(String),
    }
    let mut bytes = vec![PROTOCOL_VERSION];
    let reply = Reply::Pong(outdated.to_string());
    rmp_serde::encode::write(&mut bytes, &reply).expect("encoding into memory cannot fail");
    bytes
}

/// Decodes a TCP request or reply.
pub(crate) fn decode_frame(bytes: &[u8]) -> Result<Frame, CodecError> {
    let Some((&PROTOCOL_VERSION, rest)) = bytes.split_first() else { return Err(CodecError::Version) };
    // Unlike `decode`, this borrows strings from the input instead of copying them first.
    let mut decoder = rmp_serde::Deserializer::from_read_ref(rest);
    decoder.set_max_depth(DEPTH_MAX);
    let frame = Frame::deserialize(&mut decoder).map_err(|error| CodecError::Malformed(error.to_string()))?;
    if let Frame::Sync { from, entries } = &frame {
        check_name(from)?;
        if entries.len() > MEMBERS_MAX {
            return Err(CodecError::Implausible("too many members"));
        }
        entries.iter().try_for_each(check_entry)?;
    }
    Ok(frame)
}

/// Like [`decode_frame`], but in a long list skips the entries that only repeat a record in `members`. That
/// is nearly all entries, and recognising one takes a tenth of the time of decoding it.
pub(crate) fn decode_frame_for(bytes: &[u8], members: &Roster) -> Result<Frame, CodecError> {
    let list = bytes.strip_prefix(&SYNC_START).and_then(|mut rest| {
        let from: String = decode(&mut rest).ok()?;
        let (count, rest) = rest.strip_prefix(&[LONG_LIST_START])?.split_first_chunk()?;
        Some((from, usize::from(u16::from_be_bytes(*count)), rest))
    });
    let is_worth_it = |count: usize| !members.is_empty() && count <= MEMBERS_MAX;
    let Some((from, count, mut rest)) = list.filter(|(_, count, _)| is_worth_it(*count)) else {
        return decode_frame(bytes);
    };
    check_name(&from)?;
    let mut entries = Vec::new();
    for _ in 0..count {
        if let Some(behind) = behind_known_entry(rest, &from, members) {
            rest = behind;
            continue;
        }
        let entry = decode(&mut rest)?;
        check_entry(&entry)?;
        entries.push(entry);
    }
    Ok(Frame::Sync { from, entries })
}

fn check_entry(entry: &Entry) -> Result<(), CodecError> {
    check_name(&entry.name)?;
    check_incarnation(entry.incarnation)
}

pub(crate) fn check_name(name: &str) -> Result<(), CodecError> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.chars().any(char::is_control) {
        return Err(CodecError::Implausible("invalid member name"));
    }
    Ok(())
}

fn check_incarnation(incarnation: u64) -> Result<(), CodecError> {
    if incarnation > INCARNATION_MAX {
        return Err(CodecError::Implausible("incarnation number too large"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Datagram, decode_datagram, decode_frame_for, encode_claim, encode_frame};
    use crate::message::{Claim, Entry, Frame, Message, State};
    use crate::simulator::Simulation;
    use crate::tags::Tags;
    use crate::{Config, Input, Swim};

    fn news(name: &str, incarnation: u64) -> Vec<u8> {
        let (name, address, tags) = (name.to_owned(), Simulation::address(2), Tags::default());
        let claim = Claim::Alive { name, address, incarnation, tags, leaving: false };
        let mut datagram = Datagram::new("n3", Message::Gossip);
        assert!(datagram.add(&encode_claim(&claim)));
        datagram.into_bytes()
    }

    #[test]
    fn long_list_decodes_only_the_sender_and_changed_entries() {
        let entry = |number: usize| Entry {
            name: format!("n{number}"),
            address: Simulation::address(number),
            incarnation: 1,
            tags: Tags::default(),
            state: State::Alive,
            leaving: false,
            age: 1 << number,
        };
        let list = |entries: &[Entry]| Frame::Sync { from: "n1".to_owned(), entries: entries.to_vec() };
        let mut entries: Vec<Entry> = (1..40).map(entry).collect();
        let mut swim =
            Swim::new(Config::default(), "me".to_owned(), Simulation::address(99), Tags::default(), 1);
        swim.step(Duration::ZERO, Input::StreamRequest { stream: 0, bytes: encode_frame(&list(&entries)) });
        entries[3].incarnation = 2;
        entries[9].state = State::Failed;
        entries[20].address = Simulation::address(77);
        entries.push(entry(40));
        let bytes = encode_frame(&list(&entries));
        let wanted = [0, 3, 9, 20, 39].map(|at| entries[at].clone());
        assert_eq!(decode_frame_for(&bytes, &swim.members), Ok(list(&wanted)));
        for length in 0..bytes.len() {
            assert!(decode_frame_for(&bytes[..length], &swim.members).is_err(), "cut at {length}");
        }
    }

    #[test]
    fn skips_claims_that_repeat_a_known_record() {
        let address = Simulation::address(1);
        let mut swim = Swim::new(Config::default(), "n1".to_owned(), address, Tags::default(), 1);
        for name in ["n2", "a-name-that-is-longer-than-31-bytes"] {
            let decoded = |swim: &Swim, incarnation: u64| {
                decode_datagram(&news(name, incarnation), &swim.members).unwrap().1.len()
            };
            assert_eq!(decoded(&swim, 1), 1, "{name} is unknown");
            swim.step(Duration::ZERO, Input::Datagram { from: Simulation::address(3), bytes: news(name, 1) });
            assert_eq!((decoded(&swim, 1), decoded(&swim, 2)), (0, 1), "{name}");
        }
    }
}
