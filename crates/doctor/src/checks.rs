//! Passes the collected facts to each check.

use corediscover_agent_config::ConsulImage;
use corediscover_base::address::AddressSource;
use corediscover_base::host_facts::{Listener, Protocol};
use corediscover_base::key_ring::PlainText;
use corediscover_provision::model::units::AGENT;

use crate::collect::Observations;
use crate::collect::network::{Inspection, Network};
use crate::gaps::{is_root, unreadable};
use crate::installation::Installation;
use crate::model::coverage::{Inputs, Reason};
use crate::model::diagnosis::Diagnosis;
use crate::model::docker::Engine;
use crate::model::exposure::OpenPort;
use crate::model::gossip_port::LocalMachine;
use crate::model::network::firewall::TunnelPort;
use crate::model::{
    Check, Report, address, certificates, clock, cluster, datacenters, docker, etcd, exposure, files,
    identity, keys, network, open_docker, ports, resolver, scheduler, security, tokens, units, upkeep,
};
use crate::status::upkeep::expiry_notes;

/// The name of the check that all settings could be read.
const SETTINGS: &str = "settings";

/// Runs all checks.
pub(crate) fn run(settings: &Installation, facts: &Observations) -> Diagnosis {
    let mut all = Diagnosis::from(Report {
        settings: settings.sources.clone(),
        checks: Vec::new(),
        notes: facts.notes.clone(),
    });
    all.run(units::NAME, |inputs| {
        // An agent that was started by hand has no units.
        inputs.otherwise(Reason::NotApplicable);
        Some(units::judge(&units::Facts {
            agent_answers: facts.agent_responds(),
            ..inputs.get(&facts.units)?.clone()
        }))
    });
    let should_respond =
        settings.has_unit(AGENT) && all.report.checks.iter().all(|units| units.findings.is_empty());
    all.run(ports::NAME, |inputs| check_ports(settings, facts, inputs));
    all.run(cluster::NAME, |inputs| check_cluster(settings, facts, should_respond, inputs));
    all.run(address::NAME, |inputs| check_address(settings, facts, inputs));
    all.run(identity::NAME, |inputs| check_identity(settings, facts, inputs));
    all.run(etcd::NAME, |inputs| Some(etcd::judge(&facts.store.facts(inputs)?)));
    all.run(keys::NAME, |inputs| check_keys(facts, inputs));
    all.run(resolver::NAME, |inputs| {
        let found = inputs.get(&facts.resolver)?.clone();
        let (library, inside) = (inputs.read(&facts.library).cloned(), inputs.read(&facts.inside).cloned());
        Some(resolver::judge(&resolver::Facts { library, inside, ..found }))
    });
    all.run(docker::NAME, |inputs| {
        let found = inputs.get(&facts.docker)?;
        if found.is_absent() {
            inputs.otherwise(Reason::NotApplicable);
        } else if found.engine == Engine::Denied {
            inputs.otherwise(Reason::Root);
        }
        Some(docker::judge(found))
    });
    all.run(open_docker::NAME, |inputs| {
        let is_public = |one: &Listener| one.protocol == Protocol::Tcp && !one.address.is_loopback();
        need_holders(inputs.get(&facts.listeners)?, is_public, inputs);
        Some(open_docker::judge(inputs.get(&facts.open_docker)?))
    });
    all.run(clock::NAME, |inputs| {
        let synchronised = inputs.read(&facts.synchronised).copied();
        Some(clock::judge(&clock::Facts {
            synchronised,
            container: false,
            others: facts.store.clocks(inputs),
        }))
    });
    all.run(files::NAME, |inputs| {
        inputs.otherwise(unreadable());
        if ConsulImage::is_active() {
            inputs.lack(Reason::Container.gap("who can read mounted files, such as the cluster key"));
        }
        inputs.get(&facts.files).map(|found| files::judge(&found.entries, &found.unread))
    });
    all.run(SETTINGS, |inputs| {
        settings.gaps.iter().for_each(|gap| inputs.lack(gap.clone()));
        Some(Check::of(SETTINGS, Vec::new()))
    });
    if let Some(overview) = &facts.scheduler {
        all.run(scheduler::NAME, |inputs| {
            Some(scheduler::judge_on(overview, &inputs.get(&facts.agent)?.node))
        });
    }
    if let Some(report) = &facts.federation {
        all.run(datacenters::NAME, |_| Some(datacenters::judge(report)));
    }
    if let Some(report) = &facts.acme {
        all.run(upkeep::ACME, |_| Some(upkeep::judge_certificates(report)));
        all.report.notes.extend(expiry_notes(report));
    }
    if let Some(report) = &facts.snapshots {
        all.run(upkeep::SNAPSHOTS, |_| Some(upkeep::judge_snapshots(report)));
    }
    if let Some(report) = &facts.volume_backups {
        all.run(upkeep::VOLUME_BACKUPS, |_| Some(upkeep::judge_volume_backups(report)));
    }
    run_network_checks(facts, &mut all);
    run_security_checks(settings, facts, &mut all);
    all
}

fn run_network_checks(facts: &Observations, all: &mut Diagnosis) {
    match &facts.network {
        Network::Unused => {}
        Network::NotJoined => all.run(network::NAME, |_| Some(network::not_joined())),
        Network::Unreadable(gap) => all.run(network::NAME, |inputs| {
            inputs.lack(gap.clone());
            None
        }),
        Network::Inspected(found) => {
            all.run(network::NAME, |_| Some(network::judge(&found.status)));
            all.run(network::peers::NAME, |inputs| check_peers(facts, found, inputs));
            all.run(network::firewall::NAME, |inputs| {
                let firewalld = inputs.get(&found.firewalld).and_then(Option::as_ref);
                let chains = inputs.get(&found.forward_chains).map(Vec::as_slice);
                Some(network::firewall::judge(firewalld, chains.unwrap_or_default()))
            });
        }
    }
}

fn check_peers(facts: &Observations, found: &Inspection, inputs: &mut Inputs) -> Option<Check> {
    inputs.otherwise(Reason::Timeout);
    let peers = &found.status.peers;
    let (members, outcomes) = (inputs.get(&found.members).map(Vec::as_slice), inputs.get(&found.outcomes));
    let firewall = facts.firewall.clone();
    let machine = if let Some(agent) = members.and(inputs.get(&facts.agent)) {
        agent.here(firewall)
    } else {
        let others = peers.iter().map(|peer| peer.endpoint.ip().to_string()).collect();
        LocalMachine { firewall, others, ..LocalMachine::default() }
    };
    let has_firewalld = inputs.get(&found.firewalld).is_some_and(Option::is_some);
    let port = TunnelPort { number: found.status.settings?.port, machine, has_firewalld };
    Some(network::peers::judge(&network::peers::Facts { peers, members, outcomes, port }))
}

fn run_security_checks(settings: &Installation, facts: &Observations, all: &mut Diagnosis) {
    let mut tls = None;
    all.run(certificates::NAME, |inputs| {
        // Only the agent knows its loaded certificates and its failed connections.
        let is_complete = inputs.get(&facts.protection).is_some();
        tls = inputs.get(&facts.certificates);
        let found = tls?;
        let mut check = certificates::judge(found);
        let configured = settings.tls_files.iter();
        check.findings.extend(configured.filter_map(|files| certificates::not_applied(files.service, found)));
        if is_complete && found.certificates.is_empty() && check.findings.is_empty() {
            inputs.lack(
                Reason::NotApplicable.gap("the agent uses neither HTTPS nor certificates between agents"),
            );
        }
        Some(check)
    });
    if let Some(tls) = tls {
        let affected = all
            .report
            .checks
            .iter_mut()
            .filter(|check| [cluster::NAME, resolver::NAME].contains(&check.name));
        affected.for_each(|check| certificates::correct_advice(check, tls));
    }
    all.run(tokens::NAME, |inputs| {
        let findings = facts.tokens.iter().filter_map(|fact| inputs.get(fact)).flatten();
        Some(Check::of(tokens::NAME, findings.cloned().collect()))
    });
    all.run(security::NAME, |inputs| {
        let agent = inputs.get(&facts.agent)?;
        // The visible members are compared even if others are hidden.
        inputs.get(&facts.members);
        if !agent.failed.is_empty() {
            inputs.lack(
                Reason::MemberDown.gap(format!("the settings of {} are unknown", agent.failed.join(", "))),
            );
        }
        Some(security::judge(agent.cluster_mode, agent.policy, &agent.alive))
    });
    let mut open = Vec::new();
    all.run(exposure::NAME, |inputs| {
        open = agent_ports(facts, inputs).unwrap_or_default();
        let others = exposure::of_others(inputs.get(&facts.listeners)?, &open);
        open.extend(others);
        Some(Check::of(exposure::NAME, Vec::new()))
    });
    open.extend(facts.network.status().and_then(network::open_port));
    all.open = open;
}

fn agent_ports(facts: &Observations, inputs: &mut Inputs) -> Option<Vec<OpenPort>> {
    let (agent, protection) = (inputs.get(&facts.agent)?, inputs.get(&facts.protection)?);
    if protection.anonymous.is_none() {
        inputs.lack(Reason::Failure.gap("the agent cannot resolve its token for requests that have none"));
    }
    let requires_key = agent.gossip.ring.as_ref().is_some_and(|ring| ring.plain() == PlainText::Refused);
    Some(exposure::of_agent(protection, agent.security, requires_key))
}

/// Records a gap if this user cannot see which program holds a relevant socket.
fn need_holders(listeners: &[Listener], is_relevant: impl Fn(&Listener) -> bool, inputs: &mut Inputs) {
    if !is_root() && listeners.iter().any(|one| one.holder.is_none() && is_relevant(one)) {
        inputs.lack(Reason::Root.gap("only root can see which programs hold the ports"));
    }
}

fn check_ports(settings: &Installation, facts: &Observations, inputs: &mut Inputs) -> Option<Check> {
    let (needed, listeners) = (settings.needed_ports(facts.needs_port_53), inputs.get(&facts.listeners)?);
    need_holders(listeners, |one| needed.iter().any(|need| need.port == one.port), inputs);
    inputs.otherwise(unreadable());
    Some(ports::judge(&needed, listeners, facts.agent_responds()))
}

fn check_cluster(
    settings: &Installation,
    facts: &Observations,
    should_respond: bool,
    inputs: &mut Inputs,
) -> Option<Check> {
    let agent = inputs.get(&facts.agent);
    agent.iter().flat_map(|agent| &agent.gaps).for_each(|gap| inputs.lack(gap.clone()));
    let here = agent.map_or_default(|agent| agent.here(facts.firewall.clone()));
    let mut check = cluster::judge(&cluster::Facts {
        agent: settings.http.to_string(),
        told: match agent {
            Some(agent) => Ok(agent.view.clone()),
            None => Err(facts.agent_error.clone()?),
        },
        should_answer: should_respond,
        place: settings.place(),
        here: here.clone(),
    });
    if let Some(network) = facts.network.status().and_then(|status| status.settings) {
        check.findings.iter_mut().for_each(|finding| here.add_tunnel_port(finding, network.port));
    }
    check
        .findings
        .extend(agent.and_then(|agent| agent.no_replacement.as_deref()).map(cluster::no_replacement));
    Some(check)
}

fn check_address(settings: &Installation, facts: &Observations, inputs: &mut Inputs) -> Option<Check> {
    let machine = inputs.get(&facts.addresses)?.clone();
    let advertised = inputs.read(&facts.agent).map(|agent| agent.address);
    if let Ok(address) = advertised
        && ConsulImage::is_active()
        && machine.interface_of(address).is_none()
    {
        // An agent behind published ports advertises an address of its host.
        inputs.lack(Reason::Container.gap(format!("whether {address} is an address of the host")));
        return None;
    }
    // Without our units the intended address is unknown, so the one that the agent advertises is checked.
    let advertise = settings.advertise.clone().unwrap_or(match advertised {
        Ok(address) => address::Advertise::Fixed(address),
        Err(_) => address::Advertise::Source(AddressSource::Auto),
    });
    let show = format!("{} address", settings.program);
    let unit = settings.file_of(AGENT).map(|path| path.display().to_string());
    Some(address::judge(&address::Facts { advertise, advertised, machine, unit, show }))
}

fn check_identity(settings: &Installation, facts: &Observations, inputs: &mut Inputs) -> Option<Check> {
    if facts.disk.machine_id == identity::File::Missing && ConsulImage::is_active() {
        inputs.lack(Reason::Container.gap("the host's machine-id is not mounted"));
        return None;
    }
    Some(identity::judge(&identity::Facts {
        path: settings.machine_id_file.display().to_string(),
        file: facts.disk.machine_id.clone(),
        program: settings.program.clone(),
        data_dir: settings.data_dir.display().to_string(),
        own_disk: inputs.get(&facts.disk.stored).and_then(|stored| stored.incarnation.clone()),
        own_addresses: facts.disk.addresses.clone(),
        claims: inputs.read(&facts.store.view()).map(|view| view.claims.clone()),
        members: inputs.read(&facts.members).cloned(),
    }))
}

fn check_keys(facts: &Observations, inputs: &mut Inputs) -> Option<Check> {
    let view = inputs.get(&facts.store.view())?.clone();
    let of_agent = inputs.get(&facts.agent).and_then(|agent| agent.cluster.clone());
    let members = if inputs.get(&facts.agent).is_some_and(|agent| agent.view.is_alone()) {
        // The claims of all healthy machines would look stale.
        let gap = Reason::NoLeader.gap("this agent has reached no other member");
        inputs.lack(gap.clone());
        Err(gap.detail)
    } else {
        inputs.read(&facts.members).cloned()
    };
    Some(keys::judge(&keys::Facts {
        view: Ok(view),
        members,
        cluster: of_agent.or_else(|| inputs.get(&facts.disk.stored)?.cluster.clone()),
        prefix: facts.store.prefix.clone(),
        remove: facts.store.remove(),
    }))
}
