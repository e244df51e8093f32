//! Sprig functions for random strings, encodings and hashes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::digest;
use uuid::Builder;

use super::super::super::run::Session;
use super::super::super::value::Value;
use super::super::hash::{decoded, sha};
use super::super::{Function, fixed, refused};
use super::{INT, STRING, size, text, text_of};

/// Maximum length of a random string.
const LENGTH_MAX: usize = 1 << 20;

const KEYS: &str = "generating keys, certificates and password hashes is not supported, because they would change on every \
    render; read them from a file or a KV entry";
const NETWORK: &str = "DNS lookups are not supported; read the address from the catalog";

pub(super) const FUNCTIONS: &[Function] = &[
    fixed("sprig_randAlphaNum", &[INT], |session, values| {
        Ok(random(session, &values[0], u8::is_ascii_alphanumeric))
    }),
    fixed("sprig_randAlpha", &[INT], |session, values| {
        Ok(random(session, &values[0], u8::is_ascii_alphabetic))
    }),
    fixed("sprig_randNumeric", &[INT], |session, values| Ok(random(session, &values[0], u8::is_ascii_digit))),
    fixed("sprig_randAscii", &[INT], |session, values| {
        Ok(random(session, &values[0], |byte| matches!(byte, b' '..=b'~')))
    }),
    fixed("sprig_randBytes", &[INT], |session, values| {
        let mut bytes = vec![0; size(&values[0]).min(LENGTH_MAX)];
        session.facts.random(&mut bytes);
        Ok(STANDARD.encode(bytes).into())
    }),
    fixed("sprig_randInt", &[INT, INT], |session, values| {
        let (least, end) = (values[0].as_int().unwrap_or_default(), values[1].as_int().unwrap_or_default());
        let range = end.checked_sub(least).filter(|range| *range > 0).ok_or("invalid argument to Intn")?;
        Ok(Value::Int(least + i64::try_from(number(session) % range.unsigned_abs()).unwrap_or_default()))
    }),
    fixed("sprig_shuffle", &[STRING], |session, values| {
        let mut characters: Vec<char> = text_of(&values[0]).lossy().chars().collect();
        for position in (1..characters.len()).rev() {
            let other = usize::try_from(number(session)).unwrap_or_default() % (position + 1);
            characters.swap(position, other);
        }
        Ok(characters.into_iter().collect::<String>().into())
    }),
    fixed("sprig_uuidv4", &[], |session, _| {
        let mut bytes = [0; 16];
        session.facts.random(&mut bytes);
        Ok(Builder::from_random_bytes(bytes).into_uuid().to_string().into())
    }),
    fixed("sprig_sha1sum", &[STRING], |_, values| Ok(sha(&digest::SHA1_FOR_LEGACY_USE_ONLY, &values[0]))),
    fixed("sprig_sha256sum", &[STRING], |_, values| Ok(sha(&digest::SHA256, &values[0]))),
    fixed("sprig_sha512sum", &[STRING], |_, values| Ok(sha(&digest::SHA512, &values[0]))),
    fixed("sprig_adler32sum", &[STRING], |_, values| {
        const MODULUS: u32 = 65_521;
        let (one, two) = text(&values[0]).iter().fold((1, 0), |(one, two), byte| {
            let one = (one + u32::from(*byte)) % MODULUS;
            (one, (two + one) % MODULUS)
        });
        Ok((two << 16 | one).to_string().into())
    }),
    fixed("sprig_b64enc", &[STRING], |_, values| Ok(STANDARD.encode(text(&values[0])).into())),
    fixed("sprig_b64dec", &[STRING], |_, values| {
        Ok(decoded(text(&values[0]), &STANDARD).unwrap_or_else(String::into_bytes).into())
    }),
    fixed("sprig_b32enc", &[STRING], |_, values| Ok(base32(text(&values[0])).into())),
    fixed("sprig_b32dec", &[STRING], |_, values| {
        let wrong = || "illegal base32 data".to_owned().into_bytes();
        Ok(from_base32(text(&values[0])).unwrap_or_else(wrong).into())
    }),
    fixed("sprig_env", &[STRING], |session, values| {
        Ok(session.facts.env(&text_of(&values[0]).lossy()).unwrap_or_default().into())
    }),
    fixed("sprig_expandenv", &[STRING], |session, values| {
        Ok(expanded(session, &text_of(&values[0]).lossy()).into())
    }),
    refused("sprig_bcrypt", KEYS),
    refused("sprig_htpasswd", KEYS),
    refused("sprig_derivePassword", KEYS),
    refused("sprig_genPrivateKey", KEYS),
    refused("sprig_buildCustomCert", KEYS),
    refused("sprig_genCA", KEYS),
    refused("sprig_genCAWithKey", KEYS),
    refused("sprig_genSelfSignedCert", KEYS),
    refused("sprig_genSelfSignedCertWithKey", KEYS),
    refused("sprig_genSignedCert", KEYS),
    refused("sprig_genSignedCertWithKey", KEYS),
    refused("sprig_encryptAES", KEYS),
    refused("sprig_decryptAES", KEYS),
    refused("sprig_getHostByName", NETWORK),
];

fn number(session: &Session<'_>) -> u64 {
    let mut bytes = [0; 8];
    session.facts.random(&mut bytes);
    u64::from_le_bytes(bytes)
}

/// Returns a random string of the printable ASCII characters that satisfy `is_wanted`.
fn random(session: &Session<'_>, length: &Value, is_wanted: fn(&u8) -> bool) -> Value {
    let wanted: Vec<u8> = (b' '..=b'~').filter(is_wanted).collect();
    let length = size(length).min(LENGTH_MAX);
    let character = |_| wanted[usize::try_from(number(session)).unwrap_or_default() % wanted.len()];
    (0..length).map(character).collect::<Vec<u8>>().into()
}

const BASE32: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

fn base32(text: &[u8]) -> String {
    let mut encoded = String::with_capacity(text.len() * 2);
    for chunk in text.chunks(5) {
        let mut bytes = [0; 8];
        bytes[3..3 + chunk.len()].copy_from_slice(chunk);
        let bits = u64::from_be_bytes(bytes);
        let digits = (chunk.len() * 8).div_ceil(5);
        for position in 0..8 {
            let digit = usize::try_from(bits >> (35 - 5 * position) & 31).unwrap_or_default();
            encoded.push(if position < digits { char::from(BASE32[digit]) } else { '=' });
        }
    }
    encoded
}

fn from_base32(text: &[u8]) -> Option<Vec<u8>> {
    let text: Vec<u8> = text.iter().copied().filter(|byte| !matches!(byte, b'\r' | b'\n')).collect();
    let mut decoded = Vec::with_capacity(text.len());
    for chunk in text.chunks(8) {
        let digits = chunk.iter().take_while(|digit| **digit != b'=').count();
        let is_full = chunk.len() == 8 && chunk[digits..].iter().all(|digit| *digit == b'=');
        if !is_full || !matches!(digits, 2 | 4 | 5 | 7 | 8) {
            return None;
        }
        let mut bits = 0;
        for digit in &chunk[..digits] {
            let digit = BASE32.iter().position(|known| known == digit)?;
            bits = bits << 5 | u64::try_from(digit).ok()?;
        }
        bits <<= 5 * (8 - digits);
        decoded.extend_from_slice(&bits.to_be_bytes()[3..3 + digits * 5 / 8]);
    }
    Some(decoded)
}

/// Expands `$name` and `${name}` from the environment.
fn expanded(session: &Session<'_>, text: &str) -> String {
    let mut result = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(dollar) = rest.find('$') {
        result.push_str(&rest[..dollar]);
        let behind = &rest[dollar + 1..];
        let is_name = |one: char| one.is_ascii_alphanumeric() || one == '_';
        let (name, after) = match behind.strip_prefix('{').and_then(|inner| inner.split_once('}')) {
            Some(parts) => parts,
            None => behind.split_at(behind.find(|one| !is_name(one)).unwrap_or(behind.len())),
        };
        if name.is_empty() {
            result.push('$');
        }
        result.push_str(&session.facts.env(name).unwrap_or_default());
        rest = after;
    }
    result.push_str(rest);
    result
}
