//! `fleet up`: builds a cluster from plain machines. The units list the servers, so neither etcd nor
//! user-data is needed.

mod completion;
mod federation;
mod network;
mod protection;
mod refusal;
mod restore;
mod units;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use corediscover_base::cluster_key::ClusterKey;
use corediscover_base::key_ring::KeyRing;
use corediscover_base::version::VERSION;
use corediscover_catalog::acme::SettingsChange;
use corediscover_host::console::{Console, EXIT_FAILED};
use corediscover_host::hint::fault;
use corediscover_host::program::own_path;
use corediscover_provision::model::binary::BINARY_PATH;
use corediscover_provision::model::in_force::FILE;
use corediscover_provision::model::network::NetworkOptions;
use corediscover_provision::model::wan::Wan;

use self::completion::Completion;
use self::federation::Federation;
use self::network::NetworkRollout;
use self::protection::{Protection, cluster_key, with_given_key};
use self::refusal::{copy_next_key, refused, upgrade_first};
use self::restore::Restore;
use self::units::{inherit, units};
use super::backup;
use super::binaries::{Binaries, Binary};
use super::connected::Fleet;
use super::formed::until_formed;
use super::machines::MachineOptions;
use super::scheduled::setup;
use crate::Machine;
use crate::model::formation::{
    Expected, Facts, Part, Plan, RequestedSettings, is_newer, keeps_program, plan, token_warning,
};
use crate::up::InstallReport;

/// The summary for a machine that already has its binary and units.
pub(super) const UNCHANGED: &str = "nothing to change";

/// Options of `fleet up`. The command's help describes the flags with the same names.
pub struct Options {
    pub hosts: Vec<String>,
    pub settings: RequestedSettings,
    pub binary: Vec<PathBuf>,
    pub proxy: bool,
    /// Whether `--apps` has turned on the proxy, secure mode, the scheduler and the network.
    pub apps: bool,
    /// The name under which the machines are remembered.
    pub cluster: Option<String>,
    pub encrypt: bool,
    pub no_encrypt: bool,
    /// The key from `--key-file`.
    pub key: Option<ClusterKey>,
    pub wan: Wan,
    pub secure: bool,
    pub scheduler: bool,
    /// `--no-network` sets `enabled` to false.
    pub network: NetworkOptions,
    pub acme: SettingsChange,
    pub restore: Option<PathBuf>,
    pub decrypt_with: Vec<PathBuf>,
    pub no_snapshot: bool,
    pub wait: Duration,
}

pub fn run(machines: &MachineOptions, mut options: Options, output: &mut dyn Console) -> anyhow::Result<u8> {
    let wait = options.wait;
    let machines = &machines.for_up(options.cluster.as_deref());
    let binaries = Binaries::read(&options.binary)?;
    let restore = Restore::prepare(machines, &mut options, output)?;
    let targets = machines.or_hosts("up", &options.hosts)?;
    let mut fleet = Fleet::reach_these(&targets, machines, output)?;
    let all: Vec<usize> = (0..fleet.machines.len()).collect();
    let (facts, rings) = read_state(&mut fleet, &all, output)?;
    restore.iter().try_for_each(|restore| restore.check(&fleet, &facts))?;
    check_acme(&options, &facts)?;
    let has_scheduler = options.scheduler || (fleet.has_scheduler() && !machines.no_scheduler);
    let signers = has_scheduler.then(|| setup::first_signers(&fleet, machines)).transpose()?;
    let plan = match plan(&facts, &options.settings) {
        Ok(plan) => plan,
        Err(refusal) => {
            copy_next_key(&mut fleet, &refusal, &facts, &rings, output)?;
            upgrade_first(&mut fleet, &refusal, &facts, (machines, &targets), output);
            return Err(refused(refusal, machines, &targets));
        }
    };
    let inherited = inherit(&mut fleet, &plan, &facts, options.proxy, output)?;
    let wants_proxy =
        |number: usize| options.proxy || (inherited.proxy && plan.parts[number].becomes.is_some());
    note_omissions(&plan, &facts, wants_proxy, output);
    let keeps_own = |(number, machine): (usize, &Machine)| {
        let is_named = binaries.of(machine).is_some_and(|binary| binary.named.is_some());
        keeps_program(&plan, number, &facts[number], is_named, VERSION)
    };
    let keeps: Vec<bool> = fleet.machines.iter().enumerate().map(keeps_own).collect();
    let receivers = || all.iter().copied().filter(|number| !keeps[*number]);
    binaries.require(receivers().map(|number| &fleet.machines[number]))?;
    binaries.check_used(&fleet.machines, output)?;
    let uploads: Vec<Option<&Binary>> = fleet.machines.iter().map(|machine| binaries.of(machine)).collect();
    let reads_file = |number: usize| uploads[number].is_some_and(|binary| binary.reads_file);
    let supports_secure = |number: usize| uploads[number].is_some_and(|binary| binary.supports_secure);
    let loses = |&number: &usize| {
        (!reads_file(number) && facts[number].needs_file())
            || (!supports_secure(number) && fleet.machines[number].survey.settings.secure == Some(false))
    };
    if let Some(machine) = receivers().find(loses).map(|number| &facts[number]) {
        return Err(unsupported_settings_file(&machine.name));
    }
    if let Some(warning) = token_warning(&facts, |number| !keeps[number]) {
        output.note(&warning);
    }
    let supports_keys = receivers().all(|number| uploads[number].is_some_and(|binary| binary.supports_keys));
    let key = supports_keys.then(|| cluster_key(&plan, rings, options.encrypt || !options.no_encrypt));
    let key = with_given_key(&plan, key.transpose()?.flatten(), options.key.take())?;
    let federation = Federation::choose(options.wan.clone(), &plan, &facts, key.is_some())?;
    federation.check_binaries(&fleet, &keeps, &uploads, output)?;
    let command = machines.command_for(&options.hosts, &["secure"]);
    let protection = Protection::choose(&plan, &facts, options.secure, key, command)?;
    protection.check(receivers().all(supports_secure), options.no_encrypt)?;
    let upload = |number: usize| uploads[number].filter(|_| !keeps[number]);
    let network = NetworkRollout::prepare(&mut fleet, options.network, &plan, upload, output)?;
    let units_for = |(number, facts): (usize, &Facts)| {
        let features = (wants_proxy(number), &inherited.client[..], &protection);
        units(&plan, number, facts, reads_file(number), features, output)
    };
    let units = facts.iter().enumerate().map(units_for).collect::<anyhow::Result<Vec<_>>>()?;
    if !options.no_snapshot
        && let Some(member) = first_upgraded(&fleet, &facts, receivers(), &binaries)?
    {
        backup::before_upgrade(member, output)?;
    }
    defer_proxies(&mut fleet, &facts, wants_proxy, output);
    let may_change_later =
        has_scheduler || federation.restarts_agents() || all.iter().any(|at| network.changes(*at));
    let done = fleet.on(
        &all,
        |number, machine| {
            federation.prepare(number, machine)?;
            // An existing proxy keeps its mode, because clients may depend on the routes by name.
            let is_new_proxy = wants_proxy(number) && !facts[number].has_proxy();
            if is_new_proxy && (options.apps || inherited.only_routes) {
                machine.restrict_proxy(keeps[number])?;
            }
            machine.set_up(binaries.content_for(machine), keeps[number], &units[number], &facts[number])
        },
        |done| Some(summary(done)).filter(|line| line != UNCHANGED || !may_change_later),
        output,
    );
    if done.is_empty() {
        return Ok(EXIT_FAILED);
    }
    let kept = done.iter().filter(|(_, done)| done.keeps);
    note_kept(kept.map(|(number, _)| (&fleet.machines[*number], &facts[*number])), output);
    let expected = expected(&plan, &facts);
    restart_each(&mut fleet, &done, &expected, wait, output)?;
    if !until_formed(&fleet, &expected, wait, output) {
        return Ok(EXIT_FAILED);
    }
    federation.roll_out(&mut fleet, &expected, wait, output)?;
    let unchanged = unchanged(&done, &federation, &network);
    let proxies = all.iter().map(|at| wants_proxy(*at) || facts[*at].has_proxy()).collect();
    let completion =
        Completion { facts, protection, federation, network, signers, restore, unchanged, proxies };
    completion.run(&mut fleet, machines, &options, output)
}

/// Lets each new proxy wait while Compose has its ports.
fn defer_proxies(
    fleet: &mut Fleet,
    facts: &[Facts],
    wants_proxy: impl Fn(usize) -> bool,
    output: &mut dyn Console,
) {
    let numbers: Vec<usize> = (0..facts.len()).filter(|at| wants_proxy(*at) && facts[*at].docker).collect();
    fleet.on(
        &numbers,
        |number, machine| machine.defer_proxy(!facts[number].has_proxy()),
        Clone::clone,
        output,
    );
}

/// Refuses ACME settings that could have no effect.
fn check_acme(options: &Options, facts: &[Facts]) -> anyhow::Result<()> {
    let is_new = options.restore.is_none() && facts.iter().all(|facts| facts.unit.is_none());
    // An existing or restored cluster may have another CA, so its agents decide.
    if is_new || options.acme.directory.is_some() {
        let contact = options.acme.check_contact(&corediscover_catalog::acme::Settings::default());
        contact.map_err(|reason| anyhow::anyhow!("nothing was changed: {reason}"))?;
    }
    if options.acme.is_empty() {
        Ok(())
    } else if !options.proxy && !facts.iter().any(Facts::has_proxy) {
        Err(fault("nothing was changed: only the proxy uses ACME certificates", "add --apps or --proxy"))
    } else if is_new && options.acme.domains.is_empty() {
        Err(fault(
            "nothing was changed: ACME is off, so its settings would have no effect",
            "add --acme-domain",
        ))
    } else {
        Ok(())
    }
}

/// A running member whose binary is about to be replaced.
fn first_upgraded<'a>(
    fleet: &'a Fleet,
    facts: &[Facts],
    receivers: impl Iterator<Item = usize>,
    binaries: &Binaries,
) -> anyhow::Result<Option<&'a Machine>> {
    for machine in receivers.filter(|number| facts[*number].runs).map(|number| &fleet.machines[number]) {
        if !machine.has_file(BINARY_PATH, binaries.content_for(machine))? {
            return Ok(Some(machine));
        }
    }
    Ok(None)
}

/// The machines on which the installation, the federation and the container network have changed nothing.
fn unchanged(
    done: &[(usize, InstallReport)],
    federation: &Federation,
    network: &NetworkRollout,
) -> Vec<usize> {
    let same =
        done.iter().filter(|(_, report)| summary(report) == UNCHANGED && !federation.restarts_agents());
    same.map(|(number, _)| *number).filter(|number| !network.changes(*number)).collect()
}

fn unsupported_settings_file(name: &str) -> anyhow::Error {
    fault(
        format!("nothing was changed: this binary does not support the settings file {FILE} on {name}"),
        "use a newer release, or move these settings into the machine's units as flags and remove the file",
    )
}

fn note_omissions(
    plan: &Plan,
    facts: &[Facts],
    wants_proxy: impl Fn(usize) -> bool,
    output: &mut dyn Console,
) {
    for note in plan.settings.notes.iter().cloned().chain(facts.iter().flat_map(Facts::left_out)) {
        output.note(&note);
    }
    for (_, facts) in
        facts.iter().enumerate().filter(|(number, facts)| wants_proxy(*number) && !facts.can_proxy())
    {
        output.note(&format!(
            "{}: skipping the proxy because neither HAProxy nor Docker is installed; install haproxy and run this again with --proxy",
            facts.name
        ));
    }
}

/// Restarts one agent at a time, each after the previous one is back, so that the cluster keeps its quorum.
fn restart_each(
    fleet: &mut Fleet,
    done: &[(usize, InstallReport)],
    expected: &[Expected<'_>],
    wait: Duration,
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let old: Vec<usize> =
        done.iter().filter(|(_, done)| done.to_restart).map(|(number, _)| *number).collect();
    for (at, number) in old.iter().enumerate() {
        let restart = |_, machine: &Machine| machine.restart(wait);
        // Stop at the first agent that does not come back with the new binary: the others keep the cluster running.
        let (works, others) = if until_formed(fleet, expected, wait, output) {
            (
                !fleet.on(&[*number], restart, |()| Some("restarted".to_owned()), output).is_empty(),
                &old[at + 1..],
            )
        } else {
            (false, &old[at..])
        };
        if !works {
            let names: Vec<&str> =
                others.iter().map(|number| fleet.machines[*number].target.name.as_str()).collect();
            let left = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            return Err(fault(
                format!("the remaining restarts were cancelled; still running the old binary: {left}"),
                "fix the errors above and run the command again: it resumes where it stopped. To roll back, pass \
                 the old binary with --binary",
            ));
        }
    }
    Ok(())
}

/// Reports the members that kept their binary, and how to upgrade those that are not newer.
fn note_kept<'a>(members: impl Iterator<Item = (&'a Machine, &'a Facts)>, output: &mut dyn Console) {
    let mut flags = BTreeSet::new();
    for (machine, facts) in members {
        let architecture = machine.survey.architecture.as_str();
        if let Some(version) = facts.version.as_deref().filter(|version| is_newer(version, VERSION)) {
            output.note(&format!(
                "{}: keeps corediscover {version}, which is newer than {VERSION}",
                facts.name
            ));
        } else if architecture == std::env::consts::ARCH {
            flags.insert(format!("--binary {}", own_path()));
        } else {
            flags.insert(format!("--binary FILE_FOR_{architecture}"));
        }
    }
    if !flags.is_empty() {
        let flags: Vec<String> = flags.into_iter().collect();
        output.note(&format!(
            "existing members keep their binary. To upgrade them to corediscover {VERSION} one at a time, add `{}`",
            flags.join(" ")
        ));
    }
}

/// Reads the state and the keyring of every machine.
fn read_state(
    fleet: &mut Fleet,
    all: &[usize],
    output: &mut dyn Console,
) -> anyhow::Result<(Vec<Facts>, Vec<Option<KeyRing>>)> {
    let read = |_, machine: &Machine| -> anyhow::Result<Facts> {
        let facts = machine.read_facts()?;
        // Without access to the agents, we could change the machines but never see the result.
        if facts.denies && !machine.has_token() {
            machine.check_access()?;
        }
        Ok(facts)
    };
    let facts = fleet.on(all, read, |_| None, output);
    // An agent may reject a valid token while the servers are down, and this command starts them.
    if facts.iter().all(|(_, facts)| facts.runs || facts.unit.is_none()) {
        let members =
            facts.iter().filter(|(number, facts)| facts.runs && fleet.machines[*number].has_token());
        let members: Vec<usize> = members.map(|(number, _)| *number).collect();
        fleet.on(&members, |_, machine| machine.check_access(), |()| None, output);
    }
    // Every machine's units list all servers, so a machine that is skipped now would be missing from all of
    // them.
    if !fleet.failed.is_empty() {
        let error = fault(
            format!("nothing was changed: {} cannot be set up", fleet.failed.join(", ")),
            "fix the errors above or leave these machines out, then run the command again",
        );
        return Err(error);
    }
    let rings = fleet.on(all, |_, machine| machine.key_ring(), |_| None, output);
    ensure!(
        rings.len() == all.len(),
        "nothing was changed: some machines could not be checked for a cluster key"
    );
    let rings: Vec<Option<KeyRing>> = rings.into_iter().map(|(_, ring)| ring).collect();
    let facts = facts.into_iter().zip(&rings).map(|((_, facts), ring)| {
        let key = ring.as_ref().map(|ring| ring.primary().id());
        Facts { key, ..facts }
    });
    Ok((facts.collect(), rings))
}

/// Returns the names and addresses under which these machines must appear in the member list.
fn expected<'a>(plan: &Plan, facts: &'a [Facts]) -> Vec<Expected<'a>> {
    let address = |(facts, part): (&Facts, &Part)| match part.becomes {
        Some(_) => Some(part.address),
        None => facts.advertised(),
    };
    facts
        .iter()
        .zip(&plan.parts)
        .map(|(facts, part)| (facts.hostname.as_str(), address((facts, part))))
        .collect()
}

fn summary(done: &InstallReport) -> String {
    let units = match done.units {
        0 => None,
        1 => Some("1 unit".to_owned()),
        count => Some(format!("{count} units")),
    };
    let stays = done.is_member || units.is_none();
    let parts: Vec<String> = done.binary.then(|| "the binary".to_owned()).into_iter().chain(units).collect();
    let brought = (!parts.is_empty()).then(|| format!("installed {}", parts.join(" and ")));
    let started = (done.started && stays)
        .then(|| "started its agent, which was down; its units and data were kept".to_owned());
    let revived = (!done.revived.is_empty())
        .then(|| format!("started {}, which had stopped", done.revived.join(" and ")));
    let starting =
        (!done.starting.is_empty()).then(|| format!("waiting for {} to start", done.starting.join(" and ")));
    let summary: Vec<String> = brought.into_iter().chain(started).chain(revived).chain(starting).collect();
    if summary.is_empty() { UNCHANGED.to_owned() } else { summary.join("; ") }
}
