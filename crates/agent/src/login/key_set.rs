//! The public keys of an auth method.

use anyhow::{Context as _, ensure};
use corediscover_catalog::acl::jwt::KEYS_MAX;
use corediscover_catalog::login::Jwt;
use jwtk::jwk::Jwk;
use jwtk::{SomePublicKey, VerificationKey as _};
use openssl::x509::X509;
use serde::Deserialize;
use serde_json::Value;

const SUPPORTED: &str = "an ECDSA key, an Ed25519 key, or an RSA key of at least 2048 bits";

pub(super) struct KeySet {
    /// Keys with their ids, if they have any.
    usable: Vec<(Option<String>, SomePublicKey)>,
    /// The number of keys, including those that were skipped.
    published: usize,
}

#[derive(Deserialize)]
struct Jwks {
    keys: Vec<Value>,
}

impl KeySet {
    pub(super) fn from_pems(pems: &[String]) -> anyhow::Result<Self> {
        corediscover_host::openssl::init()?;
        let mut keys = Vec::new();
        for (number, pem) in pems.iter().enumerate() {
            let problem = format!("error parsing public key JWTValidationPubKeys[{number}]");
            // OpenSSL would prompt for the passphrase of an encrypted key.
            ensure!(
                !pem.contains("PRIVATE KEY") && !pem.contains("Proc-Type:"),
                "{problem}: it is a private key; extract the public key with `openssl pkey -pubout`"
            );
            let key = public_key(pem.trim().as_bytes()).with_context(|| {
                format!("{problem}: expected a PEM public key or certificate with {SUPPORTED}")
            })?;
            keys.push((None, key));
        }
        Ok(Self { usable: keys, published: pems.len() })
    }

    /// Parses a JSON Web Key Set. As RFC 7517 recommends, keys of other types or for other uses are skipped.
    pub(super) fn from_jwks(json: &[u8]) -> anyhow::Result<Self> {
        corediscover_host::openssl::init()?;
        // The parser's message could quote the response of a server that the caller cannot reach.
        let Jwks { keys } =
            serde_json::from_slice(json).ok().context("the response is not a JSON Web Key Set")?;
        ensure!(
            keys.len() <= KEYS_MAX,
            "the key set has more than {KEYS_MAX} keys; remove old keys at the issuer"
        );
        let published = keys.len();
        let keys = keys.into_iter().filter_map(|key| {
            let jwk: Jwk = serde_json::from_value(key).ok()?;
            let key = jwk.to_verification_key().ok()?;
            Some((jwk.kid, key))
        });
        Ok(Self { usable: keys.collect(), published })
    }

    /// Fails if the issuer has only unsupported keys. An empty set is accepted as in Consul, because Nomad
    /// publishes one until it has elected a leader.
    pub(super) fn check_usable(&self) -> anyhow::Result<()> {
        ensure!(
            self.published == 0 || !self.usable.is_empty(),
            "the issuer publishes no usable signing key; it needs {SUPPORTED}"
        );
        Ok(())
    }

    /// Whether one of the keys has signed the JWT. A key verifies only the algorithms of its own type.
    pub(super) fn verifies(&self, jwt: &Jwt) -> bool {
        self.usable
            .iter()
            .filter(|(id, _)| id.is_none() || jwt.key_id.is_none() || *id == jwt.key_id)
            .any(|(_, key)| key.verify(&jwt.signing_input, &jwt.signature, &jwt.algorithm).is_ok())
    }
}

fn public_key(pem: &[u8]) -> Option<SomePublicKey> {
    match X509::from_pem(pem) {
        Ok(certificate) => {
            SomePublicKey::from_pem(&certificate.public_key().ok()?.public_key_to_pem().ok()?).ok()
        }
        Err(_) => SomePublicKey::from_pem(pem).ok(),
    }
}
