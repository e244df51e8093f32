//! Reads `known_hosts`, which has the expected keys of SSH hosts (sshd(8)).
//!
//! `ssh_key::KnownHosts` is not used: it neither matches host patterns nor reports line numbers, and it
//! rejects a line whose key it cannot decode. Without that line, a host with a changed key would look new,
//! and `--accept-new` would trust it. This module therefore compares keys as bytes.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use ring::{digest, hmac};
use ssh_key::encoding::Decoder;

use super::certificate::{Certificate, SUFFIX};
use super::machines::SSH_PORT;
use super::patterns::is_listed;
use super::wire;

/// Start of a hashed host name: HMAC-SHA1 with a salt.
const HASHED: &str = "|1|";

/// Marks the key of an authority, whose certificates for these hosts are accepted.
const AUTHORITY: &str = "@cert-authority";
/// Marks a key that must not be accepted.
const REVOKED: &str = "@revoked";

/// The location of a line in the `known_hosts` files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// The zero-based index of the file.
    pub file: usize,
    /// The one-based line number.
    pub line: usize,
}

/// Result of looking up a host's key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The key is known for this host.
    Known,
    /// The host is not in the files.
    Unknown,
    /// The files list a different key for this host.
    Changed(Place),
    /// The key is revoked.
    Revoked(Place),
}

struct Entry<'a> {
    place: Place,
    marker: Option<&'a str>,
    hosts: &'a str,
    kind: &'a str,
    key: Vec<u8>,
}

/// The parsed entries of all `known_hosts` files.
pub struct KnownHosts<'a> {
    entries: Vec<Entry<'a>>,
}

impl<'a> KnownHosts<'a> {
    /// Parses the files. As in OpenSSH, invalid lines are skipped.
    pub fn parse(texts: &[&'a str]) -> Self {
        let entry = |place, text: &'a str| {
            let mut words = text.split_whitespace();
            let first = words.next().filter(|word| !word.starts_with('#'))?;
            let (marker, hosts) =
                if first.starts_with('@') { (Some(first), words.next()?) } else { (None, first) };
            let kind = words.next()?;
            Some(Entry { place, marker, hosts, kind, key: STANDARD.decode(words.next()?).ok()? })
        };
        let lines = texts.iter().enumerate().flat_map(|(file, text)| {
            (1..).zip(text.lines()).filter_map(move |(line, text)| entry(Place { file, line }, text))
        });
        Self { entries: lines.collect() }
    }

    /// Looks up the key that a host has sent.
    pub fn look(&self, host: &str, port: u16, key: &[u8]) -> Verdict {
        if let Some(entry) = self.marked(host, port, REVOKED).find(|entry| entry.key == key) {
            return Verdict::Revoked(entry.place);
        }
        let plain = |port| self.of(entry_name(host, port)).filter(|entry| entry.marker.is_none());
        if plain(port).any(|entry| entry.key == key) {
            return Verdict::Known;
        }
        // A key of a different type also counts as changed: the known type was requested first, so the host
        // no longer has the known key.
        if let Some(entry) = plain(port).next() {
            return Verdict::Changed(entry.place);
        }
        // As in OpenSSH, a key known for port 22 is also accepted on other ports. A different key does not
        // count as changed, because two machines may share an address.
        if plain(SSH_PORT).any(|entry| entry.key == key) { Verdict::Known } else { Verdict::Unknown }
    }

    /// Checks that a trusted authority signed the certificate, and that it is valid for this host at Unix
    /// time `now`.
    ///
    /// # Errors
    /// Returns the reason why the certificate is not accepted.
    pub fn certify(
        &self,
        host: &str,
        port: u16,
        certificate: &Certificate<'_>,
        now: u64,
    ) -> Result<(), String> {
        let is_authority = |entry: &Entry<'_>| entry.key == certificate.authority;
        if !self.marked(host, port, AUTHORITY).any(is_authority) {
            return Err("its authority is not known".to_owned());
        }
        let is_revoked = |entry: &Entry<'_>| is_authority(entry) || entry.key == certificate.key;
        if self.marked(host, port, REVOKED).any(is_revoked) {
            return Err("its key or its authority is revoked".to_owned());
        }
        certificate.check_host(host, now)
    }

    /// Whether an authority is known for a host.
    pub fn has_authority(&self, host: &str, port: u16) -> bool {
        self.marked(host, port, AUTHORITY).next().is_some()
    }

    /// The types of the keys that are known for a host.
    pub fn kinds(&self, host: &str, port: u16) -> Vec<&'a str> {
        let kinds = |port| {
            let plain = self.of(entry_name(host, port)).filter(|entry| entry.marker.is_none());
            plain.map(|entry| entry.kind).collect::<Vec<_>>()
        };
        let known = kinds(port);
        if known.is_empty() { kinds(SSH_PORT) } else { known }
    }

    /// The entries with this marker, for the port or for port 22.
    fn marked(&self, host: &str, port: u16, marker: &str) -> impl Iterator<Item = &Entry<'a>> {
        let both = self.of(entry_name(host, port)).chain(self.of(entry_name(host, SSH_PORT)));
        both.filter(move |entry| entry.marker == Some(marker))
    }

    fn of(&self, name: String) -> impl Iterator<Item = &Entry<'a>> {
        self.entries.iter().filter(move |entry| matches_host(entry.hosts, &name))
    }
}

/// The name of a host in the file, with its port unless that is 22.
pub fn entry_name(host: &str, port: u16) -> String {
    let host = host.to_ascii_lowercase();
    if port == SSH_PORT { host } else { format!("[{host}]:{port}") }
}

/// Returns the `known_hosts` line for a new host, or `None` if `key` is invalid.
pub fn new_line(host: &str, port: u16, key: &[u8]) -> Option<String> {
    Some(format!("{} {} {}", entry_name(host, port), kind_of(key)?, STANDARD.encode(key)))
}

/// The type of a key, which is its first string (RFC 4253 section 6.6).
pub fn kind_of(key: &[u8]) -> Option<&str> {
    let kind = wire::text(&mut Decoder::from_bytes(key).ok()?, key)?;
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-@.".contains(&byte);
    (!kind.is_empty() && kind.bytes().all(plain)).then_some(kind)
}

/// The fingerprint of a key, as `ssh-keygen -l` prints it.
pub fn fingerprint(key: &[u8]) -> String {
    format!("SHA256:{}", STANDARD_NO_PAD.encode(digest::digest(&digest::SHA256, key)))
}

/// Returns the host key algorithms to request, those of known keys first. `all` has the SSH library's
/// algorithms in its order of preference. Certificates are requested only if an authority is known for the
/// host; a host with a certificate also has a plain key.
pub fn preferred_algorithms(known: &[&str], has_authority: bool, all: &[&str]) -> String {
    let rank = |algorithm: &&str| {
        let kind = algorithm.strip_suffix(SUFFIX).unwrap_or(algorithm);
        // An RSA key can be used with three signature algorithms.
        let kind = if kind.starts_with("rsa-sha2-") { "ssh-rsa" } else { kind };
        (!algorithm.ends_with(SUFFIX), !known.contains(&kind))
    };
    let is_wanted = |algorithm: &&str| has_authority || !algorithm.ends_with(SUFFIX);
    let mut wanted: Vec<&str> = all.iter().copied().filter(is_wanted).collect();
    wanted.sort_by_key(rank);
    wanted.join(",")
}

fn matches_host(hosts: &str, name: &str) -> bool {
    if hosts.starts_with(HASHED) {
        return is_hash_of(hosts, name).unwrap_or(false);
    }
    is_listed(hosts.split(','), name)
}

fn is_hash_of(hosts: &str, name: &str) -> Option<bool> {
    let (salt, hash) = hosts.strip_prefix(HASHED)?.split_once('|')?;
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &STANDARD.decode(salt).ok()?);
    Some(hmac::verify(&key, name.as_bytes(), &STANDARD.decode(hash).ok()?).is_ok())
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::{KnownHosts, Place, Verdict, fingerprint, new_line, preferred_algorithms};
    use crate::model::certificate::{Certificate, blob_of};

    fn key(kind: &str, number: u8) -> Vec<u8> {
        let length = u32::try_from(kind.len()).unwrap().to_be_bytes();
        [&length[..], kind.as_bytes(), &[0, 0, 0, 1, number]].concat()
    }

    fn changed(line: usize) -> Verdict {
        Verdict::Changed(Place { file: 0, line })
    }

    #[track_caller]
    fn check(text: &str, host: &str, port: u16, key: &[u8], want: Verdict) {
        assert_eq!(KnownHosts::parse(&[text]).look(host, port, key), want, "{text}");
    }

    #[test]
    fn a_key_is_known_unknown_or_changed() {
        let (ours, theirs) = (key("ssh-ed25519", 1), key("ssh-ed25519", 2));
        let line = |host: &str| format!("{host} ssh-ed25519 {} a comment\n", STANDARD.encode(&ours));
        check(&line("host-1"), "HOST-1", 22, &ours, Verdict::Known);
        check(&line("host-1,10.0.0.1"), "10.0.0.1", 22, &ours, Verdict::Known);
        // A key known for port 22 is also accepted on other ports, where a different key is unknown rather
        // than changed.
        check(&line("host-1"), "host-1", 2222, &ours, Verdict::Known);
        check(&line("host-1"), "host-1", 2222, &theirs, Verdict::Unknown);
        check(&line("[host-1]:2222"), "host-1", 22, &ours, Verdict::Unknown);
        check(&line("[host-1]:2222"), "host-1", 2222, &ours, Verdict::Known);
        check(&line("# x\nhost-1"), "host-1", 22, &theirs, changed(2));
        check(&line("host-*,!host-2"), "host-1", 22, &ours, Verdict::Known);
        check(&line("host-*,!host-2"), "host-2", 22, &ours, Verdict::Unknown);
        check(&line("h?st-1"), "host-1", 22, &ours, Verdict::Known);
        check("", "host-1", 22, &ours, Verdict::Unknown);
    }

    #[test]
    fn a_known_host_with_a_key_of_another_type_has_changed() {
        let text = format!("host-1 ssh-ed25519 {}\n", STANDARD.encode(key("ssh-ed25519", 1)));
        check(&text, "host-1", 22, &key("ssh-rsa", 1), changed(1));
    }

    #[test]
    fn hashed_names_are_found() {
        // From `ssh-keygen -H` for the name `host.example`.
        let key = key("ssh-ed25519", 1);
        let salt = [7_u8; 20];
        let mac = ring::hmac::sign(
            &ring::hmac::Key::new(ring::hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &salt),
            b"[host.example]:2222",
        );
        let text = format!(
            "|1|{}|{} ssh-ed25519 {}\n",
            STANDARD.encode(salt),
            STANDARD.encode(mac.as_ref()),
            STANDARD.encode(&key)
        );
        check(&text, "host.example", 2222, &key, Verdict::Known);
        check(&text, "host.example", 22, &key, Verdict::Unknown);
    }

    #[test]
    fn rejects_revoked_key_even_if_it_is_known() {
        let key = key("ssh-ed25519", 1);
        let text = format!(
            "host-1 ssh-ed25519 {0}\n@revoked * ssh-ed25519 {0}\n@cert-authority * ssh-ed25519 {0}\n",
            STANDARD.encode(&key)
        );
        check(&text, "host-1", 22, &key, Verdict::Revoked(Place { file: 0, line: 2 }));
    }

    #[test]
    fn added_line_makes_the_host_known() {
        let key = key("ssh-ed25519", 1);
        let line = new_line("Host-1", 2222, &key).unwrap();
        assert!(line.starts_with("[host-1]:2222 ssh-ed25519 AAAA"), "{line}");
        check(&line, "host-1", 2222, &key, Verdict::Known);
        assert_eq!(new_line("a", 22, b"\0\0\0\xffx"), None);
        assert!(fingerprint(&key).starts_with("SHA256:") && !fingerprint(&key).ends_with('='));
    }

    #[test]
    fn algorithms_for_known_keys_are_requested_first() {
        let all = [
            "ssh-ed25519-cert-v01@openssh.com",
            "ssh-ed25519",
            "ecdsa-sha2-nistp256",
            "rsa-sha2-512",
            "ssh-rsa",
        ];
        for (known, has_authority, want) in [
            (&["ssh-rsa"][..], false, "rsa-sha2-512,ssh-rsa,ssh-ed25519,ecdsa-sha2-nistp256"),
            (&[], false, "ssh-ed25519,ecdsa-sha2-nistp256,rsa-sha2-512,ssh-rsa"),
            (
                &["ssh-rsa"],
                true,
                "ssh-ed25519-cert-v01@openssh.com,rsa-sha2-512,ssh-rsa,ssh-ed25519,ecdsa-sha2-nistp256",
            ),
        ] {
            assert_eq!(preferred_algorithms(known, has_authority, &all), want);
        }
    }

    #[test]
    fn a_certificate_needs_an_authority_that_is_known_for_the_host() {
        let blob = blob_of(include_str!("../../../../tests/fixtures/ssh/host_ed25519-cert.pub")).unwrap();
        let certificate = Certificate::parse(&blob).unwrap();
        let authority = STANDARD.encode(certificate.authority);
        let line = |marker: &str, hosts: &str| format!("{marker} {hosts} ssh-ed25519 {authority}\n");
        let revoked = line("@cert-authority", "*") + &line("@revoked", "*");
        for (text, want) in [
            (line("@cert-authority", "host-*"), Ok(())),
            (line("@cert-authority", "*,!host-1"), Err("its authority is not known")),
            (line("", "host-1"), Err("its authority is not known")),
            (revoked, Err("its key or its authority is revoked")),
        ] {
            let known = KnownHosts::parse(&["", &text]);
            // 2026-06-01.
            let found = known.certify("host-1", 22, &certificate, 1_780_272_000);
            assert_eq!(found, want.map_err(str::to_owned), "{text}");
        }
    }
}
