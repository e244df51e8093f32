//! Finds inconsistencies between the agent, gossip and Raft. Used by `status` and `doctor`.

use std::collections::BTreeSet;
use std::fmt;

pub use corediscover_model::api::debug_config::{IGNORED_PROTECTION, WAITS_FOR_ACLS};
use corediscover_model::count::counted;
use corediscover_model::membership::OtherCluster;

use super::gossip_port::{self, CutOff, LocalMachine};
use super::other_cluster::{self, Place};
use super::{Check, Finding, acl_policy};

pub const NAME: &str = "cluster";
/// Maximum time without a message from the leader, in milliseconds. The leader sends several per second.
const LAG_MILLIS_MAX: u64 = 10_000;

/// A gossip member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub name: String,
    /// Its RPC address: `10.0.0.1:8300`.
    pub rpc: String,
    /// Whether gossip reports it as alive.
    pub alive: bool,
    /// The cluster id in its gossip tag.
    pub cluster: Option<String>,
}

/// An inconsistency or other problem in the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Disagreement {
    /// The cluster has no leader.
    NoLeader,
    /// A server is a Raft voter, but is not alive in gossip.
    Voter {
        /// Its RPC address.
        address: String,
        /// Its node name, if it is a gossip member.
        name: Option<String>,
    },
    /// A voter is not alive in this agent's gossip, although it takes part in Raft and so is running.
    RunningVoter {
        /// Its node name.
        name: String,
    },
    /// The gossip pool contains members of this many different clusters. Only release 0.1 agents allow that.
    Clusters(usize),
    /// The agent is configured to join another cluster.
    OtherCluster(OtherCluster),
    /// The message reported by a server whose disk is full.
    Disk(String),
    /// The leader's server health report is unavailable, for this reason.
    NoReport(String),
    /// The command's token lacks read access to some nodes.
    Hidden,
    /// The agent ignores these unsupported security settings in its configuration.
    Open(String),
    /// The agent's configuration enables ACLs, but they have not been bootstrapped yet.
    WaitsForAcls,
    /// A firewall blocks a machine's gossip traffic.
    CutOff(CutOff),
    /// Losing one machine can cost the cluster its quorum, although it has enough machines for three servers.
    FewServers {
        /// How many machines are servers or could become one.
        machines: usize,
        /// How many of them are voters.
        voters: usize,
    },
    /// Alert about a machine that has not come back from a reboot.
    Reboot(String),
    /// Members may not enforce the ACLs that the cluster has.
    Acls(acl_policy::Problem),
}

/// The text of the warning in `status`.
impl fmt::Display for Disagreement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoLeader => f.write_str("there is no leader: writes and non-stale reads fail"),
            Self::Voter { address, .. } => {
                write!(f, "{address} is a Raft voter, but is not alive in gossip")
            }
            Self::RunningVoter { name } => {
                write!(f, "the server {name} is running, but gossip from this machine does not reach it")
            }
            Self::Clusters(count) => {
                write!(f, "members of {count} different clusters share one gossip pool")
            }
            Self::OtherCluster(other) => f.write_str(&other_cluster::symptom(other)),
            Self::Disk(text) | Self::Reboot(text) => f.write_str(text),
            Self::NoReport(why) => write!(f, "cannot get the server health report from the leader: {why}"),
            Self::Hidden => f.write_str(
                "the token lacks `node` read for some machines, so they are missing here and servers may appear \
                 to have failed",
            ),
            Self::Open(keys) => write!(
                f,
                "anyone who can reach this agent has access to it: its configuration sets {keys}, which is not \
                 supported"
            ),
            Self::WaitsForAcls => f.write_str(
                "anyone who can reach this agent has access to it: its configuration enables ACLs, but they are not \
                 enforced until the first management token exists",
            ),
            Self::Acls(problem) => problem.fmt(f),
            Self::CutOff(found) => f.write_str(&found.text),
            Self::FewServers { machines, voters } => write!(
                f,
                "{} for {machines} machines: if a server is lost, writes fail. Run `corediscover operator servers set 3` \
                 for three servers, or `corediscover operator servers set {voters}` to keep the current number",
                counted(*voters, "server")
            ),
        }
    }
}

/// Compares the Raft voters with the gossip members.
pub fn disagreements(leader: &str, voters: &[String], peers: &[Peer]) -> Vec<Disagreement> {
    let mut found = Vec::new();
    if leader.is_empty() {
        found.push(Disagreement::NoLeader);
    }
    for voter in voters {
        let known: Vec<&Peer> = peers.iter().filter(|peer| peer.rpc == *voter).collect();
        if !known.iter().any(|peer| peer.alive) {
            let name = known.first().map(|peer| peer.name.clone());
            found.push(Disagreement::Voter { address: voter.clone(), name });
        }
    }
    let alive = peers.iter().filter(|peer| peer.alive);
    let clusters: BTreeSet<&String> = alive.filter_map(|peer| peer.cluster.as_ref()).collect();
    if clusters.len() > 1 {
        found.push(Disagreement::Clusters(clusters.len()));
    }
    found
}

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

// The former name, for compatibility.
#[doc(hidden)]
pub use self::AgentView as Told;

/// The reason why the agent's view is unavailable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AgentUnavailable {
    /// The agent does not respond.
    Silent(String),
    /// The command lacks a token, certificate or file that its requests need.
    Refused(String),
}

// The former name, for compatibility.
#[doc(hidden)]
pub use self::AgentUnavailable as Untold;

impl AgentUnavailable {
    /// A short reason, for other checks that also need the agent.
    pub fn in_short(&self) -> String {
        match self {
            Self::Silent(_) => "no agent responds".to_owned(),
            Self::Refused(_) => "this command cannot access the agent".to_owned(),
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
    let told = match &facts.told {
        Ok(told) => told,
        Err(AgentUnavailable::Refused(why)) => {
            let text = format!(
                "cannot access the agent at {}: {why}. Use -token-file to pass a token with `agent`, `node` and \
                 `operator` read. For HTTPS, also pass -ca-file, -client-cert and -client-key",
                facts.agent
            );
            return Check::not_checked(NAME, text);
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
    let known = told.disagreements.iter().filter(|disagreement| !is_explained(disagreement, told, facts));
    let mut findings: Vec<Finding> = known.map(|disagreement| finding(disagreement, told, facts)).collect();
    let lags = told.heard_millis_ago.filter(|millis| *millis > LAG_MILLIS_MAX);
    if let Some(millis) = lags {
        findings.push(Finding::error(
            format!("this machine's copy of the catalog is {} s old", millis / 1000),
            "its agent gets no messages from the leader: the network is down, or port 8300 is closed",
            "systemctl restart corediscover-agent.service",
        ));
    }
    Check::of(NAME, findings)
}

/// Whether a server only appears dead because a firewall blocks its gossip traffic or this machine's.
/// Starting or restarting the server would not help.
fn is_explained(disagreement: &Disagreement, told: &AgentView, facts: &Facts) -> bool {
    let name = match disagreement {
        Disagreement::Voter { name, .. } => name.as_ref(),
        Disagreement::RunningVoter { name } => Some(name),
        _ => return false,
    };
    told.disagreements.iter().any(|other| match other {
        Disagreement::CutOff(found) => found.node == facts.here.node || Some(&found.node) == name,
        _ => false,
    })
}

fn finding(disagreement: &Disagreement, told: &AgentView, facts: &Facts) -> Finding {
    let place = &facts.place;
    let start = "systemctl start corediscover-agent.service";
    let symptom = disagreement.to_string();
    match disagreement {
        Disagreement::NoLeader => {
            let dead = told.disagreements.iter().filter_map(|other| match other {
                Disagreement::Voter { address, name } => Some(host(address, name.as_deref())),
                _ => None,
            });
            let dead: Vec<String> = dead.collect();
            let quorum = told.voters / 2 + 1;
            if told.voters > 0 && told.voters - dead.len().min(told.voters) < quorum {
                let cause = format!(
                    "{} of {} voters are down; if they cannot be started again, run `corediscover operator recover`",
                    dead.len(),
                    told.voters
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
            let own = told.cluster.as_ref();
            let alive = told.peers.iter().filter(|peer| peer.alive);
            let foreign = alive.filter(|peer| peer.cluster.is_some() && peer.cluster.as_ref() != own);
            let names: Vec<&str> = foreign.map(|peer| peer.name.as_str()).collect();
            let cause = format!(
                "agents of release 0.1 accept members of other clusters (here {}); later releases reject them",
                names.join(", ")
            );
            Finding::error(
                symptom,
                cause,
                "systemctl restart corediscover-agent.service # on each machine, after installing this release",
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
            "the agent starts with these settings only because it was upgraded from release 0.1, which accepted them \
             with a warning. A new installation rejects them",
            "systemctl cat corediscover-agent.service # shows the configuration files: remove the settings there, \
             and use a firewall to block ports 8300, 8301 and 8500",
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
        format!("{} doctor -token-file FILE # with a token that has both", place.program),
    )
}

fn host(address: &str, name: Option<&str>) -> String {
    let ip = address.rsplit_once(':').map_or(address, |(ip, _)| ip);
    name.map_or_else(|| ip.to_owned(), |name| format!("{name} ({ip})"))
}

#[cfg(test)]
mod tests {
    use corediscover_model::sync::Blocked;

    use super::{
        AgentUnavailable, AgentView, CutOff, Disagreement, Facts, LocalMachine, Peer, Place, disagreements,
        judge,
    };
    use crate::doctor::Level;

    fn peer(name: &str, rpc: &str, alive: bool, cluster: &str) -> Peer {
        Peer { name: name.to_owned(), rpc: rpc.to_owned(), alive, cluster: Some(cluster.to_owned()) }
    }

    fn peers() -> Vec<Peer> {
        vec![peer("a", "10.0.0.1:8300", true, "x"), peer("b", "10.0.0.2:8300", true, "x")]
    }

    fn told(leader: &str, voters: &[&str], peers: Vec<Peer>) -> Facts {
        let voters: Vec<String> = voters.iter().map(|voter| (*voter).to_owned()).collect();
        let told = AgentView {
            disagreements: disagreements(leader, &voters, &peers),
            voters: voters.len(),
            cluster: Some("x".to_owned()),
            peers,
            heard_millis_ago: Some(0),
        };
        Facts {
            agent: "http://127.0.0.1:8500".to_owned(),
            told: Ok(told),
            should_answer: true,
            place: Place::default(),
            here: LocalMachine { node: "a".to_owned(), ..LocalMachine::default() },
        }
    }

    #[test]
    fn reports_firewalled_machine_without_suggesting_a_restart() {
        for (cut_off, fix) in [("b", "/opt/bin/corediscover doctor # on b"), ("a", "")] {
            let mut dead = peers();
            dead[1].alive = false;
            let mut facts = told("10.0.0.1:8300", &["10.0.0.1:8300", "10.0.0.2:8300"], dead);
            facts.place.program = "/opt/bin/corediscover".to_owned();
            let Ok(told) = &mut facts.told else { panic!() };
            let text = format!("{cut_off} is cut off");
            let found = CutOff { node: cut_off.to_owned(), blocked: Blocked::Both, text: text.clone() };
            told.disagreements.push(Disagreement::CutOff(found));
            let check = judge(&facts);
            let [finding] = &check.findings[..] else { panic!("{check:?}") };
            assert_eq!((finding.level, &finding.symptom), (Level::Error, &text));
            assert!(finding.fix.starts_with(fix), "{finding:?}");
        }
    }

    #[test]
    fn running_voter_that_gossip_cannot_reach_points_to_the_firewall() {
        let mut facts = told("10.0.0.1:8300", &["10.0.0.1:8300"], peers());
        (facts.here.port, facts.here.others) = (8301, vec!["10.0.0.2".to_owned()]);
        let Ok(told) = &mut facts.told else { panic!() };
        told.disagreements.push(Disagreement::RunningVoter { name: "b".to_owned() });
        let check = judge(&facts);
        let [finding] = &check.findings[..] else { panic!("{check:?}") };
        assert!(finding.cause.contains("firewall"), "{finding:?}");
        assert!(finding.fix.starts_with("iptables -I OUTPUT -d 10.0.0.2 -p udp --dport 8301"), "{finding:?}");
    }

    #[test]
    fn suggests_three_servers_for_three_machines_with_one_server() {
        let mut facts = told("10.0.0.1:8300", &["10.0.0.1:8300"], peers());
        facts.place.program = "/opt/bin/corediscover".to_owned();
        let Ok(told) = &mut facts.told else { panic!() };
        told.disagreements.push(Disagreement::FewServers { machines: 3, voters: 1 });
        let check = judge(&facts);
        assert!(check.findings[0].symptom.starts_with("1 server for 3 machines: "), "{check:?}");
        assert_eq!(check.findings[0].fix, "/opt/bin/corediscover operator servers set 3");
    }

    #[test]
    fn passes_when_raft_and_gossip_agree() {
        assert!(judge(&told("10.0.0.1:8300", &["10.0.0.1:8300", "10.0.0.2:8300"], peers())).is_fine());
    }

    #[test]
    fn reports_voter_that_is_dead_or_unknown_in_gossip() {
        let mut dead = peers();
        dead[1].alive = false;
        let found = judge(&told("10.0.0.1:8300", &["10.0.0.1:8300", "10.0.0.2:8300"], dead));
        assert_eq!(found.findings[0].symptom, "10.0.0.2:8300 is a Raft voter, but is not alive in gossip");
        assert_eq!(found.findings[0].fix, "systemctl start corediscover-agent.service # on b (10.0.0.2)");
        let found = judge(&told("10.0.0.1:8300", &["10.0.0.9:8300"], peers()));
        assert!(found.findings[0].cause.contains("not a gossip member"));
    }

    #[test]
    fn attributes_missing_leader_to_voters_that_are_down() {
        let mut dead = peers();
        dead[1].alive = false;
        let found = judge(&told("", &["10.0.0.1:8300", "10.0.0.2:8300"], dead));
        assert!(found.findings[0].cause.starts_with("1 of 2 voters are down"), "{found:?}");
        let found = judge(&told("", &["10.0.0.1:8300", "10.0.0.2:8300"], peers()));
        assert!(found.findings[0].cause.contains("8300"), "{found:?}");
    }

    #[test]
    fn reports_members_of_another_cluster() {
        let mut two = peers();
        two[1].cluster = Some("y".to_owned());
        let found = judge(&told("10.0.0.1:8300", &["10.0.0.1:8300"], two));
        assert_eq!(found.findings[0].symptom, "members of 2 different clusters share one gossip pool");
        assert!(found.findings[0].cause.contains("(here b)"), "{found:?}");
        assert!(!found.findings[0].fix.contains("rm "), "{found:?}");
    }

    #[test]
    fn reports_stale_replica_full_disk_and_ignored_security_settings() {
        let mut facts = told("10.0.0.1:8300", &["10.0.0.1:8300"], peers());
        let Ok(told) = &mut facts.told else { panic!() };
        told.heard_millis_ago = Some(31_000);
        told.disagreements.push(Disagreement::Disk("the disk of a is full".to_owned()));
        told.disagreements.push(Disagreement::Open("acl".to_owned()));
        let mut found = judge(&facts);
        let open = found.findings.remove(1);
        assert!(open.level == Level::Error && open.symptom.contains("sets acl"), "{open:?}");
        assert_eq!(found.findings[0].symptom, "the disk of a is full");
        assert_eq!(found.findings[1].symptom, "this machine's copy of the catalog is 31 s old");
    }

    #[test]
    fn suggested_commands_use_the_full_binary_path() {
        let mut facts = told("10.0.0.1:8300", &["10.0.0.1:8300"], peers());
        facts.place.program = "/opt/bin/corediscover".to_owned();
        let Ok(told) = &mut facts.told else { panic!() };
        told.disagreements.push(Disagreement::NoReport("it is gone".to_owned()));
        told.disagreements.push(Disagreement::Reboot("b is not back".to_owned()));
        let found = judge(&facts).findings;
        assert_eq!(found[0].fix, "/opt/bin/corediscover status");
        assert_eq!(found[1].symptom, "b is not back");
        assert!(found[1].fix.starts_with("/opt/bin/corediscover reboot release #"), "{found:?}");
    }

    #[test]
    fn unresponsive_agent_is_an_error_only_if_its_unit_is_running() {
        let facts = told("", &[], Vec::new());
        let silent = Facts { told: Err(AgentUnavailable::Silent("refused".to_owned())), ..facts };
        assert!(judge(&silent).findings[0].symptom.contains("does not respond"));
        assert!(judge(&Facts { should_answer: false, ..silent }).findings.is_empty());
    }

    #[test]
    fn permission_denied_suggests_a_token_instead_of_a_restart() {
        let facts = told("", &[], Vec::new());
        let check =
            judge(&Facts { told: Err(AgentUnavailable::Refused("Permission denied".to_owned())), ..facts });
        assert!(check.findings.is_empty(), "{check:?}");
        assert!(check.not_checked[0].contains("Permission denied. Use -token-file"), "{check:?}");
        let mut facts = told("10.0.0.1:8300", &["10.0.0.1:8300"], peers());
        let Ok(told) = &mut facts.told else { panic!() };
        let why = "Permission denied: token with AccessorID 'x' lacks permission 'operator:read'";
        told.disagreements.push(Disagreement::NoReport(why.to_owned()));
        let check = judge(&facts);
        assert!(check.findings[0].cause.contains("token"), "{check:?}");
    }
}
