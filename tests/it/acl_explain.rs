//! Tests `acl explain` and its route on a client agent.

use serde_json::{Value, json};

use crate::acl::{MANAGEMENT, ask, manage};
use crate::support::machine::{Machine, formed};

/// The secret of a token that may write `app/`, except for `app/private/`.
pub(crate) const SECRET: &str = "22222222-2222-4222-8222-222222222222";
pub(crate) const ACCESSOR: &str = "33333333-3333-4333-8333-333333333333";

/// Starts a server with default deny, and creates the token [`SECRET`].
pub(crate) fn server(flags: &[&str]) -> Machine {
    let acl = format!(
        "acl {{ enabled = true\n default_policy = \"deny\"\n tokens {{ initial_management = \"{MANAGEMENT}\" }} }}"
    );
    let server = Machine::agent("s1", &[flags, &["-hcl", acl.as_str()]].concat()).started();
    let token = json!({
        "AccessorID": ACCESSOR, "SecretID": SECRET, "Description": "deploy", "Local": true, "ExpirationTTL": "1h",
        "Policies": [{"Name": "app"}], "Roles": [{"Name": "team"}],
        "NodeIdentities": [{"NodeName": "n1", "Datacenter": "dc1"}],
        "TemplatedPolicies": [{"TemplateName": "builtin/service", "TemplateVariables": {"Name": "web"}}],
    });
    for (kind, body) in [
        ("policy", json!({"Name": "app", "Rules": r#"key_prefix "app/" { policy = "write" }"#})),
        ("policy", json!({"Name": "guard", "Rules": r#"key_prefix "app/private/" { policy = "deny" }"#})),
        ("role", json!({"Name": "team", "Policies": [{"Name": "guard"}]})),
        ("token", token),
    ] {
        manage(&server, "PUT", &format!("/v1/acl/{kind}"), &body);
    }
    server
}

#[test]
fn client_agent_names_the_deciding_rule_only_to_callers_with_acl_read() {
    let server = server(&["-server", "-bootstrap"]);
    let client = Machine::agent("c1", &["-retry-join", &server.address.to_string()]).started();
    manage(&client, "GET", "/v1/acl/tokens", &Value::Null);
    let explain = |token: &str, line: &str| {
        client.types(&format!("CONSUL_HTTP_TOKEN={token} corediscover acl explain {line}"))
    };

    let (code, text, errors) = explain(MANAGEMENT, "-id 33333333 key:write app/private/db");
    assert_eq!((code, errors.as_str()), (1, ""));
    assert!(text.starts_with("Denied.") && text.contains("Overridden rules"), "{text}");
    assert!(include_str!("../../docs/acls.md").contains(&text), "the manual's example differs:\n{text}");

    let by_secret = format!("-id {SECRET} key:read a");
    let by_accessor = format!("-id {ACCESSOR} key:read a");
    for (token, line, wanted_code, wanted) in [
        (MANAGEMENT, "-id 33333333 node:write n1", 0, r#"From node identity "n1"."#),
        (MANAGEMENT, "-id 33333333 key:write-prefix app/", 1, "needs write access to every key"),
        (MANAGEMENT, "--id anonymous key:read 'a&b c'", 1, "the default policy is deny"),
        (MANAGEMENT, "-format json acl:write", 0, r#""Name": "global-management""#),
        (MANAGEMENT, by_secret.as_str(), 1, "No token has this accessor ID"),
        (MANAGEMENT, "key", 2, "RESOURCE:ACCESS"),
        (MANAGEMENT, "kv:read a", 2, "Use acl, agent"),
        (MANAGEMENT, "node:list a", 2, "Use read or write"),
        (MANAGEMENT, "operator:read a", 2, "has no names"),
        (SECRET, "key:write app/a", 0, "Only a token with acl:read"),
        (SECRET, by_accessor.as_str(), 1, "lacks permission 'acl:read'"),
    ] {
        let (code, text, errors) = explain(token, line);
        let all = format!("{text}{errors}");
        assert!(code == wanted_code && all.contains(wanted) && !all.contains(SECRET), "{line}: {code} {all}");
    }

    let own = |key: &str| {
        let path = format!("/v1/acl/explain/self?resource=key&access=read&name={key}");
        ask(&client, SECRET, "GET", &path, &Value::Null).unwrap()
    };
    assert_eq!(own("other").0, 200);
    assert_eq!(own("app/private/db"), own("other"), "the response reveals that a rule exists");
}

#[test]
fn audit_mode_warns_about_a_permission_that_the_mode_on_will_deny() {
    let server = Machine::agent("s1", &["-server", "-bootstrap"]).started();
    formed(&[&server], 1);
    let (code, _, errors) = server.types("corediscover operator security audit");
    assert_eq!(code, 0, "{errors}");
    // Wait for the leader to create the anonymous token.
    crate::token_passing::sudo(&server, "corediscover acl token read --id anonymous");
    let root = server.data().join("tokens/root");
    for (line, warns) in
        [("--id anonymous key:read a", true), ("--id anonymous node:read a", false), ("key:read a", false)]
    {
        let (code, text, errors) =
            server.types(&format!("corediscover acl explain -token-file {} {line}", root.display()));
        assert_eq!((code, text.contains("will be denied")), (0, warns), "{line}: {text}{errors}");
    }
}
