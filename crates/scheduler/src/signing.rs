//! Signs units, and verifies their signatures.
//!
//! Signing runs `ssh-keygen -Y sign`, which can use an SSH agent or a security key, and prompt for a passphrase.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context as _;
use corediscover_base::unit_file::template_of;
use corediscover_catalog::schedule::rows::SignedUnit;
use corediscover_catalog::schedule::signer::{NAMESPACE, Signer, SignerError, fingerprint};
use corediscover_catalog::schedule::validation::check_name;
use corediscover_host::files::{MODE_PRIVATE, read_text, write_atomic};
use corediscover_host::hint::{WithHint as _, fault};

use crate::signature::signer_of;

/// A key that this user can sign with.
#[derive(Debug, Clone)]
pub struct SigningKey {
    pub public: Signer,
    /// `None` if only the SSH agent has the key.
    private_file: Option<PathBuf>,
    /// The socket of the SSH agent that has the key; `None` for the agent that `SSH_AUTH_SOCK` names.
    agent: Option<PathBuf>,
}

impl SigningKey {
    /// Reads a private key file, or the `.pub` file of a key.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let (public, private_file) = match read_text(path)?.parse::<Signer>() {
            Err(SignerError::Private) => {
                let beside = read_text(&path.with_added_extension("pub"));
                let line = beside
                    .or_else(|_| ssh_keygen(&["-y".as_ref(), "-f".as_ref(), path.as_os_str()], None))?;
                (line.parse(), Some(path.to_owned()))
            }
            parsed => {
                (parsed, Some(path.with_extension("")).filter(|private| private != path && private.is_file()))
            }
        };
        Ok(Self {
            public: public.with_context(|| format!("cannot sign with {}", path.display()))?,
            private_file,
            agent: None,
        })
    }

    /// The keys of the SSH agent; none if there is no agent.
    pub fn in_agent() -> Vec<Self> {
        Self::in_agent_at(None)
    }

    /// A key that the SSH agent at `socket` has. `None` selects the agent that `SSH_AUTH_SOCK` names.
    pub(crate) fn of_agent(public: Signer, socket: Option<&Path>) -> Self {
        Self { public, private_file: None, agent: socket.map(Path::to_owned) }
    }

    /// Like [`Self::in_agent`], for the agent at `socket`.
    pub(crate) fn in_agent_at(socket: Option<&Path>) -> Vec<Self> {
        let listed = openssh("ssh-add", socket).arg("-L").output().map_or_default(|output| output.stdout);
        let keys =
            String::from_utf8_lossy(&listed).lines().filter_map(|line| line.parse().ok()).collect::<Vec<_>>();
        keys.into_iter().map(|public| Self::of_agent(public, socket)).collect()
    }

    /// Signs all units in one call, so that a passphrase is needed only once.
    pub fn sign(&self, cluster: &str, units: &mut [&mut SignedUnit]) -> anyhow::Result<()> {
        if units.is_empty() {
            return Ok(());
        }
        let directory = tempfile::tempdir().context("cannot create a temporary directory")?;
        let write = |name: &str, text: &str| {
            let path = directory.path().join(name);
            write_atomic(&path, text.as_bytes(), MODE_PRIVATE).map(|()| path)
        };
        // ssh-keygen needs a `.pub` file next to a PEM key, and cloud providers hand out such keys without one.
        let mut key = write("key.pub", &self.public.to_string())?;
        if let Some(file) =
            self.private_file.as_ref().filter(|file| file.with_added_extension("pub").exists())
        {
            key.clone_from(file);
        } else if let Some(file) = &self.private_file {
            key.set_extension("");
            std::os::unix::fs::symlink(file.canonicalize()?, &key)
                .context("cannot link to the signing key")?;
        }
        let files =
            units.iter().enumerate().map(|(number, unit)| write(&number.to_string(), &unit.message(cluster)));
        let files: Vec<PathBuf> = files.collect::<Result<_, _>>()?;
        let mut words = ["-Y", "sign", "-q", "-n", NAMESPACE, "-f"].map(OsStr::new).to_vec();
        words.extend(std::iter::once(&key).chain(&files).map(|path| path.as_os_str()));
        ssh_keygen(&words, self.agent.as_deref())?;
        for (unit, file) in units.iter_mut().zip(files) {
            unit.signature = read_text(&file.with_extension("sig"))?;
        }
        Ok(())
    }
}

/// Verifies a unit's signatures, and returns the keys that must all be allowed signers.
///
/// # Errors
/// Returns the reason why no machine accepts the unit.
pub fn signing_keys(unit: &SignedUnit, cluster: &str) -> Result<Vec<Vec<u8>>, String> {
    check_name(&unit.name).map_err(|error| error.to_string())?;
    let original = unit.original();
    if original
        .as_ref()
        .is_some_and(|from| from.name != unit.name && template_of(&unit.name).as_ref() != Some(&from.name))
    {
        return Err("its text was signed for another unit".to_owned());
    }
    let verify = |unit: &SignedUnit| match signer_of(&unit.signature, &unit.message(cluster)) {
        Some(key) => Ok(key),
        None if unit.signature.is_empty() => Err("it is not signed".to_owned()),
        None => Err("its signature is invalid: it was altered, or signed for another cluster".to_owned()),
    };
    std::iter::once(unit).chain(&original).map(verify).collect()
}

/// One of OpenSSH's programs, which uses the SSH agent at this socket.
fn openssh(program: &str, agent: Option<&Path>) -> Command {
    let mut command = Command::new(program);
    command.envs(agent.map(|socket| ("SSH_AUTH_SOCK", socket)));
    command
}

fn ssh_keygen(words: &[&OsStr], agent: Option<&Path>) -> anyhow::Result<String> {
    let advice = "signing needs OpenSSH 8.2 or later, and a key that is in the SSH agent or whose file only you can read";
    let output =
        openssh("ssh-keygen", agent).args(words).stdin(Stdio::inherit()).stderr(Stdio::inherit()).output();
    let output = output
        .context("cannot run ssh-keygen, which signs units")
        .hint("install OpenSSH's client (the package openssh-client or openssh-clients)")?;
    if !output.status.success() {
        return Err(fault("ssh-keygen cannot use the signing key", advice));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Checks that all signatures of a unit are valid, and were made by these signers.
pub fn check_signers(unit: &SignedUnit, cluster: &str, signers: &[Signer]) -> Result<(), String> {
    match signing_keys(unit, cluster)?.iter().find(|key| !signers.iter().any(|signer| signer.key() == *key)) {
        Some(key) => Err(format!("it is signed by {}, which is not an allowed signer", fingerprint(key))),
        None => Ok(()),
    }
}
