//! Checks that the growth benchmark has a row for every route that it can measure.

use std::fs;

use corediscover_http::routes;

/// These routes need root or a CA, or change the cluster's members or its mode, so a benchmark cannot repeat them.
const NOT_REPEATABLE: &[&str] = &[
    "GET agent/scheduler/attachments",
    "PUT acl/bootstrap",
    "PUT agent/join/*",
    "PUT agent/force-leave/*",
    "PUT agent/leave",
    "PUT agent/leave/prepare",
    "DELETE operator/raft/peer",
    "POST operator/raft/transfer-leader",
    "PUT operator/raft/transfer-leader",
    "PUT operator/keyring/begin",
    "PUT operator/keyring/plain-text/*",
    "PUT operator/security",
    "PUT operator/federation",
    "DELETE operator/federation",
    "PUT operator/servers/replace",
    "PUT operator/servers/cancel",
    "PUT operator/recover",
    "PUT operator/acme/renew/*",
];
/// Paths that stream the log, or that belong to unsupported features and return a constant response.
const WITHOUT_DATA: &[&str] = &[
    "agent/monitor",
    "acl/rules/translate/",
    "catalog/gateway-services/",
    "health/ingress/",
    "connect/ca/configuration",
    "connect/intentions",
    "discovery-chain/",
];

#[test]
fn every_route_has_a_growth_benchmark() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/cluster/growth/tables");
    let tables: String = fs::read_dir(directory)
        .unwrap()
        .map(|file| fs::read_to_string(file.unwrap().path()).unwrap())
        .collect();
    let words: Vec<&str> = tables.split(['"', ' ', '?']).collect();
    let requests: Vec<String> = words.windows(2).map(|pair| pair.join(" ")).collect();
    let has_row = |route: &String| match route.split_once('*') {
        Some((start, end)) => {
            requests.iter().any(|request| request.starts_with(start) && request.ends_with(end))
        }
        None => requests.contains(route),
    };
    let missing: Vec<String> = routes()
        .filter(|route| !WITHOUT_DATA.iter().any(|path| route.path.contains(path)))
        .map(|route| format!("{} {}", route.method, route.path.trim_start_matches("/v1/")))
        .filter(|route| !NOT_REPEATABLE.contains(&route.as_str()) && !has_row(route))
        .collect();
    assert!(missing.is_empty(), "add rows to {directory} for {missing:?}");
}
