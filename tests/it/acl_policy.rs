//! Tests that every member enforces the cluster's ACL policy, regardless of its own configuration and data
//! directory.
#![allow(clippy::disallowed_methods, reason = "test files do not need crash-safe writes")]

use std::fs;

use serde_json::{Value, json};

use crate::acl::{MANAGEMENT, ask, instances, manage};
use crate::support::machine::{Machine, TIMEOUT};
use crate::support::{corediscover, decode_output, eventually};

const ENCRYPT: [&str; 2] = ["-hcl", r#"encrypt = "AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=""#];

/// The `acl` block of a configuration with this default policy.
fn acls(policy: &str) -> String {
    format!(
        "acl {{ enabled = true\n default_policy = \"{policy}\"\n tokens {{ initial_management = \"{MANAGEMENT}\" }} }}"
    )
}

/// Creates an agent with an ACL configuration file, which [`restart_with`] can replace.
fn machine(name: &str, flags: &[&str], configuration: &str) -> Machine {
    let mut machine = Machine::agent(name, &[flags, &ENCRYPT].concat());
    let file = machine.home().join("acl.hcl");
    fs::write(&file, configuration).unwrap();
    machine.append_flags(&["-config-file", &file.display().to_string()]);
    machine
}

fn restart_with(machine: &mut Machine, configuration: &str) {
    machine.stop();
    fs::write(machine.home().join("acl.hcl"), configuration).unwrap();
    machine.start();
}

/// The status of the first response to a request without a token.
fn anonymous(machine: &Machine, method: &str, path: &str) -> u16 {
    eventually(TIMEOUT, &format!("{} responds", machine.name), || machine.request(method, path, b"")).0
}

fn await_writes(machine: &Machine, status: u16) {
    eventually(TIMEOUT, &format!("a write without a token gets {status} at {}", machine.name), || {
        (anonymous(machine, "PUT", "/v1/kv/a") == status).then_some(())
    });
}

fn await_status(machine: &Machine, text: &str) {
    eventually(TIMEOUT, &format!("`status` prints: {text}"), || {
        let mut command = corediscover();
        command.arg("status").env("CONSUL_HTTP_ADDR", machine.socket(8500).to_string());
        let (_, report, _) = decode_output(&command.env("CONSUL_HTTP_TOKEN", MANAGEMENT).output().unwrap());
        report.contains(text).then_some(())
    });
}

#[test]
fn client_without_an_acl_block_never_allows_anonymous_writes() {
    let mut server = machine("s1", &["-server", "-bootstrap"], &acls("deny"));
    let mut client =
        machine("c1", &["-retry-join", &server.address.to_string(), "-retry-interval", "1s"], "").started();
    // Until the client reaches a server, it serves only requests about its own state.
    assert_eq!(anonymous(&client, "GET", "/v1/agent/self"), 200);
    assert!(client.put("/v1/agent/service/register", r#"{"Name": "early"}"#));
    manage(&client, "PUT", "/v1/agent/service/register", &json!({"Name": "web"}));
    std::thread::scope(|scope| {
        for (method, path) in [
            ("GET", "/v1/operator/keyring"),
            ("PUT", "/v1/agent/maintenance?enable=true"),
            ("PUT", "/v1/agent/scheduler"),
            ("DELETE", "/v1/agent/scheduler"),
        ] {
            let client = &client;
            scope.spawn(move || assert_eq!(anonymous(client, method, path), 503, "{path}"));
        }
    });

    server.start();
    eventually(TIMEOUT, "the client enforces the policy", || {
        let status = anonymous(&client, "PUT", "/v1/kv/a");
        assert!(matches!(status, 403 | 503), "a write without a token got {status}");
        (status == 403).then_some(())
    });
    for path in ["/v1/snapshot", "/v1/operator/keyring", "/v1/kv/a", "/v1/agent/self"] {
        assert_eq!(anonymous(&client, "GET", path), 403, "{path}");
    }
    eventually(TIMEOUT, "the service is synced", || {
        (instances(&client, MANAGEMENT, "web")? == 1).then_some(())
    });
    assert_eq!((instances(&client, MANAGEMENT, "early"), instances(&client, "", "web")), (Some(0), Some(0)));
    std::assert_matches!(client.dig(&["web.service.consul"])[..], []);
    manage(&client, "PUT", "/v1/agent/token/dns", &json!({"Token": MANAGEMENT}));
    eventually(TIMEOUT, "DNS uses its token", || {
        (!client.dig(&["web.service.consul"]).is_empty()).then_some(())
    });

    server.kill();
    restart_with(&mut client, "acl { enabled = false }");
    assert_eq!(anonymous(&client, "GET", "/v1/agent/self"), 403, "after a restart without servers");
}

#[test]
fn cluster_policy_changes_only_when_all_servers_agree() {
    let flags = ["-server", "-bootstrap-expect", "2"];
    let mut first = machine("s1", &flags, &acls("deny")).started();
    let join = ["-retry-join", &first.address.to_string()];
    let mut second = machine("s2", &[&flags[..], &join].concat(), &acls("allow")).started();
    let client = machine("c1", &join, "").started();
    await_writes(&client, 200);
    await_writes(&first, 403);
    await_status(&client, "accept requests that other members reject: c1, s2");

    restart_with(&mut second, &acls("deny"));
    await_writes(&client, 403);
    eventually(TIMEOUT, "the leader writes the policy", || {
        (first.log() + &second.log()).contains("agree on the ACL policy `deny`").then_some(())
    });

    // A server without an `acl` block, such as a promoted client, cannot disable the cluster's ACLs.
    restart_with(&mut second, "");
    restart_with(&mut first, "acl { enabled = false }");
    await_status(
        &client,
        "stays `deny`, because the servers' configurations differ: s1 has off; s2 does not set",
    );
    for machine in [&first, &second, &client] {
        await_writes(machine, 403);
    }
    manage(&second, "GET", "/v1/acl/tokens", &Value::Null);

    restart_with(&mut second, "acl { enabled = false }");
    for machine in [&first, &second, &client] {
        await_writes(machine, 200);
    }
    assert_eq!(ask(&client, MANAGEMENT, "GET", "/v1/acl/tokens", &Value::Null).unwrap().0, 401);
}

#[test]
fn acls_can_be_bootstrapped_before_the_leader_enforces_them() {
    let server = machine("s1", &["-server", "-bootstrap"], r#"acl { default_policy = "deny" }"#).started();
    let client =
        machine("c1", &["-retry-join", &server.address.to_string()], "acl { enabled = true }").started();
    assert!(client.put("/v1/acl/bootstrap", ""));
    assert!(server.log().contains("has no effect without `acl.enabled = true`"), "{}", server.log());
}

#[test]
fn leftovers_in_the_data_directory_disable_neither_acls_nor_encryption() {
    let mut server = machine("s1", &["-server", "-bootstrap"], &acls("deny"));
    for directory in ["raft", "replica"] {
        fs::create_dir_all(server.data().join(directory)).unwrap();
    }
    fs::write(server.data().join("agent.lock"), "").unwrap();
    server.start();
    assert_eq!(anonymous(&server, "GET", "/v1/agent/self"), 403);
    await_writes(&server, 403);
    let keyring = fs::read_to_string(server.data().join("keyring.json")).unwrap();
    let fresh = machine("s2", &["-server", "-bootstrap"], "").started();
    anonymous(&fresh, "GET", "/v1/agent/self");
    assert_eq!(keyring, fs::read_to_string(fresh.data().join("keyring.json")).unwrap());
}

#[test]
fn consul_server_data_directory_is_rejected_and_left_untouched() {
    for file in ["raft/raft.db", "raft/peers.info"] {
        let agent = machine("s1", &["-server", "-bootstrap"], &acls("deny"));
        for mut machine in [agent, Machine::bootstrap("s1", "http://127.0.0.1:1", 1)] {
            fs::create_dir_all(machine.data().join("raft")).unwrap();
            fs::write(machine.data().join(file), "Consul's").unwrap();
            machine.start();
            assert_eq!(machine.ended(), Some(1));
            let log = machine.log();
            assert!([file, "corediscover migrate"].iter().all(|text| log.contains(text)), "{log}");
            assert_eq!(fs::read_dir(machine.data()).unwrap().count(), 1);
        }
    }
}
