//! What the real Consul has answered, asked again: the scenarios in `tests/fixtures/consul-answers`.

mod differences;
mod placeholders;
mod progress;
mod scenario;

use std::path::Path;

use self::differences::{ANY_STEP, BY_CHANCE, Difference, ON_PURPOSE};
use self::placeholders::Seen;
use self::progress::{MANAGEMENT, until_synced};
use self::scenario::Scenario;
use crate::support::loopback;
use crate::support::machine::{Machine, exchange, formed};
use crate::support::{PATIENCE, eventually, target};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/consul-answers");

/// Plays the scenarios whose names begin so, each with an agent of its own and all at once, because most of it is waiting.
fn play(beginnings: &[&str]) {
    let files = std::fs::read_dir(FOLDER).unwrap().map(|file| file.unwrap().path());
    let is_wanted = |file: &Path| {
        let name = file.file_name().unwrap().to_str().unwrap();
        beginnings.iter().any(|beginning| name.starts_with(beginning))
    };
    let files: Vec<_> = files.filter(|file| is_wanted(file)).collect();
    assert!(files.len() >= beginnings.len(), "{files:?}");
    let wrong: Vec<String> = std::thread::scope(|scope| {
        let playing: Vec<_> = files.iter().map(|file| scope.spawn(move || play_one(file))).collect();
        playing.into_iter().flat_map(|one| one.join().unwrap()).collect()
    });
    assert!(wrong.is_empty(), "{} steps differ:\n\n{}", wrong.len(), wrong.join("\n\n"));
}

/// Plays a scenario; returns a text for each step that is wrong, and for each difference that is gone.
fn play_one(file: &Path) -> Vec<String> {
    let address = loopback();
    let scenario = Scenario::read(&std::fs::read_to_string(file).unwrap(), address);
    let name = scenario.name.as_str();
    let mut flags: Vec<&str> = scenario.agent.iter().map(String::as_str).collect();
    let mut own = |name: &str| {
        let place = flags.iter().position(|flag| *flag == name)?;
        flags.drain(place..place + 2).next_back()
    };
    let node = own("-node").unwrap();
    // The machine has an address and a folder of its own.
    let _replaced = (own("-bind"), own("-data-dir"));
    if scenario.target {
        target::serve(address);
    }
    let machine = Machine::agent_at(node, address, Vec::new(), &flags).started();
    if scenario.has_acls() {
        has_tokens(&machine);
    } else {
        formed(&[&machine], 1);
    }
    // A new leader writes its servers and then its protocol number. Between two steps they would raise the index of a snapshot.
    eventually(PATIENCE, "the last write of a new cluster", || {
        machine.log().contains("the cluster uses another protocol number").then_some(())
    });

    let mut missing: Vec<&Difference> = ON_PURPOSE.iter().filter(|(of, ..)| *of == name).collect();
    let (mut seen, mut wrong) = (Seen::default(), Vec::new());
    for (position, step) in scenario.steps.iter().enumerate() {
        let number = position + 1;
        if position > 0 && scenario.steps[position - 1].registers() {
            until_synced(machine.socket(8500));
        }
        let mut played = step.play(machine.socket(8500), &mut seen);
        played.differences.retain(|difference| {
            let is_here = |one: &&Difference| one.0 == name && [number, ANY_STEP].contains(&one.1);
            let is_it = |one: &&Difference| is_here(one) && difference.starts_with(one.2);
            missing.retain(|one| !is_it(one));
            !ON_PURPOSE.iter().chain(BY_CHANCE).any(|one| is_it(&one))
        });
        if !played.differences.is_empty() {
            let differences = played.differences.join("\n  ");
            wrong.push(format!("{name}, step {number}: {}\n  {differences}", played.story));
        }
    }
    let gone = missing.iter().map(|(_, number, difference, why)| {
        format!("{name}, step {number}: a difference is gone, so it leaves the list: `{difference}` ({why})")
    });
    wrong.extend(gone);
    wrong
}

/// Waits until the leader has written what every cluster with ACLs has, and its own node. One recorded agent has no management
/// token, and only its tokens matter.
fn has_tokens(machine: &Machine) {
    let asked = |path: &str, token: &str| {
        let headers = format!("X-Consul-Token: {token}\r\n");
        let (status, _, body) = exchange(machine.socket(8500), "GET", path, &headers, b"", PATIENCE)?;
        (status == 200).then_some(body)
    };
    eventually(PATIENCE, "the anonymous token", || asked("/v1/acl/token/self", "anonymous"));
    if asked("/v1/acl/token/self", MANAGEMENT).is_some() {
        eventually(PATIENCE, "the agent's node", || {
            let checks = asked("/v1/health/state/passing", MANAGEMENT)?;
            String::from_utf8_lossy(&checks).contains("serfHealth").then_some(())
        });
    }
}

#[test]
fn acls_answer_as_consul_has() {
    let names =
        ["acl", "bootstrap", "disabled", "policies", "roles", "token"].map(|name| format!("acl-{name}"));
    play(&names.each_ref().map(String::as_str));
}

#[test]
fn acls_protect_what_they_protect_in_consul() {
    let names = ["catalog", "config", "event", "identities", "kv", "query", "session"];
    let names = names.map(|name| format!("acl-{name}"));
    play(&names.each_ref().map(String::as_str));
}

#[test]
fn sessions_and_locks_answer_as_consul_has() {
    play(&["session-"]);
}

#[test]
fn keys_answer_as_consul_has() {
    play(&["kv-"]);
}

#[test]
fn transactions_answer_as_consul_has() {
    play(&["txn-"]);
}

#[test]
fn an_agents_services_answer_as_consul_has() {
    play(&["agent-"]);
}

#[test]
fn checks_answer_as_consul_has() {
    let names =
        ["alias", "errors", "http", "script", "thresholds", "ttl"].map(|name| format!("check-{name}"));
    play(&names.each_ref().map(String::as_str));
}

/// Up to two minutes of waiting, because a token lives for one at least, and a service may be critical for one.
#[test]
fn tokens_and_critical_services_go_when_consul_removes_them() {
    play(&["acl-expiration", "check-deregister-after"]);
}

#[test]
fn events_queries_and_snapshots_answer_as_consul_has() {
    play(&["event-", "query-", "snapshot"]);
}

#[test]
fn the_catalog_and_its_filters_answer_as_consul_has() {
    play(&["catalog-", "filter-"]);
}

#[test]
fn operators_and_configuration_entries_get_consuls_answers() {
    play(&["config-", "operator-", "http-rules"]);
}

#[test]
fn an_agent_repairs_what_others_change_on_its_node_as_consul_does() {
    play(&["anti-entropy"]);
}
