//! Tests the permissions and the life cycle of machine tokens.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use serde_json::{Value, json};

use super::{
    REGISTER, SECURITY, await_dns, await_get, await_mode, call, client, get, may_reboot, server,
    service_with_ttl, status, succeed, token,
};
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT};

const SELF: &str = "/v1/acl/token/self";

/// A secured server, a client, and the server's root token.
fn cluster() -> (Machine, Machine, String) {
    let server = server(&["-secure"]).started();
    let client = client(&server, &[]).started();
    await_mode(&server, "on");
    await_mode(&client, "on");
    let root = token(&server, "root");
    (server, client, root)
}

fn delete(server: &Machine, secret: &str) {
    let row = call(server, secret, "GET", SELF, &Value::Null);
    succeed(
        server,
        &token(server, "root"),
        &["acl", "token", "delete", "-id", row["AccessorID"].as_str().unwrap()],
    );
}

fn replacement(machine: &Machine, name: &str, old: &str) -> String {
    eventually(TIMEOUT, "the token is replaced", || Some(token(machine, name)).filter(|new| new != old))
}

#[test]
fn each_unit_has_only_the_permissions_that_it_needs() {
    let (server, client, root) = cluster();
    for key in ["service/haproxy/maxconn", "app"] {
        call(&server, &root, "PUT", &format!("/v1/kv/{key}"), &json!(1));
    }
    for (unit, wanted) in [
        ("registrator", "self register"),
        ("proxy", "limits"),
        ("template", "self limits read"),
        ("reboot", "self reboot"),
    ] {
        let secret = token(&client, unit);
        let file = fs::metadata(client.data().join("tokens").join(unit)).unwrap();
        assert_eq!(file.permissions().mode() & 0o777, 0o600);
        let may = |method, path| status(&client, &secret, method, path, &json!({"Name": "web"})) != 403;
        let allowed = [
            ("self", may("GET", "/v1/agent/self")),
            ("register", may("PUT", REGISTER)),
            ("limits", may("GET", "/v1/kv/service/haproxy/maxconn")),
            ("read", may("GET", "/v1/kv/app")),
            ("write", may("PUT", "/v1/kv/app")),
            ("tokens", may("GET", "/v1/acl/tokens")),
            ("keyring", may("GET", "/v1/operator/keyring")),
            ("operator", may("GET", "/v1/operator/servers")),
            ("reload", may("PUT", "/v1/agent/reload")),
            ("reboot", may_reboot(&client, &secret, "c1")),
            ("other-reboot", may_reboot(&client, &secret, "s1")),
            ("other-agent", get(&server, &secret, "/v1/agent/self") != 403),
        ];
        let allowed: Vec<_> = allowed.into_iter().filter_map(|(name, may)| may.then_some(name)).collect();
        assert_eq!(allowed.join(" "), wanted, "{unit}");
    }
}

#[test]
fn read_only_and_expiring_tokens_get_neither_the_cluster_key_nor_a_weaker_mode() {
    let (server, _client, root) = cluster();
    for body in [
        json!({"Policies": [{"Name": "builtin/global-read-only"}]}),
        json!({"Policies": [{"Name": "global-management"}], "ExpirationTTL": "1h"}),
    ] {
        let created = call(&server, &root, "PUT", "/v1/acl/token", &body);
        let secret = created["SecretID"].as_str().unwrap();
        assert_eq!(get(&server, secret, "/v1/operator/keyring"), 403);
        assert_eq!(status(&server, secret, "PUT", SECURITY, &json!({"Mode": "audit"})), 403);
    }
    assert_eq!(get(&server, &root, "/v1/operator/keyring"), 200);
    assert_eq!(status(&server, &root, "PUT", "/v1/operator/keyring/plain-text/allow", &Value::Null), 400);
}

#[test]
fn deleted_token_is_replaced_and_keeps_its_services_and_role() {
    let (server, client, root) = cluster();
    call(&client, &token(&client, "registrator"), "PUT", REGISTER, &service_with_ttl("web"));
    await_dns(&client, "web.service", true);
    let rules = r#"key_prefix "app/" { policy = "read" }"#;
    succeed(&server, &root, &["acl", "policy", "update", "-name", "corediscover-template", "-rules", rules]);
    for name in ["registrator", "template", "root"] {
        let old = token(&client, name);
        delete(&server, &old);
        let new = replacement(&client, name, &old);
        assert_eq!([&old, &new].map(|secret| get(&client, secret, "/v1/agent/self")), [403, 200], "{name}");
    }
    let template = token(&client, "template");
    assert_eq!(["/v1/kv/app/a", "/v1/kv/other"].map(|path| get(&client, &template, path)), [404, 403]);
    call(&client, &token(&client, "registrator"), "PUT", "/v1/agent/check/fail/service:web", &Value::Null);
    await_dns(&client, "web.service", false);
}

#[test]
fn tokens_follow_a_machine_that_is_renamed_removed_and_wiped() {
    let (server, mut client, root) = cluster();
    let (reboot, proxy) = (token(&client, "reboot"), token(&client, "proxy"));
    client.kill();
    client.replace_argument("c1", "c2");
    client.start();
    await_mode(&client, "on");
    await_get(&client, &reboot, "/v1/agent/self", 200);
    let identities = &call(&server, &reboot, "GET", SELF, &Value::Null)["NodeIdentities"];
    assert_eq!(*identities, json!([{"NodeName": "c2", "Datacenter": "dc1"}]));

    client.kill();
    delete(&server, &proxy);
    eventually(TIMEOUT, "the removed machine loses its tokens", || {
        for name in ["c1", "c2"] {
            status(&server, &root, "PUT", &format!("/v1/agent/force-leave/{name}"), &Value::Null);
        }
        (get(&server, &reboot, SELF) == 403).then_some(())
    });
    client.start();
    replacement(&client, "proxy", &proxy);
    assert_eq!([&proxy, &reboot].map(|secret| get(&server, secret, SELF)), [403, 200]);

    client.kill();
    fs::remove_dir_all(client.data()).unwrap();
    client.start();
    await_mode(&client, "on");
    await_get(&server, &reboot, SELF, 403);
    let tokens = call(&server, &root, "GET", "/v1/acl/tokens", &Value::Null);
    assert_eq!(tokens.as_array().unwrap().len(), 11, "five for each machine, and the anonymous token");
}
