//! Checks that the cluster can spare this machine and its data, before anything is uninstalled.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_agent_config::PEERS_FILE;
use corediscover_base::shell::quote;
use corediscover_client::{Address, Client};
use corediscover_doctor::model::cluster::Disagreement;
use corediscover_doctor::status;
use corediscover_election::INCARNATION_FILE;
use corediscover_fleet::commands::down::last_copy;
use corediscover_fleet::model::departure::{Departure, departure};
use corediscover_host::console::Console;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_host::runtime::block_on;
use corediscover_host::{interfaces, names};
use corediscover_provision::model::units::AGENT;
use corediscover_raft::consensus::FOLDER as RAFT_DIRECTORY;
use corediscover_scheduler::operations::removal::check_not_moving;

use crate::installation::{CONFIGURATION, DATA, data_dir, node_name, systemctl};
use crate::leave;
use crate::leave::ExplainError;
use crate::options::UninstallOptions;

/// An agent that can leave its cluster.
pub(crate) struct Leaving {
    pub(crate) client: Client,
    /// Whether this is the only server of a cluster that has other members. If so, no other machine has a
    /// full copy of the data yet.
    pub(crate) is_only: bool,
    /// Whether this is the only server, and no other member can take over its data.
    pub(crate) is_last: bool,
}

/// Checks that the cluster can spare this machine. Returns `None` if its agent is not running.
pub(crate) fn prepare(
    options: &UninstallOptions<'_>,
    console: &mut dyn Console,
) -> anyhow::Result<Option<Leaving>> {
    let state = systemctl(&["show", "--property=ActiveState", AGENT])?;
    let runs = ["active", "activating", "reloading"];
    if !state.lines().filter_map(|line| line.strip_prefix("ActiveState=")).any(|state| runs.contains(&state))
    {
        if Path::new(DATA).join(INCARNATION_FILE).exists() {
            suggest_force_leave(console);
        }
        return Ok(None);
    }
    let client = (options.connect)()?;
    if !is_local(client.address()) {
        return Err(fault(
            format!(
                "the agent at {} is on another machine, so the wrong machine would leave the cluster",
                client.address()
            ),
            "select the local agent with --http-addr, or unset CONSUL_HTTP_ADDR",
        ));
    }
    let own = match block_on(async { Ok(client.agent_self().await) })? {
        Ok(own) => own["Config"]["NodeName"].as_str().unwrap_or_default().to_owned(),
        Err(_) if options.force => {
            suggest_force_leave(console);
            return Ok(None);
        }
        Err(error) if error.is_forbidden() => {
            return Err((options.explain)(error, "nothing was uninstalled: the agent rejected the request"));
        }
        Err(error) => {
            return Err(fault(
                format!("the agent is running but does not respond, so it cannot leave its cluster: {error}"),
                "set its address with --http-addr, or use --force to uninstall without leaving",
            ));
        }
    };
    let found = match block_on(async { Ok(status::read(&client).await) })? {
        Ok(found) => found,
        Err(error) if error.is_unreachable() && !options.force => {
            return Err((options.explain)(
                error,
                "nothing was uninstalled, because the cluster's state is unknown",
            ));
        }
        // If the cluster has not formed, no other machine depends on this agent.
        Err(_) => return Ok(Some(Leaving { client, is_only: false, is_last: false })),
    };
    if !options.force {
        check_visibility(&found.disagreements)?;
        check_not_moving(&client, &own).map_err(|error| error.context("nothing was uninstalled"))?;
    }
    let is_only = match departure(&own, &found.voters, &found.peers) {
        Departure::Replaced { is_only } => is_only,
        Departure::Harmful { servers, left } if !options.force => {
            return Err(fault(
                format!(
                    "nothing was uninstalled: without this machine only {left} of {servers} servers would be \
                     available, and the cluster would lose quorum"
                ),
                "start the servers that are down, or add a machine to replace this one; --force uninstalls anyway",
            ));
        }
        Departure::AtOnce | Departure::Harmful { .. } => false,
    };
    let is_last = !is_only
        && !found.leader.is_empty()
        && found.members.iter().all(|member| member.name == own || member.status != "alive");
    Ok(Some(Leaving { client, is_only, is_last }))
}

/// Saves the cluster's data in a directory that the purge leaves alone, and returns the message for the operator.
pub(crate) fn save_snapshot(client: &Client, directory: &Path) -> anyhow::Result<String> {
    let is_purged = |path: PathBuf| path.starts_with(data_dir()) || path.starts_with(CONFIGURATION);
    if directory.canonicalize().is_ok_and(is_purged) {
        return Err(fault(
            "the snapshot would be in a directory that is deleted",
            "choose another one with --snapshot-dir",
        ));
    }
    let reply = block_on(async { Ok(client.snapshot(&[]).await?.accepted()?) })
        .context("no snapshot can be taken")
        .hint(format!("with ACLs, pass a management token with --token-file; {}", last_copy::WITHOUT))?;
    last_copy::store(directory, &reply.body)
}

/// Fails if the machine has data that the rest of the cluster needs. A running server is replaced.
pub(crate) fn check_data(leaving: Option<&Leaving>, explain: ExplainError) -> anyhow::Result<()> {
    let units = corediscover_scheduler::units_with_local_data()?;
    if !units.is_empty() {
        return Err(fault(
            format!("these units keep data on this machine: {}", units.join(", ")),
            "move or destroy them first (see docs/scheduler.md); with --force, they wait if they are pinned, and \
             otherwise start elsewhere without their data",
        ));
    }
    match leaving {
        Some(leaving) => leave::prepare(&leaving.client, explain),
        // Only an agent that has seen other members has a file of peers.
        None if [RAFT_DIRECTORY, PEERS_FILE].iter().all(|name| data_dir().join(name).exists()) => Err(fault(
            "this server's agent is not running, so it is unknown whether other servers have its data",
            "run `systemctl start corediscover-agent` first, or add --force if `corediscover status` on another \
             member shows a leader",
        )),
        None => Ok(()),
    }
}

/// Fails if ACLs hide some members. Without the full list, it is unknown whether this machine holds the only
/// copy of KV entries that other members still need.
fn check_visibility(found: &[Disagreement]) -> anyhow::Result<()> {
    if !found.contains(&Disagreement::Hidden) {
        return Ok(());
    }
    Err(fault(
        "nothing was uninstalled: the token cannot read all nodes, so it is unknown whether the cluster needs this one",
        "pass a token with `node` read permission for all nodes with --token-file; --force uninstalls anyway",
    ))
}

/// Whether an agent's address is one of this machine's.
fn is_local(address: &Address) -> bool {
    let (Address::Http { host, port } | Address::Https { host, port }) = address else { return true };
    let Ok(found) = names::resolve_blocking(host, *port) else { return false };
    let own = interfaces::addresses().unwrap_or_default();
    found
        .iter()
        .all(|found| found.ip().is_loopback() || own.iter().any(|(_, address)| *address == found.ip()))
}

fn suggest_force_leave(console: &mut dyn Console) {
    console.note(&format!(
        "this machine's agent cannot leave the cluster gracefully. If other members still list it, run \
         `corediscover force-leave {}` on one of them",
        quote(&node_name())
    ));
}

#[cfg(test)]
mod tests {
    use corediscover_host::hint::causes;

    use super::{Disagreement, check_visibility, is_local};

    #[test]
    fn fails_if_the_token_cannot_read_all_members() {
        let refused = causes(&check_visibility(&[Disagreement::Hidden]).unwrap_err());
        assert!(refused.starts_with("nothing was uninstalled"), "{refused}");
        check_visibility(&[Disagreement::NoLeader]).unwrap();
    }

    #[test]
    fn only_local_addresses_count_as_this_machines_agent() {
        for (address, here) in [
            ("127.0.0.1:8500", true),
            ("https://[::1]:8501", true),
            ("unix:///run/agent.sock", true),
            ("192.0.2.1:8500", false),
        ] {
            assert_eq!(is_local(&address.parse().unwrap()), here, "{address}");
        }
    }
}
