//! Tests the configuration keys, API fields and flags that Consul 1.15 to 1.22 added, and their input checks.

use serde_json::{Value, json};

use crate::acl::{MANAGEMENT, ask, manage};
use crate::support::machine::{Machine, TIMEOUT};
use crate::support::{decode_output, eventually, shell};

const PAGE: &str = include_str!("../../docs/compatibility.md");
const SECRET: &str = "22222222-2222-4222-8222-222222222222";
const ACCESSOR: &str = "33333333-3333-4333-8333-333333333333";

/// A server with ACLs, on which DNS may read everything, and a token for the service `myapp`.
fn server(settings: &str) -> Machine {
    let hcl = format!(
        "{settings}\nacl {{ enabled = true\n default_policy = \"deny\"\n \
         tokens {{ initial_management = \"{MANAGEMENT}\"\n dns = \"{MANAGEMENT}\" }} }}"
    );
    let server = Machine::agent("s1", &["-server", "-bootstrap", "-hcl", &hcl]).started();
    let identities = json!([{"ServiceName": "myapp"}]);
    let token = json!({"AccessorID": ACCESSOR, "SecretID": SECRET, "ServiceIdentities": identities});
    manage(&server, "PUT", "/v1/acl/token", &token);
    server
}

/// Runs a command with the management token, and checks its exit status and a part of its output.
#[track_caller]
fn check(server: &Machine, line: &str, wanted_code: i32, part: &str) {
    let (code, output, errors) =
        server.types(&format!("export CONSUL_HTTP_TOKEN={MANAGEMENT}; corediscover {line}"));
    assert!(
        code == wanted_code && (output.contains(part) || errors.contains(part)),
        "{line}: {code} {output}{errors}"
    );
}

#[test]
fn configuration_keys_work_or_are_reported_as_having_no_effect() {
    let dir = tempfile::tempdir().unwrap();
    for (key, value, works) in [
        ("acl.tokens.dns", json!(SECRET), true),
        ("acl.tokens.config_file_service_registration", json!(SECRET), true),
        ("limits.request_limits.mode", json!("enforcing"), false),
        ("raft_logstore.backend", json!("wal"), false),
        ("raft_prevote_disabled", json!(true), false),
        ("server_rejoin_age_max", json!("24h"), false),
        ("performance.grpc_keepalive_interval", json!("30s"), false),
        ("locality.zone", json!("a"), false),
        ("experiments", json!(["v1dns"]), false),
        ("telemetry.enable_host_metrics", json!(true), false),
        ("telemetry.disable_per_tenancy_usage_metrics", json!(true), false),
        ("telemetry.certificate.enabled", json!(true), false),
        ("performance.enable_xds_load_balancing", json!(true), false),
        ("enable_xds_load_balancing", json!(true), false),
        ("disable_kv_key_validation", json!(false), false),
        ("http_config.read_timeout", json!("30s"), false),
        ("http_config.read_header_timeout", json!("30s"), false),
        ("http_config.write_timeout", json!("30s"), false),
        ("http_config.idle_timeout", json!("30s"), false),
        ("federation_state_anti_entropy_sync_interval", json!("5s"), false),
    ] {
        let mut file = key.rsplit('.').fold(value, |inner, name| json!({ name: inner }));
        file["data_dir"] = "data".into();
        file["bind_addr"] = "127.0.0.1".into();
        let line = format!("echo '{file}' >agent.json; corediscover validate agent.json");
        let (code, _, errors) = decode_output(&shell(dir.path(), &line).output().unwrap());
        assert_eq!((code, errors.contains("these keys have no effect")), (0, !works), "{key}: {errors}");
    }
}

#[test]
fn api_fields_are_accepted_or_refused_by_name() {
    let server = server("");
    let templated = |name: &str| json!({"TemplatedPolicies": [{"TemplateName": name, "TemplateVariables": {"Name": "db"}}]});
    let service = |field: &str, value: Value| json!({"Name": "web", field: value});
    let rules = json!({"Name": "v2", "Rules": "operator = \"\"\nidentity_prefix \"\" { policy = \"read\" }"});
    let defaults = json!({"Kind": "service-defaults", "Name": "web", "MaxRequestHeadersKB": 96});
    let node = json!([{"Node": {"Verb": "set", "Node": {"Node": "x", "ID": "zz", "Address": "127.0.0.9"}}}]);
    let ports = json!([{"Name": "http", "Port": 80, "Default": true}]);
    for (path, body, wanted_status, part) in [
        ("acl/policy", rules, 200, "identity_prefix"),
        ("acl/token", json!({"Name": "ci"}), 200, "SecretID"),
        ("acl/token", templated("builtin/service"), 200, "builtin/service"),
        ("acl/tokens?servicename=db", Value::Null, 200, "builtin/service"),
        ("acl/token", templated("builtin/workload-identity"), 500, "builtin/workload-identity"),
        ("agent/service/register", service("Ports", ports), 200, ""),
        ("agent/service/register", service("Locality", json!({"Region": "a", "Zone": "b"})), 200, ""),
        ("agent/service/register", service("ID", json!("..")), 400, "choose another ID"),
        ("agent/check/register", json!({"Name": ".", "TTL": "5s"}), 400, "choose another ID"),
        ("config", defaults, 200, "true"),
        ("config/service-defaults?filter=Name==web", Value::Null, 200, "web"),
        ("config/service-defaults?filter=Name==db", Value::Null, 200, "[]"),
        ("health/service/web?sameness-group=a", Value::Null, 200, "["),
        ("txn", node, 409, "Bad node ID"),
    ] {
        let method = if body.is_null() { "GET" } else { "PUT" };
        let (status, text) = ask(&server, MANAGEMENT, method, &format!("/v1/{path}"), &body).unwrap();
        assert!(status == wanted_status && text.contains(part), "{path} {body}: {status} {text}");
    }
}

#[test]
fn flags_work_or_are_refused_by_name_and_are_documented() {
    let server = server("");
    check(&server, "acl role create -name ops -service-identity ops", 0, "ops");
    let update = format!("acl token update -accessor-id {ACCESSOR}");
    let update = update.as_str();
    let (_, key, _) = server.types("openssl ecparam -name prime256v1 -genkey -noout | openssl pkey -pubout");
    let config =
        json!({"JWTValidationPubKeys": [key], "OIDCClientID": "", "OIDCScopes": null, "ClockSkewLeeway": 60});
    let method =
        json!({"Name": "ci", "Type": "jwt", "TokenNameFormat": "${auth_method_name}", "Config": config});
    let stored: Value =
        serde_json::from_str(&manage(&server, "PUT", "/v1/acl/auth-method", &method)).unwrap();
    assert_eq!(stored["Config"], config);
    for (command, flag, rest, part) in [
        (update, "-append-service-identity", "db", "myapp"),
        (update, "-append-node-identity", "n1:dc1", "n1"),
        (update, "-append-role-name", "ops", "ops"),
        (update, "-append-policy-name", "global-management", "global-management"),
        ("acl templated-policy list", "-format", "json", r#""TemplateName": "builtin/dns""#),
    ] {
        check(&server, &format!("{command} {flag} {rest}"), 0, part);
    }
    // The remaining flags differ from Consul's, so the page must mention them.
    for (command, flag, rest, part) in [
        ("acl auth-method update -name ci", "-token-name-format", "x", "has no effect"),
        ("acl token create -service-identity db", "-name", "ci", "--name has no effect"),
        (update, "-name", "ci", "--name has no effect"),
        ("acl templated-policy preview -name builtin/dns", "-http-addr", "unix:///unused", "node_prefix"),
        ("snapshot save", "-append-filename", "status,node,dc a.snap; ls", "a-dc1-s1-leader.snap"),
    ] {
        check(&server, &format!("{command} {flag} {rest}"), 0, part);
        assert!(PAGE.contains(&format!("`{flag}`")), "{flag}");
    }
    for (command, flag) in [
        ("acl role create", "-templated-policy-file"),
        (update, "-append-templated-policy"),
        (update, "-append-templated-policy-file"),
        (update, "-replace-templated-policy"),
        (update, "-replace-templated-policy-file"),
        ("acl token read", "-expanded"),
        ("debug", "-since"),
        ("acl templated-policy preview", "-file"),
        ("login", "-aws-iam-endpoint"),
        ("tls ca create", "-cluster-id"),
        ("kv get", "-namespace"),
        ("members", "-partition"),
    ] {
        check(&server, &format!("{command} {flag}=x"), 2, &format!("{flag} is not supported: "));
        assert!(PAGE.contains(&format!("`{flag}`")), "{flag}");
    }
}

#[test]
fn merge_flags_can_be_combined_and_warn_about_permissions_that_consul_would_revoke() {
    let server = server("");
    let update = |flags: &str| {
        let (code, output, errors) = server
            .types(&format!("corediscover acl token update -token {MANAGEMENT} -id {ACCESSOR} {flags}"));
        assert!(code == 0 && output.contains("myapp"), "{flags}: {output}{errors}");
        errors
    };
    assert_eq!(update("-merge-policies -merge-service-identities=true -service-identity db"), "");
    assert!(update("-merge-roles -service-identity web").contains("keeps its previous service identities"));
}

#[test]
fn policies_and_roles_are_attached_by_a_prefix_of_their_id() {
    let server = server("");
    let [policy, role] = ["policy", "role"].map(|kind| {
        let row = manage(&server, "PUT", &format!("/v1/acl/{kind}"), &json!({"Name": format!("my-{kind}")}));
        serde_json::from_str::<Value>(&row).unwrap()["ID"].as_str().unwrap()[..8].to_owned()
    });
    for (line, code, part) in [
        (format!("role create -name ops -policy-id {policy}"), 0, "my-policy"),
        (format!("role update -id {role} -policy-id {policy}"), 0, "my-policy"),
        (format!("token create -role-id {role}"), 0, "my-role"),
        (format!("token update -id {ACCESSOR} -append-policy-id {policy}"), 0, "my-policy"),
        ("token create -policy-id 0".to_owned(), 1, "Partial policy ID is not unique"),
        ("token create -role-id x".to_owned(), 1, "No such role ID with prefix: x"),
    ] {
        check(&server, &format!("acl {line}"), code, part);
    }
}

#[test]
fn empty_secret_removes_an_agent_token() {
    let server = server("");
    let anonymous_write = || server.request("PUT", "/v1/kv/a", b"1").unwrap().0;
    check(&server, &format!("acl set-agent-token default {MANAGEMENT}"), 0, "set successfully");
    check(&server, "acl set-agent-token default", 2, "Missing TOKEN argument");
    assert_eq!(anonymous_write(), 200);
    check(&server, "acl set-agent-token default ''", 0, "no longer has this token");
    assert_eq!(anonymous_write(), 403);
}

#[test]
fn mistakes_with_acls_are_named_and_a_complete_list_gets_no_hint() {
    let server = server("");
    assert_eq!(server.types(r#"touch empty; echo 'node "other" { policy = "deny" }' >rules.hcl"#).0, 0);
    for (line, part) in [
        ("acl token create -service-identity Web", "Only lowercase"),
        ("acl token create -node-identity Web:dc1", "Only lowercase"),
        (format!("services register -token={SECRET} -name MyApp").as_str(), r#"permission for "myapp""#),
        ("acl policy create -name hide -rules rules.hcl", "--rules @FILE"),
        ("kv put -token= -token-file=empty a b", "the token file empty is empty"),
        (format!("kv put -token={ACCESSOR} a b").as_str(), "is not a SecretID"),
    ] {
        check(&server, line, 1, part);
    }
    let await_hint = |is_wanted: bool| {
        eventually(TIMEOUT, "`members` has a hint only if a rule hides nodes", || {
            let (code, _, errors) = server.types("corediscover members");
            (code == 0 && errors.contains("may be incomplete") == is_wanted).then_some(())
        });
    };
    check(&server, "acl token update -id anonymous -templated-policy builtin/dns", 0, "");
    await_hint(false);
    check(&server, "acl policy create -name hide -rules @rules.hcl", 0, "");
    check(&server, "acl token update -id anonymous -append-policy-name hide", 0, "");
    await_hint(true);
}

#[test]
fn invalid_addresses_are_refused_by_the_command_and_left_out_of_dns() {
    let server = server("");
    for address in ["10.0.0.1:80", "10.0.0.256"] {
        check(
            &server,
            &format!("services register -name web -address {address}"),
            1,
            "Invalid service address",
        );
        let service = json!({"Service": "web", "Address": address});
        manage(
            &server,
            "PUT",
            "/v1/catalog/register",
            &json!({"Node": "x", "Address": "127.0.0.9", "Service": service}),
        );
        assert!(
            manage(&server, "GET", "/v1/agent/explain/web", &Value::Null).contains("neither an IP address")
        );
        for kind in ["A", "SRV"] {
            assert_eq!(server.dig(&["web.service.consul", kind]), Vec::<String>::new(), "{address} {kind}");
        }
    }
    check(
        &server,
        "services register -name web -tagged-address wan=10.0.0.256:80",
        1,
        "Invalid service address",
    );
    check(
        &server,
        "services register -name web -address db.test -tagged-address wan=10.0.0.1:80",
        0,
        "Registered",
    );
}

#[test]
fn dns_compression_and_node_metadata_can_be_turned_off() {
    let server =
        server("dns_config { disable_compression = true\n enable_additional_node_meta_txt = false }");
    let node = json!({"Node": "x", "Address": "127.0.0.9", "NodeMeta": {"rack": "a"}});
    manage(&server, "PUT", "/v1/catalog/register", &node);
    let response = eventually(TIMEOUT, "the node resolves", || {
        let (_, output, _) = server.types(&format!("dig @{} -p 8600 +noedns x.node.consul", server.address));
        output.contains("ANSWER: 1").then_some(output)
    });
    // The header has 12 bytes, the question 19, and the A record with an uncompressed name 29.
    assert!(!response.contains("rack=a") && response.contains("rcvd: 60\n"), "{response}");
}

#[test]
fn a_filter_of_configuration_entries_is_never_ignored() {
    let server = server("");
    for (name, protocol) in [("db", "tcp"), ("web", "http")] {
        let entry = json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol});
        manage(&server, "PUT", "/v1/config", &entry);
    }
    let list = "corediscover config list -filter 'Protocol == http' -kind";
    assert_eq!(server.types(&format!("{list} service-defaults -token={SECRET}")).1, "web\n");
    let (code, _, errors) = server.types(&format!("{list} proxy-defaults"));
    assert!(code == 1 && errors.contains("Permission denied"), "{errors}");
}

#[test]
fn token_flags_take_precedence_over_variables_and_files_over_values() {
    let server = server("");
    assert_eq!(server.types(&format!("echo {MANAGEMENT} >root; echo {SECRET} >app")).0, 0);
    for (variables, flags) in [
        ("CONSUL_HTTP_TOKEN_FILE=root", format!("-token={SECRET}")),
        ("CONSUL_HTTP_TOKEN_FILE=missing", format!("-token={SECRET}")),
        ("CONSUL_HTTP_TOKEN_FILE=root", format!("-token={MANAGEMENT} -token-file=app")),
        ("CONSUL_HTTP_TOKEN_FILE=app CONSUL_HTTP_TOKEN=other", String::new()),
    ] {
        let line = format!("export {variables}; corediscover acl token read -self {flags}");
        let (_, output, errors) = server.types(&line);
        assert!(output.contains(ACCESSOR), "{line}: {output}{errors}");
    }
}

#[test]
fn an_agent_token_is_read_from_a_file() {
    let server = server("");
    check(&server, "acl set-agent-token default @app", 1, "Failed to read file");
    assert_eq!(server.types(&format!("echo {SECRET} >app")).0, 0);
    check(&server, "acl set-agent-token default @app", 0, "set successfully");
    check(&server, "acl set-agent-token default @/dev/null", 1, "is empty");
    check(&server, "services register -token= -name myapp", 0, "Registered");
    check(&server, "acl set-agent-token default - </dev/null", 0, "no longer has this token");
}

#[test]
fn a_configuration_entry_is_deleted_by_its_file() {
    let server = server("");
    let entry = json!({"Kind": "service-defaults", "Name": "web"});
    assert_eq!(server.types(&format!("echo '{entry}' >web.json")).0, 0);
    check(&server, "config write web.json", 0, "written");
    check(&server, "config delete -filename web.json -name db", 2, "filename");
    check(&server, "config delete -filename /dev/null", 1, "needs both Kind and Name");
    check(&server, "config delete -filename web.json", 0, "deleted: service-defaults/web");
    check(&server, "config read -kind service-defaults -name web", 1, "404");
}

#[test]
fn kv_get_with_keys_and_recurse_lists_nested_keys() {
    let server = server("");
    check(&server, "kv put a/b/c 1", 0, "");
    check(&server, "kv get -keys a/", 0, "a/b/\n");
    check(&server, "kv get -keys -recurse a/", 0, "a/b/c\n");
}
