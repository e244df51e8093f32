//! Reads the parts of a private key file that need no passphrase.
//!
//! Only the header is decoded. `ssh_key::PrivateKey` would reject files that libssh2 or an SSH agent can use: the PEM formats
//! of OpenSSL, and ciphers or key types that `ssh_key` does not know.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ssh_key::encoding::{Decode as _, Decoder};

/// Magic bytes of OpenSSH's own key format (see OpenSSH's PROTOCOL.key).
const MAGIC: &[u8] = b"openssh-key-v1\0";

/// Whether a private key is encrypted; `None` if the text is not a private key.
pub fn is_encrypted(text: &str) -> Option<bool> {
    let (kind, body) = split(text)?;
    match kind {
        Some("OPENSSH") => {
            let bytes = STANDARD.decode(body.concat()).ok()?;
            let mut decoder = Decoder::from_bytes(bytes.strip_prefix(MAGIC)?).ok()?;
            Some(String::decode(&mut decoder).ok()? != "none")
        }
        Some("ENCRYPTED") => Some(true),
        Some(_) => Some(body.iter().any(|line| line.starts_with("Proc-Type:") && line.contains("ENCRYPTED"))),
        None => text.starts_with("-----BEGIN PRIVATE KEY-----").then_some(false),
    }
}

/// Extracts the public key from a private key file. Returns `None` unless the file is in OpenSSH's format,
/// which stores that key unencrypted.
pub fn public_half(text: &str) -> Option<Vec<u8>> {
    let (kind, body) = split(text)?;
    let bytes = STANDARD.decode(body.concat()).ok().filter(|_| kind == Some("OPENSSH"))?;
    let mut decoder = Decoder::from_bytes(bytes.strip_prefix(MAGIC)?).ok()?;
    // Skip the cipher name, KDF name and KDF options.
    for _ in 0..3 {
        decoder.drain_prefixed().ok()?;
    }
    u32::decode(&mut decoder).ok()?; // The number of keys: one.
    Vec::<u8>::decode(&mut decoder).ok()
}

/// Splits a private key file into its PEM type and the lines of its body.
fn split(text: &str) -> Option<(Option<&str>, Vec<&str>)> {
    let mut lines = text.lines().map(str::trim).skip_while(|line| line.is_empty());
    let kind = lines.next()?.strip_prefix("-----BEGIN ")?.strip_suffix(" PRIVATE KEY-----");
    Some((kind, lines.take_while(|line| !line.starts_with("-----")).collect()))
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;

    use super::{MAGIC, STANDARD, is_encrypted, public_half};

    #[test]
    fn encrypted_keys_are_recognised() {
        // openssh-key-v1, cipher `none` and `aes256-ctr`.
        let plain = "-----BEGIN OPENSSH PRIVATE KEY-----\nb3BlbnNzaC1rZXktdjEAAAAABG5vbmU=\n-----END OPENSSH PRIVATE KEY-----\n";
        assert_eq!(is_encrypted(plain), Some(false));
        let locked = "-----BEGIN OPENSSH PRIVATE KEY-----\nb3BlbnNzaC1rZXktdjEAAAAACmFlczI1Ni1jdHI=\n-----END OPENSSH PRIVATE KEY-----\n";
        assert_eq!(is_encrypted(locked), Some(true));
        assert_eq!(
            is_encrypted("-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: x\n"),
            Some(true)
        );
        assert_eq!(is_encrypted("-----BEGIN RSA PRIVATE KEY-----\nMIIE\n"), Some(false));
        assert_eq!(is_encrypted("-----BEGIN ENCRYPTED PRIVATE KEY-----\nMIIE\n"), Some(true));
        assert_eq!(is_encrypted("-----BEGIN PRIVATE KEY-----\nMIIE\n"), Some(false));
        assert_eq!(is_encrypted("ssh-ed25519 AAAA me\n"), None);
        assert_eq!(is_encrypted(""), None);
    }

    #[test]
    fn extracts_public_key_from_encrypted_key() {
        let string =
            |text: &str| [&u32::try_from(text.len()).unwrap().to_be_bytes()[..], text.as_bytes()].concat();
        let header = ["aes256-ctr", "bcrypt", "a salt"].map(string).concat();
        let bytes = [MAGIC, &header, &1_u32.to_be_bytes(), &string("the key"), &string("a secret")].concat();
        let text = |kind: &str| {
            format!("-----BEGIN {kind} PRIVATE KEY-----\n{}\n-----END\n", STANDARD.encode(&bytes))
        };
        assert_eq!(is_encrypted(&text("OPENSSH")), Some(true));
        assert_eq!(public_half(&text("OPENSSH")).as_deref(), Some(&b"the key"[..]));
        assert_eq!(public_half(&text("RSA")), None);
        assert_eq!(public_half("ssh-ed25519 AAAA me\n"), None);
    }
}
