//! Finds inconsistencies between the agent, gossip and Raft. Used by `status` and `doctor`.

mod disagreement;

use corediscover_gossip::other_cluster::Place;

pub use self::disagreement::{Disagreement, Peer, disagreements};
use super::gossip_port::{self, LocalMachine};
use super::{Check, Finding, other_cluster};

pub const NAME: &str = "cluster";
/// Maximum time without a message from the leader, in milliseconds. The leader sends several per second.
const LAG_MILLIS_MAX: u64 = 10_000;

/// The agent's view of its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentView {
    /// The problems found in this view.
    pub disagreements: Vec<Disagreement>,
    /// Number of Raft voters.
    pub voters: usize,
    /// The id of the agent's cluster.
    pub cluster: Option<String>,
    /// The gossip members.
    pub peers: Vec<Peer>,
    /// Milliseconds since the leader's last message; `None` if there never was one.
    pub heard_millis_ago: Option<u64>,
}

impl AgentView {
    /// Whether the agent has reached neither a leader nor any other member, so that it cannot judge their state.
    pub fn is_alone(&self) -> bool {
        self.peers.len() == 1 && self.voters == 0 && self.disagreements.contains(&Disagreement::NoLeader)
    }
}

/// The reason why the agent's view is unavailable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AgentUnavailable {
    /// The agent does not respond.
    Silent(String),
    /// The command lacks a token, certificate or file that its requests need.
    Refused(String),
    /// The agent needs a server to handle the requests, and cannot reach one.
    Isolated(String),
}

impl AgentUnavailable {
    /// A short reason, for other checks that also need the agent.
    pub fn in_short(&self) -> String {
        match self {
            Self::Silent(_) => "no agent responds".to_owned(),
            Self::Isolated(_) => "the agent cannot reach a leader".to_owned(),
            Self::Refused(_) => "cannot access the agent".to_owned(),
        }
    }
}

/// Inputs to the cluster check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// URL of the agent.
    pub agent: String,
    /// The agent's view, or the reason why it is unavailable.
    pub told: Result<AgentView, AgentUnavailable>,
    /// Whether the agent's unit is running, in which case a missing response is an error.
    pub should_answer: bool,
    /// Where the agent runs.
    pub place: Place,
    /// This machine's firewall.
    pub here: LocalMachine,
}

/// Reports an unresponsive agent, a stale replica, and each problem in the agent's view of the cluster.
pub fn judge(facts: &Facts) -> Check {
    let view = match &facts.told {
        Ok(view) => view,
        Err(AgentUnavailable::Isolated(why)) => {
            let fix = "journalctl -u corediscover-agent.service -n 50 # shows why its connections fail";
            return Check::of(NAME, vec![Finding::error("the agent cannot reach a leader", why, fix)]);
        }
        Err(AgentUnavailable::Refused(why)) => {
            return Check::not_checked(NAME, format!("cannot access the agent at {}: {why}", facts.agent));
        }
        Err(AgentUnavailable::Silent(why)) if facts.should_answer => {
            let finding = Finding::error(
                format!("the agent does not respond at {}: {why}", facts.agent),
                "its unit is running, so the agent is still waiting for other machines (see `systemctl status`) or is hung",
                "systemctl restart corediscover-agent.service",
            );
            return Check::of(NAME, vec![finding]);
        }
        Err(AgentUnavailable::Silent(why)) => {
            return Check::not_checked(NAME, format!("no agent responds at {}: {why}", facts.agent));
        }
    };
    let known = view.disagreements.iter().filter(|disagreement| !is_explained(disagreement, view, facts));
    let mut findings: Vec<Finding> = known.map(|disagreement| finding(disagreement, view, facts)).collect();
    let lags = view.heard_millis_ago.filter(|millis| *millis > LAG_MILLIS_MAX);
    if let Some(millis) = lags {
        let symptom = format!("this machine's copy of the catalog is {} s old", millis / 1000);
        let has_dead_voter =
            view.disagreements.iter().any(|found| matches!(found, Disagreement::Voter { .. }));
        findings.push(if has_dead_voter && view.disagreements.contains(&Disagreement::NoLeader) {
            // A restart cannot help, and would interrupt DNS on a machine that still works.
            Finding { symptom, ..finding(&Disagreement::NoLeader, view, facts) }
        } else {
            Finding::error(
                symptom,
                "its agent gets no messages from the leader: the network is down, or port 8300 is closed",
                "systemctl restart corediscover-agent.service",
            )
        });
    }
    Check::of(NAME, findings)
}

/// Whether a server only appears dead because a firewall blocks its gossip traffic or this machine's.
/// Starting or restarting the server would not help.
fn is_explained(disagreement: &Disagreement, view: &AgentView, facts: &Facts) -> bool {
    let name = match disagreement {
        Disagreement::Voter { name, .. } => name.as_ref(),
        Disagreement::RunningVoter { name } => Some(name),
        _ => return false,
    };
    view.disagreements.iter().any(|other| match other {
        Disagreement::CutOff(found) => found.node == facts.here.node || Some(&found.node) == name,
        _ => false,
    })
}

fn finding(disagreement: &Disagreement, view: &AgentView, facts: &Facts) -> Finding {
    let place = &facts.place;
    let start = "systemctl start corediscover-agent.service";
    let symptom = disagreement.to_string();
    match disagreement {
        Disagreement::NoLeader if view.is_alone() => Finding::error(
            symptom,
            "this agent has reached no other member: they are not running, port 8301 is blocked, or this machine has \
             the wrong cluster key (usually in /etc/corediscover/cluster-key)",
            "journalctl -u corediscover-agent.service -n 50 # names the reason",
        ),
        Disagreement::NoLeader => {
            let dead = view.disagreements.iter().filter_map(|other| match other {
                Disagreement::Voter { address, name } => Some(host(address, name.as_deref())),
                _ => None,
            });
            let dead: Vec<String> = dead.collect();
            let quorum = view.voters / 2 + 1;
            if view.voters > 0 && view.voters - dead.len().min(view.voters) < quorum {
                let cause = format!(
                    "{} of {} voters are down; if they cannot be started again, run `corediscover operator recover`",
                    dead.len(),
                    view.voters
                );
                Finding::error(symptom, cause, format!("{start} # on {}", dead.join(", ")))
            } else {
                let cause = "the servers cannot reach each other on port 8300, or an election is in progress";
                Finding::error(
                    symptom,
                    cause,
                    "systemctl restart corediscover-agent.service # on each server",
                )
            }
        }
        Disagreement::Voter { address, name } => {
            let cause = match name {
                Some(name) => {
                    format!("the agent of {name} is not running, or gossip cannot reach it (port 8301)")
                }
                None => {
                    "it is not a gossip member: its address changed, or gossip never reached it (port 8301)"
                        .to_owned()
                }
            };
            Finding::error(symptom, cause, format!("{start} # on {}", host(address, name.as_deref())))
        }
        Disagreement::RunningVoter { name } => gossip_port::unreachable(symptom, name, &facts.here),
        Disagreement::Clusters(_) => {
            let own = view.cluster.as_ref();
            let alive = view.peers.iter().filter(|peer| peer.alive);
            let foreign = alive.filter(|peer| peer.cluster.is_some() && peer.cluster.as_ref() != own);
            let names: Vec<&str> = foreign.map(|peer| peer.name.as_str()).collect();
            let cause = format!(
                "some members announce another cluster id (here {}), for example because they have not followed a recovery",
                names.join(", ")
            );
            Finding::error(
                symptom,
                cause,
                "systemctl restart corediscover-agent.service # on each of those machines",
            )
        }
        Disagreement::OtherCluster(other) => other_cluster::finding(other, place),
        Disagreement::Disk(_) => Finding::error(
            symptom,
            "a server with a full disk cannot write its log, and cannot lead",
            "df -h; du -xsh /var/* # on that server",
        ),
        Disagreement::Open(_) => Finding::error(
            symptom,
            "the agent ignores these settings because it was upgraded from release 0.1, which accepted them \
             with a warning. A new installation enforces them",
            "systemctl cat corediscover-agent.service # shows the configuration files: remove the settings there, \
             restart the agent, and add them again",
        ),
        Disagreement::WaitsForAcls => Finding::error(
            symptom,
            "release 0.1 accepted these settings but had no ACLs; enforcement is deferred so that an upgrade does not \
             lock out clients",
            format!(
                "{} acl bootstrap # then every client needs a token, or the anonymous token needs a policy",
                place.program
            ),
        ),
        Disagreement::StuckLearner(name) => Finding::warning(
            symptom,
            "the machine has no valid server certificate, or a firewall blocks its port 8300. It may reject all tokens \
             meanwhile, so restart its agent to load a new certificate",
            format!("{} doctor # on {name}", place.program),
        ),
        Disagreement::Outdated(member) => Finding::error(
            symptom,
            "its agent and newer ones refuse each other's connections, so changes to services and checks do not pass \
             between them",
            format!(
                "systemctl restart corediscover-agent.service # on {}, after installing release 0.5",
                member.name
            ),
        ),
        Disagreement::Acls(problem) => problem.finding(),
        Disagreement::CutOff(found) => gossip_port::finding(found, &facts.here, &place.program),
        Disagreement::FewServers { .. } => Finding::warning(
            symptom,
            "the cluster was bootstrapped with fewer than three machines, and only servers store the KV entries",
            format!("{} operator servers set 3", place.program),
        ),
        Disagreement::Reboot(_) => Finding::warning(
            symptom,
            "an update may have broken that machine: inspect it before the next one reboots",
            format!("{} reboot release # lets the other machines continue to reboot", place.program),
        ),
        Disagreement::NoReport(why) if why.contains("lacks permission") => lacks_token(symptom, place),
        Disagreement::Hidden => lacks_token(symptom, place),
        Disagreement::NoReport(_) => Finding::warning(
            symptom,
            "the leader is changing, or cannot be reached on port 8300",
            format!("{} status", place.program),
        ),
    }
}

fn lacks_token(symptom: String, place: &Place) -> Finding {
    Finding::warning(
        symptom,
        "the token of this command does not have `node` read for all machines and `operator` read",
        format!("{} doctor --token-file FILE # with a token that has both", place.program),
    )
}

fn host(address: &str, name: Option<&str>) -> String {
    let ip = address.rsplit_once(':').map_or(address, |(ip, _)| ip);
    name.map_or_else(|| ip.to_owned(), |name| format!("{name} ({ip})"))
}

#[cfg(test)]
mod tests;

/// The finding for a cluster whose clients all have one of these `reasons` against their promotion.
pub fn no_replacement(reasons: &str) -> Finding {
    Finding::warning(
        "no machine could replace a server that fails",
        reasons,
        "systemctl restart corediscover-agent.service # on a client, after giving it the servers' release and TLS \
         settings, and a server certificate",
    )
}
