//! `fleet up`: builds a cluster from plain machines. The units list the servers, so neither etcd nor
//! user-data is needed.

mod addresses;
mod completion;
mod federation;
mod firewall;
mod installation;
mod members;
mod network;
mod preparation;
mod proof;
mod protection;
mod refusal;
mod restore;
mod software;
mod units;
mod uploads;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use corediscover_base::cluster_key::ClusterKey;
use corediscover_base::key_ring::KeyRing;
use corediscover_base::shell::quote;
use corediscover_catalog::acme::SettingsChange;
use corediscover_host::console::{Console, EXIT_FAILED};
use corediscover_host::hint::fault;
use corediscover_provision::model::network::NetworkOptions;
use corediscover_provision::model::wan::Wan;

use self::completion::Completion;
use self::federation::Federation;
pub(super) use self::installation::UNCHANGED;
use self::installation::{Installation, restart_each, unchanged};
use self::network::NetworkRollout;
pub use self::preparation::Consent;
use self::preparation::Preparation;
use self::protection::{Protection, cluster_key, with_given_key};
use self::refusal::{copy_next_key, refused};
use self::restore::Restore;
use self::units::{UnitChoices, inherit, units};
use self::uploads::Uploads;
use super::backup;
use super::binaries::Binaries;
use super::connected::Fleet;
use super::formed::until_formed;
use super::machines::MachineOptions;
use super::remembered;
use super::scheduled::setup;
use crate::Machine;
use crate::model::addresses::{AddressChoice, InvalidChoice};
use crate::model::formation::{self, Expected, Facts, Part, Plan, Refusal, RequestedSettings};
use crate::release::unsupported_release;

/// Restores the volumes that wait for their data, within a timeout for each step. The crate `apps` implements it, and depends
/// on this one.
pub type RestoreVolumes = fn(MachineOptions, Duration, &mut dyn Console) -> anyhow::Result<()>;

/// Options of `fleet up`. The command's help describes the flags with the same names.
pub struct Options {
    pub hosts: Vec<String>,
    pub settings: RequestedSettings,
    pub binary: Vec<PathBuf>,
    pub proxy: bool,
    /// Whether `--apps` has turned on the proxy, secure mode, the scheduler and the network.
    pub apps: bool,
    pub advertise: Vec<AddressChoice>,
    pub install_packages: Consent,
    pub open_ports: Consent,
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
    pub restore_volumes: RestoreVolumes,
    pub no_snapshot: bool,
    pub wait: Duration,
}

impl Options {
    /// The options without any flag, with which new machines get the settings of the members among `hosts`.
    pub fn adding(hosts: Vec<String>, wait: Duration) -> Self {
        Self {
            hosts,
            settings: RequestedSettings::default(),
            binary: Vec::new(),
            proxy: false,
            apps: false,
            advertise: Vec::new(),
            install_packages: Consent::Ask,
            open_ports: Consent::Ask,
            encrypt: false,
            no_encrypt: false,
            key: None,
            wan: Wan::default(),
            secure: false,
            scheduler: false,
            network: NetworkOptions::default(),
            acme: SettingsChange::default(),
            restore: None,
            decrypt_with: Vec::new(),
            // It is called only with `restore`.
            restore_volumes: |_, _, _| Ok(()),
            no_snapshot: false,
            wait,
        }
    }
}

pub fn run(machines: &MachineOptions, mut options: Options, output: &mut dyn Console) -> anyhow::Result<u8> {
    let wait = options.wait;
    let binaries = Binaries::read(&options.binary)?;
    let restore = Restore::prepare(machines, &mut options, output)?;
    let mut fleet = members::reach(machines, &options, output)?;
    let all: Vec<usize> = (0..fleet.machines.len()).collect();
    let (mut facts, rings) = read_state(&mut fleet, &all, output)?;
    check_releases(&facts)?;
    AddressChoice::apply(&options.advertise, &mut facts).map_err(invalid_choice)?;
    restore.iter().try_for_each(|restore| restore.check(&fleet, &facts))?;
    check_acme(&options, &facts)?;
    let has_scheduler = options.scheduler || (fleet.has_scheduler() && !machines.no_scheduler);
    let signers = has_scheduler.then(|| setup::first_signers(&fleet, machines)).transpose()?;
    let plan = first_plan(&mut fleet, machines, &facts, &rings, &options, output)?;
    let inherited = inherit(&mut fleet, &plan, &facts, options.proxy, output)?;
    let is_new: Vec<bool> = plan.parts.iter().map(|part| part.becomes.is_some()).collect();
    let forms_cluster = restore.is_none() && !is_new.contains(&false);
    if forms_cluster {
        remembered::note_new_cluster(machines, output);
    }
    let wants_proxy = |number: usize| options.proxy || (inherited.proxy && is_new[number]);
    let uploads = Uploads::choose(&binaries, &fleet, &plan, &facts, output)?;
    let key = cluster_key(&plan, rings, options.encrypt || !options.no_encrypt)?;
    let key = with_given_key(&plan, key, options.key.take())?;
    let federation = Federation::choose(options.wan.clone(), &plan, &facts, key.is_some())?;
    let command = machines.command_for(&options.hosts, &["secure"]);
    let protection = Protection::choose(&plan, &facts, options.secure, key, command)?;
    protection.check(options.no_encrypt)?;
    let to_upload = uploads.received();
    let joining = members::joining(&fleet, &is_new)?;
    let network = NetworkRollout::prepare(&mut fleet, options.network, &plan, &joining, output)?;
    let proxies: Vec<bool> = all.iter().map(|at| wants_proxy(*at) || facts[*at].has_proxy()).collect();
    let runs_applications = options.apps || inherited.only_routes;
    let preparation = Preparation {
        options: &options,
        plan: &plan,
        network: &network,
        uploads: &to_upload,
        proxies: &proxies,
        runs_applications,
    };
    let firewalls = preparation.run(&mut fleet, &mut facts, output)?;
    // Only the addresses can differ from the first plan.
    let plan = formation::plan(&facts, &options.settings)
        .map_err(|refusal| refused(refusal, machines, &fleet.targets()))?;
    for note in plan.settings.notes.iter().cloned().chain(facts.iter().flat_map(Facts::left_out)) {
        output.note(&note);
    }
    let units_for = |(number, facts): (usize, &Facts)| {
        let choices = UnitChoices {
            proxy: wants_proxy(number),
            client: &inherited.client,
            protection: &protection,
            has_dns_port: options.settings.dns_port.is_some(),
        };
        units(&plan, number, facts, choices, output)
    };
    let units = facts.iter().enumerate().map(units_for).collect::<anyhow::Result<Vec<_>>>()?;
    save_before_upgrade(&fleet, &facts, &uploads, &options, output)?;
    let may_change_later =
        has_scheduler || federation.restarts_agents() || all.iter().any(|at| network.changes(*at));
    let wants_proxy: Vec<bool> = all.iter().map(|number| wants_proxy(*number)).collect();
    let installation = Installation {
        facts: &facts,
        uploads: &uploads,
        units: &units,
        federation: &federation,
        joining: &joining,
        wants_proxy: &wants_proxy,
        runs_applications,
        may_change_later,
    };
    let done = installation.run(&mut fleet, output);
    if done.is_empty() {
        return Ok(EXIT_FAILED);
    }
    if forms_cluster {
        remembered::remember_unfinished(&fleet, machines, output);
    }
    let expected = expected(&plan, &facts);
    restart_each(&mut fleet, &done, &expected, wait, output)?;
    if !until_formed(&fleet, &expected, wait, output) {
        return Ok(EXIT_FAILED);
    }
    federation.roll_out(&mut fleet, &expected, wait, output)?;
    let unchanged = unchanged(&done, &federation, &network);
    let completion = Completion {
        facts,
        protection,
        federation,
        network,
        signers,
        restore,
        unchanged,
        joining,
        proxies,
        firewalls,
        runs_applications,
    };
    completion.run(&mut fleet, machines, &options, output)
}

/// Refuses the members that have to be upgraded with another release first.
fn check_releases(facts: &[Facts]) -> anyhow::Result<()> {
    let unsupported = facts.iter().filter(|facts| facts.has_unsupported_release());
    let names: Vec<&str> = unsupported.map(|facts| facts.name.as_str()).collect();
    if names.is_empty() { Ok(()) } else { Err(unsupported_release(&names)) }
}

/// Saves a snapshot if the command is about to replace the binary of a member.
fn save_before_upgrade(
    fleet: &Fleet,
    facts: &[Facts],
    uploads: &Uploads<'_>,
    options: &Options,
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    if !options.no_snapshot
        && let Some(member) = uploads.first_upgraded(fleet, facts)?
    {
        backup::before_upgrade(member, output)?;
    }
    Ok(())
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

/// Plans with the addresses that have yet to be tested. A refusal prepares the remedy that it suggests.
fn first_plan(
    fleet: &mut Fleet,
    machines: &MachineOptions,
    facts: &[Facts],
    rings: &[Option<KeyRing>],
    options: &Options,
    output: &mut dyn Console,
) -> anyhow::Result<Plan> {
    formation::plan(facts, &options.settings).or_else(|refusal| {
        if let (Refusal::Clusters { one, other, .. }, Some(name)) = (&refusal, machines.named_cluster()) {
            return Err(fault(
                format!("nothing was changed: {one} and {other} belong to different clusters, but only `{name}` is selected"),
                "omit the machine of the other cluster",
            ));
        }
        let targets = fleet.targets();
        copy_next_key(fleet, &refusal, facts, rings, output)?;
        Err(refused(refusal, machines, &targets))
    })
}

fn invalid_choice(error: InvalidChoice) -> anyhow::Error {
    let advice = match &error {
        InvalidChoice::Member { name, .. } => {
            format!(
                "remove it with `corediscover fleet down {}`, and add it again with the new address",
                quote(name)
            )
        }
        _ => "correct --advertise, and run the command again".to_owned(),
    };
    fault(format!("nothing was changed: {error}"), advice)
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
