//! Tests that changes to tokens apply at once on real agents, whose `token_ttl` never runs out.
#![allow(clippy::disallowed_methods, reason = "test files do not need crash-safe writes")]

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};
use std::{fs, thread};

use corediscover_catalog::acl::ANONYMOUS;
use serde_json::{Value, json};

use crate::acl::{MANAGEMENT, ask, instances, manage};
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, exchange};

/// The shortest delay after which a follower may consider its leader lost: one second less a heartbeat interval.
const STALL: Duration = Duration::from_millis(700);

/// Starts the servers and, as the last machine, a client.
pub(crate) fn cluster(servers: usize) -> Vec<Machine> {
    let settings = json!({"acl": {
        "enabled": true, "default_policy": "deny", "token_ttl": "1h", "tokens": {"initial_management": MANAGEMENT},
    }});
    let mut machines: Vec<Machine> = Vec::new();
    for number in 0..=servers {
        let mut machine = Machine::agent(&format!("m{number}"), &[]);
        let file = machine.home().join("acl.json");
        fs::write(&file, settings.to_string()).unwrap();
        machine.append_flags(&["-config-file", &file.display().to_string()]);
        if number < servers {
            machine.append_flags(&["-server", "-bootstrap-expect", &servers.to_string()]);
        }
        if let Some(first) = machines.first() {
            machine.append_flags(&["-retry-join", &first.address.to_string()]);
        }
        machines.push(machine.started());
    }
    let current = format!("={}", corediscover_base::protocol::CURRENT);
    let is_raise =
        |line: &str| line.contains("raised the cluster's protocol version") && line.contains(&current);
    eventually(TIMEOUT, "the cluster uses the current protocol version", || {
        machines.iter().any(|machine| machine.log().lines().any(is_raise)).then_some(())
    });
    for machine in &machines {
        manage(machine, "GET", "/v1/catalog/nodes", &Value::Null);
    }
    manage(&machines[0], "PUT", "/v1/kv/a", &json!(0));
    machines
}

/// Creates a management token, and returns its secret and its path in the API.
fn new_token(machine: &Machine) -> (String, String) {
    let body = json!({"Policies": [{"Name": "global-management"}]});
    let token: Value = serde_json::from_str(&manage(machine, "PUT", "/v1/acl/token", &body)).unwrap();
    let text = |field: &str| token[field].as_str().unwrap().to_owned();
    (text("SecretID"), format!("/v1/acl/token/{}", text("AccessorID")))
}

/// The status of a request. It is repeated after a server error, which an election may cause.
fn status(machine: &Machine, token: &str, method: &str, path: &str) -> u16 {
    eventually(TIMEOUT, path, || {
        ask(machine, token, method, path, &json!({"Name": "web"}))
            .map(|(status, _)| status)
            .filter(|status| *status < 500)
    })
}

/// Sends a GET without waiting for the response.
fn open(machine: &Machine, token: &str, path: &str) -> TcpStream {
    let mut stream = TcpStream::connect(machine.socket(8500)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let head =
        format!("GET {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\nX-Consul-Token: {token}\r\n\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    stream
}

fn response(mut stream: TcpStream) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}

fn await_blocking_query(machine: &Machine) {
    eventually(TIMEOUT, "a query waits", || {
        let metrics: Value =
            serde_json::from_str(&manage(machine, "GET", "/v1/agent/metrics", &Value::Null)).ok()?;
        let is_wanted =
            |gauge: &&Value| gauge["Name"].as_str().is_some_and(|name| name.ends_with("queries_blocking"));
        (metrics["Gauges"].as_array()?.iter().find(is_wanted)?["Value"].as_f64()? > 0.0).then_some(())
    });
}

/// Saves a snapshot with GET, or restores one with PUT.
fn snapshot(machine: &Machine, method: &str, body: &[u8]) -> Vec<u8> {
    let header = format!("X-Consul-Token: {MANAGEMENT}\r\n");
    let (status, _, body) =
        exchange(machine.socket(8500), method, "/v1/snapshot", &header, body, TIMEOUT).unwrap();
    assert_eq!(status, 200);
    body
}

/// Uses a new token on every machine and deletes it. Returns each machine's next status for that token and for a valid one.
fn statuses_after_deletion(machines: &[Machine], method: &str, path: &str) -> Vec<[u16; 2]> {
    let (secret, token) = new_token(&machines[0]);
    for machine in machines {
        assert_eq!(status(machine, &secret, method, path), 200, "{}: {method} {path}", machine.name);
    }
    manage(&machines[0], "DELETE", &token, &Value::Null);
    // Concurrent KV reads share one request to a server, which must refuse only the deleted token.
    let secrets = [secret.as_str(), MANAGEMENT];
    thread::scope(|scope| {
        let pairs: Vec<_> = machines
            .iter()
            .map(|machine| secrets.map(|secret| scope.spawn(move || status(machine, secret, method, path))))
            .collect();
        pairs.into_iter().map(|pair| pair.map(|request| request.join().unwrap())).collect()
    })
}

#[test]
fn first_request_after_a_token_is_deleted_fails_on_every_agent() {
    let machines = cluster(3);
    for (method, path) in [
        ("PUT", "/v1/kv/a"),
        ("GET", "/v1/kv/a"),
        ("GET", "/v1/kv/?recurse"),
        ("GET", "/v1/acl/tokens"),
        ("GET", "/v1/catalog/nodes"),
        ("GET", "/v1/agent/services"),
        ("PUT", "/v1/agent/service/register"),
    ] {
        eventually(TIMEOUT, "all agents refuse the token", || {
            let began = Instant::now();
            let statuses = statuses_after_deletion(&machines, method, path);
            let is_refused = statuses.iter().all(|pair| *pair == [403, 200]);
            // An agent that cannot reach the leader uses its cache for its own routes, so such a round proves nothing.
            let may_use_cache = path.starts_with("/v1/agent/") && began.elapsed() >= STALL;
            assert!(is_refused || may_use_cache, "{method} {path}: {statuses:?}");
            is_refused.then_some(())
        });
    }
}

#[test]
fn blocking_queries_and_log_streams_end_when_their_token_is_deleted() {
    let machines = cluster(1);
    let (server, client) = (&machines[0], &machines[1]);
    let (secret, token) = new_token(server);
    let log = open(client, &secret, "/v1/agent/monitor");
    log.peek(&mut [0]).unwrap();
    let queries = ["/v1/kv/a?index=999999", "/v1/catalog/nodes?stale&index=999999"]
        .map(|path| open(client, &secret, path));
    machines.iter().for_each(await_blocking_query);
    manage(server, "DELETE", &token, &Value::Null);
    assert!(response(log).starts_with("HTTP/1.1 200"));
    for text in queries.map(response) {
        assert!(text.starts_with("HTTP/1.1 403"), "{text}");
    }
}

#[test]
fn dns_and_blocking_queries_follow_the_anonymous_token() {
    let machines = cluster(1);
    let (server, client) = (&machines[0], &machines[1]);
    let service = json!({"Node": "x", "Address": "10.0.0.9", "Service": {"Service": "web"}});
    manage(client, "PUT", "/v1/catalog/register", &service);
    for (policies, is_visible) in [(json!([{"TemplateName": "builtin/dns"}]), true), (json!([]), false)] {
        let query = open(client, "", "/v1/health/service/web?index=999999");
        await_blocking_query(client);
        manage(server, "PUT", &format!("/v1/acl/token/{ANONYMOUS}"), &json!({"TemplatedPolicies": policies}));
        assert_eq!(response(query).contains("10.0.0.9"), is_visible);
        eventually(TIMEOUT, "DNS follows", || {
            (client.dig(&["web.service.consul"]).len() == usize::from(is_visible)).then_some(())
        });
    }
}

#[test]
fn token_that_a_restore_removes_stays_refused_without_servers() {
    let mut machines = cluster(1);
    let [server, client] = &mut machines[..] else { unreachable!() };
    let saved = snapshot(client, "GET", b"");
    let (secret, _) = new_token(server);
    assert_eq!(instances(client, &secret, "web"), Some(0));
    snapshot(client, "PUT", &saved);
    manage(client, "GET", "/v1/catalog/nodes", &Value::Null);
    server.kill();
    assert_eq!(instances(client, MANAGEMENT, "web"), Some(0));
    assert_eq!(status(client, &secret, "GET", "/v1/catalog/nodes?stale"), 403);
}

#[test]
fn blocking_query_with_a_token_returns_the_restored_value() {
    let machines = cluster(1);
    let server = &machines[0];
    manage(server, "PUT", "/v1/kv/a", &json!("saved"));
    let saved = snapshot(server, "GET", b"");
    for machine in &machines {
        manage(server, "PUT", "/v1/kv/a", &json!("discarded"));
        let entries: Value = serde_json::from_str(&manage(machine, "GET", "/v1/kv/a", &Value::Null)).unwrap();
        let path = format!("/v1/kv/a?raw&wait=10m&index={}", entries[0]["ModifyIndex"]);
        let query = open(machine, MANAGEMENT, &path);
        await_blocking_query(server);
        snapshot(server, "PUT", &saved);
        let text = response(query);
        assert!(text.ends_with(r#""saved""#), "{}: {text}", machine.name);
    }
}
