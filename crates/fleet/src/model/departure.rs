//! Plans the removal of machines from a cluster: the precondition for each to leave, and the order in which
//! they leave.

use std::collections::BTreeSet;

use corediscover_doctor::model::cluster::Peer;
use serde_json::Value;

/// The precondition for a machine to leave.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Departure {
    /// The machine can leave immediately.
    AtOnce,
    /// The machine is a server, and a client must first be promoted to replace it.
    Replaced {
        /// Whether it is the only server, and so has the only full copy of the cluster's data.
        is_only: bool,
    },
    /// The remaining servers would lose quorum, and no client can replace the leaving server.
    Harmful {
        /// Number of servers.
        servers: usize,
        /// How many live servers would remain.
        left: usize,
    },
}

/// Decides how the machine `own` may leave. `voters` has the RPC addresses of the servers.
pub fn departure(own: &str, voters: &[String], peers: &[Peer]) -> Departure {
    let votes = |peer: &&Peer| voters.contains(&peer.rpc);
    if !peers.iter().filter(votes).any(|peer| peer.name == own) {
        return Departure::AtOnce;
    }
    let others = || peers.iter().filter(move |peer| peer.alive && peer.name != own);
    let left = others().filter(votes).count();
    let has_majority = left + 1 > voters.len() / 2;
    if has_majority && others().any(|peer| !votes(&peer)) {
        return Departure::Replaced { is_only: voters.len() == 1 };
    }
    // Without a replacement, the remaining servers need a majority among themselves.
    let remain = voters.len().saturating_sub(1);
    if remain == 0 || left > remain / 2 {
        return Departure::AtOnce;
    }
    Departure::Harmful { servers: voters.len(), left }
}

/// A machine that is being removed.
#[derive(Debug, Clone, Copy)]
pub struct Leaving<'a> {
    /// The name of its agent in the cluster.
    pub name: &'a str,
    /// The output of `status --json` there; null if its agent does not respond.
    pub status: &'a Value,
}

impl Leaving<'_> {
    fn members(&self) -> impl Iterator<Item = (&str, &str)> {
        let members = self.status["members"].as_array().map_or_default(Vec::as_slice);
        // A failed member may only be rebooting, and then still needs its servers.
        let remaining =
            members.iter().filter(|member| member["status"] == "alive" || member["status"] == "failed");
        remaining.filter_map(|member| Some((member["name"].as_str()?, member["role"].as_str()?)))
    }
}

/// Returns the machines' indices in the order in which they leave: clients first, so that none is promoted to
/// server while leaving, and the leader last. The flag is true if the machine's whole cluster is being
/// removed, so that quorum need not be preserved.
pub fn order(machines: &[Leaving<'_>]) -> Vec<(usize, bool)> {
    let names: BTreeSet<&str> = machines.iter().map(|machine| machine.name).collect();
    let rank = |machine: &Leaving<'_>| {
        let role = machine.members().find(|(name, _)| *name == machine.name).map(|(_, role)| role);
        match role {
            Some("leader") => 2,
            Some("client") | None => 0,
            Some(_) => 1,
        }
    };
    // Nothing is known about the cluster of an agent that does not respond.
    let is_whole = |machine: &Leaving<'_>| {
        machine.members().next().is_some() && machine.members().all(|(name, _)| names.contains(name))
    };
    let mut order: Vec<usize> = (0..machines.len()).collect();
    order.sort_by_key(|number| rank(&machines[*number]));
    // The other members of an ending cluster also report those whose agents are stopped.
    let whole = machines.iter().filter(|machine| is_whole(machine));
    let ending: BTreeSet<&str> = whole.flat_map(Leaving::members).map(|(name, _)| name).collect();
    let ends = |machine: &Leaving<'_>| {
        is_whole(machine) || (machine.status.is_null() && ending.contains(machine.name))
    };
    order.into_iter().map(|number| (number, ends(&machines[number]))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{Departure, Leaving, Peer, departure, order};

    #[test]
    fn a_server_only_leaves_if_the_others_keep_a_majority() {
        let replaced = |is_only| Departure::Replaced { is_only };
        let harmful = |servers, left| Departure::Harmful { servers, left };
        // Each letter is a machine, capital for a server; `own` is the first, and those after the dash are dead.
        for (machines, wanted) in [
            ("a BCD", Departure::AtOnce),
            ("A", Departure::AtOnce),
            ("A B", Departure::AtOnce),
            ("A BC", Departure::AtOnce),
            ("A BCd", replaced(false)),
            ("A b", replaced(true)),
            ("A B-C", harmful(3, 1)),
            ("A -B", harmful(2, 0)),
            ("A Bd-C", replaced(false)),
            ("A d-BC", harmful(3, 0)),
            ("A BC-DE", harmful(5, 2)),
            ("A BCD-E", Departure::AtOnce),
        ] {
            let (alive, dead) = machines.split_once('-').unwrap_or((machines, ""));
            let letters = |text: &str| text.chars().filter(|letter| *letter != ' ').collect::<Vec<_>>();
            let all = letters(alive).into_iter().map(|letter| (letter, true));
            let all = all.chain(letters(dead).into_iter().map(|letter| (letter, false)));
            let peers: Vec<Peer> = all
                .map(|(letter, alive)| Peer {
                    name: letter.to_string(),
                    rpc: format!("{letter}:8300"),
                    alive,
                    cluster: None,
                })
                .collect();
            let servers = peers.iter().filter(|peer| peer.name.chars().all(char::is_uppercase));
            let voters: Vec<String> = servers.map(|peer| peer.rpc.clone()).collect();
            assert_eq!(departure(&machines[..1], &voters, &peers), wanted, "{machines}");
        }
    }

    #[test]
    fn clients_leave_first_and_the_leader_last() {
        let member = |name: &str, role: &str| json!({"name": name, "role": role, "status": "alive"});
        let status =
            json!({"members": [member("a", "leader"), member("b", "server"), member("c", "client")]});
        let summary = |names: &[&str]| {
            let leaving = |name| Leaving { name, status: &status };
            let machines: Vec<Leaving<'_>> = names.iter().copied().map(leaving).collect();
            let order = order(&machines).into_iter();
            order.map(|(number, whole)| format!("{}{}", names[number], u8::from(whole))).collect::<String>()
        };
        assert_eq!(summary(&["a", "b", "c"]), "c1b1a1");
        assert_eq!(summary(&["a", "c"]), "c0a0");
        let status =
            json!({"members": [member("a", "leader"), {"name": "c", "role": "client", "status": "failed"}]});
        assert_eq!(order(&[Leaving { name: "a", status: &status }]), [(0, false)], "c may come back");
        let both = [Leaving { name: "a", status: &status }, Leaving { name: "c", status: &Value::Null }];
        assert_eq!(order(&both), [(1, true), (0, true)]);
        let silent = Leaving { name: "x", status: &Value::Null };
        assert_eq!(order(&[silent]), [(0, false)]);
    }
}
