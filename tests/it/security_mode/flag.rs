//! Tests agents that start with `-secure`, and members that follow them without the flag.

use std::fs;

use serde_json::{Value, json};

use super::{
    ENCRYPT, REGISTER, SECURITY, await_dns, await_get, await_mode, call, client, get, may_reboot, run,
    server, status, succeed, token,
};
use crate::support::etcd::Etcd;
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT};

#[test]
fn agent_is_closed_and_root_has_access_before_the_cluster_forms() {
    let flags = [&["-secure", "-server", "-bootstrap-expect", "2"], &ENCRYPT[..]].concat();
    let first = Machine::agent("s1", &flags).started();
    std::thread::scope(|scope| {
        for (method, path) in [
            ("PUT", "/v1/acl/bootstrap"),
            ("PUT", REGISTER),
            ("GET", "/v1/operator/keyring"),
            ("PUT", SECURITY),
        ] {
            let first = &first;
            scope.spawn(move || {
                let status = status(first, "", method, path, &json!({"Name": "web"}));
                assert!(matches!(status, 403 | 503), "{path}: {status}");
            });
        }
    });
    let root = token(&first, "root");
    assert_eq!(get(&first, &root, "/v1/agent/self"), 200);
    assert_eq!(
        first.get(SECURITY),
        Some(json!({"Mode": "on", "DefaultPolicy": "deny", "TokensReady": false}))
    );
    assert!(!first.data().join("tokens/proxy").exists());

    let second =
        Machine::agent("s2", &[&flags[..], &["-retry-join", &first.address.to_string()]].concat()).started();
    call(&first, &root, "PUT", "/v1/kv/a", &json!(1));
    await_mode(&first, "on");
    await_mode(&second, "on");
    let roles = call(&second, &root, "GET", "/v1/acl/roles", &Value::Null);
    assert_eq!(roles.as_array().unwrap().len(), 4, "both agents share the roles");
    assert!(!first.log().contains(&root));
}

#[test]
fn member_without_the_flag_stays_secured_through_the_loss_of_all_servers() {
    let mut server = server(&["-secure"]);
    let mut client =
        client(&server, &["-hcl", r#"service { name = "file" } acl { down_policy = "allow" }"#]).started();
    assert!(client.put(REGISTER, r#"{"Name": "early"}"#));
    server.start();
    await_mode(&client, "on");
    await_dns(&client, "file.service", true);
    let (root, proxy) = (token(&client, "root"), token(&client, "proxy"));
    assert_eq!(get(&client, &root, "/v1/agent/service/early"), 404);
    assert_eq!(client.get("/v1/catalog/service/early"), Some(json!([])));
    let (code, _, errors) = run(&client, &root, &["operator", "security", "off"]);
    assert!(code == 1 && errors.contains("run with --secure: s1"), "{errors}");

    server.kill();
    client.stop();
    client.start();
    assert_eq!(get(&client, "", "/v1/agent/self"), 403);
    assert_eq!(get(&client, "unknown", "/v1/agent/self"), 403);
    assert_eq!(get(&client, &proxy, "/v1/catalog/services?stale"), 200);
    await_dns(&client, "file.service", true);

    let own = call(&client, &root, "GET", "/v1/agent/self", &Value::Null);
    let recover =
        ["operator", "recover", "-force", "-cluster", own["Member"]["Tags"]["cluster"].as_str().unwrap()];
    eventually(TIMEOUT, "root recovers the cluster", || (run(&client, &root, &recover).0 == 0).then_some(()));
    call(&client, &root, "PUT", "/v1/kv/a", &json!(1));
    await_mode(&client, "on");
    assert_eq!(get(&client, "", "/v1/kv/a"), 403);
    assert_eq!(status(&client, "", "PUT", "/v1/acl/bootstrap", &json!({})), 403);
    await_get(&client, &proxy, "/v1/acl/token/self", 200);
}

#[test]
fn contradicting_settings_are_refused_with_the_fix() {
    let cases = [
        (Machine::agent("s1", &["-secure"]), "-encrypt-file"),
        (server(&["-secure", "-dev"]), "-data-dir"),
        (server(&["-hcl", "secure = true acl { enabled = false }"]), "acl.enabled"),
        (server(&["-secure", "-hcl", r#"acl { down_policy = "allow" }"#]), "acl.down_policy"),
        (server(&["-secure", "-hcl", "encrypt_verify_incoming = false"]), "encrypt_verify_incoming"),
    ];
    for (mut machine, text) in cases {
        machine.start();
        assert_ne!(machine.ended(), Some(0));
        assert!(["-secure", "hint: ", text].iter().all(|text| machine.log().contains(text)), "{text}");
    }
}

#[test]
fn bootstrap_passes_the_flag_to_its_agent() {
    let etcd = Etcd::start();
    let mut machine = Machine::bootstrap("m1", &etcd.url(), 1);
    machine.append_flags(&[
        "-secure",
        ENCRYPT[0],
        ENCRYPT[1],
        "-hcl",
        "acl { anonymous_reboot_lock = true }",
    ]);
    machine.start();
    await_mode(&machine, "on");
    assert_eq!(get(&machine, "", "/v1/kv/a"), 403);
    assert!(may_reboot(&machine, "", "m1"));
}

#[test]
fn exec_needs_a_token_only_from_its_caller() {
    let server = server(&["-secure", "-hcl", "disable_remote_exec = false"]).started();
    await_mode(&server, "on");
    let file = server.home().join("ran");
    let line = format!("echo >> {}", file.display());
    assert_ne!(run(&server, "", &["exec", &line]).0, 0);
    assert!(!file.exists());
    let root = token(&server, "root");
    eventually(TIMEOUT, "the command runs", || {
        run(&server, &root, &["exec", &line]);
        fs::read(&file).ok()
    });
    assert!(succeed(&server, "", &["operator", "security"]).contains("deny by default"));
}
