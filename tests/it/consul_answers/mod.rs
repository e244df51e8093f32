//! Replays the scenarios in `tests/fixtures/consul-answers` and compares our responses with those recorded
//! from Consul.

mod differences;
mod placeholders;
mod progress;
mod scenario;
mod timers;

use std::path::Path;
use std::time::Instant;

use self::differences::{ANY_STEP, Difference, INTENTIONAL, INTERMITTENT};
use self::placeholders::Bindings;
use self::progress::{MANAGEMENT, until_synced};
use self::scenario::Scenario;
use crate::support::loopback;
use crate::support::machine::{Machine, exchange, formed};
use crate::support::{TIMEOUT, eventually, target};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/consul-answers");
/// Maximum number of replays of a scenario on a machine that is too slow for the scenario's timers.
const ATTEMPTS_MAX: usize = 4;

/// Replays the scenarios whose names start with one of these prefixes. Each gets its own agent, and they run
/// in parallel because they mostly wait.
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

/// Replays a scenario. Returns a message for each step that fails, and for each listed difference that did
/// not occur.
fn play_one(file: &Path) -> Vec<String> {
    (1..=ATTEMPTS_MAX).find_map(|attempt| try_play(file, attempt < ATTEMPTS_MAX)).unwrap()
}

/// Replays a scenario on a new agent. With `may_repeat`, returns `None` if the first step that fails was so late that
/// a correct agent could fail it too.
fn try_play(file: &Path, may_repeat: bool) -> Option<Vec<String>> {
    let address = loopback();
    let scenario = Scenario::read(&std::fs::read_to_string(file).unwrap(), address);
    let name = scenario.name.as_str();
    let mut flags: Vec<&str> = scenario.agent.iter().map(String::as_str).collect();
    let mut own = |name: &str| {
        let place = flags.iter().position(|flag| *flag == name)?;
        flags.drain(place..place + 2).next_back()
    };
    let node = own("-node").unwrap();
    // The test machine has its own address and data directory.
    let _replaced = (own("-bind"), own("-data-dir"));
    let gate = target::Gate::default();
    if scenario.target {
        target::serve_behind(gate.clone(), address);
    }
    let machine = Machine::agent_at(node, address, Vec::new(), &flags).started();
    if scenario.has_acls() {
        wait_for_acl_setup(&machine);
    } else {
        formed(&[&machine], 1);
    }
    wait_for_initial_writes(&machine, &scenario);

    let mut missing: Vec<&Difference> = INTENTIONAL.iter().filter(|(of, ..)| *of == name).collect();
    let (mut seen, mut wrong) = (Bindings::default(), Vec::new());
    let mut closed = None;
    let mut starts = Vec::new();
    for (position, step) in scenario.steps.iter().enumerate() {
        let number = position + 1;
        // A step that does not wait expects the state before a new check's first results, however slow the machine is.
        closed = (!step.waits()).then(|| closed.take().unwrap_or_else(|| gate.close()));
        if position > 0 && scenario.steps[position - 1].registers() {
            until_synced(machine.socket(8500));
        }
        starts.push(Instant::now());
        let mut played = step.play(machine.socket(8500), &mut seen);
        played.differences.retain(|difference| {
            let is_here = |one: &&Difference| one.0 == name && [number, ANY_STEP].contains(&one.1);
            let is_it = |one: &&Difference| is_here(one) && difference.starts_with(one.2);
            missing.retain(|one| !is_it(one));
            !INTENTIONAL.iter().chain(INTERMITTENT).any(|one| is_it(&one))
        });
        if !played.differences.is_empty() {
            if may_repeat && wrong.is_empty() && timers::may_have_expired(name, &starts) {
                return None;
            }
            let differences = played.differences.join("\n  ");
            wrong.push(format!("{name}, step {number}: {}\n  {differences}", played.story));
        }
    }
    let gone = missing.iter().map(|(_, number, difference, why)| {
        format!("{name}, step {number}: this difference did not occur; remove it from the list: `{difference}` ({why})")
    });
    wrong.extend(gone);
    Some(wrong)
}

/// Waits for the writes that a new cluster makes by itself, in any order. Between two steps, they would raise an index.
fn wait_for_initial_writes(machine: &Machine, scenario: &Scenario) {
    for message in
        ["bootstrapped with 1 servers", "raised the cluster's protocol version", "wrote the cluster CA"]
    {
        eventually(TIMEOUT, &format!("the agent logs {message:?}"), || {
            machine.log().contains(message).then_some(())
        });
    }
    // The coordinate is written once, after 15 s. It only matters to a snapshot, whose index covers all tables.
    if scenario.name == "snapshot" {
        eventually(TIMEOUT, "the agent writes its coordinate", || {
            machine.get("/v1/coordinate/nodes")?.get(0).cloned()
        });
    }
}

/// Waits until the leader has written the built-in ACL data and its own node. One recorded agent has no
/// management token; for that one, only the tokens are awaited.
fn wait_for_acl_setup(machine: &Machine) {
    let asked = |path: &str, token: &str| {
        let headers = format!("X-Consul-Token: {token}\r\n");
        let (status, _, body) = exchange(machine.socket(8500), "GET", path, &headers, b"", TIMEOUT)?;
        (status == 200).then_some(body)
    };
    eventually(TIMEOUT, "the anonymous token exists", || asked("/v1/acl/token/self", "anonymous"));
    if asked("/v1/acl/token/self", MANAGEMENT).is_some() {
        eventually(TIMEOUT, "the agent's node is registered", || {
            let checks = asked("/v1/health/state/passing", MANAGEMENT)?;
            String::from_utf8_lossy(&checks).contains("serfHealth").then_some(())
        });
    }
}

#[test]
fn acl_endpoints_match_consul() {
    let names =
        ["acl", "bootstrap", "disabled", "policies", "roles", "token"].map(|name| format!("acl-{name}"));
    play(&names.each_ref().map(String::as_str));
}

#[test]
fn acl_enforcement_matches_consul() {
    let names = ["catalog", "config", "event", "identities", "kv", "query", "session"];
    let names = names.map(|name| format!("acl-{name}"));
    play(&names.each_ref().map(String::as_str));
}

#[test]
fn sessions_and_locks_match_consul() {
    play(&["session-"]);
}

#[test]
fn kv_endpoints_match_consul() {
    play(&["kv-"]);
}

#[test]
fn transactions_match_consul() {
    play(&["txn-"]);
}

#[test]
fn agent_endpoints_match_consul() {
    play(&["agent-"]);
}

#[test]
fn checks_match_consul() {
    let names =
        ["alias", "errors", "http", "script", "thresholds", "ttl"].map(|name| format!("check-{name}"));
    play(&names.each_ref().map(String::as_str));
}

/// Takes up to two minutes, because the minimum token lifetime and the minimum deregistration timeout are one
/// minute each.
#[test]
fn token_expiry_and_critical_service_deregistration_match_consul() {
    play(&["acl-expiration", "check-deregister-after"]);
}

#[test]
fn events_queries_and_snapshots_match_consul() {
    play(&["event-", "query-", "snapshot"]);
}

#[test]
fn catalog_and_filters_match_consul() {
    play(&["catalog-", "filter-"]);
}

#[test]
fn config_entries_operator_endpoints_and_http_rules_match_consul() {
    play(&["config-", "operator-", "http-rules"]);
}

#[test]
fn anti_entropy_matches_consul() {
    play(&["anti-entropy"]);
}
