//! Checks that the tables have a request for every route that a benchmark can measure.

use corediscover_http::routes;

use super::ALL;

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

/// The method and path of every request that the benchmark sends.
fn requests() -> Vec<String> {
    let mut requests = Vec::new();
    for data in ALL {
        requests.extend([data.fill, data.fixed].concat());
        for (_, operation) in data.rows() {
            requests.extend([&[operation.request], operation.before, operation.undo].concat());
        }
    }
    requests.iter().map(|request| request.split([' ', '?']).take(2).collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn every_route_has_a_growth_benchmark() {
    let requests = requests();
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
    assert!(missing.is_empty(), "add rows to the tables for {missing:?}");
}
