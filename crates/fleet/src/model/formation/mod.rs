//! Plans `fleet up`: assigns a role to each machine so that together they form one cluster.
//!
//! The first machines in the list are the initial servers, and only they may bootstrap the cluster. Once it
//! has formed, new machines in the list join as clients, and existing members keep their role.

mod facts;
mod inheritance;
mod inspection;
mod prerequisites;
mod program;
mod refusal;
mod security;
mod settings;
#[cfg(test)]
mod tests;
mod tokens;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use corediscover_base::architecture::Architecture;
use corediscover_base::names::ClusterId;
use corediscover_gossip::OtherCluster;
use corediscover_gossip::other_cluster::{NO_KEY, Place, moving_command};
use corediscover_provision::model::binary::BINARY_PATH;
use corediscover_provision::model::spec::{SERVERS_DEFAULT, Servers};
use corediscover_provision::model::units::AGENT;

pub use self::facts::{Facts, HEAD, MemberView};
pub use self::inheritance::{Customisation, Inheritance};
pub use self::inspection::SCRIPT;
pub use self::program::keeps_program;
pub use self::refusal::Refusal;
pub use self::security::security_mode;
pub use self::settings::{RequestedSettings, Settings};
pub use self::tokens::token_warning;
use super::networks::{Networks, common};

/// The agent's data directory, as in the units.
const DATA_DIR: &str = "/var/lib/corediscover";
/// File with the key of the cluster that a machine can move to. It does not survive a reboot.
pub const NEXT_KEY_FILE: &str = "/run/corediscover-next-key";
/// The agents' gossip port, as in the units.
const GOSSIP_PORT: u16 = 8301;

/// The plan for one machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The address where the other machines reach it.
    pub address: IpAddr,
    /// Its new role; `None` if it is already a member and does not change.
    pub becomes: Option<Role>,
}

/// The role of a new machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// One of the initial servers.
    Server,
    /// A client. The cluster may promote it to server if a server fails.
    Client,
}

/// The plan for all machines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The machines, in the order of the facts.
    pub parts: Vec<Part>,
    /// The server addresses to join.
    pub join: Vec<IpAddr>,
    /// Number of initial servers.
    pub servers: Servers,
    /// The settings for new machines.
    pub settings: Settings,
}

/// The processor architecture of a binary, named as by uname(1); `None` if it is not known.
pub fn architecture_of(binary: &[u8]) -> Option<&'static str> {
    Architecture::of_elf(binary).ok().map(Architecture::name)
}

/// Assigns an address and a role to each machine. `asked` holds the user's flags.
///
/// # Errors
/// If a machine cannot be used. In that case, no machine may be changed.
pub fn plan(facts: &[Facts], asked: &RequestedSettings) -> Result<Plan, Refusal> {
    let servers = match asked.servers {
        Some(servers) if usize::from(servers.count()) > facts.len() => {
            return Err(Refusal::FewMachines { machines: facts.len(), servers: servers.count() });
        }
        Some(servers) => servers,
        None => usual_servers(facts.len()),
    };
    check_distinct(facts)?;
    let cluster = one_cluster(facts)?;
    let addresses = addresses(facts)?;
    if let Some((one, other)) = twice(&addresses) {
        let (one, other) = (facts[one].name.clone(), facts[other].name.clone());
        let how = "set it with a flag such as `--advertise host-1=10.0.0.1`";
        return Err(Refusal::Alike { one, other, what: "address", how });
    }
    know_each_other(facts, &addresses)?;
    let count = usize::from(servers.count());
    let part = |(number, (facts, address)): (usize, (&Facts, &IpAddr))| {
        let role = if cluster.is_none() && number < count { Role::Server } else { Role::Client };
        // If a client's agent has never contacted the others, its installation was interrupted and it may
        // lack units. Servers have all their units before the cluster can form.
        let was_there = facts.cluster.is_some() || facts.is_server() || !facts.remembers.is_empty();
        let stays = cluster.is_some() && facts.is_ours() && was_there;
        Part { address: *address, becomes: (!stays).then_some(role) }
    };
    let parts: Vec<Part> = facts.iter().zip(&addresses).enumerate().map(part).collect();
    no_namesakes(facts, &parts)?;
    let staying = facts.iter().zip(&parts).filter(|(_, part)| part.becomes.is_none());
    let members: Vec<&Facts> = staying.map(|(facts, _)| facts).collect();
    let settings = asked.settle(&members, members.len() < facts.len())?;
    let join = |wanted: &dyn Fn(&Facts, &Part) -> bool| -> Vec<IpAddr> {
        let fits = facts.iter().zip(&parts).filter(|(facts, part)| wanted(facts, part));
        fits.map(|(_, part)| part.address).collect()
    };
    let there = |facts: &Facts, part: &Part| part.becomes.is_none() && facts.is_server();
    let mut named = match &cluster {
        None => join(&|_, part| part.becomes == Some(Role::Server)),
        Some(_) => join(&there),
    };
    if named.is_empty() {
        named = join(&|_, part| part.becomes.is_none());
    }
    Ok(Plan { parts, join: named, servers, settings })
}

/// An expected member: its host name and, if known, its address. The name alone could match another machine.
pub type Expected<'a> = (&'a str, Option<IpAddr>);

/// Returns the machines that have not fully joined, because they do not know the leader or some other machine
/// does not see them as alive. `statuses` has each machine's output of `status --json`, in the order of
/// `expected`.
pub fn outsiders(statuses: &[serde_json::Value], expected: &[Expected<'_>]) -> Vec<usize> {
    let leader_of = |status: &serde_json::Value| status["leader"].as_str().unwrap_or_default().to_owned();
    let leader = statuses.iter().map(leader_of).find(|leader| !leader.is_empty());
    let inside: Vec<bool> =
        statuses.iter().map(|status| leader.as_ref() == Some(&leader_of(status))).collect();
    let is_at = |member: &serde_json::Value, wanted: Option<IpAddr>| {
        let address = member["address"].as_str().and_then(|text| text.parse::<IpAddr>().ok());
        wanted.is_none() || address.is_none() || address == wanted
    };
    let sees = |status: &serde_json::Value, (hostname, address): Expected<'_>| {
        let members = status["members"].as_array().map_or_default(Vec::as_slice);
        let mut alive = members.iter().filter(|member| member["status"] == "alive");
        alive.any(|member| member["name"] == hostname && is_at(member, address))
    };
    let seen_by_all = |machine: Expected<'_>| {
        statuses.iter().zip(&inside).all(|(status, inside)| !inside || sees(status, machine))
    };
    (0..expected.len()).filter(|number| !inside[*number] || !seen_by_all(expected[*number])).collect()
}

/// The default number of servers, or one if there are too few machines.
fn usual_servers(machines: usize) -> Servers {
    if machines < usize::from(SERVERS_DEFAULT) { Servers::one() } else { Servers::default() }
}

fn check_distinct(facts: &[Facts]) -> Result<(), Refusal> {
    let lives: Vec<_> =
        facts.iter().map(|facts| (&facts.machine_id, &facts.hostname, &facts.boot_id)).collect();
    if let Some((one, other)) = twice(&lives).filter(|(one, _)| !facts[*one].boot_id.is_empty()) {
        return Err(Refusal::Same(facts[one].name.clone(), facts[other].name.clone()));
    }
    let ids: Vec<&str> = facts.iter().map(|facts| facts.machine_id.as_str()).collect();
    let names: Vec<String> = facts.iter().map(|facts| facts.hostname.to_ascii_lowercase()).collect();
    let alike = |found: Option<(usize, usize)>, what, how| match found {
        Some((one, other)) => {
            Err(Refusal::Alike { one: facts[one].name.clone(), other: facts[other].name.clone(), what, how })
        }
        None => Ok(()),
    };
    alike(twice(&ids), "machine-id", "rm /etc/machine-id; systemd-machine-id-setup; reboot")?;
    alike(twice(&names), "host name", "hostnamectl set-hostname NAME")
}

/// Rejects a new machine with the host name of a member that is not in the list.
fn no_namesakes(facts: &[Facts], parts: &[Part]) -> Result<(), Refusal> {
    let new = facts.iter().zip(parts).filter(|(_, part)| part.becomes.is_some());
    for (machine, part) in new {
        let own = [Some(part.address), machine.advertised(), machine.connected_to, machine.reached_at];
        let is_namesake = |seen: &&MemberView| {
            seen.hostname.eq_ignore_ascii_case(&machine.hostname) && !own.contains(&Some(seen.address))
        };
        if let Some(seen) = facts.iter().flat_map(|facts| &facts.members).find(is_namesake) {
            return Err(Refusal::Namesake {
                name: machine.name.clone(),
                hostname: machine.hostname.clone(),
                address: seen.address,
            });
        }
    }
    Ok(())
}

fn twice<T: PartialEq>(values: &[T]) -> Option<(usize, usize)> {
    values.iter().enumerate().find_map(|(number, value)| {
        values[..number].iter().position(|other| other == value).map(|other| (other, number))
    })
}

fn one_cluster(facts: &[Facts]) -> Result<Option<ClusterId>, Refusal> {
    let mut found: Option<(&Facts, &ClusterId)> = None;
    for machine in facts {
        if machine.unit.is_some() && !machine.is_ours() {
            return Err(Refusal::Foreign(machine.name.clone()));
        }
        let Some(cluster) = &machine.cluster else { continue };
        if machine.unit.is_none() {
            return Err(Refusal::Data { name: machine.name.clone(), cluster: cluster.clone() });
        }
        match found {
            Some((other, theirs)) if theirs != cluster => {
                return Err(Refusal::Clusters {
                    one: other.name.clone(),
                    first: theirs.clone(),
                    other: machine.name.clone(),
                    second: cluster.clone(),
                    how: way_out(other, machine),
                });
            }
            _ => found = Some((machine, cluster)),
        }
    }
    Ok(found.map(|(_, cluster)| cluster.clone()))
}

/// Describes how to resolve a conflict between machines of two clusters. A machine that is alone in its
/// cluster can move to the other.
fn way_out(one: &Facts, other: &Facts) -> String {
    let [lone, there] = smaller_first(one, other);
    command_to_move(lone, there).map_or_else(
        || "Omit one of them".to_owned(),
        |command| {
            format!(
                "Omit one of them, or move {} to the other cluster by running this on it as root: {command}",
                lone.name
            )
        },
    )
}

/// The command that moves `lone` to the cluster of `there`, if it can move. The command reads the key of that cluster, if
/// there is one, from [`NEXT_KEY_FILE`].
pub(crate) fn command_to_move(lone: &Facts, there: &Facts) -> Option<String> {
    let members = |facts: &Facts| facts.remembers.len() + 1;
    let address = there.advertised().or(there.advertise).or(there.reached_at);
    let place = Place {
        program: BINARY_PATH.to_owned(),
        data_dir: Some(DATA_DIR.to_owned()),
        unit: Some(AGENT.to_owned()),
        has_etcd: false,
    };
    let encrypt = match (there.key, lone.key) {
        (Some(_), _) => Some(format!("@{NEXT_KEY_FILE}")),
        (None, Some(_)) => Some(NO_KEY.to_owned()),
        (None, None) => None,
    };
    address.and_then(|address| {
        let meeting = OtherCluster {
            address: SocketAddr::new(address, GOSSIP_PORT),
            cluster: there.cluster.as_ref()?.to_string(),
            members: members(there),
            servers: Vec::new(),
            own: lone.cluster.as_ref()?.to_string(),
            own_members: members(lone),
            encrypt,
        };
        moving_command(&meeting, &place)
    })
}

/// Orders two machines of different clusters so that the one in the smaller cluster comes first. Only that
/// one may be advised to move.
pub fn smaller_first<'a>(one: &'a Facts, other: &'a Facts) -> [&'a Facts; 2] {
    if one.remembers.len() <= other.remembers.len() { [one, other] } else { [other, one] }
}

/// Rejects a machine whose agent has saved peers, none of which is in the list. Adding it would connect two
/// clusters.
fn know_each_other(facts: &[Facts], addresses: &[IpAddr]) -> Result<(), Refusal> {
    for (number, machine) in facts.iter().enumerate() {
        // If its cluster is known, `one_cluster` has checked it already.
        if machine.cluster.is_some() || machine.remembers.is_empty() {
            continue;
        }
        let is_other = |other: &usize| *other != number;
        let mut others = (0..facts.len())
            .filter(is_other)
            .flat_map(|other| facts[other].advertised().into_iter().chain(std::iter::once(addresses[other])));
        if !others.any(|address| machine.remembers.contains(&address)) {
            return Err(Refusal::Strangers { name: machine.name.clone(), others: machine.remembers.clone() });
        }
    }
    Ok(())
}

/// Chooses each machine's advertise address. In order of preference: the address that the user gave; the
/// address that we connected to, if it is the machine's own; its address in a network that all machines
/// share; the address on which our connection arrived; the address in its unit.
fn addresses(facts: &[Facts]) -> Result<Vec<IpAddr>, Refusal> {
    let direct = |facts: &Facts| {
        let own = facts.connected_to.filter(|address| Some(*address) == facts.reached_at);
        facts.advertise.or(own).filter(|address| leads_there(*address) && !address.is_unspecified())
    };
    let direct: Vec<Option<IpAddr>> = facts.iter().map(direct).collect();
    // Host names may resolve to IPv6 for only some of the machines, and IPv4 and IPv6 agents cannot reach
    // each other.
    let kinds: BTreeSet<bool> = direct.iter().flatten().map(IpAddr::is_ipv6).collect();
    if let Some(all) = direct.iter().copied().collect::<Option<Vec<_>>>()
        && kinds.len() < 2
    {
        return Ok(all);
    }
    let networks: Vec<Networks> = facts.iter().map(|facts| facts.networks.clone()).collect();
    let shared = common(&networks);
    let seen: BTreeSet<IpAddr> = facts.iter().filter_map(|facts| facts.reached_at).collect();
    let are_distinct = seen.len() == facts.len() && seen.iter().all(|address| !address.is_loopback());
    let address = |(number, facts): (usize, &Facts)| {
        facts
            .advertise
            .or_else(|| shared.as_ref().map(|shared| shared[number]))
            .or(direct[number])
            .or(facts.reached_at.filter(|address| are_distinct && leads_there(*address)))
            .or_else(|| facts.advertised())
            .ok_or_else(|| Refusal::Address(facts.name.clone()))
    };
    facts.iter().enumerate().map(address).collect()
}

/// Whether other machines can reach the address. An IPv6 link-local address needs an interface name, which is
/// specific to each machine.
fn leads_there(address: IpAddr) -> bool {
    let is_link_local = matches!(address, IpAddr::V6(address) if address.is_unicast_link_local());
    !address.is_loopback() && !is_link_local
}
