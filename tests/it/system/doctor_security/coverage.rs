//! Tests the skipped checks, the list of open ports, and members whose settings differ.

use serde_json::json;

use super::{Host, MANAGEMENT, agent, manage, server_with_acls, token_with};

#[test]
fn commands_do_not_mistake_a_missing_permission_for_the_state_of_the_cluster() {
    let host = Host::new();
    let server = server_with_acls();
    let report = host.reports(
        &server,
        "",
        &[
            "not applicable: etcd",
            "hint: a token is needed: ",
            "on a member of a secured cluster, or pass --token-file",
        ],
    );
    let skipped =
        "a token is needed (address, certificates, cluster, listeners, machine-id, security, tokens)";
    assert!(report.lines().last().unwrap().contains(skipped), "{report}");
    let (code, output, errors) = server.command(&["status"]);
    assert!(code == 1 && output.is_empty() && errors.contains("a token is needed"), "{output}{errors}");

    let rules = r#"agent_prefix "" { policy = "read" } service "web" { policy = "read" }"#;
    let (partial, _) = token_with(&server, "partial", rules);
    host.reports(
        &server,
        &partial,
        &["not checked: cluster: the reboot lock", "not checked: security: ACLs hide"],
    );
    manage(&server, "PUT", "/v1/agent/service/register", &json!({"Name": "web"}));
    for token in ["", &partial] {
        let line =
            format!("CONSUL_HTTP_TOKEN={token} corediscover explain -docker-host=unix:///nonexistent web");
        let (code, output, _) = server.types(&line);
        assert!(code == 1 && output.starts_with("cannot determine whether `web` is in DNS"), "{output}");
        assert!(!output.contains("NXDOMAIN") && !output.contains("not in the catalog"), "{output}");
    }

    let closed = "ACLs that deny by default; without credentials: read the servers' addresses\n";
    let report = host.reports(&server, MANAGEMENT, &["ok: cluster", "ok: security", "ok: tokens", closed]);
    assert!(!report.contains("a token is needed"), "{report}");
    let (default, _) = token_with(&server, "public", r#"key_prefix "public/" { policy = "write" }"#);
    manage(&server, "PUT", "/v1/agent/token/default", &json!({"Token": default}));
    host.reports(&server, MANAGEMENT, &["without credentials: key:write\n  close: "]);
}

#[test]
fn doctor_lists_open_ports_and_members_with_other_security_settings() {
    let host = Host::new();
    let server = agent("s1", &json!({"server": true, "bootstrap": true}));
    let open =
        "protection: none; without credentials: read and change everything\n  close: corediscover fleet";
    host.reports(
        &server,
        "",
        &[&format!("open: HTTP on {}, to local users", server.socket(8500)), open, "ok: security"],
    );

    let acl = json!({"enabled": true, "default_policy": "deny"});
    let _client = agent("c1", &json!({"retry_join": [server.address], "acl": acl}));
    host.reports(&server, "", &["stricter ACL settings than the servers (`off`): c1"]);
    assert_eq!(server.types("corediscover keygen >key; corediscover keyring -begin @key").0, 0);
    host.reports(&server, "", &["the members' cluster keys differ: s1 (key id ", "c1 (no key)"]);

    assert_eq!(server.command(&["operator", "security", "audit"]).0, 0);
    host.reports(
        &server,
        "",
        &["warning: the cluster is in audit mode", "protection: ACLs that allow by default"],
    );
    let (_, output, errors) = server.command(&["status"]);
    assert!(output.contains("\nSecurity mode: audit; ACLs allow by default\n"), "{output}{errors}");
}

#[test]
fn doctor_reports_a_member_that_accepts_any_token_during_an_outage() {
    let host = Host::new();
    let server = server_with_acls();
    let _client = agent("c1", &json!({"retry_join": [server.address], "acl": {"down_policy": "allow"}}));
    host.reports(&server, MANAGEMENT, &["`acl.token_ttl` differ: c1 (allow,30s); s1 (extend-cache,30s)"]);
}

#[test]
fn doctor_reports_an_open_cluster_on_its_secured_member_and_skips_a_dead_member() {
    let host = Host::new();
    let key = "AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyA=";
    let server = agent("s1", &json!({"server": true, "bootstrap": true, "encrypt": key}));
    let mut client = agent("c1", &json!({"retry_join": [server.address], "secure": true, "encrypt": key}));
    for machine in [&server, &client] {
        host.reports(machine, "", &["mode is `off`, although these members run with --secure: c1"]);
    }
    client.kill();
    host.reports(&server, "", &["the settings of c1 are unknown", "a member is down (security)"]);
}

#[test]
fn doctor_does_not_blame_the_servers_on_a_machine_with_the_wrong_key() {
    let host = Host::new();
    let [key, wrong] = ["A", "B"].map(|first| format!("{first}QIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyA="));
    let server = agent("s1", &json!({"server": true, "bootstrap": true, "secure": true, "encrypt": key}));
    let client = agent("c1", &json!({"retry_join": [server.address], "secure": true, "encrypt": wrong}));
    let report = host.reports(&client, "", &["the wrong cluster key"]);
    assert!(!report.contains("on each server"), "{report}");
}
