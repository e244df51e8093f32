//! `fleet up`: builds a cluster from plain machines. The units list the servers, so neither etcd nor
//! user-data is needed.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use super::binaries::{Binaries, Binary};
use super::federation::Federation;
use super::formed::{tell_members, until_formed, until_units_have_tokens, until_units_run};
use super::machines::{MachineArgs, SelectedMachines, time};
use super::protection::{Protection, cluster_key, with_given_key};
use super::scheduled::setup;
use super::up_units::{inherit, units};
use super::{Fleet, exposure};
use crate::cli::wan_args::WanArgs;
use crate::cli::{EXIT_FAILED, Output, spec_key};
use crate::fleet::Machine;
use crate::fleet::up::InstallReport;
use crate::hint::{advise, fault};
use crate::host::program::own_path;
use crate::model::acl::SecurityMode;
use crate::model::fleet::formation::{
    Expected, Facts, NEXT_KEY_FILE, Part, Plan, Refusal, RequestedSettings, is_newer, keeps_program, plan,
    smaller_first, token_warning,
};
use crate::model::key_ring::KeyRing;
use crate::model::names::Datacenter;
use crate::model::provision::in_force::FILE;
use crate::model::provision::proxy::PROXY;
use crate::model::provision::spec::{DnsPort, Domain, Servers};
use crate::model::version::VERSION;
use anyhow::ensure;

/// The summary for a machine that already has its binary and units.
pub(super) const UNCHANGED: &str = "nothing to change";

/// Arguments of `up`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Machines as [user@]host[:port]; the first ones become servers. An alternative to --machines or
    /// --vagrant.
    #[allow(rustdoc::broken_intra_doc_links, reason = "the comment is help text")]
    #[arg(value_name = "HOST")]
    hosts: Vec<String>,
    /// Number of servers that form the cluster [default: 3, or 1 if there are fewer than three machines].
    #[arg(long, value_name = "N")]
    servers: Option<Servers>,
    /// corediscover binary to install on all machines of its architecture, including existing members; repeat
    /// it for each architecture. By default this binary is installed, but existing members keep their own if
    /// theirs is newer or if a machine is being added.
    #[arg(long, value_name = "FILE")]
    binary: Vec<PathBuf>,
    /// Name of the datacenter [default: that of the existing cluster, or dc1].
    #[arg(long, value_name = "NAME")]
    datacenter: Option<Datacenter>,
    /// DNS domain to serve [default: that of the existing cluster, or consul].
    #[arg(long, value_name = "DOMAIN")]
    domain: Option<Domain>,
    /// DNS port of the new machines; use 53 if systemd is older than 246 [default: that of the existing cluster, or
    /// 8600].
    #[arg(long, value_name = "PORT")]
    dns_port: Option<DnsPort>,
    /// Run HAProxy on every machine, so that `http://SERVICE.DOMAIN/` reaches the service from any of them.
    /// This makes every service public unless it has the tag `no-proxy`. Machines that are added later get the
    /// proxy without this flag.
    #[arg(long)]
    proxy: bool,
    /// Encrypt a new cluster's traffic with a generated key, which is copied over SSH (the default).
    #[arg(long, conflicts_with = "no_encrypt")]
    encrypt: bool,
    /// Do not encrypt a new cluster: anyone who can reach its ports can change everything.
    #[arg(long)]
    no_encrypt: bool,
    /// File on this machine with the key for a new cluster, such as the key of another datacenter [default: a
    /// generated key].
    #[arg(long, value_name = "FILE", conflicts_with = "no_encrypt")]
    key_file: Option<PathBuf>,
    #[command(flatten)]
    wan: WanArgs,
    /// Secure a new cluster: without an ACL token, programs can only look up services and nodes. Machines that are
    /// added later are secured without this flag.
    #[arg(long, conflicts_with = "no_encrypt")]
    secure: bool,
    /// Keep units running when machines fail. Units are then signed with your SSH key. Machines that are added
    /// later get the scheduler without this flag.
    #[arg(long)]
    scheduler: bool,
    /// How long to wait for the cluster to form.
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    wait: String,
}

impl Args {
    fn requested_settings(&self) -> RequestedSettings {
        RequestedSettings {
            servers: self.servers,
            datacenter: self.datacenter.clone(),
            domain: self.domain.clone(),
            dns_port: self.dns_port,
        }
    }
}

pub(super) fn run(machines: MachineArgs, args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let wait = time("--wait", &args.wait, "invalid value of --wait")?;
    let given_key = args.key_file.as_deref().map(spec_key::read_given).transpose()?;
    let binaries = Binaries::read(&args.binary)?;
    let targets = machines.or_hosts("up", &args.hosts)?;
    let mut fleet = Fleet::reach_these(&targets, &machines, output)?;
    let all: Vec<usize> = (0..fleet.machines.len()).collect();
    let (facts, rings) = look(&mut fleet, &all, output)?;
    let has_scheduler = args.scheduler || (fleet.has_scheduler() && !machines.no_scheduler);
    let signers = has_scheduler.then(|| setup::first_signers(&fleet, &machines)).transpose()?;
    let plan = match plan(&facts, &args.requested_settings()) {
        Ok(plan) => plan,
        Err(refusal) => {
            bring_next_key(&mut fleet, &refusal, &facts, &rings, output)?;
            upgrade_first(&mut fleet, &refusal, &facts, (&machines, &targets), output);
            return Err(refused(refusal, &machines, &targets));
        }
    };
    let inherited = inherit(&mut fleet, &plan, &facts, args.proxy, output)?;
    let wants_proxy = |number: usize| args.proxy || (inherited.proxy && plan.parts[number].becomes.is_some());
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
    let key = if supports_keys { cluster_key(&plan, rings, args.encrypt || !args.no_encrypt)? } else { None };
    let key = with_given_key(&plan, key, given_key)?;
    let federation = Federation::choose(args.wan.into(), &plan, &facts, key.is_some())?;
    federation.check_binaries(&fleet, &keeps, &uploads, output)?;
    let command = machines.command_for(&args.hosts, &["secure"]);
    let protection = Protection::choose(&plan, &facts, args.secure, key, command)?;
    protection.check(receivers().all(supports_secure), args.no_encrypt)?;
    let units = facts
        .iter()
        .enumerate()
        .map(|(number, facts)| {
            units(
                &plan,
                number,
                facts,
                reads_file(number),
                (wants_proxy(number), &inherited.client, &protection),
                output,
            )
        })
        .collect::<anyhow::Result<Vec<_>>>()?;
    let may_change_later = has_scheduler || federation.restarts_agents();
    let done = fleet.on(
        &all,
        |number, machine| {
            federation.prepare(number, machine)?;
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
    until_units_run(&mut fleet, output);
    if protection.mode != SecurityMode::Off {
        until_units_have_tokens(&mut fleet, wait, output);
    }
    if let Some(signers) = signers {
        setup::start(&mut fleet, &facts, &signers, &unchanged(&done, &federation), wait, output)?;
    }
    tell_members(&fleet, &machines.command_for(&args.hosts, &["status"]), output)?;
    federation.report(&fleet, output);
    exposure::note_proxies(&fleet, |at| wants_proxy(at) || facts[at].enabled.contains(&PROXY), output);
    if let Some(line) = protection.summary(&facts) {
        output.note(&line);
    }
    Ok(fleet.code())
}

/// The machines on which neither the installation nor the federation has changed anything.
fn unchanged(done: &[(usize, InstallReport)], federation: &Federation) -> Vec<usize> {
    let same =
        done.iter().filter(|(_, report)| summary(report) == UNCHANGED && !federation.restarts_agents());
    same.map(|(number, _)| *number).collect()
}

fn unsupported_settings_file(name: &str) -> anyhow::Error {
    fault(
        format!("nothing was changed: this binary does not support the settings file {FILE} on {name}"),
        "use a newer release, or move these settings into the machine's units as flags and remove the file",
    )
}

fn note_omissions(plan: &Plan, facts: &[Facts], wants_proxy: impl Fn(usize) -> bool, output: &mut Output) {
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
    output: &mut Output,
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
fn note_kept<'a>(members: impl Iterator<Item = (&'a Machine, &'a Facts)>, output: &mut Output) {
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
fn look(
    fleet: &mut Fleet,
    all: &[usize],
    output: &mut Output,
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

/// Converts a planning failure to an error. If a machine has to be reset, the hint includes the command that
/// does so.
fn refused(refusal: Refusal, machines: &MachineArgs, chosen: &SelectedMachines) -> anyhow::Error {
    let target = refusal.to_reset().and_then(|name| chosen.targets.iter().find(|target| target.name == name));
    let reset = target.map(|target| {
        format!(
            ". To remove {} from its cluster and set its data aside, run: {}",
            target.name,
            machines.command(&["down", &target.spoken()])
        )
    });
    let advice = "nothing was changed; fix this, then run the command again";
    advise(refusal.into(), format!("{advice}{}", reset.unwrap_or_default()))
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

/// If the machines belong to two clusters, copies the target cluster's key to the machine that has to move,
/// because the command suggested in the error reads that key.
fn bring_next_key(
    fleet: &mut Fleet,
    refusal: &Refusal,
    facts: &[Facts],
    rings: &[Option<KeyRing>],
    output: &mut Output,
) -> anyhow::Result<()> {
    let Refusal::Clusters { one, other, how, .. } = refusal else { return Ok(()) };
    let number = |name: &String| facts.iter().position(|facts| facts.name == *name);
    let (Some(one), Some(other)) = (number(one), number(other)) else { return Ok(()) };
    let [lone, there] = smaller_first(&facts[one], &facts[other]).map(|facts| &facts.name);
    let ring = number(there).and_then(|number| rings[number].as_ref());
    let (Some(number), Some(ring), true) = (number(lone), ring, how.contains(NEXT_KEY_FILE)) else {
        return Ok(());
    };
    let key = ring.primary();
    let brought = fleet.on(&[number], |_, machine| machine.put_next_key(key), |()| None, output);
    ensure!(
        !brought.is_empty(),
        "cannot copy the other cluster's key to {lone}, which needs it to move there"
    );
    output.note(&format!(
        "{lone}: copied the other cluster's key to {NEXT_KEY_FILE} for the command below; it is kept until the next reboot"
    ));
    Ok(())
}

/// If the machines belong to two clusters, and the binary of the machine that has to move is too old for the
/// suggested `operator reset` command, prints how to upgrade it.
fn upgrade_first(
    fleet: &mut Fleet,
    refusal: &Refusal,
    facts: &[Facts],
    (machines, chosen): (&MachineArgs, &SelectedMachines),
    output: &mut Output,
) {
    let Refusal::Clusters { one, other, how, .. } = refusal else { return };
    let number = |name: &String| facts.iter().position(|facts| facts.name == *name);
    let (Some(one), Some(other)) = (number(one), number(other)) else { return };
    let [lone, _] = smaller_first(&facts[one], &facts[other]).map(|facts| &facts.name);
    let Some(number) = number(lone).filter(|_| how.contains(" operator reset ")) else { return };
    let asked = fleet.on(&[number], |_, machine| machine.can_move(), |_| None, output);
    if asked.iter().all(|(_, can)| *can) {
        return;
    }
    let target = chosen.targets.iter().find(|target| target.name == *lone);
    let line = target.and_then(|target| machines.up_alone(target)).map(|line| format!(": {line}"));
    output.note(&format!(
        "{lone}: its binary is too old for the command below; upgrade it first{}",
        line.unwrap_or_default()
    ));
}
