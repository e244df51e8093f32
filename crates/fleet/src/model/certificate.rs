//! Reads OpenSSH's certificates (PROTOCOL.certkeys of OpenSSH): a key that an authority has signed for some names and a
//! time.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256,
    RSA_PKCS1_2048_8192_SHA512, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};

use super::wire::Fields;

/// End of the type of a certificate; before it is the type of its key.
pub const SUFFIX: &str = "-cert-v01@openssh.com";
/// Types of certificates, as numbers.
const FOR_USERS: u32 = 1;
const FOR_HOSTS: u32 = 2;

/// A certificate.
#[derive(Debug)]
pub struct Certificate<'a> {
    /// The key without the certificate.
    pub key: Vec<u8>,
    /// The key of the authority.
    pub authority: &'a [u8],
    kind: u32,
    names: Vec<&'a str>,
    after: u64,
    before: u64,
    has_conditions: bool,
    signed: &'a [u8],
    signature: &'a [u8],
}

impl<'a> Certificate<'a> {
    /// Reads a certificate; `None` if `blob` is none, such as a plain key.
    pub fn parse(blob: &'a [u8]) -> Option<Self> {
        let mut fields = Fields(blob);
        let kind = fields.text()?.strip_suffix(SUFFIX)?;
        fields.string()?; // A random value.
        let before_key = fields.0;
        let parts = match kind {
            "ssh-ed25519" => 1,
            "ssh-rsa" | "sk-ssh-ed25519" => 2,
            "sk-ecdsa-sha2-nistp256" => 3,
            kind if kind.starts_with("ecdsa-sha2-") => 2,
            _ => return None,
        };
        for _ in 0..parts {
            fields.string()?;
        }
        let key = &before_key[..before_key.len() - fields.0.len()];
        // Only the types of security keys have a domain.
        let kind = if kind.starts_with("sk-") { format!("{kind}@openssh.com") } else { kind.to_owned() };
        let length = u32::try_from(kind.len()).ok()?.to_be_bytes();
        let key = [&length[..], kind.as_bytes(), key].concat();
        fields.u64()?; // The serial number.
        let kind = fields.u32()?;
        fields.string()?; // The name of the certificate.
        let mut listed = Fields(fields.string()?);
        let mut names = Vec::new();
        while !listed.0.is_empty() {
            names.push(listed.text()?);
        }
        let (after, before) = (fields.u64()?, fields.u64()?);
        let has_conditions = !fields.string()?.is_empty();
        fields.string()?; // Extensions, which may be ignored.
        fields.string()?; // Reserved.
        let authority = fields.string()?;
        let signed = &blob[..blob.len() - fields.0.len()];
        let signature = fields.string()?;
        Some(Self { key, authority, kind, names, after, before, has_conditions, signed, signature })
    }

    /// Checks everything but the authority's key: that it signed this for the host `name`, for the time `now` in seconds
    /// since 1970.
    ///
    /// # Errors
    /// With the reason.
    pub fn check_host(&self, name: &str, now: u64) -> Result<(), String> {
        if self.is_signed() != Some(true) {
            return Err("its signature is wrong or of a kind that is not supported".to_owned());
        }
        if self.kind != FOR_HOSTS {
            return Err("it is not for hosts".to_owned());
        }
        if self.has_conditions {
            return Err("it has conditions that are not supported".to_owned());
        }
        self.check_names_and_time(name, now)
    }

    /// Why a machine may have refused this certificate for the user `name`.
    pub fn unfit_for_user(&self, name: &str, now: u64) -> Option<String> {
        if self.kind != FOR_USERS {
            return Some("it is not for users".to_owned());
        }
        self.check_names_and_time(name, now).err()
    }

    /// Without names a certificate is for all.
    fn check_names_and_time(&self, name: &str, now: u64) -> Result<(), String> {
        if now < self.after {
            return Err("it is not valid yet".to_owned());
        }
        if now >= self.before {
            return Err("it has expired".to_owned());
        }
        if !self.names.is_empty() && !self.names.iter().any(|known| known.eq_ignore_ascii_case(name)) {
            return Err(format!("it is for {}", self.names.join(", ")));
        }
        Ok(())
    }

    /// Whether the authority's key made the signature; `None` if the kind is not supported.
    fn is_signed(&self) -> Option<bool> {
        let (mut key, mut signature) = (Fields(self.authority), Fields(self.signature));
        let (kind, algorithm, made) = (key.text()?, signature.text()?, signature.string()?);
        let verify = |algorithm: &'static dyn VerificationAlgorithm, key: &[u8], made: &[u8]| {
            UnparsedPublicKey::new(algorithm, key).verify(self.signed, made).is_ok()
        };
        match (kind, algorithm) {
            ("ssh-ed25519", "ssh-ed25519") => Some(verify(&ED25519, key.string()?, made)),
            ("ssh-rsa", "rsa-sha2-256" | "rsa-sha2-512") => {
                let (e, n) = (key.number()?, key.number()?);
                let parameters = if algorithm == "rsa-sha2-256" {
                    &RSA_PKCS1_2048_8192_SHA256
                } else {
                    &RSA_PKCS1_2048_8192_SHA512
                };
                Some(RsaPublicKeyComponents { n, e }.verify(parameters, self.signed, made).is_ok())
            }
            ("ecdsa-sha2-nistp256", "ecdsa-sha2-nistp256") => {
                key.string()?; // The name of the curve.
                Some(verify(&ECDSA_P256_SHA256_FIXED, key.string()?, &pair(made, 32)?))
            }
            ("ecdsa-sha2-nistp384", "ecdsa-sha2-nistp384") => {
                key.string()?;
                Some(verify(&ECDSA_P384_SHA384_FIXED, key.string()?, &pair(made, 48)?))
            }
            _ => None,
        }
    }
}

/// The two numbers of an ECDSA signature, each with `length` bytes.
fn pair(made: &[u8], length: usize) -> Option<Vec<u8>> {
    let mut numbers = Fields(made);
    let mut bytes = Vec::with_capacity(2 * length);
    for number in [numbers.number()?, numbers.number()?] {
        bytes.resize(bytes.len() + length.checked_sub(number.len())?, 0);
        bytes.extend_from_slice(number);
    }
    Some(bytes)
}

/// The key or certificate in a `.pub` file.
pub fn blob_of(text: &str) -> Option<Vec<u8>> {
    let mut words = text.split_whitespace();
    let kind = words.next()?;
    let blob = STANDARD.decode(words.next()?).ok()?;
    (super::known_hosts::kind_of(&blob) == Some(kind)).then_some(blob)
}

#[cfg(test)]
mod tests {
    use super::{Certificate, blob_of};

    /// Made with `ssh-keygen -s AUTHORITY -h -n host-1,10.0.0.1 -V 20260101000000Z:20270101000000Z`.
    const OF_HOSTS: [(&str, &str); 3] = [
        (
            include_str!("../../../../tests/fixtures/ssh/host_ed25519-cert.pub"),
            include_str!("../../../../tests/fixtures/ssh/host_ed25519.pub"),
        ),
        (
            include_str!("../../../../tests/fixtures/ssh/host_rsa-cert.pub"),
            include_str!("../../../../tests/fixtures/ssh/host_rsa.pub"),
        ),
        (
            include_str!("../../../../tests/fixtures/ssh/host_ecdsa-cert.pub"),
            include_str!("../../../../tests/fixtures/ssh/host_ecdsa.pub"),
        ),
    ];
    /// 2026-06-01.
    const DURING: u64 = 1_780_272_000;

    #[test]
    fn a_host_certificate_holds_for_its_names_and_time() {
        for (text, key) in OF_HOSTS {
            let mut blob = blob_of(text).unwrap();
            let certificate = Certificate::parse(&blob).unwrap();
            assert_eq!(certificate.key, blob_of(key).unwrap());
            for (name, now, want) in [
                ("host-1", DURING, Ok(())),
                ("10.0.0.1", DURING, Ok(())),
                ("host-2", DURING, Err("it is for host-1, 10.0.0.1")),
                ("host-1", 1, Err("it is not valid yet")),
                ("host-1", 2 * DURING, Err("it has expired")),
            ] {
                assert_eq!(certificate.check_host(name, now), want.map_err(str::to_owned), "{name} {now}");
            }
            assert_eq!(certificate.unfit_for_user("root", DURING).as_deref(), Some("it is not for users"));
            // One changed byte, here in the random value.
            blob[50] ^= 1;
            let changed = Certificate::parse(&blob).unwrap().check_host("host-1", DURING);
            assert!(changed.unwrap_err().contains("signature is wrong"));
            for length in 0..blob.len() {
                assert!(Certificate::parse(&blob[..length]).is_none());
            }
        }
        assert!(Certificate::parse(&blob_of(OF_HOSTS[0].1).unwrap()).is_none());
    }
}
