//! Connects to machines of which the workstation has only the address in the cluster.
//!
//! That address may be private, so a machine that is already connected serves as a jump host. That machine also
//! confirms host keys that the workstation has never seen.

use std::net::IpAddr;

use anyhow::Context as _;
use corediscover_base::metadata::Metadata;
use corediscover_catalog::schedule::overview::{MachineView, Overview};
use corediscover_host::console::Console;
use corediscover_host::hint::{advise, causes, fault};
use corediscover_scheduler::operations::report::report_failure;
use corediscover_ssh::model::certificate::blob_of;
use corediscover_ssh::model::known_hosts::{fingerprint, kind_of};
use corediscover_ssh::model::machines::Target;
use corediscover_ssh::{Settings, UnknownHostKey, restore_at_signals};

use crate::commands::machines::MachineOptions;
use crate::{Machine, on_all};

#[derive(Default)]
pub(in crate::commands) struct Reached {
    pub(in crate::commands) machines: Vec<Machine>,
    /// The machine-ids of those that were reached through the gateway.
    pub(in crate::commands) indirect: Vec<String>,
    /// The addresses of the machines whose failures have been reported.
    pub(in crate::commands) failed: Vec<String>,
}

/// A machine that is not connected yet.
struct Attempt<'a> {
    node: &'a str,
    view: &'a MachineView,
    target: Target,
    /// The failure on each route so far.
    errors: Vec<anyhow::Error>,
}

impl Attempt<'_> {
    /// The host, and its name in `known_hosts` behind a gateway. Other clusters and later machines can have the same address.
    fn key_alias(&self) -> Option<(String, String)> {
        let id = &self.view.machine_id;
        let is_valid = !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_valid.then(|| (self.target.host.clone(), format!("corediscover-{id}")))
    }
}

/// Whether a connected machine is this member. Without the scheduler, only its name is known.
fn is_machine(machine: &Machine, node: &str, view: &MachineView) -> bool {
    if view.machine_id.is_empty() {
        machine.node().as_deref() == Some(node)
    } else {
        machine.survey.machine_id == view.machine_id
    }
}

/// Tries the host under which the workstation knew the machine before it left.
fn reach_departed(attempt: &Attempt<'_>, options: &MachineOptions, settings: &Settings) -> Option<Machine> {
    let host = options.remembered.as_ref()?.entry.departed.get(attempt.node)?;
    let machine = Machine::reach(&Target::parse(host).ok()?, settings).ok()?;
    is_machine(&machine, attempt.node, attempt.view).then_some(machine)
}

/// `gateway` is a connected machine of the cluster, whose host key has been verified.
pub(in crate::commands) fn reach(
    nodes: &[&str],
    gateway: Option<&Machine>,
    overview: &Overview,
    options: &MachineOptions,
    output: &mut dyn Console,
) -> anyhow::Result<Reached> {
    let attempt = |node: &&str| {
        let (node, view) = overview.machines.get_key_value(*node)?;
        // The table is not trusted, and a host name could reach a `ProxyCommand`.
        view.address.parse::<IpAddr>().ok()?;
        let target = Target {
            name: view.address.clone(),
            user: gateway.map(|machine| machine.connection.user.clone()),
            host: view.address.clone(),
            port: options.ssh_port,
            vagrant: None,
            metadata: Metadata::new(),
        };
        Some(Attempt { node, view, target, errors: Vec::new() })
    };
    let (mut pending, mut reached): (Vec<Attempt<'_>>, _) =
        (nodes.iter().filter_map(attempt).collect(), Reached::default());
    if pending.is_empty() {
        return Ok(reached);
    }
    let mut settings = options.settings()?;
    restore_at_signals()?;
    pending.retain(|attempt| {
        let returned = reach_departed(attempt, options, &settings);
        let is_pending = returned.is_none();
        reached.machines.extend(returned);
        is_pending
    });
    // The user's own jump host applies to all machines.
    match gateway.filter(|_| options.tunnel.is_none()) {
        None => try_route(&mut pending, &mut reached, gateway, &settings, output),
        Some(jump) => {
            for tunnel in routes(jump, overview) {
                let aliases = tunnel.iter().flat_map(|_| &pending).filter_map(Attempt::key_alias).collect();
                let (is_indirect, before) = (tunnel.is_some(), reached.machines.len());
                settings.config = settings.config.with_tunnel(tunnel).with_key_aliases(aliases);
                try_route(&mut pending, &mut reached, gateway, &settings, output);
                if is_indirect {
                    let added = &reached.machines[before..];
                    reached.indirect.extend(added.iter().map(|machine| machine.survey.machine_id.clone()));
                }
            }
        }
    }
    for Attempt { node, target, errors, .. } in pending {
        let advice = format!(
            "{} is the cluster address of {node}. If SSH reaches it under another name, add that to --machines",
            target.name
        );
        report_failure(node, &advise(combine(errors), advice), output);
        reached.failed.push(target.name);
    }
    Ok(reached)
}

/// The jump host of each route. A route that does not exist can cost a timeout, so the likelier one comes first.
fn routes(gateway: &Machine, overview: &Overview) -> [Option<Target>; 2] {
    let address = gateway.connection.address.map(|address| address.to_string());
    let is_inside = overview.machines.values().any(|view| Some(&view.address) == address.as_ref());
    let jump = Some(gateway.target.clone());
    if is_inside { [None, jump] } else { [jump, None] }
}

/// Keeps the hint of the first failure, and names the other failures that differ from it.
fn combine(errors: Vec<anyhow::Error>) -> anyhow::Error {
    let add = |first: anyhow::Error, other: anyhow::Error| {
        if causes(&first) == causes(&other) { first } else { first.context(causes(&other)) }
    };
    errors.into_iter().reduce(add).unwrap_or_else(|| anyhow::anyhow!("there is no route to it"))
}

fn try_route(
    pending: &mut Vec<Attempt<'_>>,
    reached: &mut Reached,
    gateway: Option<&Machine>,
    settings: &Settings,
    output: &mut dyn Console,
) {
    let results = on_all(pending, |attempt| Machine::reach(&attempt.target, settings), |_, _| ());
    for (mut attempt, result) in std::mem::take(pending).into_iter().zip(results) {
        let result = result.or_else(|error| {
            let Some((unknown, gateway)) = error.downcast_ref::<UnknownHostKey>().zip(gateway) else {
                return Err(error);
            };
            if let Err(cause) = confirm_key(unknown, &attempt.target.host, gateway) {
                return Err(error.context(causes(&cause)));
            }
            unknown.accept()?;
            output.note(&format!(
                "note: added the host key of {} ({}) to known_hosts, because {} sees the same key there: {}",
                attempt.node,
                attempt.target.host,
                gateway.target.name,
                fingerprint(&unknown.key)
            ));
            Machine::reach(&attempt.target, settings)
        });
        match result.and_then(|machine| check_identity(machine, attempt.node, attempt.view)) {
            Ok(machine) => reached.machines.push(machine),
            Err(error) => {
                attempt.errors.push(error);
                pending.push(attempt);
            }
        }
    }
}

/// Checks that the gateway finds the same key at this address.
fn confirm_key(unknown: &UnknownHostKey, address: &str, gateway: &Machine) -> anyhow::Result<()> {
    let name = &gateway.target.name;
    // Each type needs a connection, and sshd and firewalls block a client that makes many.
    let kind = match kind_of(&unknown.key) {
        Some("ssh-ed25519") => "ed25519",
        Some("ssh-rsa") => "rsa",
        _ => "ecdsa",
    };
    let output =
        gateway.connection.look(&["ssh-keyscan", "-t", kind, "-p", &unknown.port.to_string(), address])?;
    let text = output
        .expect_success("ssh-keyscan")
        .with_context(|| format!("{name} cannot confirm the host key"))?;
    let mut keys = text.lines().filter_map(|line| blob_of(line.split_once(' ')?.1));
    anyhow::ensure!(keys.any(|key| key == unknown.key), "{name} does not see the same host key at {address}");
    Ok(())
}

/// A private address can belong to an unrelated machine in the workstation's own network.
fn check_identity(machine: Machine, node: &str, view: &MachineView) -> anyhow::Result<Machine> {
    if is_machine(&machine, node, view) {
        return Ok(machine);
    }
    Err(fault(
        format!("{} is {}, which is another machine", view.address, machine.survey.hostname),
        "pass a jump host in the cluster's network with --tunnel",
    ))
}
