//! The commands for auth methods, binding rules and logins.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use serde_json::json;

use super::{Key, MANAGEMENT, Machine, Site, accepted, claims, config, count, login, merged, server, set_up};
use crate::manual::{block, lines};

#[track_caller]
fn run(machine: &Machine, line: &str) -> String {
    let (code, stdout, stderr) =
        machine.types(&format!("CONSUL_HTTP_TOKEN={MANAGEMENT} corediscover {line}"));
    assert_eq!(code, 0, "{line}: {stderr}");
    stdout
}

#[test]
fn commands_manage_a_method_and_log_in_and_out() {
    let (server, key) = (server(), Key::rsa(2048));
    let config = config(&json!({"JWTValidationPubKeys": [key.pem()]}));
    fs::write(server.home().join("ci.json"), format!("\u{feff}{config}")).unwrap();
    fs::write(server.home().join("jwt"), key.sign("RS256", &claims()) + "\r\n").unwrap();
    let (code, _, stderr) =
        server.types("corediscover acl auth-method create -name ci -type jwt -config ci.json");
    assert!(code == 1 && stderr.contains("--config @FILE"), "{stderr}");
    run(&server, "acl auth-method create -name ci -type jwt -max-token-ttl 72h -config @ci.json");
    run(&server, "acl auth-method update -name ci -description CI -token-locality global");
    assert_eq!(
        run(&server, "acl auth-method read -name ci"),
        format!(
            "Name:          ci\nType:          jwt\nDescription:   CI\nMaxTokenTTL:   72h0m0s\n\
             TokenLocality: global\nConfig:\n{config:#}\n"
        )
    );
    assert_eq!(run(&server, "acl auth-method list"), "ci:\n   Type:         jwt\n   Description:  CI\n\n");
    let rule = run(&server, "acl binding-rule create -method ci -bind-name db -selector 'value.name == web'");
    let id = &rule.split_whitespace().nth(1).unwrap()[..8];
    let change = "-bind-type templated-policy -bind-name builtin/service -bind-vars 'name=${value.name}'";
    let rule = run(&server, &format!("acl binding-rule update -id {id} {change}"));
    assert_eq!(run(&server, &format!("acl binding-rule read -id {id}")), rule);
    assert!(
        run(&server, "acl binding-rule list -method ci").contains("   Selector:     value.name == web\n")
    );

    let log_in = "login -method ci -bearer-token-file jwt -meta job=7 -token-file new/token -token-sink-file";
    assert_eq!(run(&server, &format!("{log_in} new/token")), "");
    assert_eq!(fs::metadata(server.home().join("new/token")).unwrap().permissions().mode() & 0o777, 0o600);
    let token = run(&server, "acl token read -self -token-file new/token");
    for part in [r#"via login: {"job":"7"}"#, "Local:            false", "Auth Method:      ci", "Name: web"]
    {
        assert!(token.contains(part), "{token}");
    }
    run(&server, "logout -token-file new/token");
    let (code, _, stderr) = server.types("corediscover kv get -token-file new/token a");
    assert!(code == 1 && stderr.contains("hint: the token was deleted"), "{stderr}");
    let (code, _, stderr) = server.types(&format!("corediscover {log_in} jwt/token"));
    assert!(code == 1 && stderr.contains("Error writing token to file sink"), "{stderr}");
    assert_eq!(count(&server, "tokens?authmethod=ci"), 0);
    run(&server, &format!("acl binding-rule delete -id {id}"));
    assert_eq!(count(&server, "binding-rules"), 0);
}

#[test]
fn snapshots_and_exports_move_auth_methods_to_another_cluster() {
    let (old, new, key) = (server(), server(), Key::rsa(2048));
    let (jwt, dir) = (key.sign("RS256", &claims()), old.home().display());
    set_up(&old, &json!({"JWTValidationPubKeys": [key.pem()]}));
    accepted(login(&old, &jwt));
    run(&old, "snapshot save saved");
    let content = run(&old, "snapshot inspect saved");
    assert!(content.contains("ACLAuthMethod") && content.contains("ACLBindingRule"), "{content}");
    run(&old, "operator export exported");
    for (flag, rules) in [("", 0), ("-auth-methods", 1), ("-auth-methods", 1)] {
        run(&new, &format!("operator import {flag} {dir}/exported"));
        assert_eq!(count(&new, "binding-rules"), rules);
    }
    accepted(login(&new, &jwt));
    run(&new, "acl auth-method delete -name ci");
    run(&new, &format!("snapshot restore {dir}/saved"));
    accepted(login(&new, &jwt));
    assert_eq!(count(&new, "tokens?authmethod=ci"), 2);
}

#[test]
fn documented_method_admits_only_the_selected_group() {
    let [method, rule, log_in, list, log_out] = lines("Trusting an issuer");
    let (server, key) = (server(), Key::rsa(2048));
    let site = Site::start(server.home());
    site.publish("/keys", &key.jwks());
    let config = block("Trusting an issuer", "json").replace("https://ci.example.com", &site.url);
    let config = merged(serde_json::from_str(&config).unwrap(), &json!({"JWKSCACert": site.certificate}));
    fs::write(server.home().join("ci.json"), config.to_string()).unwrap();
    for line in [method, rule] {
        run(&server, line.strip_prefix("corediscover ").unwrap());
    }
    for (group, expected) in [("guests", 1), ("deploy", 0)] {
        let job = json!({"iss": site.url, "aud": "corediscover", "project": "web", "groups": [group]});
        fs::write(server.home().join("job.jwt"), key.sign("RS256", &merged(claims(), &job))).unwrap();
        let (code, _, stderr) = server.types(&log_in);
        assert_eq!(code, expected, "{group}: {stderr}");
    }
    for line in ["corediscover services register -token-file job.token -name web", &list, &log_out] {
        let (code, _, stderr) = server.types(line);
        assert_eq!(code, 0, "{line}: {stderr}");
    }
    assert_eq!(count(&server, "tokens?authmethod=ci"), 0);
}
