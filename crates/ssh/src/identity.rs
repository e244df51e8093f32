//! Loads the user's SSH key files, with their public keys and certificates.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use corediscover_host::bounded;
use parking_lot::Mutex;

use super::passphrase;
use crate::model::certificate::{Certificate, blob_of};
use crate::model::key_file::public_half;
use crate::model::route::Route;

/// The user's keys, shared by all machines.
pub struct Keys {
    /// Key files that the user specified. If there are any, no other keys are tried.
    named: Vec<PathBuf>,
    /// The files to try if neither the user nor the SSH configuration names any.
    usual: Vec<PathBuf>,
    /// Whether the environment names an SSH agent.
    pub(super) has_agent: bool,
    /// Passphrases entered so far, so that the user is prompted only once for each.
    passphrases: Mutex<BTreeMap<PathBuf, String>>,
}

/// The keys to try on a machine.
pub(super) struct KeySelection {
    /// The keys in files, in the order in which to try them.
    pub(super) identities: Vec<Identity>,
    /// Whether the SSH agent is restricted to these keys.
    pub(super) only: bool,
    /// Whether the user specified these files, in which case each must be usable.
    pub(super) named: bool,
}

/// A key in a file.
pub(super) struct Identity {
    pub(super) path: PathBuf,
    /// The content of the private key file.
    pub(super) private: std::io::Result<String>,
    /// The public key, if it can be read without a passphrase.
    pub(super) public: Option<Vec<u8>>,
    /// The certificates for this key.
    pub(super) certificates: Vec<CertificateFile>,
}

/// A user's certificate in a file.
pub(super) struct CertificateFile {
    pub(super) path: PathBuf,
    /// The content of the file.
    pub(super) text: String,
    /// The decoded certificate.
    pub(super) blob: Vec<u8>,
}

impl Keys {
    /// Creates the key set. `named` are the key files that the user specified, and `usual` are the default
    /// files to try otherwise.
    pub fn new(named: Vec<PathBuf>, usual: Vec<PathBuf>, has_agent: bool) -> Self {
        Self { named, usual, has_agent, passphrases: Mutex::default() }
    }

    /// Selects the keys for a machine: those that the user specified, else those in the SSH configuration,
    /// else the defaults. A jump host may need keys other than the specified ones.
    pub(super) fn choose(&self, route: &Route, is_jump: bool) -> KeySelection {
        let configured = route.identities.iter().map(PathBuf::from);
        let named = !is_jump && !self.named.is_empty();
        let files: Vec<PathBuf> = match (named, route.identities.is_empty()) {
            (true, _) => self.named.clone(),
            (false, false) => configured.collect(),
            (false, true) => self.named.iter().chain(&self.usual).cloned().collect(),
        };
        let identities = files.iter().map(|path| Identity::read(path, &route.certificates)).collect();
        KeySelection { identities, only: named || route.only_identities, named }
    }

    /// Returns the passphrase of a key file. The first thread that needs it prompts the user while the others
    /// wait.
    pub(super) fn passphrase_of(&self, file: &Path) -> anyhow::Result<String> {
        let mut known = self.passphrases.lock();
        if let Some(passphrase) = known.get(file) {
            return Ok(passphrase.clone());
        }
        let passphrase = passphrase::prompt(&file.display().to_string())?;
        known.insert(file.to_owned(), passphrase.clone());
        Ok(passphrase)
    }
}

impl Identity {
    /// Reads a key file and the `.pub` and `-cert.pub` files next to it. `certificates` are additional
    /// certificate files, which may belong to any key.
    fn read(path: &Path, certificates: &[String]) -> Self {
        let private = bounded::read_to_string(path);
        let beside = |end: &str| {
            let mut name = path.as_os_str().to_owned();
            name.push(end);
            PathBuf::from(name)
        };
        let text = private.as_deref().unwrap_or_default();
        // The file itself may be the public key of a private key that only the SSH agent has.
        let public = public_half(text)
            .or_else(|| blob_of(text))
            .or_else(|| blob_of(&bounded::read_to_string(beside(".pub")).ok()?));
        let files = certificates.iter().map(PathBuf::from).chain([beside("-cert.pub")]);
        let certificate = |path: PathBuf| {
            let text = bounded::read_to_string(&path).ok()?;
            let blob = blob_of(&text)?;
            let is_ours = public.as_ref().is_none_or(|public| {
                Certificate::parse(&blob).is_some_and(|certificate| certificate.key == *public)
            });
            is_ours.then_some(CertificateFile { path, text, blob })
        };
        let certificates = files.filter_map(certificate).collect();
        Self { path: path.to_owned(), private, public, certificates }
    }

    /// Whether `blob` is this key or a certificate for it.
    pub(super) fn has(&self, blob: &[u8]) -> bool {
        let certified = Certificate::parse(blob).map(|certificate| certificate.key);
        let key = certified.as_deref().unwrap_or(blob);
        self.public.as_deref() == Some(key) || self.certificates.iter().any(|file| file.blob == blob)
    }
}

/// The current Unix time.
pub(super) fn seconds_since_1970() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}
