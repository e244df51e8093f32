//! Base64 and hashes.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use md5::{Digest as _, Md5};
use ring::{digest, hmac};

use super::super::value::{Type, Value};
use super::{Function, Outcome, fixed};

const STRING: Type = Type::String;

pub(super) const FUNCTIONS: &[Function] = &[
    fixed("base64Encode", &[STRING], |_, values| Ok(STANDARD.encode(bytes(&values[0])).into())),
    fixed("base64URLEncode", &[STRING], |_, values| Ok(URL_SAFE.encode(bytes(&values[0])).into())),
    fixed("base64Decode", &[STRING], |_, values| decode(&values[0], &STANDARD, "base64Decode")),
    fixed("base64URLDecode", &[STRING], |_, values| decode(&values[0], &URL_SAFE, "base64URLDecode")),
    fixed("sha256Hex", &[STRING], |_, values| Ok(sha(&digest::SHA256, &values[0]))),
    fixed("md5sum", &[STRING], |_, values| Ok(hexadecimal(&Md5::digest(bytes(&values[0]))).into())),
    fixed("hmacSHA256Hex", &[STRING, STRING], |_, values| {
        let key = hmac::Key::new(hmac::HMAC_SHA256, bytes(&values[1]));
        Ok(hexadecimal(hmac::sign(&key, bytes(&values[0])).as_ref()).into())
    }),
];

pub(super) fn bytes(value: &Value) -> &[u8] {
    match value {
        Value::Text(text) => text,
        _ => &[],
    }
}

pub(super) fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(super) fn sha(algorithm: &'static digest::Algorithm, value: &Value) -> Value {
    hexadecimal(digest::digest(algorithm, bytes(value)).as_ref()).into()
}

/// Decodes base64, ignoring line breaks as Go does.
pub(super) fn decoded(text: &[u8], engine: &impl base64::Engine) -> Result<Vec<u8>, String> {
    let text: Vec<u8> = text.iter().copied().filter(|byte| !matches!(byte, b'\r' | b'\n')).collect();
    engine.decode(&text).map_err(|error| {
        let at = match error {
            base64::DecodeError::InvalidByte(at, _)
            | base64::DecodeError::InvalidLastSymbol { offset: at, .. } => at,
            _ => text.len(),
        };
        format!("illegal base64 data at input byte {at}")
    })
}

fn decode(value: &Value, engine: &impl base64::Engine, function: &str) -> Outcome {
    decoded(bytes(value), engine).map(Value::from).map_err(|error| format!("{function}: {error}"))
}
