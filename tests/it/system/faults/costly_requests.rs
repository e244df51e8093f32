//! Tests the limits on small requests that could use a lot of memory or CPU time: filters, regular
//! expressions, prepared queries and ACL rules.

use std::fmt::Write as _;

use serde_json::{Value, json};

use super::scarcity::limit;
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, exchange};

const MANAGEMENT: &str = "11111111-1111-4111-8111-111111111111";
const ANONYMOUS: &str = "";
const UNKNOWN_ID: &str = "cccccccc-1111-4111-8111-111111111111";
/// Memory in bytes that the agent may allocate after its start.
const MEMORY_LEFT: u64 = 256 << 20;
/// CPU time in seconds after which the kernel kills the agent. A debug build needs a tenth of it for each test.
const CPU_SECONDS: u64 = 30;
/// All routes that accept `?filter=`.
const FILTERED: [&str; 12] = [
    "/v1/agent/checks",
    "/v1/agent/members",
    "/v1/agent/services",
    "/v1/catalog/node-services/m0",
    "/v1/catalog/node/m0",
    "/v1/catalog/nodes",
    "/v1/catalog/service/consul",
    "/v1/catalog/services",
    "/v1/health/checks/consul",
    "/v1/health/node/m0",
    "/v1/health/service/consul",
    "/v1/health/state/any",
];

/// Starts a server with a default-deny ACL policy and limits on its memory and CPU time.
fn capped() -> Machine {
    let acl = format!(
        r#"acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MANAGEMENT}" }} }}"#
    );
    let machine = Machine::agent("m0", &["-server", "-bootstrap", "-hcl", &acl]).started();
    eventually(TIMEOUT, "the management token exists and the node is registered", || {
        let token = format!("X-Consul-Token: {MANAGEMENT}\r\n");
        let response = exchange(machine.socket(8500), "GET", "/v1/health/node/m0", &token, b"", TIMEOUT)?;
        String::from_utf8_lossy(&response.2).contains("serfHealth").then_some(())
    });
    let status = std::fs::read_to_string(format!("/proc/{}/status", machine.id())).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmData:")).unwrap();
    let kibibytes: u64 = line.split_whitespace().nth(1).unwrap().parse().unwrap();
    limit(&machine, &format!("--data={}", kibibytes * 1024 + MEMORY_LEFT));
    limit(&machine, &format!("--cpu={CPU_SECONDS}"));
    machine
}

#[track_caller]
fn send(machine: &Machine, token: &str, method: &str, path: &str, body: &str) -> (u16, String) {
    let token = format!("X-Consul-Token: {token}\r\n");
    let response = exchange(machine.socket(8500), method, path, &token, body.as_bytes(), TIMEOUT);
    let (status, _, body) = response.unwrap_or_else(|| panic!("no response to {method} {path:.80}"));
    (status, String::from_utf8(body).unwrap())
}

#[track_caller]
fn assert_response((status, body): (u16, String), wanted_status: u16, wanted_part: &str) {
    assert!(
        status == wanted_status && body.contains(wanted_part),
        "wanted {wanted_part:?}: {status} {body:.300}"
    );
}

fn with_filter(path: &str, filter: &str) -> String {
    let mut url = format!("{path}?filter=");
    for character in filter.chars() {
        match character {
            ' ' => url.push('+'),
            'a'..='z' | 'A'..='Z' | '0'..='9' => url.push(character),
            _ => write!(url, "%{:02X}", u32::from(character)).unwrap(),
        }
    }
    url
}

fn template(regexp: &str) -> String {
    let template = json!({ "Type": "name_prefix_match", "Regexp": regexp });
    json!({ "Name": "geo-", "Template": template, "Service": { "Service": "${match(1)}" } }).to_string()
}

#[test]
fn without_a_token_nothing_is_compiled_and_no_large_body_is_parsed() {
    let machine = capped();
    let anonymous = |method, path: &str, body: &str| send(&machine, ANONYMOUS, method, path, body);
    let update = format!("/v1/query/{UNKNOWN_ID}");
    // The invalid expression proves that the ACL check comes first: compiling it would give a 500.
    for regexp in [r"\W".repeat(100_000), format!("(?i){}", r"\p{Any}".repeat(2000)), "(".to_owned()] {
        assert_response(anonymous("POST", "/v1/query", &template(&regexp)), 403, "Permission denied");
        assert_response(anonymous("PUT", &update, &template(&regexp)), 403, "Permission denied");
    }

    let folding = format!("Node matches `(?i){}`", r"\p{Any}".repeat(2000));
    let many = vec!["Node matches a"; 2500].join(" or ");
    for path in FILTERED {
        let unfiltered = anonymous("GET", path, "");
        assert!(unfiltered.0 == 200 && !unfiltered.1.contains("m0"), "{path}: {unfiltered:?}");
        for filter in [&folding, &many, "Node matches `(`"] {
            assert_eq!(anonymous("GET", &with_filter(path, filter), ""), unfiltered, "{path}");
        }
    }

    // Parsing this body would give a 400.
    let large = "x".repeat(100_000);
    for (method, path) in [
        ("PUT", "/v1/agent/check/register"),
        ("PUT", "/v1/agent/service/register"),
        ("PUT", "/v1/catalog/deregister"),
        ("PUT", "/v1/catalog/register"),
        ("PUT", "/v1/config"),
        ("PUT", "/v1/coordinate/update"),
        ("PUT", "/v1/session/create"),
        ("PUT", "/v1/txn"),
        ("POST", "/v1/internal/acl/authorize"),
    ] {
        let reason = "lacks permission for this endpoint, so a body of more than 65536 bytes is not read";
        assert_response(anonymous(method, path, &large), 403, reason);
    }
    assert_response(anonymous("POST", "/v1/acl/login", &large), 413, "max size: 65536 bytes");
    assert_response(send(&machine, MANAGEMENT, "PUT", "/v1/config", &large), 400, "invalid character");
}

#[test]
fn with_a_token_a_costly_filter_gets_a_400_that_names_the_limit() {
    let machine = capped();
    let get = |path: &str, filter: &str| send(&machine, MANAGEMENT, "GET", &with_filter(path, filter), "");
    for (filter, wanted) in [
        (format!("Node matches `(?i){}`", r"\p{Any}".repeat(2000)), "limited to 4096 bytes"),
        (format!("Node matches `(?i){}`", r"\p{Any}".repeat(500)), "limited to 16 Unicode classes"),
        (format!("Node matches `{}`", "()".repeat(2000)), "limited to 64 capture groups"),
        ("Node matches `(.{100}){100}`".to_owned(), "limited to a size of 16384"),
        (r"Node matches `\w{50}`".to_owned(), "limited to 262144 bytes"),
        (vec!["Node matches a"; 2500].join(" or "), "limited to 32768 bytes"),
        (vec!["Node matches a"; 1000].join(" or "), "limited to 32 `matches`"),
        (vec!["Node == a"; 2000].join(" or "), "limited to 512 comparisons"),
    ] {
        assert_response(get("/v1/catalog/nodes", &filter), 400, wanted);
    }

    // Each row is within the step limit, but all rows together exceed it.
    let check = |number| json!({ "Name": format!("check-{number}"), "Notes": "n".repeat(4000) });
    let checks: Vec<Value> = (0..100).map(check).collect();
    let node = json!({ "Node": "other", "Address": "192.0.2.1", "Checks": checks }).to_string();
    assert_response(send(&machine, MANAGEMENT, "PUT", "/v1/catalog/register", &node), 200, "true");
    let costly = "Notes matches `^y[ab]{1000}`";
    assert_response(get("/v1/health/state/any", costly), 400, "limited to 2000000000 steps");
    let selective = format!("Name == `check-7` and not {costly}");
    assert_response(get("/v1/health/state/any", &selective), 200, "check-7");

    // A blocking query still waits when its filter is evaluated outside the async threads.
    let path = with_filter("/v1/catalog/nodes", r"Node matches `(?i)^OTH[\w-]+$`");
    let blocking = format!("{path}&index=1000000&wait=10ms");
    assert_response(send(&machine, MANAGEMENT, "GET", &blocking, ""), 200, "192.0.2.1");
}

#[test]
fn costly_authorized_requests_get_a_400_that_names_the_limit() {
    let machine = capped();
    let manage = |method, path: &str, body: &str| send(&machine, MANAGEMENT, method, path, body);
    let searching = |service: Value| json!({ "Name": "q", "Service": service }).to_string();
    for (body, wanted) in [
        (template(&r"\W".repeat(100_000)), "limited to 4096 bytes"),
        (template(&format!("(?i){}", r"[\S]".repeat(1000))), "limited to 16 Unicode classes"),
        (template(&r"\W".repeat(2000)), "limited to 1048576 bytes"),
        (
            searching(json!({ "Service": "web", "Tags": vec!["!a"; 10_000] })),
            "Tags is limited to 256 entries",
        ),
        (searching(json!({ "Service": "${name.full}".repeat(10_000) })), "limited to 16384 bytes"),
    ] {
        assert_response(manage("POST", "/v1/query", &body), 400, wanted);
    }

    assert_response(manage("POST", "/v1/query", &template(r"^geo-(\w+)$")), 200, "ID");
    assert_response(manage("GET", "/v1/query/geo-consul/execute", ""), 200, r#""Node":"m0""#);
    let long = "x".repeat(50_000);
    let (execute, explain) =
        (format!("/v1/query/geo-{long}/execute"), format!("/v1/query/geo-{long}/explain"));
    assert_response(send(&machine, ANONYMOUS, "GET", &execute, ""), 400, "limited to 1024 bytes");
    assert_response(send(&machine, ANONYMOUS, "GET", &explain, ""), 403, "Permission denied");
    assert_response(manage("GET", &format!("/v1/agent/explain/{long}"), ""), 400, "limited to 1024 bytes");

    let event = format!("/v1/event/fire/deploy?node=(%3Fi){}", "%5B%5CS%5D".repeat(100));
    assert_response(manage("PUT", &event, ""), 400, "limited to 16 Unicode classes");
}

#[test]
fn acl_rules_with_many_blocks_are_parsed_in_linear_time() {
    let machine = capped();
    // Comparing each block with all earlier ones would take 20 billion steps.
    let rules = "x{}".repeat(200_000);
    let response = send(&machine, MANAGEMENT, "POST", "/v1/acl/rules/translate", &rules);
    assert_response(response, 400, "Failed to parse ACL rules");
}
