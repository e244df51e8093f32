//! Parses and verifies OpenSSH certificates (see OpenSSH's PROTOCOL.certkeys). A certificate is a key that an
//! authority has signed for a set of principals and a validity period.
//!
//! `ssh_key::Certificate` is not used, because it rejects certificates that OpenSSH accepts:
//! those with a key id that is not UTF-8, or with extensions that are unsorted or repeated. We need neither field, so we skip
//! both.
//!
//! The authority's key may be Ed25519, ECDSA (P-256, P-384 or P-521), or RSA with SHA-2 and 2048 to 8192
//! bits. Unlike OpenSSH, we ignore the case of a host's principals.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ssh_key::certificate::CertType;
use ssh_key::encoding::{Decode as _, Decoder, Encode as _};
use ssh_key::public::KeyData;
use ssh_key::{Algorithm, Signature};

use super::patterns::wildcard;
use super::wire;

/// Suffix that turns a key type into the corresponding certificate type.
pub const SUFFIX: &str = "-cert-v01@openssh.com";

/// A parsed OpenSSH host or user certificate.
#[derive(Debug)]
pub struct Certificate<'a> {
    /// The certified public key, encoded as a plain key.
    pub key: Vec<u8>,
    /// The public key of the signing authority.
    pub authority: &'a [u8],
    kind: CertType,
    names: Vec<String>,
    after: u64,
    before: u64,
    has_conditions: bool,
    signed: &'a [u8],
    signature: &'a [u8],
}

impl<'a> Certificate<'a> {
    /// Parses a certificate. Returns `None` if `blob` is something else, such as a plain key.
    pub fn parse(blob: &'a [u8]) -> Option<Self> {
        let mut decoder = Decoder::from_bytes(blob).ok()?;
        let algorithm = Algorithm::new_certificate(wire::text(&mut decoder, blob)?).ok()?;
        // DSA is obsolete, and the fields of an unknown key type cannot be separated from those that follow.
        if matches!(algorithm, Algorithm::Dsa | Algorithm::Other(_)) {
            return None;
        }
        decoder.drain_prefixed().ok()?; // The nonce.
        let key = KeyData::decode_as(&mut decoder, algorithm).ok()?.encode_vec().ok()?;
        u64::decode(&mut decoder).ok()?; // The serial number.
        let kind = CertType::decode(&mut decoder).ok()?;
        decoder.drain_prefixed().ok()?; // The key id.
        let names = Vec::<String>::decode(&mut decoder).ok()?;
        let (after, before) = (u64::decode(&mut decoder).ok()?, u64::decode(&mut decoder).ok()?);
        let has_conditions = decoder.drain_prefixed().ok()? > 0;
        decoder.drain_prefixed().ok()?; // Extensions, which may be ignored.
        decoder.drain_prefixed().ok()?; // Reserved.
        let authority = wire::bytes(&mut decoder, blob)?;
        let signed = &blob[..blob.len() - decoder.remaining_len()];
        let signature = wire::bytes(&mut decoder, blob)?;
        Some(Self { key, authority, kind, names, after, before, has_conditions, signed, signature })
    }

    /// Checks that the certificate is correctly signed and valid for the host `name` at Unix time `now`. Does
    /// not check whether the authority is trusted. As in OpenSSH 10.6, the certificate must have a principal,
    /// and principals may contain `*` and `?`, but `!` does not exclude a name.
    ///
    /// # Errors
    /// Returns the reason why the certificate is invalid.
    pub fn check_host(&self, name: &str, now: u64) -> Result<(), String> {
        if self.is_signed() != Some(true) {
            return Err("its signature is wrong or of a kind that is not supported".to_owned());
        }
        if !self.kind.is_host() {
            return Err("it is not for hosts".to_owned());
        }
        if self.has_conditions {
            return Err("it has critical options that are not supported".to_owned());
        }
        if self.names.is_empty() {
            return Err(
                "it has no principals; sign the host key again with `ssh-keygen -h -n NAME`".to_owned()
            );
        }
        self.check_time(now)?;
        self.check_names(|principal| wildcard(principal, name))
    }

    /// Returns a likely reason for a machine to reject this certificate for the user `name`.
    pub fn unfit_for_user(&self, name: &str, now: u64) -> Option<String> {
        if !self.kind.is_user() {
            return Some("it is not for users".to_owned());
        }
        if let Err(reason) = self.check_time(now) {
            return Some(reason);
        }
        // Whether a user certificate needs principals depends on the version and the settings of sshd.
        if self.names.is_empty() {
            return None;
        }
        self.check_names(|principal| principal.eq_ignore_ascii_case(name)).err()
    }

    fn check_time(&self, now: u64) -> Result<(), String> {
        if now < self.after {
            return Err("it is not valid yet".to_owned());
        }
        if now >= self.before {
            return Err("it has expired".to_owned());
        }
        Ok(())
    }

    fn check_names(&self, matches: impl Fn(&str) -> bool) -> Result<(), String> {
        if !self.names.iter().map(String::as_str).any(matches) {
            return Err(format!("it is for {}", self.names.join(", ")));
        }
        Ok(())
    }

    /// Whether the authority's key made the signature; `None` if either is malformed or of an unsupported type.
    fn is_signed(&self) -> Option<bool> {
        let key = KeyData::decode(&mut Decoder::from_bytes(self.authority).ok()?).ok()?;
        let signature = Signature::decode(&mut Decoder::from_bytes(self.signature).ok()?).ok()?;
        corediscover_base::ssh_signature::verify(&key, &signature, self.signed)
    }
}

/// Decodes the key or certificate in a `.pub` file.
///
/// `ssh_key::PublicKey::from_openssh` rejects indented lines, tabs and repeated spaces. OpenSSH accepts them, and a key on
/// such a line of `RevokedHostKeys` must stay revoked.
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
    fn host_certificate_is_valid_only_for_its_principals_and_period() {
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
            // Change one byte, here in the nonce.
            blob[50] ^= 1;
            let changed = Certificate::parse(&blob).unwrap().check_host("host-1", DURING);
            assert!(changed.unwrap_err().contains("signature is wrong"));
            for length in 0..blob.len() {
                assert!(Certificate::parse(&blob[..length]).is_none());
            }
        }
        assert!(Certificate::parse(&blob_of(OF_HOSTS[0].1).unwrap()).is_none());
    }

    /// Each line is a certificate for `host-1` that never expires, and its comment names the authority. Made with
    /// `ssh-keygen -s AUTHORITY -h -n host-1`, a key id in Latin-1, and `-O extension:a@example.com` twice.
    const BY_AUTHORITY: &str = include_str!("../../../../tests/fixtures/ssh/host_certificates.txt");

    #[test]
    fn only_supported_signatures_are_accepted() {
        let mut accepted = Vec::new();
        for line in BY_AUTHORITY.lines() {
            let mut blob = blob_of(line).unwrap();
            match Certificate::parse(&blob).unwrap().check_host("host-1", u64::MAX - 1) {
                Ok(()) => accepted.push(line.rsplit(' ').next().unwrap()),
                Err(reason) => assert!(reason.contains("not supported"), "{reason}"),
            }
            *blob.last_mut().unwrap() ^= 1;
            assert!(Certificate::parse(&blob).unwrap().check_host("host-1", DURING).is_err(), "{line}");
        }
        // The file also has RSA with SHA-1, and RSA with 1024 bits.
        assert_eq!(accepted, ["ed25519", "p256", "p384", "p521", "rsa-sha2-256", "rsa-sha2-512"]);
    }

    #[test]
    fn public_key_lines_may_have_any_whitespace() {
        let line = OF_HOSTS[0].1;
        let spaced = format!("  {}\r\n", line.trim_end().replace(' ', "\t "));
        assert_eq!(blob_of(&spaced).unwrap(), blob_of(line).unwrap());
    }
}
