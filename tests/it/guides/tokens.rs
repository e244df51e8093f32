//! Runs the commands of docs/tokens.md on a secured server.
#![allow(clippy::disallowed_methods, reason = "test files do not need crash-safe writes")]

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use crate::manual::{block, lines};
use crate::support::machine::Machine;
use crate::token_passing::secured;

/// Runs a command line in which only the commands after `sudo` find the machine's tokens. Returns its output.
#[track_caller]
fn run(machine: &Machine, line: &str, expected_code: i32) -> String {
    let line = line.replace("sudo ", "COREDISCOVER_DATA_DIR=data ");
    let (code, stdout, stderr) = machine.types(&format!("export COREDISCOVER_DATA_DIR=; {line}"));
    assert_eq!(code, expected_code, "{line}: {stdout}{stderr}");
    stdout + &stderr
}

#[test]
fn root_finds_the_management_token_and_creates_a_read_only_token() {
    let server = secured();
    let [read, print, ui_token] = lines("The management token");
    assert!(run(&server, &read, 0).contains("global-management"));
    let secret = fs::read_to_string(server.data().join("tokens/root")).unwrap();
    assert!(run(&server, &print, 0).starts_with(secret.trim()));
    run(&server, &format!("{ui_token} >ui.token"), 0);
    assert_eq!(run(&server, "corediscover kv get -token-file ui.token app/a", 0), "one\n");
    assert!(run(&server, "corediscover kv put -token-file ui.token app/a two", 1).contains("403"));
}

#[test]
fn token_has_the_permissions_of_its_policy_until_it_is_revoked() {
    let server = secured();
    let [create_policy, update_policy] = lines("Writing a policy");
    let [create_token] = lines("Creating a token");
    let [export, put, get] = lines("Giving a token to a program");
    let [explain] = lines("Finding out why a request was denied");
    let [list, delete] = lines("Revoking a token");
    let with_token = |line: &str, code| run(&server, &format!("{export}; {line}"), code);

    let (file, rules) = (server.home().join("web-policy.hcl"), block("Writing a policy", "hcl"));
    fs::write(&file, &rules).unwrap();
    run(&server, &create_policy, 0);
    run(&server, &create_token, 0);
    assert_eq!(fs::metadata(server.home().join("web.token")).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(run(&server, &put, 1).contains("anonymous token"));
    with_token(&put, 0);
    assert_eq!(with_token(&get, 0), "hello\n");

    let denial = with_token("corediscover kv get db/password", 1);
    let accessor = denial.split_once("AccessorID '").unwrap().1.split('\'').next().unwrap();
    let message = block("Finding out why a request was denied", "text").replace("ACCESSOR", accessor);
    assert!(denial.contains(message.trim()), "{denial}");
    let explain = explain.replace("ACCESSOR", accessor);
    assert!(run(&server, &explain, 1).contains("the default policy is deny"));
    fs::write(&file, rules + "\nkey \"db/password\" { policy = \"read\" }\n").unwrap();
    run(&server, &update_policy, 0);
    assert!(run(&server, &explain, 0).starts_with("Allowed."));

    assert!(run(&server, &list, 0).contains(accessor));
    run(&server, &delete.replace("ACCESSOR", accessor), 0);
    assert!(with_token(&get, 1).contains("ACL not found"));
}
