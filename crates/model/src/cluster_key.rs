//! The cluster key, by which machines prove that they belong together.
//!
//! Each use of it has its own key, derived from the cluster key and the name of the use, so that a proof for one of them
//! is worth nothing to another.

use std::fmt;
use std::str::FromStr;

use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use base64::{DecodeError, Engine as _, alphabet};
use ring::hmac;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// Base64 as Go reads it, which ignores bits that are left over.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
);
/// Lengths of a key in bytes, as Consul's `encrypt` takes them.
const KEY_BYTES: [usize; 3] = [16, 24, 32];
/// Length of a proof in bytes.
pub const PROOF_BYTES: usize = 32;
/// Length of a [`KeyId`] in bytes.
pub const KEY_ID_BYTES: usize = 4;

/// A text that is no cluster key, in Consul's words.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WrongKey {
    /// Not base64; the place of the first byte that Go's decoder does not take.
    #[error("illegal base64 data at input byte {0}")]
    NotBase64(usize),
    /// Neither 16, 24 nor 32 bytes.
    #[error("key size must be 16, 24 or 32 bytes")]
    Length,
}

/// What names a key in public: the first bytes of an HMAC, from which nobody learns the key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId([u8; KEY_ID_BYTES]);

impl KeyId {
    /// The id as it is in a packet.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl TryFrom<&[u8]> for KeyId {
    type Error = std::array::TryFromSliceError;

    fn try_from(bytes: &[u8]) -> Result<Self, Self::Error> {
        bytes.try_into().map(Self)
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// The text was not written by [`KeyId`]'s `Display`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("no key id: 8 hexadecimal digits are expected")]
pub struct NoKeyId;

impl FromStr for KeyId {
    type Err = NoKeyId;

    fn from_str(text: &str) -> Result<Self, NoKeyId> {
        if text.len() != 2 * KEY_ID_BYTES || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(NoKeyId);
        }
        u32::from_str_radix(text, 16).map(|number| Self(number.to_be_bytes())).map_err(|_| NoKeyId)
    }
}

/// A secret that all machines of a cluster share. Neither `Debug` nor an error shows it.
#[derive(Clone)]
pub struct ClusterKey {
    bytes: Box<[u8]>,
    /// An HMAC of its length under the key itself; equal for equal keys only.
    fingerprint: [u8; PROOF_BYTES],
}

impl ClusterKey {
    /// A key of 16, 24 or 32 random bytes.
    ///
    /// # Errors
    /// [`WrongKey::Length`].
    pub fn new(bytes: &[u8]) -> Result<Self, WrongKey> {
        if !KEY_BYTES.contains(&bytes.len()) {
            return Err(WrongKey::Length);
        }
        let fingerprint = mac(bytes, &fingerprinted(bytes));
        Ok(Self { bytes: bytes.into(), fingerprint })
    }

    /// The key in Consul's form. It is a secret: only for files of mode 0600, etcd, and an answer to who may read keys.
    pub fn to_base64(&self) -> String {
        BASE64.encode(&self.bytes)
    }

    /// What names this key in public.
    pub fn id(&self) -> KeyId {
        let mut id = [0; KEY_ID_BYTES];
        id.copy_from_slice(&self.fingerprint[..KEY_ID_BYTES]);
        KeyId(id)
    }

    /// A secret for one use, which tells nothing about the cluster key or those of other uses.
    pub fn derive(&self, usage: &str) -> [u8; PROOF_BYTES] {
        mac(&self.bytes, &[b"corediscover use ", usage.as_bytes()].concat())
    }

    /// Proves that who sends `message` has this key.
    pub fn prove(&self, usage: &str, message: &[u8]) -> [u8; PROOF_BYTES] {
        mac(&self.derive(usage), message)
    }

    /// Whether `proof` is that of [`ClusterKey::prove`]. Takes the same time for each wrong one.
    pub fn accepts(&self, usage: &str, message: &[u8], proof: &[u8]) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.derive(usage));
        hmac::verify(&key, message, proof).is_ok()
    }
}

/// The length is part of it, because HMAC fills short keys up with zeros.
fn fingerprinted(key: &[u8]) -> Vec<u8> {
    format!("corediscover key of {} bytes", key.len()).into_bytes()
}

fn mac(key: &[u8], message: &[u8]) -> [u8; PROOF_BYTES] {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message);
    let mut bytes = [0; PROOF_BYTES];
    bytes.copy_from_slice(tag.as_ref());
    bytes
}

/// Compares in constant time.
impl PartialEq for ClusterKey {
    fn eq(&self, other: &Self) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.bytes);
        hmac::verify(&key, &fingerprinted(&self.bytes), &other.fingerprint).is_ok()
    }
}

impl Eq for ClusterKey {}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterKey({})", self.id())
    }
}

impl FromStr for ClusterKey {
    type Err = WrongKey;

    /// Reads base64 as Go does: with padding, and line ends do not count.
    fn from_str(text: &str) -> Result<Self, WrongKey> {
        let text: String = text.chars().filter(|c| !matches!(c, '\r' | '\n')).collect();
        match BASE64.decode(&text) {
            Ok(bytes) => Self::new(&bytes),
            Err(DecodeError::InvalidByte(place, _) | DecodeError::InvalidLastSymbol(place, _)) => {
                Err(WrongKey::NotBase64(place))
            }
            Err(DecodeError::InvalidLength(_) | DecodeError::InvalidPadding) => {
                Err(WrongKey::NotBase64(text.len() / 4 * 4))
            }
        }
    }
}

impl Serialize for ClusterKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_base64())
    }
}

impl<'de> Deserialize<'de> for ClusterKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::{ClusterKey, KeyId, WrongKey};

    fn key(byte: u8) -> ClusterKey {
        ClusterKey::new(&[byte; 32]).unwrap()
    }

    #[test]
    fn keys_are_read_and_written_as_consul_does() {
        for text in [
            "AAECAwQFBgcICQoLDA0ODw==",
            "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3",
            "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=",
        ] {
            let key: ClusterKey = text.parse().unwrap();
            assert_eq!(key.to_base64(), text);
            assert_eq!(format!("{text}\n").parse(), Ok(key));
        }
        for (text, wrong) in [
            ("zz", WrongKey::NotBase64(0)),
            ("short", WrongKey::NotBase64(4)),
            ("MD!y", WrongKey::NotBase64(2)),
            ("MDEyMw==", WrongKey::Length),
            ("", WrongKey::Length),
        ] {
            assert_eq!(text.parse::<ClusterKey>(), Err(wrong), "{text}");
        }
    }

    #[test]
    fn nothing_that_is_printed_has_the_secret() {
        let key: ClusterKey = "AAECAwQFBgcICQoLDA0ODw==".parse().unwrap();
        let shown = format!("{key:?} {:?}", "short".parse::<ClusterKey>());
        assert!(!shown.contains("AAEC") && !shown.contains("00010203"), "{shown}");
        assert!(shown.contains(&key.id().to_string()), "{shown}");
    }

    #[test]
    fn a_key_and_the_same_with_zeros_behind_it_differ() {
        let short = ClusterKey::new(&[7; 16]).unwrap();
        let long = ClusterKey::new(&[[7; 16], [0; 16]].concat()).unwrap();
        assert_ne!(short, long);
        assert_ne!(short.id(), long.id());
    }

    #[test]
    fn an_id_is_read_as_it_was_written() {
        let id = key(1).id();
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!(KeyId::try_from(id.as_bytes()).ok(), Some(id));
        for text in ["", "12", "+1234567", "1234567g", "123456789"] {
            assert!(text.parse::<KeyId>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_proof_holds_for_its_key_its_use_and_its_message() {
        let proof = key(1).prove("a", b"message");
        assert!(key(1).accepts("a", b"message", &proof));
        assert!(!key(2).accepts("a", b"message", &proof));
        assert!(!key(1).accepts("b", b"message", &proof));
        assert!(!key(1).accepts("a", b"messages", &proof));
        assert!(!key(1).accepts("a", b"message", &proof[1..]));
    }
}
