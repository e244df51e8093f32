//! `fleet signers`. Signers change only over SSH, so that access to the API is never enough to run a unit.

use std::time::Duration;

use corediscover_base::unit_file::lines;
use corediscover_catalog::schedule::SIGNERS_FILE;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::signer::{Signer, parse_file};
use corediscover_host::console::{Console, EXIT_FAILED, EXIT_SUCCESS};
use corediscover_host::hint::fault;
use corediscover_scheduler::operations::signers::{KeyFiles, LoginKey, check_unused, table};
use corediscover_ssh::KeySource;

use crate::Machine;
use crate::commands::backend::Backend;
use crate::commands::connected::Fleet;
use crate::commands::machines::MachineOptions;

/// How long the executors may take to report a changed file.
const REPORT_WAIT: Duration = Duration::from_secs(15);

/// The operator's keys for signing units, beginning with those that have logged in to `machines`.
pub(crate) fn operator_keys(options: &MachineOptions, machines: &[Machine]) -> KeyFiles {
    let mut keys = options.key_files();
    // Vagrant's keys belong to a single machine, or are published.
    let own = machines.iter().filter(|machine| machine.target.vagrant.is_none());
    for login in own.filter_map(|machine| machine.connection.login_key()) {
        let key = match login.source.clone() {
            KeySource::File(path) => Some(LoginKey::File(path)),
            KeySource::Agent { socket, public } => {
                public.parse().ok().map(|public| LoginKey::Agent { public, socket })
            }
        };
        let list = if login.is_certified { &mut keys.certified_logins } else { &mut keys.logins };
        list.extend(key.filter(|key| !list.contains(key)));
    }
    keys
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

/// A subcommand of `fleet signers`. A key is removed by its fingerprint.
pub enum Command {
    List,
    Add { key: Signer },
    Remove { key: String, force: bool },
}

pub fn run(options: &MachineOptions, command: &Command, output: &mut dyn Console) -> anyhow::Result<u8> {
    let (key, added) = match command {
        Command::List => return list(options, output),
        Command::Add { key } => (key.fingerprint(), Some(std::slice::from_ref(key))),
        Command::Remove { key, .. } => (key.clone(), None),
    };
    let mut fleet = Fleet::reach(options, output)?;
    if matches!(command, Command::Remove { force: false, .. }) {
        check_unused(&fleet.cluster(), &key)?;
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
    let nodes = behind(&fleet.cluster().poll(REPORT_WAIT, |overview| behind(overview).is_empty())?);
    if nodes.is_empty() {
        return Ok(fleet.code());
    }
    output.note(&format!(
        "error: {} did not get the change, because only listed and reachable machines do; run the command again with them in --machines",
        nodes.join(", ")
    ));
    Ok(EXIT_FAILED)
}

fn list(options: &MachineOptions, output: &mut dyn Console) -> anyhow::Result<u8> {
    let mut backend = Backend::open(options, output)?;
    let overview = backend.cluster()?.overview()?;
    // Only the files have the names of the keys.
    let files = match &backend {
        Backend::Ssh { fleet, .. } => {
            let members = fleet.machines.iter().filter(|machine| machine.survey.has_scheduler);
            members.filter_map(|machine| machine.read_signers().ok()).collect()
        }
        Backend::Agent(_) => Vec::from_iter(std::fs::read_to_string(SIGNERS_FILE)),
    };
    output.data(&table(&overview, &files))?;
    Ok(EXIT_SUCCESS)
}
