//! Splits a JWT in the compact serialization of RFC 7515 into its parts.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use corediscover_base::names::uuid_text;
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::acl::jwt::LoginError;
use crate::state::key_of;

/// A JWT whose signature has not been verified. Does not implement `Debug`, because it is a credential.
pub struct Jwt {
    pub algorithm: String,
    pub key_id: Option<String>,
    /// The bytes that the signature covers.
    pub signing_input: Vec<u8>,
    pub signature: Vec<u8>,
    payload: Vec<u8>,
}

/// Parameters that supply a key (`jwk`, `jku`, `x5c`, `x5u`) are never used, because the sender chooses them.
#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<IgnoredAny>,
}

impl Jwt {
    pub fn parse(text: &str) -> Result<Self, LoginError> {
        let malformed = || {
            LoginError::denied(
                "the bearer token is not a JWT; expected three base64url parts separated by dots",
            )
        };
        let decode = |part: &str| URL_SAFE_NO_PAD.decode(part.trim_end_matches('=')).map_err(|_| malformed());
        let (signing_input, signature) = text.trim().rsplit_once('.').ok_or_else(malformed)?;
        let (header, payload) = signing_input.split_once('.').ok_or_else(malformed)?;
        let header: Header = serde_json::from_slice(&decode(header)?)
            .map_err(|_| LoginError::denied("the JWT's header is not a JSON object with one `alg`"))?;
        if header.crit.is_some() {
            return Err(LoginError::denied("the JWT requires extensions (`crit`), which are not supported"));
        }
        if signature.is_empty() {
            return Err(LoginError::denied("the JWT is not signed"));
        }
        Ok(Self {
            algorithm: header.alg,
            key_id: header.kid.filter(|id| !id.is_empty()),
            signing_input: signing_input.into(),
            signature: decode(signature)?,
            payload: decode(payload)?,
        })
    }

    /// The accessor id for a new token of an auth method. Its first group is a hash, by which every leader can
    /// count this JWT's tokens. The hash leaves out the signature, which has several valid forms.
    pub fn accessor_id(&self, method: &str, random: u128) -> String {
        let input = [key_of(method).as_bytes(), b" ", &self.signing_input].concat();
        let mut bytes = random.to_be_bytes();
        bytes[..4].copy_from_slice(&digest(&SHA256, &input).as_ref()[..4]);
        uuid_text(u128::from_be_bytes(bytes))
    }

    /// Parses the claims. Verify the signature first.
    pub fn claims(&self) -> Result<Value, LoginError> {
        let claims = serde_json::from_slice(&self.payload).ok().filter(Value::is_object);
        claims.ok_or_else(|| LoginError::denied("the JWT's payload is not a JSON object"))
    }
}
