//! Chooses the units and settings that `fleet up` installs on each machine.

use std::net::IpAddr;

use anyhow::ensure;
use corediscover_base::address::AddressSource;
use corediscover_catalog::acl::SecurityMode;
use corediscover_host::console::Console;
use corediscover_provision::model::binary::BINARY_PATH;
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::etcd::Etcd;
use corediscover_provision::model::in_force::InForce;
use corediscover_provision::model::spec::DnsPort;
use corediscover_provision::model::system::Systemd;
use corediscover_provision::model::units::{
    AGENT, Manager, Place, REGISTRATOR, UnitFile, has_use, member_unit_files, unit_files_at,
};
use corediscover_provision::model::{Spec, tokens};
use corediscover_resolver::model::PORTS_SINCE;

use super::protection::Protection;
use crate::cluster_key::KEY_FILE;
use crate::commands::connected::Fleet;
use crate::model::formation::{Facts, HEAD, Inheritance, Plan, Role, Settings};
use crate::up::Units;

/// Determines what new machines inherit from the members. `proxy` is the flag `--proxy`.
pub(super) fn inherit(
    fleet: &mut Fleet,
    plan: &Plan,
    facts: &[Facts],
    proxy: bool,
    output: &mut dyn Console,
) -> anyhow::Result<Inheritance> {
    let members = plan.parts.iter().filter(|part| part.becomes.is_none()).count();
    if members == 0 || members == facts.len() {
        return Ok(Inheritance::default());
    }
    let all: Vec<usize> = (0..facts.len()).collect();
    let read = fleet.on(&all, |_, machine| machine.customisation(), |_| None, output);
    ensure!(read.len() == all.len(), "nothing was changed: the units of some machines could not be read");
    let custom: Vec<_> = read.into_iter().map(|(_, custom)| custom).collect();
    let inherited = Inheritance::of(plan, facts, &custom, proxy);
    for note in &inherited.notes {
        output.note(note);
    }
    Ok(inherited)
}

/// The choices that determine one machine's units, beyond the plan.
#[derive(Clone, Copy)]
pub(super) struct UnitChoices<'a> {
    pub(super) proxy: bool,
    /// The addresses of the agent's API.
    pub(super) client: &'a [IpAddr],
    pub(super) protection: &'a Protection,
    /// Whether the operator has passed `--dns-port`.
    pub(super) has_dns_port: bool,
}

/// Returns the units to install on a machine. An existing member keeps its units, and gains those for newly
/// installed software such as Docker and for newly requested features.
pub(super) fn units(
    plan: &Plan,
    number: usize,
    facts: &Facts,
    choices: UnitChoices<'_>,
    output: &mut dyn Console,
) -> anyhow::Result<Units> {
    let UnitChoices { proxy, client, protection, has_dns_port } = choices;
    let part = &plan.parts[number];
    let spec = Spec {
        fleet: false,
        proxy: proxy && facts.can_proxy(),
        binary: format!("path={BINARY_PATH}").parse()?,
        systemd: Systemd::found(facts.systemd),
        ..Spec::default()
    };
    let (key, secure) = (protection.key.as_ref(), protection.mode == SecurityMode::On);
    let tokens_unit = (protection.mode != SecurityMode::Off)
        .then(|| tokens::unit_file(&spec, Manager::Systemd))
        .transpose()?;
    let has_use = |unit: &UnitFile| {
        let can_start = unit.name != REGISTRATOR || facts.group_fix.is_none();
        can_start && has_use(unit.name, facts.docker, facts.resolved)
    };
    let Some(role) = part.becomes else {
        let shared = facts.in_force();
        let settings = shared.clone().unwrap_or_default();
        // Values from the settings file can be left out of the units, unless they change what the units do.
        let file = Draft { secure: None, ..facts.settings.clone() };
        let is_in_file = file != Draft::default() && settings.needs_resolver_for_containers();
        let InForce { domain, dns_port, client, .. } = if is_in_file { InForce::default() } else { settings };
        let files = member_unit_files(&Spec { domain, dns_port, client, ..spec })?;
        let is_lacking =
            |unit: &UnitFile| unit.name != AGENT && has_use(unit) && !facts.units.contains(&unit.name);
        let lacking: Vec<UnitFile> = files.into_iter().chain(tokens_unit).filter(is_lacking).collect();
        return Ok(Units::Lacking(match shared {
            Err(strange) if !lacking.is_empty() => {
                let names: Vec<&str> = lacking.iter().map(|unit| unit.name).collect();
                output.note(&format!(
                    "{}: `fleet up` cannot parse `{strange}` in {AGENT}, so it did not install {}. Write these units \
                     with `corediscover units --only UNIT`",
                    facts.name,
                    names.join(", ")
                ));
                Vec::new()
            }
            _ => lacking,
        }));
    };
    let Settings { datacenter, domain, dns_port, .. } = plan.settings.clone();
    // SELinux lets systemd-resolved use TCP only on port 53, and an old one cannot use another port at all.
    let needs_standard_port =
        facts.resolved && (facts.selinux || facts.systemd.is_some_and(|version| version < PORTS_SINCE));
    let dns_port = if needs_standard_port && !has_dns_port { DnsPort::STANDARD } else { dns_port };
    let settings = InForce { domain, dns_port, client: client.to_vec(), secure };
    let is_in_file = client.is_empty() || settings.needs_resolver_for_containers();
    let InForce { domain, dns_port, client, .. } =
        if is_in_file { InForce::default() } else { settings.clone() };
    let spec = Spec {
        servers: plan.servers,
        etcd: Etcd::Absent { join: plan.join.iter().map(|address| (*address).into()).collect() },
        datacenter,
        domain,
        address: AddressSource::Auto,
        encrypt_file: key.map(|_| KEY_FILE.parse()).transpose()?,
        dns_port,
        client,
        secure,
        ..spec
    };
    let place = Place { head: HEAD, advertise: part.address, is_server: role == Role::Server };
    let mut units: Vec<UnitFile> = unit_files_at(&spec, place)?.into_iter().filter(has_use).collect();
    // A secure spec includes this unit. During an audit, the machine needs the unit but not `-secure`.
    units.extend(tokens_unit.filter(|_| !secure));
    Ok(Units::All { units, settings, key: key.cloned() })
}
