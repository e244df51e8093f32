//! `migrate` warns about what a move would lose, and about nothing else.

use serde_json::json;

use super::{MANAGEMENT, SNAPSHOT, assert_contains, follow_log, run, server, start_following, write};
use crate::support::machine::{Machine, TIMEOUT};
use crate::support::replay::{Replay, recorded};

#[test]
fn other_datacenters_and_an_empty_token_file_are_reported() {
    let (consul, new) = (Replay::start(), server("new", &[]));
    consul.on("GET /v1/acl/replication", 200, "{}");
    consul.on("GET /v1/snapshot", 200, recorded(SNAPSHOT));
    consul.on("GET /v1/catalog/datacenters", 200, r#"["dc3", "dc1", "dc2"]"#);
    consul.on("GET /v1/agent/self", 200, r#"{"Config": {"Datacenter": "dc1"}}"#);
    write(&new.home().join("empty"), "");
    let line = format!("corediscover migrate --from {} --from-token-file empty --dry-run", consul.address);
    assert_contains(
        &run(&new, &line, 0),
        &["Consul is federated with dc2, dc3,", "warning: empty is empty", "Node, service or check ("],
    );
}

#[test]
fn hold_warns_about_sessions_and_the_last_move_logs_no_failure() {
    let (mut old, new) = (server("old", &[]), server("new", &[]));
    let copy = format!("corediscover migrate --from {} --from-token-file consul.token", old.address);
    run(&old, "corediscover kv put a 1", 0);
    run(&new, &copy, 0);
    run(&old, "corediscover kv delete a", 0);
    let report = run(&new, &format!("{copy} --dry-run"), 0);
    let counts = report.lines().find_map(|line| line.strip_prefix("KV entries")).unwrap();
    assert_eq!(counts.split_whitespace().collect::<Vec<_>>(), ["0", "0", "0", "1", "0"], "{report}");

    let session = json!({ "Name": "Vault Lock" }).to_string();
    assert!(old.put(&format!("/v1/session/create?token={MANAGEMENT}"), &session));
    let mut following = start_following(&new, &format!("{copy} --follow"));
    assert_contains(
        &run(&new, &format!("{copy} --hold old"), 0),
        &["Vault Lock", "only after you have stopped"],
    );
    old.stop();
    let _moved = Machine::agent("old", &["-retry-join", &new.address.to_string()]).started();
    following.exit_code(TIMEOUT);
    let log = follow_log(&new);
    assert!(
        log.contains("while Consul's last server moves") && !log.contains("failed and is retried"),
        "{log}"
    );
}

#[test]
fn hold_succeeds_with_a_warning_if_the_sessions_cannot_be_listed() {
    let old = server("old", &["-hcl", r#"http_config { block_endpoints = ["/v1/session"] }"#]);
    let new = server("new", &[]);
    let copy = format!("corediscover migrate --from {} --from-token-file consul.token", old.address);
    run(&new, &copy, 0);
    let _following = start_following(&new, &format!("{copy} --follow"));
    assert_contains(
        &run(&new, &format!("{copy} --hold old"), 0),
        &["cannot list the sessions", "Holding the services of old", "only after you have stopped"],
    );
}
