//! Chooses the operator's signing key, and implements `fleet signers`. Signers change only over SSH, so that
//! access to the API is never enough to run a unit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::{Backend, Cluster};
use crate::cli::fleet::Fleet;
use crate::cli::fleet::machines::MachineArgs;
use crate::cli::scheduler::parse_signer;
use crate::cli::table::lay_out;
use crate::cli::{EXIT_FAILED, EXIT_SUCCESS, Output};
use crate::fleet::Machine;
use crate::hint::fault;
use crate::model::scheduler::SIGNERS_FILE;
use crate::model::scheduler::change::Submission;
use crate::model::scheduler::overview::Overview;
use crate::model::scheduler::rows::Presence;
use crate::model::scheduler::signer::{Signer, fingerprint, parse_file};
use crate::model::unit_file::lines;
use crate::scheduler::signing::{SigningKey, signing_keys};

/// How long the executors may take to report a changed file.
const REPORT_WAIT: Duration = Duration::from_secs(15);

#[derive(clap::Subcommand)]
pub(in crate::cli::fleet) enum Command {
    /// List the keys that may sign units.
    List,
    /// Allow a key to sign units, which gives it root on the machines.
    Add {
        /// Public SSH key, or its file.
        #[arg(value_name = "FILE|KEY", value_parser = parse_signer)]
        key: Signer,
    },
    /// Stop accepting units that a key has signed.
    Remove {
        /// Public SSH key, its file, or its fingerprint from `list`.
        #[arg(value_name = "FILE|KEY|FINGERPRINT", value_parser = parse_fingerprint)]
        key: String,
        /// Remove the key even if units have its signature. They keep running, but cannot start again or move.
        #[arg(long)]
        force: bool,
    },
}

fn parse_fingerprint(text: &str) -> Result<String, String> {
    if text.starts_with("SHA256:") { Ok(text.to_owned()) } else { Ok(parse_signer(text)?.fingerprint()) }
}

/// The first of the operator's keys that `is_allowed` accepts.
pub(super) fn own_key(
    args: &MachineArgs,
    is_allowed: impl Fn(&Signer) -> bool,
) -> anyhow::Result<SigningKey> {
    let given = args.signing_key.as_ref().filter(|path| !path.as_os_str().is_empty());
    let candidates: Box<dyn Iterator<Item = SigningKey>> = match given {
        Some(path) => Box::new(std::iter::once(SigningKey::read(path)?)),
        None => Box::new(
            args.key_files()
                .into_iter()
                .filter_map(|path| SigningKey::read(&path).ok())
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

pub(super) fn sign<'a>(
    args: &MachineArgs,
    overview: &Overview,
    submissions: impl Iterator<Item = &'a mut Submission>,
    output: &mut Output,
) -> anyhow::Result<()> {
    let mut units: Vec<_> = submissions.map(|submission| Arc::make_mut(&mut submission.unit)).collect();
    if units.is_empty() {
        return Ok(());
    }
    let live = || overview.machines.iter().filter(|(_, machine)| machine.presence != Presence::Dead);
    let key = own_key(args, |key| live().any(|(_, machine)| machine.signers.contains(&key.fingerprint())))?;
    for (node, _) in live().filter(|(_, machine)| !machine.signers.contains(&key.public.fingerprint())) {
        output.note(&format!(
            "WARNING: {node} does not accept your key; add it with `corediscover fleet signers add`"
        ));
    }
    key.sign(&overview.cluster, &mut units)
}

pub(super) fn parse(text: &str) -> anyhow::Result<Vec<Signer>> {
    parse_file(text)
        .map_err(|error| fault(format!("{SIGNERS_FILE}: {error}"), "correct the file on that machine"))
}

/// Adds the keys that a machine lacks. Returns whether there were any.
pub(super) fn add(machine: &Machine, keys: &[Signer]) -> anyhow::Result<bool> {
    let old = machine.read_signers()?;
    let known = parse(&old)?;
    let new: String = keys
        .iter()
        .filter(|key| !known.iter().any(|known| known.key() == key.key()))
        .map(Signer::line)
        .collect();
    if !new.is_empty() {
        let text = kept_lines(&old, |_| true) + &new;
        parse(&text)?;
        machine.write_signers(&text)?;
    }
    Ok(!new.is_empty())
}

fn kept_lines(text: &str, keeps: impl Fn(&str) -> bool) -> String {
    lines(text).filter(|line| !line.is_empty() && keeps(line)).map(|line| format!("{line}\n")).collect()
}

fn remove(machine: &Machine, key: &str) -> anyhow::Result<bool> {
    let old = machine.read_signers()?;
    let is_key = |line: &str| Signer::from_line(line).is_ok_and(|signer| signer.fingerprint() == key);
    let has_key = lines(&old).any(is_key);
    if has_key {
        machine.write_signers(&kept_lines(&old, |line| !is_key(line)))?;
    }
    Ok(has_key)
}

pub(in crate::cli::fleet) fn run(
    args: &MachineArgs,
    command: &Command,
    output: &mut Output,
) -> anyhow::Result<u8> {
    let (key, added) = match command {
        Command::List => return list(args, output),
        Command::Add { key } => (key.fingerprint(), Some(std::slice::from_ref(key))),
        Command::Remove { key, .. } => (key.clone(), None),
    };
    let mut fleet = Fleet::reach(args, output)?;
    if matches!(command, Command::Remove { force: false, .. }) {
        check_unused(&Cluster::through(&fleet), &key)?;
    }
    let all: Vec<usize> = (0..fleet.machines.len()).collect();
    let edit = |_, machine: &Machine| added.map_or_else(|| remove(machine, &key), |keys| add(machine, keys));
    let verb = if added.is_some() { "added" } else { "removed" };
    fleet.on(
        &all,
        edit,
        |changed| Some(if *changed { format!("{verb} {key}") } else { "nothing to change".to_owned() }),
        output,
    );
    if !fleet.has_scheduler() {
        return Ok(fleet.code());
    }
    let behind = |overview: &Overview| -> Vec<String> {
        let machines = overview.machines.iter();
        machines
            .filter(|(_, machine)| machine.signers.contains(&key) != added.is_some())
            .map(|(node, _)| node.clone())
            .collect()
    };
    let nodes = behind(&Cluster::through(&fleet).poll(REPORT_WAIT, |overview| behind(overview).is_empty())?);
    if nodes.is_empty() {
        return Ok(fleet.code());
    }
    output.note(&format!(
        "error: {} did not get the change, because only listed and reachable machines do; run the command again with them in --machines",
        nodes.join(", ")
    ));
    Ok(EXIT_FAILED)
}

fn check_unused(cluster: &Cluster<'_>, key: &str) -> anyhow::Result<()> {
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

fn list(args: &MachineArgs, output: &mut Output) -> anyhow::Result<u8> {
    let mut backend = Backend::open(args, output)?;
    let cluster = backend.cluster()?;
    let overview = cluster.overview()?;
    // Only the files have the names of the keys.
    let files = match &cluster {
        Cluster::Ssh(machines, _) => {
            machines.iter().filter_map(|machine| machine.read_signers().ok()).collect()
        }
        Cluster::Agent(_) => Vec::from_iter(std::fs::read_to_string(SIGNERS_FILE)),
    };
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
    output.data(&lay_out(&rows))?;
    Ok(EXIT_SUCCESS)
}
