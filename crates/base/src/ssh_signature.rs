//! Verifies SSH signatures.
//!
//! `ssh_key` decodes keys and signatures, and `ring` verifies them, except that OpenSSL verifies those of P-521,
//! which `ring` lacks. `ssh-keygen -Y verify` is not used, because it needs OpenSSH 8.1 on every machine.

use openssl::bn::{BigNum, BigNumContext};
use openssl::ec::{EcGroup, EcKey, EcPoint};
use openssl::ecdsa::EcdsaSig;
use openssl::error::ErrorStack;
use openssl::nid::Nid;
use ring::digest::{SHA256, SHA512, digest};
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256,
    RSA_PKCS1_2048_8192_SHA512, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use ssh_key::encoding::Decoder;
use ssh_key::public::KeyData;
use ssh_key::{Algorithm, EcdsaCurve, HashAlg, Signature};

/// Length of each of the two integers of a P-521 signature.
const P521_BYTES: usize = 66;
/// A security key appends one byte of flags and a counter to its signature.
const TRAILER_BYTES: usize = 5;

/// Like [`verify`], for a FIDO key (OpenSSH's PROTOCOL.u2f).
pub fn verify_security_key(key: &KeyData, signature: &Signature, message: &[u8]) -> Option<bool> {
    let (made, trailer) = signature.as_bytes().split_last_chunk::<TRAILER_BYTES>()?;
    let verify =
        |algorithm: &'static dyn VerificationAlgorithm, key: &[u8], application: &str, made: &[u8]| {
            let [application, message] =
                [application.as_bytes(), message].map(|bytes| digest(&SHA256, bytes));
            let signed = [application.as_ref(), trailer, message.as_ref()].concat();
            Some(UnparsedPublicKey::new(algorithm, key).verify(&signed, made).is_ok())
        };
    match (key, signature.algorithm()) {
        (KeyData::SkEd25519(key), Algorithm::SkEd25519) => {
            verify(&ED25519, &key.public_key().0, key.application(), made)
        }
        (KeyData::SkEcdsaSha2NistP256(key), Algorithm::SkEcdsaSha2NistP256) => {
            verify(&ECDSA_P256_SHA256_FIXED, key.ec_point().as_bytes(), key.application(), &pair(made, 32)?)
        }
        _ => None,
    }
}

/// Whether `key` made the signature; `None` if either is malformed or of an unsupported type.
pub fn verify(key: &KeyData, signature: &Signature, message: &[u8]) -> Option<bool> {
    let made = signature.as_bytes();
    let verify = |algorithm: &'static dyn VerificationAlgorithm, key: &[u8], made: &[u8]| {
        UnparsedPublicKey::new(algorithm, key).verify(message, made).is_ok()
    };
    match (key, signature.algorithm()) {
        (KeyData::Ed25519(key), Algorithm::Ed25519) => Some(verify(&ED25519, &key.0, made)),
        // Without a hash the algorithm is `ssh-rsa`, which uses SHA-1.
        (KeyData::Rsa(key), Algorithm::Rsa { hash: Some(hash) }) => {
            let parameters = match hash {
                HashAlg::Sha256 => &RSA_PKCS1_2048_8192_SHA256,
                HashAlg::Sha512 => &RSA_PKCS1_2048_8192_SHA512,
                _ => return None,
            };
            let key = RsaPublicKeyComponents { n: key.n().as_bytes(), e: key.e().as_bytes() };
            Some(key.verify(parameters, message, made).is_ok())
        }
        (KeyData::Ecdsa(key), Algorithm::Ecdsa { curve }) if key.curve() == curve => {
            let (algorithm, length) = match curve {
                EcdsaCurve::NistP256 => (&ECDSA_P256_SHA256_FIXED, 32),
                EcdsaCurve::NistP384 => (&ECDSA_P384_SHA384_FIXED, 48),
                EcdsaCurve::NistP521 => {
                    return verify_p521(key.as_sec1_bytes(), message, &pair(made, P521_BYTES)?).ok();
                }
            };
            Some(verify(algorithm, key.as_sec1_bytes(), &pair(made, length)?))
        }
        _ => None,
    }
}

/// Verifies an ECDSA signature with P-521 and SHA-512 (RFC 5656 section 6.2.1). `integers` comes from [`pair`].
fn verify_p521(point: &[u8], message: &[u8], integers: &[u8]) -> Result<bool, ErrorStack> {
    let group = EcGroup::from_curve_name(Nid::SECP521R1)?;
    let mut context = BigNumContext::new()?;
    let point = EcPoint::from_bytes(&group, point, &mut context)?;
    let key = EcKey::from_public_key(&group, &point)?;
    key.check_key()?;
    let (r, s) = integers.split_at(P521_BYTES);
    let signature = EcdsaSig::from_private_components(BigNum::from_slice(r)?, BigNum::from_slice(s)?)?;
    signature.verify(digest(&SHA512, message).as_ref(), &key)
}

/// Converts an ECDSA signature to its two integers, each padded to `length` bytes.
fn pair(made: &[u8], length: usize) -> Option<Vec<u8>> {
    let mut decoder = Decoder::from_bytes(made).ok()?;
    let mut bytes = vec![0; 2 * length];
    for number in bytes.chunks_mut(length) {
        // This pads the number with leading zeros.
        decoder.read_mpint_bytes(number).ok()?;
    }
    Some(bytes)
}
