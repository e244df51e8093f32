//! Configuration of the cluster key: `encrypt` and related keys.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::Context as _;
use corediscover_base::cluster_key::{ClusterKey, WrongKey};
use corediscover_base::configuration::item::{Converted, Item};
use corediscover_host::bounded;
use corediscover_host::hint::{WithHint as _, fault};

const ADVICE: &str = "generate a key with `corediscover keygen`";
/// Mode bits that let other users read a file.
const READ_BY_OTHERS: u32 = 0o044;
/// Mode bits that let other users traverse a directory.
const ENTERED_BY_OTHERS: u32 = 0o011;

/// A configured cluster key, valid or not. Invalid input is discarded so that it cannot leak into a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GivenKey {
    key: Result<ClusterKey, WrongKey>,
    /// The file and line that set the key; `None` for a flag.
    place: Option<String>,
}

impl FromStr for GivenKey {
    type Err = !;

    fn from_str(text: &str) -> Result<Self, !> {
        Ok(Self { key: text.trim().parse(), place: None })
    }
}

/// The encryption settings from one configuration source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are the documented configuration keys")]
pub struct EncryptFragment {
    pub encrypt: Option<GivenKey>,
    pub encrypt_file: Option<PathBuf>,
    pub encrypt_verify_incoming: Option<bool>,
    pub encrypt_verify_outgoing: Option<bool>,
    pub disable_keyring_file: Option<bool>,
}

/// The cluster key, and the policy for agents that do not have it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Encrypt {
    /// The configured key, if any. The keyring in the data directory takes precedence.
    pub key: Option<ClusterKey>,
    /// Whether agents without the key are rejected; `None` follows the cluster's setting.
    pub demanded: Option<bool>,
    /// Encrypt gossip and RPC requests even while the cluster is migrating to encryption. Identity queries and
    /// responses to unencrypted requests can be unencrypted until agents without the key are rejected.
    pub never_plain: bool,
    /// Whether the keyring is kept only in memory.
    pub in_memory: bool,
}

impl EncryptFragment {
    /// Reads a supported key; returns `false` if it is not an encryption setting.
    pub(super) fn read(&mut self, name: &str, item: Item<'_>) -> Converted<bool> {
        match name {
            "encrypt" => {
                let text = item.text()?;
                let given = GivenKey { key: text.trim().parse(), place: None };
                self.encrypt = (!text.trim().is_empty()).then_some(given);
            }
            "encrypt_file" => self.encrypt_file = item.given_text()?.map(PathBuf::from),
            "encrypt_verify_incoming" => self.encrypt_verify_incoming = Some(item.boolean()?),
            "encrypt_verify_outgoing" => self.encrypt_verify_outgoing = Some(item.boolean()?),
            "disable_keyring_file" => self.disable_keyring_file = Some(item.boolean()?),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Records the file and line of `encrypt`, for the error that is reported after merging if the key is
    /// invalid.
    pub(super) fn stands_at(&mut self, file: &str, line: usize) {
        if let Some(given) = &mut self.encrypt {
            given.place = Some(format!("{file} line {line}"));
        }
    }

    /// Merges `later` into `self`; values in `later` take precedence.
    #[must_use]
    pub(super) fn merge(self, later: Self) -> Self {
        Self {
            encrypt: later.encrypt.or(self.encrypt),
            encrypt_file: later.encrypt_file.or(self.encrypt_file),
            encrypt_verify_incoming: later.encrypt_verify_incoming.or(self.encrypt_verify_incoming),
            encrypt_verify_outgoing: later.encrypt_verify_outgoing.or(self.encrypt_verify_outgoing),
            disable_keyring_file: later.disable_keyring_file.or(self.disable_keyring_file),
        }
    }

    /// Validates the settings. In development mode the keyring is not written to disk.
    pub(super) fn check(self, dev: bool, warnings: &mut Vec<String>) -> anyhow::Result<Encrypt> {
        let key = match (self.encrypt, self.encrypt_file) {
            (Some(GivenKey { key, place }), _) => {
                let advice = place.map_or_else(|| ADVICE.to_owned(), |place| format!("{place}: {ADVICE}"));
                Some(key.map_err(|wrong| fault(format!("encrypt has invalid key: {wrong}"), advice))?)
            }
            (None, Some(file)) => Some(read_key(&file, warnings)?),
            (None, None) => None,
        };
        Ok(Encrypt {
            key,
            demanded: self.encrypt_verify_incoming,
            never_plain: self.encrypt_verify_outgoing == Some(true),
            in_memory: dev || self.disable_keyring_file.unwrap_or(false),
        })
    }
}

/// Reads a file that contains only a key.
fn read_key(file: &Path, warnings: &mut Vec<String>) -> anyhow::Result<ClusterKey> {
    let advice = if file.is_dir() {
        "Docker creates a directory when a mounted file is missing. On the host, remove it with `rmdir`, copy the \
         cluster's key file there, and create the container again".to_owned()
    } else {
        format!(
            "copy the cluster's key there; `corediscover keyring --print` prints it on a member. Only for the first \
             machine of a new cluster, run `(umask 077; corediscover keygen > {})`",
            file.display()
        )
    };
    let text = bounded::read_to_string(file)
        .with_context(|| format!("cannot read the cluster key in {}", file.display()))
        .hint(&advice)?;
    let has = |path: &Path, bits: u32| {
        std::fs::metadata(path).is_ok_and(|found| found.permissions().mode() & bits != 0)
    };
    let is_open = |dir: &Path| has(dir, ENTERED_BY_OTHERS);
    if has(file, READ_BY_OTHERS) && file.parent().is_none_or(is_open) {
        warnings.push(format!(
            "other users of this machine can read the cluster key; run `chmod 600 {}`",
            file.display()
        ));
    }
    text.trim().parse().map_err(|wrong| {
        fault(format!("{} does not contain a valid cluster key: {wrong}", file.display()), advice)
    })
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt as _;

    use corediscover_host::files::write_atomic;

    use super::Encrypt;
    use crate::{Dialect, Fragment, Settings, parse_file};

    const KEY: &str = "AAECAwQFBgcICQoLDA0ODw==";

    fn settings(text: &str) -> Result<Settings, String> {
        let flags = Fragment { dev: Some(true), ..Fragment::default() };
        let read = || Settings::check(parse_file("a", Dialect::Json, text)?.merge(flags), "m1");
        read().map_err(|error| corediscover_host::hint::answer(&error))
    }

    #[test]
    fn key_is_read_from_encrypt_or_encrypt_file() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
        let (closed, open) = (dir.path().join("closed"), dir.path().join("open"));
        write_atomic(&closed, format!("{KEY}\n").as_bytes(), 0o600).unwrap();
        write_atomic(&open, KEY.as_bytes(), 0o644).unwrap();
        let wanted = Encrypt { key: Some(KEY.parse().unwrap()), in_memory: true, ..Encrypt::default() };
        assert_eq!(settings(&format!(r#"{{"encrypt": "{KEY}"}}"#)).unwrap().encrypt, wanted);
        for (file, warned) in [(&closed, 0), (&open, 1)] {
            let found = settings(&format!(r#"{{"encrypt_file": {file:?}}}"#)).unwrap();
            let warnings = found.warnings.iter().filter(|warning| warning.contains("chmod 600")).count();
            assert_eq!((found.encrypt, warnings), (wanted.clone(), warned));
        }
        let strict = r#"{"encrypt": "", "encrypt_verify_incoming": true, "encrypt_verify_outgoing": true}"#;
        let wanted = Encrypt { demanded: Some(true), never_plain: true, in_memory: true, key: None };
        assert_eq!(settings(strict).unwrap().encrypt, wanted);
    }

    #[test]
    fn invalid_key_gives_consuls_error_without_revealing_the_key() {
        for (text, words) in [
            (r#"{"encrypt": "se!ret"}"#, "encrypt has invalid key: illegal base64 data at input byte 2"),
            (r#"{"encrypt": "c2VjcmV0"}"#, "encrypt has invalid key: key size must be 16, 24 or 32 bytes"),
            (r#"{"encrypt_file": "/none/key"}"#, "cannot read the cluster key in /none/key"),
        ] {
            let message = settings(text).unwrap_err();
            assert!(message.contains(words) && message.contains("corediscover keygen"), "{message}");
            assert!(text.contains("encrypt_file") || message.contains("a line 1: "), "{message}");
            assert!(!message.contains("c2Vj") && !message.contains("se!"), "{message}");
        }
    }
}
