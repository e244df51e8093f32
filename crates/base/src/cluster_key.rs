//! The cluster key, a shared secret with which machines prove that they belong to the same cluster.
//!
//! Each purpose has its own key, derived from the cluster key and the purpose's name, so that a proof for one
//! purpose is useless for another.

use std::fmt;
use std::str::FromStr;

use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use base64::{DecodeError, Engine as _, alphabet};
use ring::hmac;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A base64 decoder that ignores trailing bits, as Go's does.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
);
/// Valid key lengths in bytes, the same as for Consul's `encrypt`.
const KEY_BYTES: [usize; 3] = [16, 24, 32];
/// Length of a proof in bytes.
pub const PROOF_BYTES: usize = 32;
/// Length of a [`KeyId`] in bytes.
pub const KEY_ID_BYTES: usize = 4;

/// Why a string is not a valid cluster key. The messages are Consul's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WrongKey {
    /// Invalid base64, with the offset of the first byte that Go's decoder rejects.
    #[error("illegal base64 data at input byte {0}")]
    NotBase64(usize),
    /// Neither 16, 24 nor 32 bytes.
    #[error("key size must be 16, 24 or 32 bytes")]
    Length,
}

/// A key's public identifier: the first bytes of an HMAC, which do not reveal the key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId([u8; KEY_ID_BYTES]);

impl KeyId {
    /// The id in wire format.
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

/// The string is not a [`KeyId`] in its `Display` format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid key id: expected 8 hexadecimal digits")]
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
    /// An HMAC of the key's length, keyed with the key itself. Two keys have the same fingerprint only if
    /// they are equal.
    fingerprint: [u8; PROOF_BYTES],
}

impl ClusterKey {
    /// Creates a key from 16, 24 or 32 random bytes.
    ///
    /// # Errors
    /// Returns [`WrongKey::Length`] for any other length.
    pub fn new(bytes: &[u8]) -> Result<Self, WrongKey> {
        if !KEY_BYTES.contains(&bytes.len()) {
            return Err(WrongKey::Length);
        }
        let fingerprint = mac(bytes, &fingerprinted(bytes));
        Ok(Self { bytes: bytes.into(), fingerprint })
    }

    /// The key in Consul's base64 format. It is secret: write it only to files with mode 0600, to etcd, and
    /// to clients that may read the keyring.
    pub fn to_base64(&self) -> String {
        BASE64.encode(&self.bytes)
    }

    /// The key's public identifier.
    pub fn id(&self) -> KeyId {
        let mut id = [0; KEY_ID_BYTES];
        id.copy_from_slice(&self.fingerprint[..KEY_ID_BYTES]);
        KeyId(id)
    }

    /// Derives a secret for one purpose. It reveals nothing about the cluster key or about other derived
    /// secrets.
    pub fn derive(&self, usage: &str) -> [u8; PROOF_BYTES] {
        mac(&self.bytes, &[b"corediscover use ", usage.as_bytes()].concat())
    }

    /// Computes a MAC that proves that the sender of `message` has this key.
    pub fn prove(&self, usage: &str, message: &[u8]) -> [u8; PROOF_BYTES] {
        mac(&self.derive(usage), message)
    }

    /// Verifies a proof from [`ClusterKey::prove`] in constant time.
    pub fn accepts(&self, usage: &str, message: &[u8], proof: &[u8]) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.derive(usage));
        hmac::verify(&key, message, proof).is_ok()
    }
}

/// The input for a key's fingerprint. It includes the length, because HMAC pads short keys with zeros.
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

    /// Parses base64 as Go does: padding is required, and line breaks are ignored.
    fn from_str(text: &str) -> Result<Self, WrongKey> {
        let text: String = text.chars().filter(|c| !matches!(c, '\r' | '\n')).collect();
        match BASE64.decode(&text) {
            Ok(bytes) => Self::new(&bytes),
            Err(
                DecodeError::InvalidByte(place, _) | DecodeError::InvalidLastSymbol { offset: place, .. },
            ) => Err(WrongKey::NotBase64(place)),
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
    fn debug_output_does_not_contain_the_secret() {
        let key: ClusterKey = "AAECAwQFBgcICQoLDA0ODw==".parse().unwrap();
        let shown = format!("{key:?} {:?}", "short".parse::<ClusterKey>());
        assert!(!shown.contains("AAEC") && !shown.contains("00010203"), "{shown}");
        assert!(shown.contains(&key.id().to_string()), "{shown}");
    }

    #[test]
    fn key_differs_from_its_zero_padded_version() {
        let short = ClusterKey::new(&[7; 16]).unwrap();
        let long = ClusterKey::new(&[[7; 16], [0; 16]].concat()).unwrap();
        assert_ne!(short, long);
        assert_ne!(short.id(), long.id());
    }

    #[test]
    fn key_id_round_trips() {
        let id = key(1).id();
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!(KeyId::try_from(id.as_bytes()).ok(), Some(id));
        for text in ["", "12", "+1234567", "1234567g", "123456789"] {
            assert!(text.parse::<KeyId>().is_err(), "{text}");
        }
    }

    #[test]
    fn proof_is_bound_to_key_purpose_and_message() {
        let proof = key(1).prove("a", b"message");
        assert!(key(1).accepts("a", b"message", &proof));
        assert!(!key(2).accepts("a", b"message", &proof));
        assert!(!key(1).accepts("b", b"message", &proof));
        assert!(!key(1).accepts("a", b"messages", &proof));
        assert!(!key(1).accepts("a", b"message", &proof[1..]));
    }
}
