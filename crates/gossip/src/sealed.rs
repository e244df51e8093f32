//! Gossip encryption: wraps a whole datagram or frame of any format in an envelope with a format 2 header.
//!
//! ```text
//! header   format, version   as in format 2
//!          key id            1 + 4    which key of the ring
//!          nonce             1 + 24   a salt of 16 random bytes for each process, then a counter
//!          datacenter        1        empty
//! body     the datagram or frame, encrypted with ChaCha20-Poly1305; 16 bytes longer
//! ```
//!
//! The header is authenticated too. The cipher's key is an HMAC of the salt under the cluster key, so no two packets of a
//! cluster ever have the same key and nonce.

use corediscover_base::cluster_key::{ClusterKey, KEY_ID_BYTES, KeyId};
use corediscover_base::key_ring::KeyRing;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use crate::format_2::{FORMAT, VERSION, put_short, take_array, take_short};

/// The context label for deriving the gossip key from the cluster key.
const USAGE: &str = "gossip";
const SALT_BYTES: usize = 16;
const COUNTER_BYTES: usize = 8;
const TAG_BYTES: usize = 16;
/// The number of bytes that encryption adds to a packet.
pub(crate) const EXTRA_BYTES: usize =
    2 + (1 + KEY_ID_BYTES) + (1 + SALT_BYTES + COUNTER_BYTES) + 1 + TAG_BYTES;

/// Encrypts packets. Each sealer needs its own random salt.
#[derive(Debug)]
pub struct Sealer {
    salt: [u8; SALT_BYTES],
    count: u64,
}

impl Sealer {
    /// `random` must be 128 bits that have never been used before, in this or any other process.
    pub fn new(random: u128) -> Self {
        Self { salt: random.to_be_bytes(), count: 0 }
    }

    /// Encrypts a datagram or frame.
    pub fn seal(&mut self, key: &ClusterKey, content: &[u8]) -> Vec<u8> {
        self.count += 1;
        let mut packet = Vec::with_capacity(content.len() + EXTRA_BYTES);
        packet.extend([FORMAT, VERSION]);
        put_short(&mut packet, key.id().as_bytes());
        put_short(&mut packet, &[&self.salt[..], &self.count.to_be_bytes()].concat());
        put_short(&mut packet, &[]);
        let mut body = content.to_vec();
        let tag = cipher(key, &self.salt)
            .seal_in_place_separate_tag(nonce(self.count), Aad::from(&packet), &mut body)
            .expect("frames are far shorter than the 256 GiB limit of the cipher");
        packet.extend(body);
        packet.extend(tag.as_ref());
        packet
    }
}

/// The result of trying to decrypt a packet.
#[derive(Debug, PartialEq, Eq)]
pub enum Opened {
    /// Not encrypted.
    Plain,
    /// Decrypted with this key of the keyring; holds the plaintext.
    Sealed(KeyId, Vec<u8>),
    /// Encrypted with an unknown key, or corrupt.
    Locked,
}

/// Whether a packet is encrypted.
pub(crate) fn is_sealed(packet: &[u8]) -> bool {
    matches!(packet, [FORMAT, VERSION, length, ..] if *length > 0)
}

/// Decrypts a packet.
pub fn open(ring: Option<&KeyRing>, packet: &[u8]) -> Opened {
    if !is_sealed(packet) {
        return Opened::Plain;
    }
    ring.and_then(|ring| unlock(ring, packet)).unwrap_or(Opened::Locked)
}

fn unlock(ring: &KeyRing, packet: &[u8]) -> Option<Opened> {
    let mut rest = packet.get(2..)?;
    let id = KeyId::try_from(take_short(&mut rest).ok()?).ok()?;
    let mut freshness = take_short(&mut rest).ok()?;
    take_short(&mut rest).ok()?;
    let (salt, count): ([u8; SALT_BYTES], [u8; COUNTER_BYTES]) =
        (take_array(&mut freshness).ok()?, take_array(&mut freshness).ok()?);
    let header = &packet[..packet.len() - rest.len()];
    let mut body = rest.to_vec();
    let length = cipher(ring.get(id)?, &salt)
        .open_in_place(nonce(u64::from_be_bytes(count)), Aad::from(header), &mut body)
        .ok()?
        .len();
    body.truncate(length);
    freshness.is_empty().then_some(Opened::Sealed(id, body))
}

fn cipher(key: &ClusterKey, salt: &[u8]) -> LessSafeKey {
    let key = UnboundKey::new(&CHACHA20_POLY1305, &key.prove(USAGE, salt));
    LessSafeKey::new(key.expect("the HMAC has the length of the cipher's key"))
}

fn nonce(count: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[NONCE_LEN - COUNTER_BYTES..].copy_from_slice(&count.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

#[cfg(test)]
mod tests {
    use corediscover_base::cluster_key::ClusterKey;
    use corediscover_base::key_ring::KeyRing;

    use super::{EXTRA_BYTES, Opened, Sealer, open};

    fn key(byte: u8) -> ClusterKey {
        ClusterKey::new(&[byte; 32]).unwrap()
    }

    #[test]
    fn ciphertext_matches_an_independent_implementation() {
        let mut sealer = Sealer::new(u128::from_be_bytes(*b"0123456789abcdef"));
        let packet = sealer.seal(&key(1), b"hello");
        // Made with Python's `hmac` and `cryptography`.
        let wanted = concat!(
            "020104d45f1b2d1830313233343536373839616263646566000000000000000100",
            "a0261890484e50380cf4dbc35d27b507ee5a0224c0"
        );
        let shown: String = packet.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(shown, wanted);
        assert_eq!(packet.len(), 5 + EXTRA_BYTES);
    }

    #[test]
    fn decryption_requires_the_key_and_detects_tampering() {
        let mut sealer = Sealer::new(7);
        let packet = sealer.seal(&key(1), b"hello");
        let mut both = KeyRing::new(key(2));
        both.install(key(1)).unwrap();
        let sealed = Opened::Sealed(key(1).id(), b"hello".to_vec());
        assert_eq!(open(Some(&both), &packet), sealed);
        assert_eq!(open(Some(&KeyRing::new(key(2))), &packet), Opened::Locked);
        assert_eq!(open(None, &packet), Opened::Locked);
        for place in 3..packet.len() {
            let mut changed = packet.clone();
            changed[place] ^= 1;
            assert_eq!(open(Some(&both), &changed), Opened::Locked, "byte {place}");
            assert_eq!(open(Some(&both), &packet[..place]), Opened::Locked, "{place} bytes");
        }
        assert_eq!(open(Some(&both), b"\x01plain"), Opened::Plain);
        assert_ne!(
            sealer.seal(&key(1), b"hello"),
            packet,
            "the same plaintext encrypts differently each time"
        );
    }
}
