//! Public SSH keys that may sign units, and the `allowed_signers` file that lists them.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use corediscover_base::unit_file::lines;
use ring::digest::{SHA256, digest};

/// The namespace of `ssh-keygen -Y sign`, which keeps signatures for other purposes from being valid here.
pub const NAMESPACE: &str = "corediscover-unit";
pub const SIGNERS_MAX: usize = 100;
/// The supported key types, each with the number of fields in its encoding.
const TYPES: [(&str, usize); 7] = [
    ("ssh-ed25519", 2),
    ("ssh-rsa", 3),
    ("ecdsa-sha2-nistp256", 3),
    ("ecdsa-sha2-nistp384", 3),
    ("ecdsa-sha2-nistp521", 3),
    ("sk-ssh-ed25519@openssh.com", 3),
    ("sk-ecdsa-sha2-nistp256@openssh.com", 4),
];
/// The length of the modulus of an RSA key with 2,048 to 8,192 bits, including its sign byte.
const RSA_BYTES: std::ops::RangeInclusive<usize> = 257..=1025;
const NAME_LENGTH_MAX: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signer {
    kind: &'static str,
    key: Vec<u8>,
    /// The key's comment, reduced to characters that need no quoting in units, YAML or `allowed_signers`.
    name: String,
}

/// The messages never quote the input, which may be a private key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SignerError {
    #[error("this is a private key: use the public key, whose file name ends in .pub")]
    Private,
    #[error(
        "expected a public Ed25519, ECDSA or RSA key such as `ssh-ed25519 AAAA…`; certificates and options are not supported"
    )]
    Unsupported,
    #[error("the key is damaged or incomplete: copy the whole line of its .pub file")]
    Damaged,
    #[error("an RSA key must have 2048 to 8192 bits")]
    RsaSize,
    #[error("there are several lines: give each key separately")]
    Several,
}

impl FromStr for Signer {
    type Err = SignerError;

    /// Parses the content of a `.pub` file.
    fn from_str(text: &str) -> Result<Self, SignerError> {
        if text.contains("PRIVATE KEY") {
            return Err(SignerError::Private);
        }
        let mut words = text.split_whitespace();
        let first = words.next();
        let (kind, count) =
            TYPES.into_iter().find(|(kind, _)| first == Some(kind)).ok_or(SignerError::Unsupported)?;
        let key = words.next().and_then(|word| STANDARD.decode(word).ok()).ok_or(SignerError::Damaged)?;
        let fields = fields(&key).filter(|fields| fields.len() == count && fields[0] == kind.as_bytes());
        let fields = fields.ok_or(SignerError::Damaged)?;
        if kind == "ssh-rsa" && !RSA_BYTES.contains(&fields[2].len()) {
            return Err(SignerError::RsaSize);
        }
        if text.trim().contains(['\n', '\r']) {
            return Err(SignerError::Several);
        }
        Ok(Self { kind, key, name: plain_name(&words.collect::<Vec<_>>().join("_")) })
    }
}

/// Splits a key into its length-prefixed fields (RFC 4251, section 5).
fn fields(mut rest: &[u8]) -> Option<Vec<&[u8]>> {
    let mut fields = Vec::new();
    while !rest.is_empty() {
        let (length, after) = rest.split_first_chunk()?;
        let (field, after) = after.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
        fields.push(field);
        rest = after;
    }
    Some(fields)
}

fn plain_name(text: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() || "@.+-".contains(c) { c } else { '_' };
    if text.is_empty() {
        "operator".to_owned()
    } else {
        text.chars().take(NAME_LENGTH_MAX).map(plain).collect()
    }
}

impl fmt::Display for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.kind, STANDARD.encode(&self.key), self.name)
    }
}

impl Signer {
    /// The key in SSH's wire format.
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn fingerprint(&self) -> String {
        fingerprint(&self.key)
    }

    /// The key's line in an `allowed_signers` file.
    pub fn line(&self) -> String {
        format!("{} {} {}\n", self.name, self.kind, STANDARD.encode(&self.key))
    }

    /// Parses a line of an `allowed_signers` file, or of a `.pub` file that was appended to one.
    pub fn from_line(line: &str) -> Result<Self, SignerError> {
        match (line.parse(), line.trim().split_once(char::is_whitespace)) {
            (Err(SignerError::Unsupported), Some((name, key))) if is_principal(name) => {
                Ok(Self { name: plain_name(name), ..key.parse()? })
            }
            (parsed, _) => parsed,
        }
    }
}

/// Whether the first word of a line is neither a comment nor an option, which would restrict the key.
fn is_principal(word: &str) -> bool {
    !word.starts_with('#') && !word.contains('=') && word != "cert-authority"
}

/// A key's fingerprint, as `ssh-keygen -l` prints it.
pub fn fingerprint(key: &[u8]) -> String {
    format!("SHA256:{}", STANDARD_NO_PAD.encode(digest(&SHA256, key)))
}

/// Parses an `allowed_signers` file.
///
/// # Errors
/// Names the first invalid line.
pub fn parse_file(text: &str) -> Result<Vec<Signer>, String> {
    let entries =
        (1..).zip(lines(text).map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let parse = |(number, line): (usize, &str)| {
        Signer::from_line(line).map_err(|error| format!("line {number}: {error}"))
    };
    let signers: Vec<Signer> = entries.take(SIGNERS_MAX + 1).map(parse).collect::<Result<_, _>>()?;
    if signers.len() > SIGNERS_MAX {
        return Err(format!("the file is limited to {SIGNERS_MAX} keys"));
    }
    Ok(signers)
}
