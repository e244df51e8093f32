//! Tests the replacement of servers that fail or leave, with real processes on loopback addresses.

use std::collections::BTreeSet;

use crate::manual::lines;
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

/// Flags that make autopilot replace dead servers quickly.
pub(crate) const SOON: [&str; 2] = ["-replace-after", "2s"];

/// Starts `servers` servers that form a cluster, then `clients` clients. Every agent gets `flags`.
pub(crate) fn cluster(servers: usize, clients: usize, flags: &[&str]) -> Vec<Machine> {
    let expect = servers.to_string();
    let mut machines: Vec<Machine> = Vec::new();
    for number in 1..=servers + clients {
        let mut all = flags.to_vec();
        if number <= servers {
            all.extend(["-server", "-bootstrap-expect", &expect]);
        }
        let join = machines.first().map(|first| first.address.to_string());
        if let Some(join) = &join {
            all.extend(["-join", join]);
        }
        machines.push(Machine::agent(&format!("m{number}"), &all).started());
    }
    let all: Vec<&Machine> = machines.iter().collect();
    formed(&all, servers + clients);
    for machine in &machines {
        eventually(TIMEOUT, "every member has a cluster tag", || {
            let members = machine.get("/v1/agent/members")?;
            let all_tagged = members.as_array()?.iter().all(|member| member["Tags"]["cluster"].is_string());
            all_tagged.then_some(())
        });
    }
    machines
}

/// Addresses of the voting servers, as one machine reports them.
pub(crate) fn voters(machine: &Machine) -> Option<BTreeSet<String>> {
    let peers = machine.get("/v1/status/peers")?;
    let addresses = peers.as_array()?.iter().filter_map(|peer| peer.as_str());
    Some(addresses.map(|address| address.trim_end_matches(":8300").to_owned()).collect())
}

fn addresses<'a>(machines: impl IntoIterator<Item = &'a Machine>) -> BTreeSet<String> {
    machines.into_iter().map(|machine| machine.address.to_string()).collect()
}

#[track_caller]
fn until_voters(machine: &Machine, wanted: &BTreeSet<String>) {
    let mut last = None;
    let end = std::time::Instant::now() + TIMEOUT;
    while std::time::Instant::now() < end {
        last = voters(machine);
        if last.as_ref() == Some(wanted) {
            return;
        }
        // Polling interval.
        std::thread::park_timeout(std::time::Duration::from_millis(50));
    }
    panic!("{} sees the voters {last:?}, not {wanted:?}\n{}", machine.name, machine.log());
}

#[track_caller]
pub(crate) fn wait_for_write(machine: &Machine, key: &str) {
    eventually(TIMEOUT, &format!("a write through {} succeeds", machine.name), || {
        machine.put_once(&format!("/v1/kv/{key}"), key).then_some(())
    });
}

pub(crate) fn reads(machine: &Machine, key: &str) -> bool {
    machine.read(&format!("/v1/kv/{key}?raw&consistent")) == (200, key.as_bytes().to_vec())
}

pub(crate) fn leader_of(machine: &Machine) -> String {
    eventually(TIMEOUT, &format!("{} reports a leader", machine.name), || machine.leader())
}

/// The index of a follower among the first `servers` machines.
pub(crate) fn follower(machines: &[Machine], servers: usize) -> usize {
    let leader = leader_of(&machines[0]);
    let leads = |machine: &Machine| leader == format!("{}:8300", machine.address);
    (0..servers).find(|position| !leads(&machines[*position])).unwrap()
}

fn role(machine: &Machine, of: &Machine) -> Option<String> {
    let members = machine.get("/v1/agent/members")?;
    let member = members.as_array()?.iter().find(|member| member["Name"] == of.name.as_str())?.clone();
    member["Tags"]["role"].as_str().map(str::to_owned)
}

/// Waits until one of `machines` has logged that `old` was replaced, and returns that line.
#[track_caller]
fn until_replacement_is_logged<'a>(machines: impl IntoIterator<Item = &'a Machine>, old: &Machine) -> String {
    let machines: Vec<&Machine> = machines.into_iter().collect();
    let field = format!("old=\"{}\"", old.name);
    eventually(TIMEOUT, &format!("the replacement of {} is logged", old.name), || {
        let logs = machines.iter().copied().map(Machine::log).collect::<String>();
        let line =
            logs.lines().find(|line| line.contains("audit: a server was replaced") && line.contains(&field));
        line.map(str::to_owned)
    })
}

#[test]
fn a_dead_server_is_replaced_and_returns_as_a_client() {
    let mut machines = cluster(3, 1, &SOON);
    wait_for_write(&machines[3], "before");
    let mut dead = machines.remove(follower(&machines, 3));
    dead.kill();
    for machine in &machines {
        until_voters(machine, &addresses(&machines));
        wait_for_write(machine, &format!("by-{}", machine.name));
        assert!(reads(machine, "before"));
    }
    until_replacement_is_logged(&machines, &dead);
    dead.start();
    eventually(TIMEOUT, "the old server is a client", || {
        (role(&machines[0], &dead).as_deref() == Some("node")).then_some(())
    });
    eventually(TIMEOUT, "the old Raft log is archived", || {
        dead.data().join("raft.retired-0/owner.json").is_file().then_some(())
    });
    assert!(!dead.data().join("raft").exists());
    wait_for_write(&dead, "by-the-returned");
    eventually(TIMEOUT, "the old server resolves the servers in DNS", || {
        dead.dig(&["consul.service.consul"]).pop()
    });
    assert!(dead.is_alive());
    until_voters(&dead, &addresses(&machines));
    // The machine stays a client after another restart, although it is started with `-server`.
    dead.stop();
    dead.start();
    wait_for_write(&dead, "after-a-restart");
    until_voters(&dead, &addresses(&machines));
    assert_eq!(role(&machines[0], &dead).as_deref(), Some("node"));
}

#[test]
fn a_promoted_client_is_still_a_server_after_a_restart() {
    let mut machines = cluster(3, 1, &SOON);
    let mut dead = machines.remove(follower(&machines, 3));
    dead.kill();
    until_voters(&machines[0], &addresses(&machines));
    for machine in &mut machines {
        machine.stop();
    }
    for machine in &mut machines {
        machine.start();
    }
    let promoted = machines.last().unwrap();
    eventually(TIMEOUT, "the cluster has a leader again", || promoted.leader());
    until_voters(promoted, &addresses(&machines));
    wait_for_write(promoted, "after");
    eventually(TIMEOUT, "the promoted client is a server", || {
        (role(&machines[0], promoted).as_deref() == Some("consul")).then_some(())
    });
}

#[test]
fn a_server_is_replaced_before_it_leaves() {
    let mut machines = cluster(3, 1, &[]);
    let mut leaving = machines.remove(follower(&machines, 3));
    let (code, ..) = leaving.command(&["leave"]);
    assert_eq!(code, 0);
    until_voters(&machines[0], &addresses(&machines));
    assert_eq!(leaving.ended(), Some(0));
    assert_replaced_while_leaving(&leaving, &machines);
    wait_for_write(&machines[2], "after");
}

/// Asserts that the server was replaced while it was leaving, not after its wait for a replacement timed out.
fn assert_replaced_while_leaving(leaving: &Machine, others: &[Machine]) {
    let log = leaving.log();
    assert!(log.contains("another machine is replacing this server"), "{log}");
    assert!(!log.contains("no other machine replaced this server"), "{log}");
    let line = until_replacement_is_logged(others.iter().chain([leaving]), leaving);
    assert!(line.contains("why=it is leaving"), "{line}");
    let printed = others.iter().chain([leaving]).map(Machine::log).collect::<String>();
    assert!(!printed.contains("audit: a server was added"), "{printed}");
}

#[test]
fn a_leader_is_replaced_before_it_leaves() {
    let mut machines = cluster(3, 1, &[]);
    let leader = leader_of(&machines[0]);
    let position = machines.iter().position(|machine| leader == format!("{}:8300", machine.address)).unwrap();
    let mut leaving = machines.remove(position);
    assert_eq!(leaving.command(&["leave"]).0, 0);
    until_voters(&machines[0], &addresses(&machines));
    assert_eq!(leaving.ended(), Some(0));
    assert_replaced_while_leaving(&leaving, &machines);
    wait_for_write(&machines[2], "after");
}

#[test]
fn two_simultaneously_failed_servers_are_replaced_one_at_a_time() {
    let mut machines = cluster(5, 2, &SOON);
    let first = follower(&machines, 5);
    let mut dead = vec![machines.remove(first)];
    let second = follower(&machines, 4);
    dead.push(machines.remove(second));
    for machine in &mut dead {
        machine.kill();
    }
    until_voters(&machines[0], &addresses(&machines));
    wait_for_write(machines.last().unwrap(), "after");
    until_voters(&machines[1], &addresses(&machines));
    // Each log line starts with a timestamp.
    let replaced = |old: &Machine| -> jiff::Timestamp {
        let line = until_replacement_is_logged(&machines, old);
        line.split_whitespace().next().unwrap().parse().unwrap()
    };
    let gap = replaced(&dead[0]).duration_since(replaced(&dead[1])).abs();
    assert!(gap.as_secs() >= 10, "the replacements were only {gap:?} apart");
}

#[test]
fn operator_can_raise_and_lower_the_server_count() {
    let machines = cluster(3, 2, &SOON);
    wait_for_write(&machines[4], "before");
    let [five, _, _, _] = lines("Servers");
    let (code, text, error) = machines[4].types(&five);
    assert_eq!((code, text.as_str()), (0, "The number of servers is set to 5\n"), "{error}");
    until_voters(&machines[0], &addresses(&machines));
    for machine in &machines {
        wait_for_write(machine, &format!("five-{}", machine.name));
    }
    assert_eq!(machines[0].command(&["operator", "servers", "set", "3"]).0, 0);
    eventually(TIMEOUT, "three servers are left", || (voters(&machines[0])?.len() == 3).then_some(()));
    let left = voters(&machines[0]).unwrap();
    let clients: Vec<&Machine> =
        machines.iter().filter(|machine| !left.contains(&machine.address.to_string())).collect();
    for client in &clients {
        eventually(TIMEOUT, "the demoted server is a client", || {
            (role(&machines[0], client).as_deref() == Some("node")).then_some(())
        });
        wait_for_write(client, &format!("three-{}", client.name));
        assert!(reads(client, "before"));
        eventually(TIMEOUT, "the old Raft log is archived", || {
            client.data().join("raft.retired-0").is_dir().then_some(())
        });
    }
    let (code, _, error) = machines[0].command(&["operator", "servers", "set", "40"]);
    assert_eq!(code, 1);
    assert!(error.contains("must be between 1 and 9, not 40"), "{error}");
    // A former server becomes a server again, with a new Raft id.
    assert_eq!(machines[0].command(&["operator", "servers", "set", "5"]).0, 0);
    until_voters(clients[0], &addresses(&machines));
    for machine in &machines {
        wait_for_write(machine, &format!("again-{}", machine.name));
    }
}

#[test]
fn operator_can_apply_a_proposed_replacement() {
    let mut machines = cluster(3, 1, &["-replace-after", "2s", "-replace", "propose"]);
    let before = addresses(&machines[..3]);
    let mut dead = machines.remove(follower(&machines, 3));
    dead.kill();
    let text = eventually(TIMEOUT, "the proposal is shown", || {
        let (_, text, _) = machines[0].command(&["operator", "raft"]);
        text.contains("Proposal: m4 to replace").then_some(text)
    });
    assert!(text.contains(&dead.name), "{text}");
    assert_eq!(voters(&machines[0]), Some(before));
    let (_, status, _) = machines[0].command(&["status"]);
    assert!(status.contains("apply it with `operator servers replace`"), "{status}");
    let (code, _, error) = machines[0].command(&["operator", "servers", "replace"]);
    assert_eq!(code, 0, "{error}");
    until_voters(&machines[0], &addresses(&machines));
    let text = eventually(TIMEOUT, "the change is shown", || {
        let (_, text, _) = machines[1].command(&["status"]);
        text.contains("Last change: m4").then_some(text)
    });
    assert!(text.contains("it is dead"), "{text}");
}

#[test]
fn a_dead_server_without_a_possible_replacement_stays_a_voter() {
    let mut machines = cluster(3, 0, &SOON);
    let before = addresses(&machines);
    let mut dead = machines.remove(follower(&machines, 3));
    dead.kill();
    let text = eventually(TIMEOUT, "the reason is shown", || {
        let (_, text, _) = machines[0].command(&["status"]);
        text.contains("there is no client that could become a server").then_some(text)
    });
    assert!(text.contains(&format!("{} is dead", dead.name)), "{text}");
    assert_eq!(voters(&machines[0]), Some(before.clone()));
    wait_for_write(&machines[0], "after");
    dead.start();
    eventually(TIMEOUT, "the restarted server reports a leader", || dead.leader());
    wait_for_write(&dead, "by-the-returned");
    assert_eq!(voters(&dead), Some(before));
}

#[test]
fn raft_and_autopilot_commands_work_as_in_consul() {
    let machines = cluster(3, 1, &["-replace", "off"]);
    let (code, text, error) = machines[3].command(&["operator", "raft", "list-peers"]);
    assert_eq!(code, 0, "{error}");
    let rows: Vec<Vec<&str>> = text.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(rows[0][..6], ["Node", "ID", "Address", "State", "Voter", "RaftProtocol"]);
    assert_eq!(rows.len(), 4);
    assert_eq!(rows[1..].iter().filter(|row| row[3] == "leader").count(), 1);
    let (status, _, body) = machines[0].request("DELETE", "/v1/operator/raft/peer", b"").unwrap();
    assert_eq!(status, 400);
    assert!(String::from_utf8_lossy(&body).starts_with("Must specify either ?id with the server's ID"));
    let unknown = "/v1/operator/raft/peer?address=127.0.0.1:1";
    let (status, _, body) = machines[0].request("DELETE", unknown, b"").unwrap();
    let text = String::from_utf8_lossy(&body).into_owned();
    assert_eq!(
        (status, text.as_str()),
        (500, "address \"127.0.0.1:1\" was not found in the Raft configuration")
    );
    let before = leader_of(&machines[0]);
    let [_, transfer, _, _] = lines("Servers");
    let (code, text, error) = machines[3].types(&transfer);
    assert_eq!((code, text.as_str()), (0, "Success\n"), "{error}");
    eventually(TIMEOUT, "another server leads", || machines[0].leader().filter(|now| *now != before));
    let (status, _, body) = machines[1].request("POST", "/v1/operator/raft/transfer-leader", b"").unwrap();
    assert_eq!((status, body.as_slice()), (200, br#"{"Success":true}"#.as_slice()));
    let health = eventually(TIMEOUT, "autopilot reports a healthy cluster", || {
        machines[3].get("/v1/operator/autopilot/health")
    });
    assert_eq!((health["Healthy"].as_bool(), health["FailureTolerance"].as_u64()), (Some(true), Some(1)));
    let state = eventually(TIMEOUT, "autopilot reports its state", || {
        machines[3].get("/v1/operator/autopilot/state")
    });
    assert_eq!(state["Voters"].as_array().unwrap().len(), 3);
    let changes = ["-cleanup-dead-servers=false", "-max-trailing-logs=300", "-upgrade-version-tag=build"];
    let set = [&["operator", "autopilot", "set-config"][..], &changes].concat();
    let (code, text, error) = machines[3].command(&set);
    assert_eq!((code, text.as_str()), (0, "Configuration updated!\n"), "{error}");
    let (_, text, _) = machines[0].command(&["operator", "autopilot", "get-config"]);
    assert!(
        text.starts_with("CleanupDeadServers = false\nLastContactThreshold = 200ms\nMaxTrailingLogs = 300\n"),
        "{text}"
    );
    assert!(text.ends_with("UpgradeVersionTag = \"build\"\n"), "{text}");
    let leader = leader_of(&machines[0]);
    let victim = machines[..3].iter().find(|machine| leader != format!("{}:8300", machine.address)).unwrap();
    let address = format!("{}:8300", victim.address);
    let (code, text, error) = machines[3].command(&["operator", "raft", "remove-peer", "-address", &address]);
    assert_eq!((code, text), (0, format!("Removed peer with address \"{address}\"\n")), "{error}");
    eventually(TIMEOUT, "two servers are left", || (voters(&machines[3])?.len() == 2).then_some(()));
    eventually(TIMEOUT, "the removed server is a client", || {
        (role(&machines[3], victim).as_deref() == Some("node")).then_some(())
    });
    wait_for_write(victim, "as-a-client");
}
