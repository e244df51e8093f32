//! Decides which snapshots `fleet down --purge` saves before it deletes anything.

use serde_json::Value;

use super::departure::Leaving;

/// Returns the index of one machine to take a snapshot from for each cluster that may lose the last copy of
/// its data. `has_log` indicates, for each machine, whether its disk has a Raft log.
///
/// A server whose agent is stopped or hides its members also needs a snapshot, unless another machine's
/// status shows that a server remains.
pub fn snapshot_sources(machines: &[Leaving<'_>], has_log: &[bool]) -> Vec<usize> {
    let is_leaving = |member: &Value| machines.iter().any(|machine| member["name"] == machine.name);
    // A machine that is missing from its own member list has a different node name, and would be mistaken for
    // a remaining server.
    let are_names_known = machines
        .iter()
        .all(|machine| members(machine.status).is_empty() || role(machine.status, machine.name).is_some());
    let mut sources = Vec::new();
    for (index, (machine, has_log)) in machines.iter().zip(has_log).enumerate() {
        if !has_log && role(machine.status, machine.name).is_none_or(|role| role == "client") {
            continue;
        }
        let lists_it = |other: &Leaving<'_>| role(other.status, machine.name).is_some();
        let witness = machine.status.is_null().then(|| machines.iter().position(lists_it)).flatten();
        let witness = witness.unwrap_or(index);
        let status = machines[witness].status;
        let votes = |member: &Value| member["role"] == "leader" || member["role"] == "server";
        let remains = |member: &Value| votes(member) && member["status"] == "alive" && !is_leaving(member);
        if are_names_known && members(status).iter().any(remains) {
            continue;
        }
        // Prefer the leader, because only a server's own agent can save a large snapshot.
        let is_same_cluster = |other: &Leaving<'_>| {
            status["leader"]
                .as_str()
                .is_some_and(|leader| !leader.is_empty() && other.status["leader"] == leader)
        };
        let is_leader = |other: &Leaving<'_>| role(other.status, other.name) == Some("leader");
        let leader = machines.iter().position(|other| is_same_cluster(other) && is_leader(other));
        let source = leader.unwrap_or(witness);
        if !sources.iter().any(|known: &usize| *known == source || is_same_cluster(&machines[*known])) {
            sources.push(source);
        }
    }
    sources
}

fn members(status: &Value) -> &[Value] {
    status["members"].as_array().map_or_default(Vec::as_slice)
}

fn role<'a>(status: &'a Value, name: &str) -> Option<&'a str> {
    members(status).iter().find(|member| member["name"] == name)?["role"].as_str()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{Leaving, snapshot_sources};

    fn sources(machines: &[(&str, &Value, bool)]) -> Vec<usize> {
        let leaving: Vec<_> = machines.iter().map(|(name, status, _)| Leaving { name, status }).collect();
        snapshot_sources(&leaving, &machines.iter().map(|machine| machine.2).collect::<Vec<_>>())
    }

    #[test]
    fn a_snapshot_is_needed_unless_a_live_server_is_known_to_remain() {
        let member = |name: &str, role: &str| json!({"name": name, "role": role, "status": "alive"});
        let members = [member("a", "leader"), member("b", "server"), member("c", "client")];
        let up = &json!({"leader": "a:8300", "members": members});
        let mut b_failed = up.clone();
        b_failed["members"][1]["status"] = "failed".into();
        let other = &json!({"leader": "x:8300", "members": [member("x", "leader")]});
        let (hidden, stopped) = (&json!({"leader": "a:8300", "members": []}), &Value::Null);
        assert_eq!(sources(&[("c", up, false), ("b", up, true), ("a", up, true)]), [2]);
        assert_eq!(sources(&[("a", up, true), ("b", up, true)]), [0], "clients have no KV data");
        assert_eq!(sources(&[("a", &b_failed, true)]), [0], "a failed server may never return");
        assert_eq!(sources(&[("b", stopped, true), ("a", &b_failed, true)]), [1]);
        assert_eq!(sources(&[("a", up, true), ("b", up, true), ("x", other, true)]), [0, 2]);
        assert_eq!(sources(&[("a", hidden, true), ("b", hidden, true)]), [0]);
        assert_eq!(sources(&[("b", stopped, true)]), [0]);
        assert_eq!(sources(&[("host name", other, true)]), [0], "it may be the server `x`");
        for harmless in [
            &[("a", up, true), ("c", up, false)][..],
            &[("b", stopped, true), ("c", &b_failed, false)],
            &[("c", hidden, false)],
            &[("a", stopped, false)],
        ] {
            assert_eq!(sources(harmless), [0; 0], "{harmless:?}");
        }
    }
}
