//! Token secrets, wrapped so that they never appear in logs or error messages.

use std::fmt;

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

/// The secret of a token. Its `Debug` form does not show it, and it has no `Display`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

/// The lookup key for a secret. Hashing keeps lookup timing from revealing how much of a guess was right, and
/// lets agents query servers without sending the secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SecretHash([u8; 32]);

/// One of the 4,096 groups by which agents track changes to tokens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TokenGroup(u16);

impl SecretHash {
    /// The token's group: the first 12 bits of the hash.
    pub fn group(&self) -> TokenGroup {
        TokenGroup(u16::from_be_bytes([self.0[0], self.0[1]]) >> 4)
    }
}

impl Secret {
    /// The secret of the anonymous token, which applies to requests without a secret.
    pub const ANONYMOUS: &'static str = "anonymous";

    /// Returns the secret in plain text.
    pub fn expose(&self) -> &str {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The lookup hash. An empty secret hashes like the anonymous token's.
    pub fn hash(&self) -> SecretHash {
        let text = if self.is_empty() { Self::ANONYMOUS } else { &self.0 };
        let mut hash = [0; 32];
        hash.copy_from_slice(digest(&SHA256, text.as_bytes()).as_ref());
        SecretHash(hash)
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_empty() { "no secret" } else { "a secret" })
    }
}

impl fmt::Debug for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the hash of a secret")
    }
}

#[cfg(test)]
mod tests {
    use super::Secret;

    #[test]
    fn secret_has_a_stable_hash_and_is_hidden_in_debug_output() {
        let secret = Secret::from("7d6f3ff1-4e1c-4c6c-8a52-6bd0a2ea1a3d");
        assert!(!format!("{secret:?} {:?}", secret.hash()).contains("7d6f"));
        assert_eq!(secret.hash(), Secret::from(secret.expose()).hash());
        assert_ne!(secret.hash(), Secret::default().hash());
        assert_eq!(Secret::default().hash(), Secret::from("anonymous").hash());
    }
}
