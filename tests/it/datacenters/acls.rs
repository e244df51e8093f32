//! Tests tokens across datacenters, and their replication from the primary.

use std::fs;

use serde_json::{Value, json};

use super::{assert_contains, await_dns, await_route, client, joined, run, server, until, web};
use crate::acl::{MANAGEMENT, ask, manage};
use crate::manual::lines;
use crate::support::machine::Machine;
use crate::support::{TIMEOUT, eventually};

fn root_token(machine: &Machine) -> String {
    until("the machine has its tokens", || {
        machine.get("/v1/operator/security").is_some_and(|status| status["TokensReady"] == true)
    });
    eventually(TIMEOUT, "root's token", || fs::read_to_string(machine.data().join("tokens/root")).ok())
}

fn write_status(machine: &Machine, token: &str, datacenter: &str) -> u16 {
    ask(machine, token, "PUT", &format!("/v1/kv/app?dc={datacenter}"), &json!(1)).unwrap().0
}

#[track_caller]
fn call(machine: &Machine, token: &str, method: &str, path: &str, body: &Value) -> Value {
    let (status, text) = ask(machine, token, method, path, body).unwrap();
    assert_eq!(status, 200, "{method} {path}: {text}");
    serde_json::from_str(&text).unwrap()
}

#[test]
fn datacenter_with_acls_does_not_lend_its_default_token_to_an_open_one() {
    let open = server("dc1", &[]);
    let acls = format!(
        r#"acl {{ enabled = true, default_policy = "deny", tokens {{ initial_management = "{MANAGEMENT}", default = "{MANAGEMENT}" }} }}"#
    );
    let closed = joined("dc2", &open, &["-hcl", &acls]);
    manage(&closed, "PUT", "/v1/catalog/register", &web("10.2.0.1"));
    assert_eq!(["", "unknown", MANAGEMENT].map(|token| write_status(&open, token, "dc2")), [403, 403, 200]);
    assert_eq!(ask(&open, "", "PUT", "/v1/txn?dc=dc2", &json!("x".repeat(100_000))).unwrap().0, 403);
    assert_eq!(open.get("/v1/catalog/service/web?dc=dc2"), Some(json!([])));
    until("the name is hidden", || super::response_code(&open, "web.service.dc2.consul") == "NXDOMAIN");
    assert_contains(&run(&open, "corediscover keyring --list", 1), "keyring:read");

    until("the open datacenter is reported", || {
        run(&closed, "corediscover operator federation", 0).contains("dc1 has none")
    });
    let anonymous = "/v1/acl/token/00000000-0000-0000-0000-000000000002";
    manage(&closed, "PUT", anonymous, &json!({"Policies": [{"Name": "builtin/global-read-only"}]}));
    await_dns(&open, "web.service.dc2.consul", &["10.2.0.1"]);
    manage(&closed, "PUT", anonymous, &json!({}));
    await_dns(&open, "web.service.dc2.consul", &[]);
}

#[test]
fn secondary_replicates_global_tokens_and_keeps_working_without_the_primary() {
    let [policy, token, set_token] = lines("Tokens in several datacenters");
    let mut primary = server("dc1", &["-secure"]);
    let mut secondary = joined("dc2", &primary, &["-secure", "-hcl", r#"primary_datacenter = "dc1""#]);
    let agent = client("dc2", &secondary, &["-secure"]);
    let (global, own) = (root_token(&primary), root_token(&agent));
    let with = |token: &str, line: &str| format!("export CONSUL_HTTP_TOKEN={token}; {line}");
    let report = || agent.types(&with(&own, "corediscover operator federation"));
    until("the missing token is reported", || report().1.contains("set-agent-token replication"));
    until("the primary resolves its token", || write_status(&agent, &global, "dc2") == 200);
    assert_eq!(call(&agent, &global, "GET", "/v1/acl/token/self", &Value::Null)["SecretID"], global);
    await_dns(&agent, "consul.service.dc1.consul", &[&primary.address.to_string()]);

    run(&primary, &with(&global, &format!("{policy} && {token}")), 0);
    fs::copy(primary.home().join("replication.token"), agent.home().join("replication.token")).unwrap();
    run(&agent, &with(&own, &set_token), 0);
    until("replication works", || agent.get("/v1/acl/replication").unwrap()["ReplicatedIndex"] != 0);
    assert!(!report().1.contains("fix:"), "{:?}", report());

    call(
        &agent,
        &global,
        "PUT",
        "/v1/acl/policy",
        &json!({"Name": "app", "Rules": r#"key "app" { policy = "write" }"#}),
    );
    until("the policy is copied", || {
        ask(&agent, &own, "GET", "/v1/acl/policy/name/app", &Value::Null).unwrap().0 == 200
    });
    let create = |machine: &Machine, local: bool| {
        let token = call(
            machine,
            &global,
            "PUT",
            "/v1/acl/token",
            &json!({"Local": local, "Policies": [{"Name": "app"}]}),
        );
        ["AccessorID", "SecretID"].map(|name| token[name].as_str().unwrap().to_owned())
    };
    let ([_, kept], [revoked_id, revoked]) = (create(&agent, false), create(&agent, false));
    let ([_, only_first], [_, only_second]) = (create(&primary, true), create(&agent, true));
    let statuses = |datacenter| {
        [&kept, &revoked, &only_first, &only_second, &own]
            .map(|token| write_status(&agent, token, datacenter))
    };
    assert_eq!(statuses("dc1"), [200, 200, 200, 403, 403]);
    assert_eq!(statuses("dc2"), [200, 200, 403, 200, 200]);
    run(&agent, &with(&own, "corediscover ui-token"), 0);

    // The server was never given the replication token itself.
    secondary.kill();
    secondary.start();
    await_route(&agent, "dc1");
    call(&agent, &global, "DELETE", &format!("/v1/acl/token/{revoked_id}"), &Value::Null);
    until("the revocation arrives", || write_status(&agent, &revoked, "dc2") == 403);
    let replication = fs::read_to_string(agent.home().join("replication.token")).unwrap().trim().to_owned();
    let row = call(&primary, &replication, "GET", "/v1/acl/token/self", &Value::Null);
    call(
        &primary,
        &global,
        "DELETE",
        &format!("/v1/acl/token/{}", row["AccessorID"].as_str().unwrap()),
        &Value::Null,
    );
    until("the replication token itself is revoked", || {
        ask(&agent, &replication, "GET", "/v1/acl/tokens", &Value::Null).unwrap().0 == 403
    });
    primary.kill();
    assert_eq!(statuses("dc2"), [200, 403, 403, 200, 200]);
    assert_eq!(write_status(&agent, &create(&agent, true)[1], "dc2"), 200);
    assert_eq!(ask(&agent, &global, "PUT", "/v1/acl/policy", &json!({"Name": "late"})).unwrap().0, 500);
}
