//! Encrypts and decrypts snapshots in the age format, so that the program `age` can read them too.

use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};

use age::{DecryptError, Decryptor, Encryptor, Identity, IdentityFile, Recipient, ssh};
use anyhow::{Context as _, anyhow, bail, ensure};
use corediscover_host::files::read_text;
use corediscover_host::hint::{causes, fault};

use crate::model::key_line::KeyLine;

const MAGIC: &[u8] = b"age-encryption.org/";
const RECIPIENTS_MAX: usize = 20;
pub const KEY_TYPES: &str =
    "use a public key of the type ssh-ed25519 or ssh-rsa (2048 to 4096 bits), or one from age-keygen";

/// Asks for the passphrase of the key file with this name.
pub type Prompt = fn(&str) -> anyhow::Result<String>;

#[allow(deprecated, reason = "the library prefers post-quantum keys, but operators have SSH and X25519 keys")]
fn recipient(key: &str) -> anyhow::Result<Box<dyn Recipient>> {
    fn parse<R: Recipient + std::str::FromStr + 'static>(key: &str) -> Option<Box<dyn Recipient>> {
        Some(Box::new(key.parse::<R>().ok()?))
    }
    parse::<ssh::Recipient>(key)
        .or_else(|| parse::<age::x25519::Recipient>(key))
        .or_else(|| parse::<age::pq::Recipient>(key))
        .with_context(|| format!("the key is damaged or cannot encrypt: {KEY_TYPES}"))
}

/// The content of a recipients file.
#[derive(Debug, Default)]
pub struct Recipients {
    pub keys: Vec<String>,
    /// One message for each key that was skipped, with its line and the reason.
    pub skipped: Vec<String>,
}

/// Returns the reason why an SSH key is not a recipient, if there is one.
#[allow(deprecated, reason = "the library prefers post-quantum keys, but operators have SSH keys")]
fn reason_to_skip(line: &KeyLine<'_>) -> Option<String> {
    use ssh::ParseRecipientKeyError::{RsaModulusTooLarge, RsaModulusTooSmall};
    let KeyLine { kind, blob, restriction } = line;
    // A key that may run only one command must not get all of the cluster's secrets.
    if let Some(option) = restriction {
        return Some(format!("the option `{option}` restricts the key"));
    }
    if !["ssh-ed25519", "ssh-rsa"].contains(kind) {
        return Some(format!("age cannot encrypt to a key of the type {kind}"));
    }
    matches!(format!("{kind} {blob}").parse::<ssh::Recipient>(), Err(RsaModulusTooSmall | RsaModulusTooLarge))
        .then(|| "the RSA key does not have 2048 to 4096 bits".to_owned())
}

/// Extracts the keys from a `.pub` file, `authorized_keys`, `allowed_signers`, or a list of age recipients.
pub fn parse_recipients(text: &str) -> anyhow::Result<Recipients> {
    ensure!(
        !text.contains("PRIVATE KEY") && !text.contains("AGE-SECRET-KEY"),
        "this is a private key: {KEY_TYPES}"
    );
    let text = text.replace("\r\n", "\n");
    let lines = (1..).zip(text.split(['\n', '\r']).map(str::trim));
    let mut found = Recipients::default();
    for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        let ssh = KeyLine::parse(line);
        if let Some(reason) = ssh.as_ref().and_then(reason_to_skip) {
            found.skipped.push(format!("line {number} is skipped, because {reason}"));
            continue;
        }
        let first_word = || line.split_whitespace().next().unwrap_or_default().to_owned();
        let key = ssh.map_or_else(first_word, |ssh| format!("{} {}", ssh.kind, ssh.blob));
        recipient(&key).with_context(|| format!("line {number}"))?;
        found.keys.push(key);
    }
    ensure!(!found.keys.is_empty() || !found.skipped.is_empty(), "the file contains no key: {KEY_TYPES}");
    Ok(found)
}

pub fn encrypt(keys: &[String], plain: &[u8]) -> anyhow::Result<Vec<u8>> {
    ensure!((1..=RECIPIENTS_MAX).contains(&keys.len()), "an upload needs 1 to {RECIPIENTS_MAX} recipients");
    let recipients = keys.iter().map(|key| recipient(key)).collect::<anyhow::Result<Vec<_>>>()?;
    let mut writer =
        Encryptor::with_recipients(recipients.iter().map(Box::as_ref))?.wrap_output(Vec::new())?;
    writer.write_all(plain)?;
    Ok(writer.finish()?)
}

pub fn is_encrypted(bytes: &[u8]) -> bool {
    bytes.starts_with(MAGIC)
}

/// Decrypts a snapshot with the first key that fits. A snapshot that is not encrypted is returned unchanged.
pub fn decrypt(bytes: Vec<u8>, key_files: &[PathBuf], prompt: Prompt) -> anyhow::Result<Vec<u8>> {
    const DAMAGED: &str = "the encrypted file is truncated or damaged";
    if !is_encrypted(&bytes) {
        return Ok(bytes);
    }
    let mut reasons = Vec::new();
    for path in key_files {
        let decryptor = Decryptor::new_buffered(&bytes[..]).context(DAMAGED)?;
        let opened = identities(path, prompt)
            .map(|keys| decryptor.decrypt(keys.iter().map(|key| &**key as &dyn Identity)));
        match opened {
            Ok(Ok(mut reader)) => {
                let mut plain = Vec::new();
                reader.read_to_end(&mut plain).context(DAMAGED)?;
                return Ok(plain);
            }
            Ok(Err(DecryptError::NoMatchingKeys)) => {
                reasons.push(format!("; {} is not a recipient", path.display()));
            }
            Ok(Err(error)) => return Err(error).context(DAMAGED),
            Err(error) => reasons.push(format!("; {}: {}", path.display(), causes(&error))),
        }
    }
    Err(fault(
        format!("the snapshot is encrypted, and no key decrypts it{}", reasons.concat()),
        "pass the private key of a recipient with --decrypt-with FILE. An SSH agent cannot decrypt",
    ))
}

fn identities(path: &Path, prompt: Prompt) -> anyhow::Result<Vec<Box<dyn Identity + Send + Sync>>> {
    let text = format!("{}\n", read_text(path)?.trim());
    if text.contains("AGE-SECRET-KEY") {
        return Ok(IdentityFile::from_buffer(text.as_bytes())?.into_identities()?);
    }
    let key = ssh::Identity::from_buffer(text.as_bytes(), None)
        .map_err(|_| anyhow!("it is not a private SSH or age key"))?;
    Ok(vec![Box::new(match key {
        ssh::Identity::Unencrypted(_) => key,
        ssh::Identity::Encrypted(key) => key
            .decrypt(prompt(&path.display().to_string())?.into())
            .context("the passphrase is wrong")?
            .into(),
        ssh::Identity::Unsupported(_) => bail!("age does not support this type of key"),
    })])
}
