//! Tests small requests that could consume a lot of memory or CPU time. All agents here run with limits on
//! both.

use std::io::{self, Read as _, Write as _};
use std::path::Path;
use std::process::Command;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};

use crate::acl::ask;
use crate::support::concurrent::count_accepted;
use crate::support::machine::{Machine, TIMEOUT, exchange, formed};
use crate::support::{binary, decode_output, eventually, loopback};

/// Limits of 300 MiB for heap and stacks and two minutes of CPU time. Copying [`TAGS`] tags for each of
/// [`CHECKS`] checks would take 1 GiB.
const CAPS: [&str; 3] = ["prlimit", "--data=314572800", "--cpu=120"];
const TAGS: usize = 20_000;
const CHECKS: usize = 1000;
const REPEATED: &str = "limit of 64 MiB of repeated data";
const CATALOG: &str = "/v1/catalog/register";
const AGENT: &str = "/v1/agent/service/register";

fn capped(name: &str, flags: &[&str]) -> Machine {
    Machine::agent_at(name, loopback(), CAPS.map(str::to_owned).to_vec(), flags)
}

pub(super) fn server() -> Machine {
    let machine = capped("m1", &["-server", "-bootstrap"]).started();
    formed(&[&machine], 1);
    machine
}

fn send(machine: &Machine, method: &str, path: &str, body: &[u8]) -> (u16, Vec<u8>) {
    let response = exchange(machine.socket(8500), method, path, "", body, TIMEOUT);
    let (status, _, body) = response.unwrap_or_else(|| panic!("no response to {method} {path}"));
    (status, body)
}

#[track_caller]
pub(super) fn expect(machine: &Machine, method: &str, path: &str, body: &Value, status: u16, message: &str) {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let (found, body) = send(machine, method, path, body.as_bytes());
    let text = String::from_utf8_lossy(&body);
    assert!(found == status && text.contains(message), "{method} {path}: {found} {text:.500}");
}

fn list(count: usize, item: impl Fn(usize) -> Value) -> Value {
    (0..count).map(item).collect()
}

/// Waits until the agent's replica has `count` checks for `service`.
#[track_caller]
fn has_checks(machine: &Machine, service: &str, count: usize) {
    eventually(TIMEOUT, &format!("{} has the checks of {service}", machine.name), || {
        let all = machine.get("/v1/internal/ui/services?stale")?;
        let summary = all.as_array()?.iter().find(|summary| summary["Name"] == service)?;
        let counts =
            ["ChecksPassing", "ChecksWarning", "ChecksCritical"].map(|name| summary[name].as_u64().unwrap());
        (counts.iter().sum::<u64>() == count as u64).then_some(())
    });
}

/// The number of service tags on the check `id` of the node `ext`.
fn tags_of_check(machine: &Machine, id: &str) -> usize {
    let get = json!([{ "Check": { "Verb": "get", "Check": { "Node": "ext", "CheckID": id } } }]);
    let (_, body) = send(machine, "PUT", "/v1/txn", get.to_string().as_bytes());
    let result: Value = serde_json::from_slice(&body).unwrap();
    result["Results"][0]["Check"]["ServiceTags"].as_array().unwrap().len()
}

#[test]
fn many_tags_and_checks_fit_in_memory_across_restart_and_restore() {
    let mut server = server();
    let tags = list(TAGS, |_| json!("t"));
    let checks =
        list(CHECKS, |n| json!({ "CheckID": format!("c{n}"), "ServiceID": "wide", "Status": "passing" }));
    let service = json!({ "Service": "wide", "Tags": tags });
    let external = json!({ "Node": "ext", "Address": "10.0.0.1", "Service": service, "Checks": checks });
    expect(&server, "PUT", CATALOG, &external, 200, "true");
    let mut client = capped("c1", &["-retry-join", &server.address.to_string()]).started();
    has_checks(&client, "wide", CHECKS);
    let checks = list(CHECKS, |_| json!({ "TTL": "1h", "Status": "passing" }));
    expect(&client, "PUT", AGENT, &json!({ "Name": "own", "Tags": tags, "Checks": checks }), 200, "");
    // The summary counts the node's `serfHealth` too.
    has_checks(&server, "own", CHECKS + 1);
    for path in [
        "health/service/wide",
        "health/service/wide?filter=Service.Port==1",
        "health/checks/wide",
        "health/node/ext",
        "health/state/any",
        "health/state/passing",
        "internal/ui/nodes",
        "internal/ui/node/ext",
        "agent/checks",
        "agent/health/service/id/own",
        "agent/health/service/name/own",
    ] {
        expect(&client, "GET", &format!("/v1/{path}"), &Value::Null, 413, REPEATED);
    }
    expect(&server, "POST", "/v1/query", &json!({ "Name": "q", "Service": { "Service": "wide" } }), 200, "");
    expect(&server, "GET", "/v1/query/q/execute", &Value::Null, 413, r#"service "wide" on node "ext""#);
    expect(&client, "GET", "/v1/agent/health/service/id/own?format=text", &Value::Null, 200, "passing");
    expect(&client, "GET", "/v1/health/service/consul", &Value::Null, 200, "serfHealth");

    let (status, snapshot) = send(&server, "GET", "/v1/snapshot", b"");
    assert_eq!(status, 200);
    assert_eq!(send(&server, "PUT", "/v1/snapshot", &snapshot).0, 200);
    client.stop();
    server.kill();
    client.start();
    has_checks(&client, "wide", CHECKS);
    server.start();
    eventually(TIMEOUT, "the server leads again", || server.get("/v1/catalog/service/wide"));
    assert_eq!(tags_of_check(&server, "c7"), TAGS);
    assert_eq!(client.dig(&["t.wide.service.consul"]), ["10.0.0.1"]);
    expect(&client, "GET", "/v1/agent/checks", &Value::Null, 413, r#"service "own" on node "c1""#);
    expect(&client, "PUT", "/v1/agent/service/deregister/own", &Value::Null, 200, "");
    expect(&client, "GET", "/v1/agent/checks", &Value::Null, 200, "{}");
}

#[test]
fn rejects_responses_that_repeat_a_large_node_for_many_instances() {
    let server = server();
    let checks = list(2, |n| json!({ "CheckID": format!("c{n}"), "Output": "o".repeat(400_000) }));
    let meta = json!({ "a": "<".repeat(60_000) });
    let node = json!({ "Node": "ext", "Address": "10.0.0.1", "NodeMeta": meta, "Checks": checks });
    expect(&server, "PUT", CATALOG, &node, 200, "true");
    for round in 0..4 {
        let service = |n| json!({ "ID": format!("{round}-{n}"), "Service": "web" });
        let ops =
            list(128, |n| json!({ "Service": { "Verb": "set", "Node": "ext", "Service": service(n) } }));
        expect(&server, "PUT", "/v1/txn", &ops, 200, "");
    }
    for path in [
        "health/service/web",
        "catalog/service/web",
        "catalog/services?filter=ServicePort==1",
        "agent/explain/web",
    ] {
        expect(&server, "GET", &format!("/v1/{path}"), &Value::Null, 413, r#"comes from node "ext""#);
    }
    for path in ["catalog/services", "catalog/node/ext", "health/state/any", "internal/ui/nodes"] {
        expect(&server, "GET", &format!("/v1/{path}"), &Value::Null, 200, "");
    }
}

#[test]
fn rejects_registrations_over_a_limit_and_names_the_limit() {
    let server = server();
    let (long, too_long) = ("n".repeat(8000), "n".repeat(8193));
    let ttls = |count| list(count, |_| json!({ "TTL": "1h" }));
    let rows = |count| list(count, |n| json!({ "CheckID": format!("c{n}"), "ServiceID": "s" }));
    let external = |name: &str, checks| json!({ "Node": "ext", "Address": "a", "Service": { "ID": "s", "Service": name }, "Checks": checks });
    expect(&server, "PUT", CATALOG, &external("short", rows(200)), 200, "true");
    let rename = json!({ "Verb": "set", "Node": "ext", "Service": { "ID": "s", "Service": long } });
    for (path, body, limit) in [
        (AGENT, json!({ "Name": "n".repeat(500_000), "Checks": ttls(2000) }), 8192),
        (AGENT, json!({ "Name": "web", "Checks": ttls(2049) }), 2048),
        (AGENT, json!({ "Name": long, "Checks": ttls(100) }), 1 << 20),
        ("/v1/agent/check/register", json!({ "Name": too_long, "TTL": "1h" }), 8192),
        (CATALOG, external(&too_long, rows(0)), 8192),
        (CATALOG, external("short", rows(2049)), 2048),
        (CATALOG, external(&long, rows(0)), 1 << 20),
        (
            CATALOG,
            json!({ "Node": long, "Address": "a", "Checks": list(200, |n| json!({ "Name": n.to_string() })) }),
            1 << 20,
        ),
        (CATALOG, json!({ "Node": "ext", "Address": "a", "NodeMeta": { "a": "v".repeat(70_000) } }), 65_536),
        ("/v1/txn", json!([{ "Service": rename }]), 1 << 20),
        ("/v1/session/create", json!({ "NodeChecks": list(2049, |_| json!("serfHealth")) }), 2048),
    ] {
        expect(&server, "PUT", path, &body, 400, &format!("and the limit is {limit}: "));
    }
    assert_eq!(server.get("/v1/catalog/services").unwrap(), json!({ "consul": [], "short": [] }));
}

#[test]
fn cyclic_alias_checks_have_bounded_output() {
    let server = server();
    let checks = list(300, |_| json!({ "AliasService": "ring", "Name": "a".repeat(200) }));
    expect(&server, "PUT", AGENT, &json!({ "Name": "ring", "Checks": checks }), 200, "");
    let checks = server.get("/v1/agent/checks").unwrap();
    let lengths = checks.as_object().unwrap().values().map(|check| check["Output"].as_str().unwrap().len());
    assert_eq!(lengths.max(), Some(4608));
}

#[test]
fn rejects_transaction_with_oversized_result_and_writes_nothing() {
    let server = server();
    for number in 0..8 {
        assert!(server.put(&format!("/v1/kv/big/{number}"), &"v".repeat(500_000)));
    }
    let client = capped("c1", &["-retry-join", &server.address.to_string()]).started();
    formed(&[&server, &client], 2);
    let tree = json!({ "KV": { "Verb": "get-tree", "Key": "big/" } });
    let set = json!({ "KV": { "Verb": "set", "Key": "written" } });
    for machine in [&server, &client] {
        expect(machine, "PUT", "/v1/txn", &list(128, |_| tree.clone()), 413, "limit of 48 MiB");
        let with_write = list(128, |n| if n == 0 { set.clone() } else { tree.clone() });
        expect(machine, "PUT", "/v1/txn", &with_write, 413, "limit of 48 MiB");
    }
    assert_eq!(server.read("/v1/kv/written").0, 404);
    expect(&client, "PUT", "/v1/txn", &json!([set, tree]), 200, r#""Key":"big/7""#);
}

/// A truncated, compressed archive: an optional header, followed by 4 MiB of zeros. The header declares a
/// larger size.
fn archive(header: Option<(&str, tar::EntryType, u64)>) -> Vec<u8> {
    let mut file = GzEncoder::new(Vec::new(), Compression::fast());
    if let Some((name, kind, size)) = header {
        let mut header = tar::Header::new_gnu();
        header.set_path(name).unwrap();
        header.set_entry_type(kind);
        header.set_size(size);
        header.set_cksum();
        file.write_all(header.as_bytes()).unwrap();
    }
    io::copy(&mut io::repeat(0).take(4 << 20), &mut file).unwrap();
    let mut file = file.finish().unwrap();
    // A reader that decompresses everything before checking the headers would report the truncation instead.
    file.truncate(file.len() - 16);
    file
}

#[test]
fn rejects_snapshot_at_its_first_bad_header() {
    use tar::EntryType::{GNULongName, Regular, XHeader};
    let server = server();
    for (header, status, message) in [
        (None, 500, "the archive must contain the files meta.json, state.bin, SHA256SUMS"),
        (Some(("other", Regular, 1 << 29)), 500, "unexpected file \"other\""),
        (Some(("state.bin", Regular, 1 << 29)), 500, "does not contain a corediscover catalog"),
        (Some(("state.bin", Regular, 1 << 31)), 413, "the limit is 1073741824"),
        (Some(("meta.json", Regular, 1 << 29)), 413, "the limit is 1048576"),
        (Some(("name", GNULongName, 1 << 29)), 500, "exceed the limit of 1048576 bytes"),
        (Some(("pax", XHeader, 1 << 29)), 500, "exceed the limit of 1048576 bytes"),
    ] {
        let file = archive(header);
        let (found, text) = send(&server, "PUT", "/v1/snapshot", &file);
        let text = String::from_utf8_lossy(&text);
        assert!(found == status && text.contains(message), "{header:?}: {found} {text}");
        let path = server.home().join("bad.snap");
        std::fs::File::create(&path).unwrap().write_all(&file).unwrap();
        let mut inspect = Command::new(CAPS[0]);
        inspect.args(&CAPS[1..]).arg(binary()).args(["snapshot", "inspect"]).arg(&path);
        let (code, _, error) = decode_output(&inspect.output().unwrap());
        assert!(code == 1 && error.contains(message), "{header:?}: {code} {error}");
    }
}

#[test]
fn oversized_data_from_release_0_2_still_loads_and_syncs() {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/over-limits");
    let mut server = capped("m1", &["-server", "-bootstrap"]);
    let stored = flate2::read::GzDecoder::new(std::fs::File::open(fixtures.join("data.tar.gz")).unwrap());
    tar::Archive::new(stored).unpack(server.data()).unwrap();
    server.start();
    let long = "n".repeat(9000);
    let assert_complete = || {
        has_checks(&server, "wide", 2100);
        has_checks(&server, &long, 2);
        eventually(TIMEOUT, "the server leads", || server.get("/v1/catalog/service/wide"));
        assert_eq!(tags_of_check(&server, "c7"), 50);
    };
    assert_complete();
    expect(&server, "PUT", "/v1/catalog/deregister", &json!({ "Node": "ext" }), 200, "true");
    // The snapshot predates the local service, so the agent has to sync that service to the catalog again.
    let snapshot = std::fs::read(fixtures.join("wide.snap")).unwrap();
    assert_eq!(send(&server, "PUT", "/v1/snapshot", &snapshot).0, 200);
    assert_complete();
}

#[test]
fn concurrent_requests_create_at_most_256_query_templates_with_a_regexp() {
    let machine = server();
    let create = |number| {
        let template = json!({"Type": "name_prefix_match", "Regexp": "a"});
        let query =
            json!({"Name": format!("q{number}-"), "Template": template, "Service": {"Service": "web"}});
        ask(&machine, "", "POST", "/v1/query", &query).unwrap()
    };
    assert_eq!(count_accepted(300, (400, "limited to 256 templates"), create), 256);
}
