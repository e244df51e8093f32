//! Chooses the operator's signing key, signs submissions, and reports which keys the cluster accepts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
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

/// The files in which to search for the operator's signing key.
pub struct KeyFiles {
    /// The value of `--signing-key`, which rules out all other keys.
    pub given: Option<PathBuf>,
    /// The files to try before the keys of the SSH agent.
    pub candidates: Vec<PathBuf>,
}

/// The first of the operator's keys that `is_allowed` accepts.
pub fn own_key(keys: &KeyFiles, is_allowed: impl Fn(&Signer) -> bool) -> anyhow::Result<SigningKey> {
    let given = keys.given.as_ref().filter(|path| !path.as_os_str().is_empty());
    let candidates: Box<dyn Iterator<Item = SigningKey>> = match given {
        Some(path) => Box::new(std::iter::once(SigningKey::read(path)?)),
        None => Box::new(
            keys.candidates
                .iter()
                .filter_map(|path| SigningKey::read(path).ok())
                .chain(std::iter::once_with(SigningKey::in_agent).flatten()),
        ),
    };
    let mut tried = Vec::new();
    let found =
        candidates.inspect(|key| tried.push(key.public.fingerprint())).find(|key| is_allowed(&key.public));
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
    let key = own_key(keys, |key| live().any(|(_, machine)| machine.signers.contains(&key.fingerprint())))?;
    for (node, _) in live().filter(|(_, machine)| !machine.signers.contains(&key.public.fingerprint())) {
        output.note(&format!(
            "WARNING: {node} does not accept your key; add it with `corediscover fleet signers add`"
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
