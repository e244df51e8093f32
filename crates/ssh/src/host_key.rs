//! Checks a machine's host key against the `known_hosts` files, as OpenSSH does.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_base::shell::quote;
use corediscover_host::bounded;
use corediscover_host::files::{MODE_PRIVATE, create_private_folder, read_if_there};
use corediscover_host::hint::{WithHint as _, fault};
use parking_lot::Mutex;
use ssh2::{MethodType, Session};

use super::Settings;
use super::config::SYSTEM_DIRECTORY;
use super::identity::seconds_since_1970;
use crate::model::certificate::{Certificate, SUFFIX, blob_of};
use crate::model::known_hosts::{
    KnownHosts, Verdict, entry_name, fingerprint, kind_of, new_line, preferred_algorithms,
};
use crate::model::route::{HostKeys, Route};

/// Serialises appends to `known_hosts`, because machines are checked concurrently.
static ADDING: Mutex<()> = Mutex::new(());
/// Magic bytes of OpenSSH's binary key revocation list (KRL).
const BINARY_LIST: &[u8] = b"SSHKRL\n";

/// The error for a host that is in no `known_hosts` file. A caller that can verify the key may add it.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct UnknownHostKey {
    message: String,
    pub key: Vec<u8>,
    /// The port of sshd.
    pub port: u16,
    known_as: (String, u16),
    added_to: Option<PathBuf>,
}

impl UnknownHostKey {
    /// Adds the key to the user's first file.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn accept(&self) -> anyhow::Result<()> {
        KnownFiles::add_to(self.added_to.as_deref(), &self.known_as, &self.key)
    }
}

/// The `known_hosts` files that apply to a machine, with their content as of connection time.
pub(super) struct KnownFiles<'a> {
    /// The user's files, then the system's.
    files: Vec<(PathBuf, String)>,
    /// The file that new hosts are added to; `None` if their keys are not saved.
    added_to: Option<PathBuf>,
    name: &'a str,
    route: &'a Route,
    accepts_new: bool,
}

impl<'a> KnownFiles<'a> {
    /// Reads the files. A missing file counts as empty.
    pub(super) fn read(name: &'a str, route: &'a Route, settings: &Settings) -> anyhow::Result<Self> {
        let usual = |dir: &Path, name: &str| vec![dir.join(name), dir.join(format!("{name}2"))];
        let paths = |listed: &Option<Vec<String>>| {
            listed.as_ref().map(|paths| paths.iter().map(PathBuf::from).collect())
        };
        let own: Vec<PathBuf> =
            match (&settings.known_hosts, paths(&route.known_hosts), settings.config.dir()) {
                (Some(file), _, _) => vec![file.clone()],
                (None, Some(files), _) => files,
                (None, None, Some(dir)) => usual(&dir, "known_hosts"),
                (None, None, None) => {
                    return Err(fault(
                        "HOME is not set, so there is no ~/.ssh/known_hosts",
                        "specify the file with --known-hosts",
                    ));
                }
            };
        let system = paths(&route.system_known_hosts)
            .unwrap_or_else(|| usual(Path::new(SYSTEM_DIRECTORY), "ssh_known_hosts"));
        let added_to = own.first().filter(|path| *path != Path::new("/dev/null")).cloned();
        let mut files = Vec::new();
        for path in own {
            let bytes = read_if_there(&path).hint("choose another file with --known-hosts")?;
            files.push((path, String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()));
        }
        // Like `ssh`, skip system files that this user cannot read.
        let readable = |path: PathBuf| bounded::read_bulk(&path).ok().map(|bytes| (path, bytes));
        let system = system.into_iter().filter_map(readable);
        files.extend(system.map(|(path, bytes)| (path, String::from_utf8_lossy(&bytes).into_owned())));
        let accepts_new = settings.accept_new || route.host_keys == HostKeys::AcceptNew;
        Ok(Self { files, added_to, name, route, accepts_new })
    }

    fn known(&self) -> KnownHosts<'_> {
        let texts: Vec<&str> = self.files.iter().map(|(_, text)| text.as_str()).collect();
        KnownHosts::parse(&texts)
    }

    /// Prefers the key type that `known_hosts` has for this host. A host has keys of several types, and any
    /// other type would appear unknown.
    pub(super) fn prefer_known_kind(&self, session: &Session) -> anyhow::Result<()> {
        let (host, port) = &self.route.known_as;
        let known = self.known();
        let all =
            session.supported_algs(MethodType::HostKey).context("the SSH library lists no host key types")?;
        let wanted = preferred_algorithms(&known.kinds(host, *port), known.has_authority(host, *port), &all);
        session
            .method_pref(MethodType::HostKey, &wanted)
            .context("the SSH library does not accept the preferred host key types")
    }

    /// Rejects a host whose key does not match `known_hosts`.
    pub(super) fn check(&self, session: &Session) -> anyhow::Result<()> {
        let sent = session.host_key().map(|(key, _)| key.to_vec()).context("the machine has no host key")?;
        let (host, port) = &self.route.known_as;
        let known = self.known();
        // If the certificate is invalid, the key inside it is checked as a plain host key.
        let (key, invalid) = match Certificate::parse(&sent) {
            // Reject it, because the key inside cannot be checked against the revoked keys.
            None if kind_of(&sent).is_some_and(|kind| kind.ends_with(SUFFIX)) => {
                return Err(fault(
                    format!("the host certificate of {} is malformed", self.name),
                    "sign the host key again, or remove `HostCertificate` from the machine's /etc/ssh/sshd_config",
                ));
            }
            None => (sent.clone(), String::new()),
            Some(certificate) => match known.certify(host, *port, &certificate, seconds_since_1970()) {
                Ok(()) => return self.check_revoked(&certificate.key),
                Err(reason) => {
                    let invalid = format!("; its certificate is not accepted: {reason}");
                    (certificate.key, invalid)
                }
            },
        };
        self.check_revoked(&key)?;
        let kind = kind_of(&key).context("cannot read the machine's host key")?;
        let (name, print) = (self.name, fingerprint(&key));
        let file = |number: usize| self.files[number].0.display().to_string();
        match known.look(host, *port, &key) {
            Verdict::Known => Ok(()),
            Verdict::Unknown if self.accepts_new => self.add(&key),
            Verdict::Unknown => {
                let line = new_line(host, *port, &key).context("cannot read the host key")?;
                let add = self.added_to.as_ref().map(|path| {
                    format!(
                        "if it matches, run `echo {} >>{}`; or ",
                        quote(&line),
                        quote(&path.display().to_string())
                    )
                });
                let message = format!("the host key of {name} is not known: {kind} {print}{invalid}");
                let (known_as, added_to) = (self.route.known_as.clone(), self.added_to.clone());
                Err(UnknownHostKey { message, key, port: self.route.port, known_as, added_to }).hint(format!(
                    "compare it with `ssh-keygen -lf` of the machine's /etc/ssh/ssh_host_*_key.pub; {}pass \
                         --accept-new to add all unknown keys",
                    add.unwrap_or_default()
                ))
            }
            Verdict::Changed(place) => Err(fault(
                format!(
                    "THE HOST KEY OF {name} HAS CHANGED: it is now {kind} {print}, but line {} of {} has a different \
                     key{invalid}. Someone may be intercepting the connection; nothing was sent",
                    place.line,
                    file(place.file)
                ),
                format!(
                    "if the machine was reinstalled, run `ssh-keygen -R {} -f {}`",
                    quote(&entry_name(host, *port)),
                    quote(&file(place.file))
                ),
            )),
            Verdict::Revoked(place) => {
                Err(revoked(name, &key, &format!("line {} of {}", place.line, file(place.file))))
            }
        }
    }

    /// Rejects a key that is listed in the `RevokedHostKeys` file. As in `ssh`, every key is rejected if that
    /// file is unreadable.
    fn check_revoked(&self, key: &[u8]) -> anyhow::Result<()> {
        let Some(path) = &self.route.revoked_keys else { return Ok(()) };
        let advice = "correct `RevokedHostKeys` in the SSH configuration";
        let bytes = bounded::read_bulk(path)
            .with_context(|| format!("cannot read the revoked keys in {path}"))
            .hint(advice)?;
        if bytes.starts_with(BINARY_LIST) {
            return Err(fault(
                format!("{path} is a binary list of revoked keys, which is not supported"),
                "set `RevokedHostKeys` to a file with one public key per line",
            ));
        }
        if String::from_utf8_lossy(&bytes).lines().any(|line| blob_of(line).is_some_and(|other| other == key))
        {
            return Err(revoked(self.name, key, path));
        }
        Ok(())
    }

    /// Adds a host to the user's first file, as OpenSSH's `accept-new` does.
    fn add(&self, key: &[u8]) -> anyhow::Result<()> {
        Self::add_to(self.added_to.as_deref(), &self.route.known_as, key)
    }

    fn add_to(file: Option<&Path>, (host, port): &(String, u16), key: &[u8]) -> anyhow::Result<()> {
        let mut line = new_line(host, *port, key).context("cannot read the host key")?;
        line.push('\n');
        let Some(path) = file else { return Ok(()) };
        let _turn = ADDING.lock();
        if let Some(dir) = path.parent().filter(|dir| !dir.as_os_str().is_empty())
            && !dir.exists()
        {
            create_private_folder(dir)?;
        }
        let mut write = || -> std::io::Result<()> {
            let mut file = OpenOptions::new().append(true).create(true).mode(MODE_PRIVATE).open(path)?;
            let text = bounded::read_bulk(path)?;
            // Another connection to this machine may have added the key since we read the file.
            let known = String::from_utf8_lossy(&text);
            if KnownHosts::parse(&[&*known]).look(host, *port, key) == Verdict::Known {
                return Ok(());
            }
            // The last line may lack its line break.
            if text.last().is_some_and(|last| *last != b'\n') {
                line.insert(0, '\n');
            }
            file.write_all(line.as_bytes())?;
            file.sync_all()
        };
        write().with_context(|| format!("cannot add the host key to {}", path.display()))
    }
}

fn revoked(name: &str, key: &[u8], place: &str) -> anyhow::Error {
    let (kind, print) = (kind_of(key).unwrap_or_default(), fingerprint(key));
    fault(
        format!("THE HOST KEY OF {name} IS REVOKED: {kind} {print} is listed in {place}"),
        "give the machine a new host key; this one must no longer be used",
    )
}

#[cfg(test)]
mod tests {
    use super::KnownFiles;
    use crate::model::certificate::blob_of;
    use crate::model::machines::Target;
    use crate::model::route::{LocalUser, Route};

    #[test]
    fn concurrent_connections_add_a_host_only_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("known_hosts");
        let here = LocalUser { home: None, user: "me", uid: 0, hostname: "desk", variable: &|_| None };
        let route = Route::find(&Target::parse("gate").unwrap(), None, &[], &here).unwrap();
        let key = blob_of(include_str!("../../../tests/fixtures/ssh/host_ed25519.pub")).unwrap();
        // Both connections read the file before either wrote to it.
        let read = || KnownFiles {
            files: Vec::new(),
            added_to: Some(path.clone()),
            name: "gate",
            route: &route,
            accepts_new: true,
        };
        for files in [read(), read()] {
            files.add(&key).unwrap();
        }
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(text.starts_with("gate ssh-ed25519 ") && text.lines().count() == 1, "{text}");
    }
}
