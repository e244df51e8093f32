//! Checks that the tunnel to each peer passes packets of every size, and that each peer is still a member.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use corediscover_base::shell::quote;
use corediscover_catalog::network::DEVICE;
use corediscover_network::model::status::PeerStatus;
use corediscover_provision::model::network::NETWORK;

use super::echo::Outcome;
use super::firewall::TunnelPort;
use crate::model::{Check, Finding};

pub const NAME: &str = "network-peers";
/// The directory of `network.env`, from which the unit reads its settings.
const SETTINGS_DIRECTORY: &str = "/etc/corediscover";
const MTU_VARIABLE: &str = "COREDISCOVER_NETWORK_MTU";
/// The maximum number of machines that one message names.
const NAMES_MAX: usize = 10;

/// The result for each peer that was probed, by its address in the tunnel.
pub type Outcomes = BTreeMap<Ipv4Addr, Outcome>;

/// A member that is alive in gossip.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveMember {
    pub name: String,
    pub incarnation: String,
}

/// Inputs to the check of the peers.
#[derive(Debug)]
pub struct Facts<'a> {
    pub peers: &'a [PeerStatus],
    /// `None` if the members are unknown.
    pub members: Option<&'a [LiveMember]>,
    /// `None` if no probes could be sent.
    pub outcomes: Option<&'a Outcomes>,
    pub port: TunnelPort,
}

pub fn is_alive(peer: &PeerStatus, members: &[LiveMember]) -> bool {
    members.iter().any(|member| member.incarnation == peer.incarnation)
}

/// Reports blocked tunnels, a wrong MTU, and peers that are not live members.
pub fn judge(facts: &Facts<'_>) -> Check {
    let mut check = Check::of(NAME, Vec::new());
    let (mut silent, mut limited, mut sizes, mut inconclusive) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for peer in facts.peers {
        if let Some(members) = facts.members.filter(|members| !is_alive(peer, members)) {
            check.findings.push(absent(peer, members));
            continue;
        }
        match facts.outcomes.and_then(|outcomes| outcomes.get(&peer.address)) {
            Some(Outcome::Silent) => silent.push(peer),
            Some(Outcome::Inconclusive) => inconclusive.push(peer),
            Some(Outcome::Limited(size)) => {
                limited.push(peer);
                sizes.push(*size);
            }
            Some(Outcome::Healthy) | None => {}
        }
    }
    if !silent.is_empty() {
        check.findings.push(blocked(&silent, facts));
    }
    check.findings.extend(sizes.into_iter().min().map(|size| wrong_mtu(&limited, size)));
    if !inconclusive.is_empty() {
        check = check.but_not(format!("too few replies from {} to test large packets", names(&inconclusive)));
    }
    check
}

fn blocked(peers: &[&PeerStatus], facts: &Facts<'_>) -> Finding {
    let (names, port) = (names(peers), facts.port.number);
    let symptom = format!("there is no response from {names} through the tunnel on UDP port {port}");
    let fix = format!(
        "{} # also open UDP port {port} on {names}, and in your cloud's security groups",
        facts.port.allow()
    );
    if facts.members.is_none() {
        let cause = "a firewall blocks the port, or the peer is down; the member list that would show which is unavailable";
        return Finding::warning(symptom, cause, fix);
    }
    let kept = facts.port.persistence().map_or_else(String::new, |how| format!(". After the fix, {how}"));
    let cause = format!(
        "gossip works, so a firewall on either machine or between them probably blocks UDP port {port}. If the port \
         is open in both directions, run `doctor` on the other machine{kept}"
    );
    Finding::error(symptom, cause, fix)
}

fn wrong_mtu(peers: &[&PeerStatus], size: u16) -> Finding {
    let file = format!("{SETTINGS_DIRECTORY}/network.env");
    Finding::error(
        format!(
            "the MTU of {DEVICE} is too large for the path to {}: at most {size} bytes pass",
            names(peers)
        ),
        "the network between the machines drops larger packets, so connections open but large transfers hang",
        // In an environment file, the last assignment takes precedence. The file may lack a final line break.
        format!(
            "mkdir -p {SETTINGS_DIRECTORY} && printf '\\n{MTU_VARIABLE}={size}\\n' >>{file} && systemctl restart {NETWORK} \
             # repeat this on every machine, or use `corediscover fleet up --network-mtu {size}`"
        ),
    )
}

fn absent(peer: &PeerStatus, members: &[LiveMember]) -> Finding {
    let node = &peer.node;
    let cause = if members.iter().any(|member| member.name == *node) {
        "the peer belongs to an earlier installation with this name, and keeps its blocks and its key's access"
    } else {
        "the machine or its agent is down; a peer keeps its blocks and its key's access until it is removed"
    };
    Finding::warning(
        format!("the network's peer {node} at {} is not a live member of the cluster", peer.endpoint),
        cause,
        format!("corediscover force-leave {} # only if that peer is gone for good", quote(node)),
    )
}

fn names(peers: &[&PeerStatus]) -> String {
    let shown: Vec<&str> = peers.iter().take(NAMES_MAX).map(|peer| peer.node.as_str()).collect();
    // The names also appear in a shell comment, which a line break would end.
    let list = crate::model::one_line(&shown.join(", "));
    match peers.len() - shown.len() {
        0 => list,
        more => format!("{list} and {more} more"),
    }
}
