//! Tests changes of the mode in a running cluster.

use std::fs;

use serde_json::{Value, json};

use super::{
    REGISTER, SECURITY, await_dns, await_get, await_mode, call, client, get, resolves, run, server,
    service_with_ttl, status, succeed, token,
};
use crate::acl::{MANAGEMENT, instances};
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

fn set_mode(machines: &[&Machine], token: &str, mode: &str) {
    succeed(machines[0], token, &["operator", "security", mode]);
    for machine in machines {
        await_mode(machine, mode);
    }
}

#[test]
fn discovery_and_earlier_registrations_survive_every_change_of_the_mode() {
    let server = server(&[]).started();
    let seen = server.home().join("seen");
    let configuration = format!(
        r#"service {{ name = "file" }}
        watches = [{{ type = "keyprefix", prefix = "app/", args = ["sh", "-c", "cat >> {}"] }}]"#,
        seen.display()
    );
    assert!(server.put("/v1/kv/app/first", "1"));
    let client = client(&server, &["-hcl", &configuration]).started();
    let machines = [&server, &client];
    formed(&machines, 2);
    call(&client, "", "PUT", REGISTER, &json!({"Name": "web"}));
    call(&client, "ignored", "PUT", REGISTER, &service_with_ttl("old"));
    for (name, token) in [("plain", ""), ("stale", "ignored")] {
        call(
            &client,
            "",
            "POST",
            "/v1/query",
            &json!({"Name": name, "Token": token, "Service": {"Service": "web"}}),
        );
    }
    let names = ["web.service", "file.service", "c1.node", "plain.query", "stale.query"];
    for name in names {
        await_dns(&client, name, true);
    }
    std::thread::scope(|scope| {
        let operator = scope.spawn(|| {
            set_mode(&machines, "", "audit");
            call(&client, "", "PUT", REGISTER, &json!({"Name": "audited"}));
            assert_eq!(status(&client, "", "PUT", "/v1/acl/bootstrap", &json!({})), 403);
            assert_eq!(status(&client, "", "PUT", SECURITY, &json!({"Mode": "off"})), 403);
            let root = token(&server, "root");
            set_mode(&machines, &root, "on");
            assert_eq!(get(&client, "", "/v1/kv/app/first"), 403);

            let registrator = token(&client, "registrator");
            for (path, is_listed) in [
                ("check/fail/service:old", false),
                ("check/pass/service:old", true),
                ("service/deregister/old", false),
            ] {
                call(&client, &registrator, "PUT", &format!("/v1/agent/{path}"), &Value::Null);
                await_dns(&client, "old.service", is_listed);
            }
            call(&client, &root, "PUT", "/v1/kv/app/second", &json!(2));
            let lines = eventually(TIMEOUT, "the watch runs", || {
                fs::read_to_string(&seen).ok().filter(|text| text.contains("app/second"))
            });
            assert!(lines.lines().all(|line| line.contains("app/first")), "{lines}");

            set_mode(&machines, &root, "off");
            assert_eq!(get(&client, "", "/v1/kv/app/first"), 200);
            assert_eq!(fs::read_dir(client.data().join("tokens")).unwrap().count(), 0);
        });
        while !operator.is_finished() {
            for name in names {
                assert!(resolves(&client, name), "{name}");
                assert_eq!(instances(&client, "", "web"), Some(1));
            }
        }
    });
}

#[test]
fn agent_reports_its_tokens_until_their_files_are_removed() {
    let server = server(&[]).started();
    formed(&[&server], 1);
    set_mode(&[&server], "", "on");
    let root = token(&server, "root");
    // The agent cannot unlink a directory, which delays the removal for as long as the test needs.
    let obstacle = server.data().join("tokens/template");
    fs::remove_file(&obstacle).unwrap();
    fs::create_dir(&obstacle).unwrap();
    call(&server, &root, "PUT", SECURITY, &json!({"Mode": "off"}));
    eventually(TIMEOUT, "the removal begins", || (!server.data().join("tokens/root").exists()).then_some(()));
    let report = succeed(&server, "", &["operator", "security"]);
    assert!(report.contains("Machine tokens: not removed yet"), "{report}");

    fs::remove_dir(obstacle).unwrap();
    await_mode(&server, "off");
    assert_eq!(fs::read_dir(server.data().join("tokens")).unwrap().count(), 0);
}

#[test]
fn existing_acls_are_kept_and_the_audit_grants_nothing() {
    let acls = format!(
        r#"acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MANAGEMENT}" }} }}"#
    );
    let server = server(&["-hcl", &acls]).started();
    await_get(&server, MANAGEMENT, "/v1/acl/token/00000000-0000-0000-0000-000000000002", 200);
    let rules = r#"key "public" { policy = "read" } service "hidden" { policy = "deny" }"#;
    for (path, body) in [
        ("/v1/acl/policy", json!({"Name": "own", "Rules": rules})),
        ("/v1/acl/token/00000000-0000-0000-0000-000000000002", json!({"Policies": [{"Name": "own"}]})),
        ("/v1/kv/public", json!(1)),
        (REGISTER, json!({"Name": "hidden"})),
        (REGISTER, json!({"Name": "web"})),
    ] {
        call(&server, MANAGEMENT, "PUT", path, &body);
    }
    eventually(TIMEOUT, "the services are synced", || {
        instances(&server, MANAGEMENT, "web").filter(|count| *count == 1)
    });
    set_mode(&[&server], MANAGEMENT, "audit");
    let root = token(&server, "root");
    for (mode, visible) in [("audit", 0), ("on", 1), ("off", 0)] {
        set_mode(&[&server], MANAGEMENT, mode);
        assert_eq!(
            [get(&server, "", "/v1/kv/public"), get(&server, "", "/v1/kv/other")],
            [200, 403],
            "{mode}"
        );
        assert_eq!(
            [instances(&server, "", "web"), instances(&server, "", "hidden")],
            [Some(visible), Some(0)],
            "{mode}"
        );
        await_dns(&server, "web.service", visible == 1);
        assert!(!resolves(&server, "hidden.service"));
    }
    await_get(&server, &root, "/v1/kv/public", 403);
}

#[test]
fn mode_on_is_refused_without_a_cluster_key() {
    let server = Machine::agent("s1", &["-server", "-bootstrap"]).started();
    formed(&[&server], 1);
    let (code, _, errors) = run(&server, "", &["operator", "security", "on"]);
    assert!(code == 1 && errors.contains("do not require a cluster key: s1"), "{errors}");
    for body in [json!({}), json!({"Mode": "strict"}), json!({"Mode": "audit", "Force": true})] {
        assert_eq!(status(&server, "", "PUT", SECURITY, &body), 400, "{body}");
    }
    await_mode(&server, "off");
}

#[test]
fn restore_keeps_the_mode_and_only_this_clusters_machine_tokens() {
    let (own, other) = (server(&[]).started(), server(&["-secure"]).started());
    let file = |machine: &Machine| machine.home().join("snapshot").display().to_string();
    formed(&[&own], 1);
    succeed(&own, "", &["snapshot", "save", &file(&own)]);
    await_mode(&other, "on");
    let foreign = token(&other, "root");
    succeed(&other, &foreign, &["snapshot", "save", &file(&other)]);
    set_mode(&[&own], "", "on");
    let (root, template) = (token(&own, "root"), token(&own, "template"));
    for source in [&own, &other] {
        succeed(&own, &root, &["snapshot", "restore", &file(source)]);
        call(&own, &root, "PUT", "/v1/kv/a", &json!(1));
        assert_eq!([get(&own, "", "/v1/kv/a"), get(&own, &foreign, "/v1/kv/a")], [403, 403]);
        assert_eq!(status(&own, "", "PUT", "/v1/acl/bootstrap", &json!({})), 403);
        await_get(&own, &template, "/v1/kv/a", 200);
        await_mode(&own, "on");
    }
}
