//! Tests ACLs in a cluster of three servers and a client, including the loss of all servers and token
//! revocation.
#![allow(clippy::disallowed_methods, reason = "test files do not need crash-safe writes")]

use std::fs;

use serde_json::{Value, json};

use crate::registrator::engine::Engine;
use crate::support::machine::{Machine, TIMEOUT, exchange};
use crate::support::{Running, corediscover, decode_output, eventually};

/// The secret of the first management token.
pub(crate) const MANAGEMENT: &str = "11111111-1111-4111-8111-111111111111";
/// The secret and accessor ID of a token for the service `web` and the KV prefix `web/`.
const WEB: (&str, &str) = ("22222222-2222-4222-8222-222222222222", "33333333-3333-4333-8333-333333333333");
const RULES: &str = r#"
    service "web" { policy = "write" }
    node_prefix "" { policy = "read" }
    key_prefix "web/" { policy = "write" }"#;

/// Creates an agent with ACLs enabled and the management token in a configuration file.
pub(crate) fn machine(name: &str, flags: &[&str]) -> Machine {
    let mut machine = Machine::agent(name, flags);
    let file = machine.home().join("acl.hcl");
    let acl = format!(
        "acl {{\n enabled = true\n default_policy = \"deny\"\n token_ttl = \"1s\"\n enable_token_persistence = true\n \
         tokens {{ initial_management = \"{MANAGEMENT}\" }}\n}}\n"
    );
    fs::write(&file, acl).unwrap();
    machine.append_flags(&["-config-file", &file.display().to_string()]);
    machine
}

/// Sends a request with `token` and returns the response's status and body.
pub(crate) fn ask(
    machine: &Machine,
    token: &str,
    method: &str,
    path: &str,
    body: &Value,
) -> Option<(u16, String)> {
    let (token, body) = (format!("X-Consul-Token: {token}\r\n"), body.to_string());
    let body = if method == "GET" { "" } else { &body };
    let answer = exchange(machine.socket(8500), method, path, &token, body.as_bytes(), TIMEOUT)?;
    Some((answer.0, String::from_utf8(answer.2).unwrap()))
}

/// Retries a request with the management token until it succeeds, and returns the body.
pub(crate) fn manage(machine: &Machine, method: &str, path: &str, body: &Value) -> String {
    eventually(TIMEOUT, &format!("{method} {path}"), || {
        let (status, text) = ask(machine, MANAGEMENT, method, path, body)?;
        (status == 200).then_some(text)
    })
}

/// Counts the instances of `service` that `token` sees in a stale read. Returns `None` if the request fails.
pub(crate) fn instances(machine: &Machine, token: &str, service: &str) -> Option<usize> {
    let path = format!("/v1/catalog/service/{service}?stale");
    let (status, body) = ask(machine, token, "GET", &path, &Value::Null)?;
    let found = || serde_json::from_str::<Vec<Value>>(&body).unwrap().len();
    (status == 200).then(found)
}

fn resolves(machine: &Machine, service: &str) -> bool {
    machine.dig(&[&format!("{service}.service.consul")]) == [machine.address.to_string()]
}

#[test]
fn tokens_apply_on_every_agent_even_without_servers_until_revoked() {
    let first = machine("s1", &["-server", "-bootstrap-expect", "3"]).started();
    let join = ["-retry-join", &first.address.to_string()];
    let server =
        |name| machine(name, &[&["-server", "-bootstrap-expect", "3"], &join[..]].concat()).started();
    let (second, third) = (server("s2"), server("s3"));
    let mut client = machine("c1", &join).started();
    let mut servers = [first, second, third];

    let policy = json!({"Name": "web", "Rules": RULES});
    manage(&client, "PUT", "/v1/acl/policy", &policy);
    let token = json!({"AccessorID": WEB.1, "SecretID": WEB.0, "Policies": [{"Name": "web"}]});
    manage(&client, "PUT", "/v1/acl/token", &token);
    for (name, token) in [("web", WEB.0), ("db", MANAGEMENT)] {
        let service = json!({"Name": name, "Port": 80, "Token": token});
        manage(&client, "PUT", "/v1/agent/service/register", &service);
    }
    eventually(TIMEOUT, "both services are in the catalog", || {
        let all = ["web", "db"].iter().all(|name| instances(&client, MANAGEMENT, name) == Some(1));
        all.then_some(())
    });
    assert_eq!((instances(&client, WEB.0, "web"), instances(&client, WEB.0, "db")), (Some(1), Some(0)));
    assert_eq!(instances(&client, "", "web"), Some(0));
    assert_eq!(instances(&client, "unknown", "web"), None);
    for (token, key, status) in [(WEB.0, "web/a", 200), (WEB.0, "db/a", 403), ("", "web/a", 403)] {
        for machine in [&client, &servers[0]] {
            let answer = ask(machine, token, "PUT", &format!("/v1/kv/{key}"), &json!(1)).unwrap();
            assert_eq!(answer.0, status, "{}: {key}: {}", machine.name, answer.1);
        }
    }

    assert!(!resolves(&client, "web"), "DNS has the permissions of the anonymous token");
    manage(&client, "PUT", "/v1/agent/token/dns", &json!({"Token": WEB.0}));
    eventually(TIMEOUT, "DNS has the permissions of its token", || resolves(&client, "web").then_some(()));
    assert!(!resolves(&client, "db"));
    manage(&client, "POST", "/v1/query", &json!({"Name": "shop", "Service": {"Service": "web"}}));
    eventually(TIMEOUT, "DNS runs a query that its token cannot read, and `explain` agrees", || {
        let path = "/v1/agent/explain/shop.query.consul";
        let (_, text) = ask(&client, MANAGEMENT, "GET", path, &Value::Null)?;
        let explained: Value = serde_json::from_str(&text).ok()?;
        let is_found = client.dig(&["shop.query.consul"]) == [client.address.to_string()];
        (is_found && explained["DNS"]["Code"] == "NOERROR").then_some(())
    });

    for server in &mut servers {
        server.kill();
    }
    for restarted in [false, true] {
        if restarted {
            client.stop();
            client.start();
        }
        eventually(TIMEOUT, "DNS answers without servers", || resolves(&client, "web").then_some(()));
        assert!(!resolves(&client, "db"), "restarted: {restarted}");
        let found = eventually(TIMEOUT, "the API responds", || instances(&client, WEB.0, "web"));
        assert_eq!((found, instances(&client, WEB.0, "db")), (1, Some(0)), "restarted: {restarted}");
        assert_eq!(instances(&client, "unknown", "web"), None);
    }

    for server in &mut servers {
        server.start();
    }
    manage(&client, "DELETE", &format!("/v1/acl/token/{}", WEB.1), &Value::Null);
    eventually(TIMEOUT, "the API rejects the revoked token", || {
        let (status, body) = ask(&client, WEB.0, "GET", "/v1/catalog/services?stale", &Value::Null)?;
        (status == 403 && body == "ACL not found").then_some(())
    });
    eventually(TIMEOUT, "DNS stops using the revoked token", || (!resolves(&client, "web")).then_some(()));
}

#[test]
fn commands_read_their_token_from_a_file() {
    let machine = machine("s1", &["-server", "-bootstrap"]).started();
    manage(&machine, "PUT", "/v1/kv/a", &json!(1));
    eventually(TIMEOUT, "the machine is in the catalog", || {
        manage(&machine, "GET", "/v1/catalog/nodes", &Value::Null).contains("s1").then_some(())
    });
    let file = machine.home().join("token");
    fs::write(&file, format!("{MANAGEMENT}\n")).unwrap();
    for (command, right) in [
        (&["kv", "get", "a"][..], "1"),
        (&["members"], "s1"),
        (&["catalog", "nodes"], "s1"),
        (&["status"], "s1"),
        (&["operator", "raft", "list-peers"], "s1"),
    ] {
        let run = |token: bool| {
            let mut program = corediscover();
            program.args(command).env("CONSUL_HTTP_ADDR", machine.socket(8500).to_string());
            if token {
                program.env("CONSUL_HTTP_TOKEN_FILE", &file);
            }
            decode_output(&program.output().unwrap())
        };
        let (_, out, error) = run(true);
        assert!(out.contains(right) && !error.contains("denied"), "{command:?}: {out}{error}");
        let (code, out, error) = run(false);
        assert!(!out.contains(MANAGEMENT) && !error.contains(MANAGEMENT), "{command:?}");
        let refused = code != 0 || !out.contains(right);
        assert!(refused, "{command:?} succeeded without a token: {out}{error}");
    }
    for command in [&["kv", "put", "a", "1"][..], &["event", "-name=a"], &["snapshot", "save", "a"]] {
        let (code, _, error) = machine.command(command);
        assert!(code == 1 && error.contains("\nhint: ") && error.contains("-token-file"), "{error}");
    }
    let export = |token: &str, file: &str| {
        let mut program = corediscover();
        program.args(["operator", "export"]).arg(machine.home().join(file));
        program.env("CONSUL_HTTP_ADDR", machine.socket(8500).to_string()).env("CONSUL_HTTP_TOKEN", token);
        decode_output(&program.output().unwrap())
    };
    let (code, _, error) = export("", "part.json");
    assert!(code == 0 && error.contains("only what the ACL token can read"), "{error}");
    let (code, out, error) = export(MANAGEMENT, "all.json");
    assert!(code == 0 && out.starts_with("Exported 1 key ") && error.is_empty(), "{out}{error}");
    let (code, _, error) = machine.command(&["explain", "consul"]);
    assert!(
        code == 1 && error.starts_with("hint: ACLs may be hiding this name") && error.contains("-token-file"),
        "{error}"
    );
    let (_, report, _) = machine.command(&["doctor"]);
    assert!(
        report.contains("cannot access the agent at ") && !report.contains("no agent responds"),
        "{report}"
    );
}

#[test]
fn status_does_not_report_servers_hidden_by_acls_as_dead() {
    let machine = machine("s1", &["-server", "-bootstrap"]).started();
    let rules = r#"agent_prefix "" { policy = "read" } operator = "read""#;
    manage(&machine, "PUT", "/v1/acl/policy", &json!({"Name": "look", "Rules": rules}));
    manage(&machine, "PUT", "/v1/acl/token", &json!({"SecretID": WEB.0, "Policies": [{"Name": "look"}]}));
    let mut program = corediscover();
    program.arg("status").env("CONSUL_HTTP_ADDR", machine.socket(8500).to_string());
    let (_, out, error) = decode_output(&program.env("CONSUL_HTTP_TOKEN", WEB.0).output().unwrap());
    assert!(
        out.contains("lacks `node` read for some machines") && !out.contains("not alive in gossip"),
        "{out}{error}"
    );
}

#[test]
fn exec_needs_only_the_documented_permissions() {
    let machine = machine("s1", &["-server", "-bootstrap"]).started();
    let rules = r#"event "_rexec" { policy = "write" } key_prefix "_rexec/" { policy = "write" }
        session_prefix "" { policy = "write" }"#;
    manage(&machine, "PUT", "/v1/acl/policy", &json!({"Name": "exec", "Rules": rules}));
    manage(&machine, "PUT", "/v1/acl/token", &json!({"SecretID": WEB.0, "Policies": [{"Name": "exec"}]}));
    // Creating a session succeeds only once the node is in the catalog.
    manage(&machine, "PUT", "/v1/session/create", &json!({}));
    let mut program = corediscover();
    program.args(["exec", "-wait=500ms", "true"]).env("CONSUL_HTTP_TOKEN", WEB.0);
    let (_, out, error) =
        decode_output(&program.env("CONSUL_HTTP_ADDR", machine.socket(8500).to_string()).output().unwrap());
    assert_eq!(out, "0 / 0 node(s) completed / acknowledged\n", "{error}");
}

#[test]
fn reboot_watch_uses_the_agent_token() {
    let machine = machine("s1", &["-server", "-bootstrap"]).started();
    manage(&machine, "PUT", "/v1/agent/token/agent", &json!({"Token": MANAGEMENT}));
    let (asked, rebooted) = (machine.home().join("reboot-required"), machine.home().join("rebooted"));
    fs::write(&asked, "").unwrap();
    let mut command = corediscover();
    command.args(["reboot", "watch", "--http-addr", &machine.socket(8500).to_string(), "--file"]);
    command.arg(&asked).args(["--", "touch"]).arg(&rebooted);
    let _watch = Running::start("watch", &mut command);
    eventually(TIMEOUT, "the machine reboots", || rebooted.exists().then_some(()));
}

#[test]
fn lock_needs_only_kv_and_session_permissions() {
    let machine = machine("s1", &["-server", "-bootstrap"]).started();
    let rules = r#"key_prefix "job/" { policy = "write" } session_prefix "" { policy = "write" }"#;
    manage(&machine, "PUT", "/v1/acl/policy", &json!({"Name": "job", "Rules": rules}));
    manage(&machine, "PUT", "/v1/acl/token", &json!({"SecretID": WEB.0, "Policies": [{"Name": "job"}]}));
    // Creating a session succeeds only once the node is in the catalog.
    manage(&machine, "PUT", "/v1/session/create", &json!({}));
    let lock = |token: &str| {
        let mut program = corediscover();
        program.args(["lock", "job", "echo number=$COREDISCOVER_FENCING_TOKEN"]);
        program.env("CONSUL_HTTP_ADDR", machine.socket(8500).to_string()).env("CONSUL_HTTP_TOKEN", token);
        // Simulate running inside another `lock` command, which would have set this variable.
        decode_output(&program.env("COREDISCOVER_FENCING_TOKEN", "1").output().unwrap())
    };
    assert_eq!(lock(WEB.0), (0, "number=\n".to_owned(), String::new()));
    let (code, output, errors) = lock(MANAGEMENT);
    let number = output.trim().strip_prefix("number=").and_then(|number| number.parse::<u64>().ok());
    assert!(code == 0 && number.is_some_and(|number| number > 1), "{output}{errors}");
}

#[test]
fn running_commands_switch_to_a_replaced_token_file() {
    let machine = machine("s1", &["-server", "-bootstrap"]).started();
    manage(&machine, "PUT", "/v1/acl/policy", &json!({"Name": "web", "Rules": RULES}));
    let token = json!({"AccessorID": WEB.1, "SecretID": WEB.0, "Policies": [{"Name": "web"}]});
    manage(&machine, "PUT", "/v1/acl/token", &token);
    let path = |name: &str| machine.home().join(name);
    let read = |name: &str| fs::read_to_string(path(name)).unwrap_or_default();
    fs::write(path("token"), WEB.0).unwrap();
    fs::write(path("input"), r#"{{ range ls "web" }}{{ .Key }} {{ end }}"#).unwrap();
    let _running = [
        "exec corediscover template -template input:rendered 2>/dev/null",
        "exec corediscover watch -type=keyprefix -prefix=web/ 'cat >watched' 2>errors",
    ]
    .map(|line| Running::start(line, machine.shell(line).env("CONSUL_HTTP_TOKEN_FILE", path("token"))));
    let put = |key: &str| manage(&machine, "PUT", &format!("/v1/kv/web/{key}"), &json!(1));
    let reaches_both = |key: &str| {
        put(key);
        eventually(TIMEOUT, key, || {
            (read("rendered").contains(key) && read("watched").contains(key)).then_some(())
        });
    };
    reaches_both("first");

    // A file that is being rewritten is empty, which must not select the anonymous token.
    fs::write(path("token"), "").unwrap();
    manage(&machine, "DELETE", &format!("/v1/acl/token/{}", WEB.1), &Value::Null);
    put("second");
    eventually(TIMEOUT, "the token is rejected", || read("errors").contains("ACL not found").then_some(()));
    fs::write(path("token"), MANAGEMENT).unwrap();
    reaches_both("third");
}

#[test]
fn policy_with_cr_line_ends_is_enforced_and_ineffective_rules_get_a_warning() {
    let machine = machine("s1", &["-server", "-bootstrap"]).started();
    manage(&machine, "PUT", "/v1/kv/a", &json!(1));
    let rules = "# web\rkey_prefix \"\" { policy = \"write\" }\rkey_prefix \"db/\" { policy = \"deny\" }\r\
                 key_prefix \"/top\" { policy = \"deny\" }\r";
    for words in [&["create", "-rules", rules][..], &["update"], &["read"]] {
        let (code, _, errors) =
            machine.command(&[&["acl", "policy"], words, &["-name=web", "-token", MANAGEMENT]].concat());
        assert!(
            code == 0 && errors.starts_with("warning: line 4: key_prefix \"/top\": "),
            "{words:?}: {errors}"
        );
    }
    manage(&machine, "PUT", "/v1/acl/token", &json!({"SecretID": WEB.0, "Policies": [{"Name": "web"}]}));
    for (path, status) in [("/v1/kv/web/a", 200), ("/v1/kv/db/a", 403)] {
        assert_eq!(ask(&machine, WEB.0, "PUT", path, &json!(1)).unwrap().0, status, "{path}");
    }
}

#[test]
fn registrator_registers_its_services_again_with_a_replaced_token() {
    let machine = machine("s1", &["-server", "-bootstrap"]).started();
    let token = json!({"AccessorID": WEB.1, "SecretID": WEB.0, "Policies": [{"Name": "global-management"}]});
    manage(&machine, "PUT", "/v1/acl/token", &token);
    let file = machine.home().join("token");
    fs::write(&file, WEB.0).unwrap();
    let engine = Engine::podman();
    let mut command =
        machine.shell("exec corediscover registrator -ip 10.0.0.1 consul:// >registrator.log 2>&1");
    command.env("DOCKER_HOST", engine.host()).env("CONSUL_HTTP_TOKEN_FILE", &file);
    let _registrator = Running::start("registrator", &mut command);
    let until_added = |id: &str, times: usize| {
        eventually(TIMEOUT, &format!("{id} was registered {times} times"), || {
            let log = fs::read_to_string(machine.home().join("registrator.log")).ok()?;
            (log.lines().filter(|line| line.contains("added: ") && line.contains(id)).count() == times)
                .then_some(())
        });
    };
    let first = engine.service_of(&engine.run());
    until_added(&first, 1);
    fs::write(&file, MANAGEMENT).unwrap();
    manage(&machine, "DELETE", &format!("/v1/acl/token/{}", WEB.1), &Value::Null);
    engine.run();
    until_added(&first, 2);
}
