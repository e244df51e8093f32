//! Chooses the operator's signing key, signs submissions, and reports which keys the cluster accepts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use corediscover_base::table::lay_out;
use corediscover_catalog::schedule::change::Submission;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::Presence;
use corediscover_catalog::schedule::signer::{Signer, fingerprint, parse_file};
use corediscover_host::console::Console;
use corediscover_host::hint::fault;

use super::cluster::Cluster;
use crate::signing::{SigningKey, signing_keys};

/// The places in which to search for the operator's signing key.
#[derive(Default)]
pub struct KeyFiles {
    /// The value of `--signing-key`, which rules out all other keys.
    pub given: Option<PathBuf>,
    /// The keys that have logged in to the machines. They are tried first.
    pub logins: Vec<LoginKey>,
    /// The files to try before the other keys of the SSH agent.
    pub candidates: Vec<PathBuf>,
    /// The keys that have logged in with a certificate. They are tried after the files, because they may be short-lived.
    pub certified_logins: Vec<LoginKey>,
}

/// The location of a key that has logged in over SSH.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoginKey {
    File(PathBuf),
    /// `socket` is `None` for the agent that `SSH_AUTH_SOCK` names.
    Agent {
        public: Signer,
        socket: Option<PathBuf>,
    },
}

impl LoginKey {
    /// `None` if this kind of key cannot sign units.
    fn load(&self) -> Option<SigningKey> {
        match self {
            Self::File(path) => SigningKey::read(path).ok(),
            Self::Agent { public, socket } => Some(SigningKey::of_agent(public.clone(), socket.as_deref())),
        }
    }

    fn socket(&self) -> Option<&Path> {
        match self {
            Self::File(_) => None,
            Self::Agent { socket, .. } => socket.as_deref(),
        }
    }
}

impl KeyFiles {
    /// The operator's keys in the order of preference. They are read on demand, because that may need a passphrase.
    fn keys(&self) -> anyhow::Result<Box<dyn Iterator<Item = SigningKey> + '_>> {
        if let Some(path) = self.given.as_ref().filter(|path| !path.as_os_str().is_empty()) {
            return Ok(Box::new(std::iter::once(SigningKey::read(path)?)));
        }
        let is_new = |path: &&PathBuf| !self.logins.contains(&LoginKey::File((*path).clone()));
        let files = self.candidates.iter().filter(is_new).filter_map(|path| SigningKey::read(path).ok());
        let sockets = self.logins.iter().chain(&self.certified_logins).filter_map(LoginKey::socket);
        let in_agents = std::iter::once(None).chain(sockets.map(Some)).flat_map(SigningKey::in_agent_at);
        let certified = self.certified_logins.iter().filter_map(LoginKey::load);
        Ok(Box::new(
            self.logins.iter().filter_map(LoginKey::load).chain(files).chain(certified).chain(in_agents),
        ))
    }
}

/// The first of the operator's keys that `is_allowed` accepts.
pub fn own_key(keys: &KeyFiles, is_allowed: impl Fn(&Signer) -> bool) -> anyhow::Result<SigningKey> {
    best_key(keys, &is_allowed, &is_allowed)
}

/// The first of the operator's keys that `is_preferred` accepts, or else the first that `is_allowed` accepts.
fn best_key(
    keys: &KeyFiles,
    is_preferred: impl Fn(&Signer) -> bool,
    is_allowed: impl Fn(&Signer) -> bool,
) -> anyhow::Result<SigningKey> {
    let (mut tried, mut found) = (Vec::new(), None);
    for key in keys.keys()? {
        if is_allowed(&key.public) && is_preferred(&key.public) {
            return Ok(key);
        }
        if !tried.contains(&key.public.fingerprint()) {
            tried.push(key.public.fingerprint());
        }
        found = found.or(is_allowed(&key.public).then_some(key));
    }
    found.ok_or_else(|| {
        if tried.is_empty() {
            let advice = "pass a key with --signing-key, or create one with `ssh-keygen -t ed25519`. To use a forwarded agent under sudo, add `--preserve-env=SSH_AUTH_SOCK` to sudo";
            return fault("units must be signed, and no SSH key was found", advice);
        }
        let advice = "pass another key with --signing-key, or allow this one with `corediscover fleet signers add KEY.pub`";
        fault(format!("no machine accepts units that are signed with {}", tried.join(" or ")), advice)
    })
}

pub fn sign<'a>(
    keys: &KeyFiles,
    overview: &Overview,
    submissions: impl Iterator<Item = &'a mut Submission>,
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let mut units: Vec<_> = submissions.map(|submission| Arc::make_mut(&mut submission.unit)).collect();
    if units.is_empty() {
        return Ok(());
    }
    let live = || overview.machines.iter().filter(|(_, machine)| machine.presence != Presence::Dead);
    let accepting =
        |key: &Signer| live().filter(|(_, machine)| machine.signers.contains(&key.fingerprint())).count();
    let key = best_key(keys, |key| accepting(key) == live().count(), |key| accepting(key) > 0)?;
    for (node, _) in live().filter(|(_, machine)| !machine.signers.contains(&key.public.fingerprint())) {
        output.note(&format!(
            "warning: {node} does not accept your key; add it with `corediscover fleet signers add`"
        ));
    }
    key.sign(&overview.cluster, &mut units)
}

/// Fails unless the key with this fingerprint is an allowed signer that has signed no stored unit.
pub fn check_unused(cluster: &Cluster<'_>, key: &str) -> anyhow::Result<()> {
    let overview = cluster.overview()?;
    if !overview.machines.values().any(|machine| machine.signers.contains(key)) {
        return Err(fault(
            format!("{key} is not an allowed signer"),
            "`corediscover fleet signers list` shows the signers",
        ));
    }
    let mut files = cluster.files(&overview.units.into_keys().collect::<Vec<_>>())?;
    files.retain(|_, file| {
        signing_keys(file, &overview.cluster)
            .is_ok_and(|keys| keys.iter().any(|used| fingerprint(used) == key))
    });
    if files.is_empty() {
        return Ok(());
    }
    Err(fault(
        format!(
            "nothing was changed: this key has signed {}",
            files.into_keys().collect::<Vec<_>>().join(", ")
        ),
        "sign their files with another key first, which restarts nothing: `corediscover fleet submit --replace FILE`. \
         If the key is compromised, add --force",
    ))
}

/// Formats the allowed signers. Their names come from `files`, the contents of `allowed_signers` files.
pub fn table(overview: &Overview, files: &[String]) -> String {
    let known = files.iter().flat_map(|text| parse_file(text).unwrap_or_default());
    let names: BTreeMap<String, String> =
        known.map(|signer| (signer.fingerprint(), signer.name().to_owned())).collect();
    let mut rows = vec![["FINGERPRINT", "NAME", "MACHINES"].map(str::to_owned)];
    for key in overview.machines.values().flat_map(|machine| &machine.signers).collect::<BTreeSet<_>>() {
        let holders = overview.machines.iter().filter(|(_, machine)| machine.signers.contains(key));
        let nodes: Vec<&str> = holders.map(|(node, _)| node.as_str()).collect();
        let nodes = if nodes.len() == overview.machines.len() { "all".to_owned() } else { nodes.join(",") };
        rows.push([key.clone(), names.get(key).map_or("-", String::as_str).to_owned(), nodes]);
    }
    lay_out(&rows)
}
