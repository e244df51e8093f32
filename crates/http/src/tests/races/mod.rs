//! Races every write route against the creation of its target. Each request runs once for each of its steps, and root
//! creates the target just before that step. A seed decides in which runs the agent's replica lags behind.

mod cluster;
pub(super) mod pause;

use corediscover_base::protocol;
use corediscover_catalog::acl::{DefaultPolicy, SecurityMode};
use rand::prelude::*;

use self::cluster::{Cluster, ID, REGISTER};
use super::TestApi;
use super::permissions::{MANAGEMENT, READER};
use crate::router::{Target, find};
use crate::{Permission, Route, routes};

const SEED: u64 = 1;
/// The last protocol version without `Command::Guarded`.
const WITHOUT_GUARDS: u32 = 8;

#[derive(Debug)]
struct Case {
    /// Whether the request changes a target when root sends it.
    writes: bool,
    method: &'static str,
    path: String,
    body: String,
}

impl Case {
    fn is_for(&self, route: &Route) -> bool {
        let path = self.path.split('?').next().unwrap();
        matches!(find(self.method, path), Target::Route(found, _) if found == route)
    }
}

fn listed_cases() -> Vec<Case> {
    let lines =
        include_str!("requests.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let parse = |line: &'static str| {
        let mut words = line.splitn(4, ' ');
        let [effect, method, path, body] = [(); 4].map(|()| words.next().unwrap_or_default());
        Case {
            writes: effect == "writes",
            method,
            path: path.replace("$ID", ID),
            body: body.replace("$ID", ID),
        }
    };
    lines.map(parse).collect()
}

/// The listed requests, and one for each write route whose permission is checked before its handler runs.
fn all_cases() -> Vec<Case> {
    let mut cases = listed_cases();
    for route in routes().filter(|route| route.method != "GET") {
        if cases.iter().any(|case| case.is_for(&route)) {
            continue;
        }
        let Route { method, path, permission, .. } = route;
        assert!(
            !matches!(permission, Permission::Anyone | Permission::Visible | Permission::PerItem),
            "add a request for {method} {path} to requests.txt, and its target to `Cluster::create_targets`"
        );
        cases.push(Case { writes: false, method, path: path.replace('*', "db"), body: String::new() });
    }
    cases
}

/// Asserts that no request changes root's targets. If `owns_ids`, root takes over rows that the token may write.
async fn assert_targets_are_safe(cases: &[Case], token: &str, owns_ids: bool, protocol: u32) {
    let mut rng = StdRng::seed_from_u64(SEED);
    let mut failures = Vec::new();
    for case in cases {
        for steps in 0..=usize::MAX {
            let cluster = Cluster::start(protocol).await;
            if owns_ids {
                cluster.assign_ids("mine").await;
            }
            let lags = rng.random_bool(0.5);
            let before = (cluster.state(), cluster.log_index());
            let creation = Box::pin(async {
                cluster.create_targets(lags).await;
                (cluster.state(), cluster.log_index())
            });
            let request = cluster.send(token, case.method, &case.path, &case.body);
            let (reply, created) = cluster.api.consensus.pause.interleave(steps, request, creation).await;
            let (has_raced, is_anonymous) = (created.is_some(), token.is_empty());
            let (state, index) = created.unwrap_or(before);
            for (has_failed, failure) in [
                ((has_raced || is_anonymous) && cluster.state() != state, "changes a target"),
                (is_anonymous && cluster.log_index() != index, "reaches the log"),
                // Requests without a token may discover services.
                (
                    !is_anonymous && reply.text().contains(r#":"db""#) && case.path.starts_with("/v1/txn"),
                    "reveals a target",
                ),
            ] {
                if has_failed {
                    let Case { method, path, body, .. } = case;
                    failures.push(format!("{method} {path} {body} {failure} (step {steps}, lag {lags})"));
                }
            }
            if !has_raced {
                break;
            }
        }
    }
    assert!(failures.is_empty(), "with seed {SEED} and protocol {protocol}:\n{}", failures.join("\n"));
}

#[tokio::test]
async fn no_write_without_a_token_changes_a_target_that_is_created_meanwhile() {
    assert_targets_are_safe(&all_cases(), "", false, protocol::CURRENT).await;
    assert_targets_are_safe(&listed_cases(), "", false, WITHOUT_GUARDS).await;
}

#[tokio::test]
async fn no_write_with_other_permissions_changes_a_target_that_is_created_meanwhile() {
    assert_targets_are_safe(&listed_cases(), READER.0, false, protocol::CURRENT).await;
}

#[tokio::test]
async fn former_owner_cannot_change_a_target_that_is_taken_over_meanwhile() {
    assert_targets_are_safe(&listed_cases(), READER.0, true, protocol::CURRENT).await;
}

/// An invalid request would pass the tests above and prove nothing.
#[tokio::test]
async fn racing_requests_change_their_targets_when_root_sends_them() {
    for case in listed_cases().iter().filter(|case| case.writes) {
        let cluster = Cluster::start(protocol::CURRENT).await;
        cluster.create_targets(false).await;
        let before = cluster.state();
        let reply = cluster.send(MANAGEMENT, case.method, &case.path, &case.body).await;
        assert!(reply.status == 200 && cluster.state() != before, "{case:?}: {}", reply.text());
    }
}

#[tokio::test]
async fn permitted_registration_succeeds_despite_a_race_and_keeps_the_new_address_of_the_node() {
    let body = |address: &str, port: u16| {
        format!(r#"{{"Node":"host","Address":"{address}","Service":{{"Service":"mine","Port":{port}}}}}"#)
    };
    let moved = r#"{"Node":"host","Address":"10.0.0.7"}"#.to_owned();
    for protocol in [WITHOUT_GUARDS, protocol::CURRENT] {
        for (by_root, address) in [(&body("10.0.0.1", 1), "10.0.0.1"), (&moved, "10.0.0.7")] {
            let (cluster, own) = (Cluster::start(protocol).await, body("10.0.0.1", 2));
            let request = cluster.send(READER.0, "PUT", REGISTER, &own);
            // The first step is a read barrier, and the second is the write.
            let (reply, raced) = cluster
                .api
                .consensus
                .pause
                .interleave(1, request, cluster.api.manage("PUT", REGISTER, by_root))
                .await;
            assert!(reply.status == 200 && raced.is_some(), "{}", reply.text());
            let found = cluster.api.get("/v1/catalog/service/mine").await.json();
            assert!(found[0]["Address"] == address && found[0]["ServicePort"] == 2, "{found}");
            assert_eq!(cluster.api.consensus.catalog().protocol(), protocol, "a downgrade stays possible");
        }
    }
}

#[tokio::test]
async fn write_whose_body_arrives_after_the_cluster_was_secured_is_denied() {
    let subject = TestApi::with_acls(DefaultPolicy::Allow).await;
    let mut client = subject.connect().await;
    client
        .write("PUT /v1/kv/a HTTP/1.1\r\nHost: test\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n")
        .await;
    assert_eq!(client.read(true).await.status, 100);
    subject.acl.force_mode(SecurityMode::On);
    client.write("x").await;
    assert_eq!(client.read(false).await.status, 403);
}
