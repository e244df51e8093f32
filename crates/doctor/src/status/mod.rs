//! An overview of the cluster's leader, members, services and problems, as `corediscover status` prints it.

pub mod alerts;
pub mod datacenters;
pub mod instances;
mod query;
pub mod servers;
pub mod units;
pub mod upkeep;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use corediscover_base::count::counted;
use corediscover_base::table::{self, indented};
use corediscover_catalog::acl::{Level, SecurityMode, SecurityStatus};
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::sync::servers::{TAG_RPC_PORT, TAG_SPARE};
use corediscover_catalog::{acme, backups, volume_backups};
use corediscover_client::Member;
use corediscover_gossip::TAG_CLUSTER;
use serde::Serialize;
use serde_json::Value;

pub use self::query::{REBOOT_LOCK, read, read_scheduler};
pub(crate) use self::query::{protection_of, read_self, read_with};
use crate::model::cluster::{Disagreement, Peer, disagreements};
use crate::model::coverage::Gap;

/// Milliseconds within which a voter must have responded to the leader to be certainly running. Gossip needs
/// longer to mark a stopped server as failed.
const RUNNING_MILLIS_MAX: u64 = 500;
/// Smallest number of servers that tolerates a failure.
const SERVERS_USUAL: usize = 3;
/// Maximum number of instances listed under "Not in DNS".
const HIDDEN_SHOWN_MAX: usize = 10;

/// The state of the cluster as one agent sees it.
#[derive(Debug, Serialize)]
pub struct Status {
    /// Node name of the queried agent.
    pub node: Option<String>,
    /// RPC address of the leader; empty if there is none.
    pub leader: String,
    /// RPC addresses of the voters.
    pub voters: Vec<String>,
    /// How many more voters may fail before the quorum is lost.
    pub fault_tolerance: usize,
    /// Members by name.
    pub members: Vec<MemberLine>,
    /// Number of passing instances of each service.
    pub services: BTreeMap<String, usize>,
    /// Instances that are not in DNS, each with the reason.
    pub not_in_dns: Vec<String>,
    /// Number of further such instances that the agent omitted.
    pub not_in_dns_more: usize,
    /// Report lines about the servers and their replacement.
    pub servers: Vec<String>,
    /// For a small cluster, the consequences of losing a machine and how to recover.
    pub advice: Vec<String>,
    /// Messages about inconsistencies in the cluster.
    pub warnings: Vec<String>,
    /// The scheduler's units and machines, if the cluster uses it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scheduler: Option<Overview>,
    /// The datacenters, if the cluster is federated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub federation: Option<corediscover_catalog::federation::Report>,
    /// The ACME certificates, if ACME is on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acme: Option<acme::Report>,
    /// The scheduled snapshots, if they are on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshots: Option<backups::Report>,
    /// The state of the alerts, unless the agent is too old for them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alerts: Option<corediscover_catalog::alerts::Report>,
    /// The backups of volumes, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume_backups: Option<volume_backups::Report>,
    /// The security mode of the queried agent.
    security: SecurityMode,
    /// The parts of the status that could not be read.
    not_checked: Vec<String>,
    /// Those parts with their reasons, for `doctor`.
    #[serde(skip)]
    pub gaps: Vec<Gap>,
    #[serde(skip)]
    pub enforced: SecurityStatus,
    /// Whether the request had no token, and ACLs hid all members.
    #[serde(skip)]
    pub needs_token: bool,
    /// The warnings in structured form, for `doctor`.
    #[serde(skip)]
    pub disagreements: Vec<Disagreement>,
    /// The reasons why no client could replace a server, for `doctor`.
    #[serde(skip)]
    pub no_replacement: Option<String>,
    /// The members, for `doctor`.
    #[serde(skip)]
    pub peers: Vec<Peer>,
}

/// A member's row in the table.
#[derive(Debug, Serialize)]
pub struct MemberLine {
    pub name: String,
    pub address: String,
    pub role: String,
    pub status: String,
}

fn assess(
    leader: String,
    mut voters: Vec<String>,
    members: &[Member],
    services: BTreeMap<String, usize>,
) -> Status {
    let rpc_address = |member: &Member| {
        let port = member.tags.get(TAG_RPC_PORT).map_or("8300", String::as_str);
        if member.addr.contains(':') {
            format!("[{}]:{port}", member.addr)
        } else {
            format!("{}:{port}", member.addr)
        }
    };
    let peers: Vec<Peer> = members
        .iter()
        .map(|member| Peer {
            name: member.name.clone(),
            rpc: rpc_address(member),
            alive: member.status == ALIVE,
            cluster: member.tags.get(TAG_CLUSTER).cloned(),
        })
        .collect();
    if voters.is_empty() {
        // No server responds to this client, so take the servers from the gossip member list.
        voters.extend(
            members.iter().filter(|member| member.is_server() && member.status != LEFT).map(rpc_address),
        );
    }
    let disagreements = disagreements(&leader, &voters, &peers);
    let lines = members.iter().map(|member| MemberLine {
        name: member.name.clone(),
        address: member.addr.clone(),
        role: role(member, &rpc_address(member), &leader, &voters, &peers),
        status: status_text(member.status).to_owned(),
    });
    Status {
        node: None,
        fault_tolerance: 0,
        members: lines.collect(),
        leader,
        voters,
        services,
        not_in_dns: Vec::new(),
        not_in_dns_more: 0,
        servers: Vec::new(),
        advice: Vec::new(),
        warnings: Vec::new(),
        scheduler: None,
        federation: None,
        acme: None,
        snapshots: None,
        volume_backups: None,
        alerts: None,
        security: SecurityMode::Off,
        not_checked: Vec::new(),
        gaps: Vec::new(),
        enforced: SecurityStatus::default(),
        needs_token: false,
        no_replacement: None,
        disagreements,
        peers,
    }
}

/// Gossip status code of a member that is alive.
const ALIVE: u8 = 1;
/// Gossip status code of a member that has left.
const LEFT: u8 = 3;

/// Returns Consul's name for a status number in `/v1/agent/members`.
pub fn status_text(status: u8) -> &'static str {
    match status {
        1 => "alive",
        2 => "leaving",
        3 => "left",
        4 => "failed",
        _ => "none",
    }
}

fn role(member: &Member, address: &String, leader: &str, voters: &[String], peers: &[Peer]) -> String {
    // A live member now has this address: the machine was replaced or renamed.
    let is_past = member.status != ALIVE && peers.iter().any(|peer| peer.alive && peer.rpc == *address);
    let role = match (member.is_server(), address == leader, voters.contains(address)) {
        (true, ..) if is_past => "server (not voting)",
        (true, true, _) => "leader",
        (true, false, true) => "server",
        (true, false, false) => "server (not voting)",
        (false, ..) => "client",
    };
    role.to_owned()
}

/// Explains what losing a machine means for a two-machine cluster, and how to recover.
fn few_machines(leader: &str, voters: usize) -> Vec<String> {
    if voters > 1 {
        return vec![
            "Both servers are needed: if one is lost, all writes fail. Add a third machine".to_owned(),
            "If one is lost for good, run `corediscover operator recover` on the other; the KV entries are kept"
                .to_owned(),
        ];
    }
    vec![
        format!(
            "{leader} is the only server: without it, writes fail and the KV entries are unavailable. Keep a \
             backup (`corediscover fleet backup FILE` on your workstation), or add a third machine"
        ),
        format!(
            "If {leader} is lost for good, run `corediscover operator recover` on the other machine, then \
             `corediscover snapshot restore FILE`"
        ),
    ]
}

impl Status {
    /// Returns how many more voters may fail before quorum is lost. Voters in `unable` count as failed.
    fn tolerance(&self, unable: &[String]) -> usize {
        if self.leader.is_empty() {
            return 0;
        }
        let works = |address: &&String| {
            let mut peers = self.peers.iter().filter(|peer| peer.rpc == **address);
            peers.any(|peer| peer.alive && !unable.contains(&peer.name))
        };
        let working = self.voters.iter().filter(works).count();
        working.saturating_sub(self.voters.len() / 2 + 1)
    }

    /// Distinguishes the voters that only gossip has lost, so that nobody is advised to start a running server.
    fn recognize_running_voters(&mut self, report: &Value) {
        let is_running = |name: &str| {
            let servers = report["Servers"].as_array().into_iter().flatten();
            servers.filter(|server| server["Node"] == name && server["Voter"] == true).any(|server| {
                server["Leader"] == true
                    || server["LastContactMs"].as_u64().is_some_and(|millis| millis < RUNNING_MILLIS_MAX)
            })
        };
        for found in &mut self.disagreements {
            if let Disagreement::Voter { name: Some(name), .. } = found
                && is_running(name)
            {
                *found = Disagreement::RunningVoter { name: name.clone() };
            }
        }
    }

    /// Adds advice about the risks of having fewer than three servers, unless an operator set that number.
    ///
    /// Clients are not promoted automatically when the cluster grows to three machines. The Raft log does not
    /// record whether the cluster was bootstrapped with one server for lack of machines or on purpose
    /// (`-bootstrap-expect 1`, `fleet up --servers 1`), and a deliberate choice must be respected. So
    /// `status`, `doctor` and `fleet up` only suggest the command that adds servers.
    fn advise_more_servers(&mut self, report: &Value, members: &[Member]) {
        let wanted = report["Wanted"].as_u64().and_then(|wanted| usize::try_from(wanted).ok());
        if report["WantedByOperator"] == true || wanted.is_none_or(|wanted| wanted >= SERVERS_USUAL) {
            return;
        }
        let can_serve = |member: &&Member| {
            member.status == ALIVE && (member.is_server() || member.tags.contains_key(TAG_SPARE))
        };
        let machines = members.iter().filter(can_serve).count();
        let voters = self.voters.len();
        if machines >= SERVERS_USUAL {
            self.disagreements.push(Disagreement::FewServers { machines, voters });
        } else if machines > 1 {
            let leader = self.peers.iter().find(|peer| peer.rpc == self.leader);
            self.advice = few_machines(leader.map_or(&self.leader, |leader| &leader.name), voters);
        }
    }

    /// Renders the status as text.
    pub fn text(&self) -> Result<String, std::fmt::Error> {
        let mut text = String::new();
        let leader = if self.leader.is_empty() { "none" } else { &self.leader };
        let voters = counted(self.voters.len(), "voter");
        writeln!(text, "Leader {leader}, {voters}, {} may fail", self.fault_tolerance)?;
        text.extend(self.scheduler.as_ref().map(units::headline));
        for line in self.servers.iter().chain(&self.advice) {
            writeln!(text, "{line}")?;
        }
        if let Some(report) = &self.snapshots {
            writeln!(text, "{}", upkeep::snapshot_summary(report))?;
        }
        if let Some(report) = &self.alerts {
            writeln!(text, "{}", alerts::summary(report))?;
        }
        text.extend(self.volume_backups.as_ref().and_then(upkeep::volume_summary));
        let acls = match self.enforced.default_policy {
            Level::Off => "ACLs are off",
            Level::Allow => "ACLs allow by default",
            Level::Deny => "ACLs deny by default",
        };
        writeln!(text, "Security mode: {}; {acls}\n", self.security)?;
        let mut rows = vec![["Machine", "Address", "Role", "Status"].map(str::to_owned)];
        for member in &self.members {
            rows.push([
                member.name.clone(),
                member.address.clone(),
                member.role.clone(),
                member.status.clone(),
            ]);
        }
        text.push_str(&table::lay_out(&rows));
        let mut rows = vec![["Service", "Passing"].map(str::to_owned)];
        rows.extend(self.services.iter().map(|(name, passing)| [name.clone(), passing.to_string()]));
        writeln!(text, "\n{}", table::lay_out(&rows).trim_end())?;
        if let Some(report) = &self.federation {
            write!(text, "\n{}", datacenters::table(report))?;
        }
        if let Some(overview) = &self.scheduler {
            text.push_str(&units::table(overview)?);
        }
        if let Some(report) = self.acme.as_ref().filter(|report| !report.certificates.is_empty()) {
            write!(text, "\n{}", upkeep::certificate_table(report))?;
        }
        text.push_str(&problems(&self.not_in_dns, self.not_in_dns_more, &self.warnings, &self.not_checked)?);
        Ok(text)
    }
}

/// Renders the end of `status` and `fleet status`. `omitted` counts the instances that `not_in_dns` lacks.
pub fn problems(
    not_in_dns: &[String],
    omitted: usize,
    warnings: &[String],
    not_checked: &[String],
) -> Result<String, std::fmt::Error> {
    let mut text = String::new();
    if !not_in_dns.is_empty() {
        writeln!(text, "\nNot in DNS (run `corediscover explain` for fixes):")?;
        for instance in not_in_dns.iter().take(HIDDEN_SHOWN_MAX) {
            writeln!(text, "{}", indented(instance))?;
        }
        let more = not_in_dns.len().saturating_sub(HIDDEN_SHOWN_MAX).saturating_add(omitted);
        if more > 0 {
            writeln!(text, "and {more} more")?;
        }
    }
    for warning in warnings {
        writeln!(text, "\nwarning: {}", indented(warning))?;
    }
    for part in not_checked {
        writeln!(text, "\nnot checked: {}", indented(part))?;
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{ALIVE, assess};
    use corediscover_client::Member;

    #[test]
    fn dead_member_with_the_leaders_address_is_not_shown_as_leader() {
        let member = |name: &str, status: u8| Member {
            name: name.to_owned(),
            addr: "10.0.0.1".to_owned(),
            port: 8301,
            tags: BTreeMap::from([("role".to_owned(), "consul".to_owned())]),
            status,
        };
        let leader = "10.0.0.1:8300".to_owned();
        let members = [member("new", ALIVE), member("old", 4)];
        let status = assess(leader.clone(), vec![leader], &members, BTreeMap::new());
        let roles: Vec<&str> = status.members.iter().map(|line| line.role.as_str()).collect();
        assert_eq!(roles, ["leader", "server (not voting)"]);
    }

    #[test]
    fn all_instances_that_are_not_in_dns_are_counted() {
        let mut status = assess(String::new(), Vec::new(), &[], BTreeMap::new());
        status.not_in_dns = vec!["web on m1: it is critical".to_owned(); 100];
        status.not_in_dns_more = 4900;
        assert!(status.text().unwrap().contains("\nand 4990 more\n"));
    }
}
