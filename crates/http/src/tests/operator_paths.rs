//! Tests of `/v1/operator`.

use std::sync::atomic::Ordering;

use corediscover_agent_core::handle::{Order, ServerSelector};
use corediscover_catalog::state::{Departure, Nomination, Purpose, Swap};
use corediscover_catalog::sync::servers::{Proposal, ServerReport};
use serde_json::{Value, json};

use super::{Reply, TestApi};

const CLUSTER: &str = "9b2f3c1e-0d5a-4c7b-8e6f-1a2b3c4d5e6f";

/// A healthy server whose log is up to date.
fn server(number: u64) -> ServerReport {
    ServerReport {
        id: number,
        name: format!("n{number}"),
        incarnation: format!("i{number}"),
        address: format!("10.0.0.{number}:8300"),
        voter: true,
        leader: number == 1,
        up: true,
        dead_for_ms: None,
        stable_for_ms: 5000,
        last_index: Some(100),
        heard_ms: (number != 1).then_some(40),
    }
}

impl TestApi {
    /// Starts an API with three servers, of which the first is the leader.
    async fn of_three() -> Self {
        let subject = Self::start().await;
        subject.consensus.report.lock().servers = (1..=3).map(server).collect();
        subject
    }

    async fn send(&self, method: &str, path: &str) -> Reply {
        self.connect().await.send(method, path, "").await
    }

    /// Asserts status and body of a request without a body.
    async fn expect_of(&self, method: &str, path: &str, status: u16, body: &str) {
        let reply = self.send(method, path).await;
        assert_eq!((reply.status, reply.text()), (status, body), "{method} {path}");
    }

    async fn json(&self, path: &str, status: u16) -> Value {
        let reply = self.get(path).await;
        assert_eq!(reply.status, status, "{path}: {}", reply.text());
        assert_eq!(reply.header("Content-Type"), Some("application/json"));
        serde_json::from_slice(&reply.body).unwrap()
    }
}

#[tokio::test]
async fn raft_configuration_comes_from_the_leader_unless_stale() {
    let subject = TestApi::of_three().await;
    let shown = subject.json("/v1/operator/raft/configuration", 200).await;
    assert_eq!(shown["Index"], 0);
    assert_eq!(shown["Servers"].as_array().unwrap().len(), 3);
    assert_eq!(
        shown["Servers"][1],
        json!({"ID": "i2", "Node": "n2", "Address": "10.0.0.2:8300", "Leader": false,
            "ProtocolVersion": "3", "Voter": true, "LastIndex": 100})
    );
    // A server's id is its node id in the catalog, and lookups use that id.
    let node = r#"{"Node":"n2","Address":"10.0.0.2","ID":"0a0a0a0a-1111-4222-8333-444444444444"}"#;
    subject.expect_put("/v1/catalog/register", node, 200, "true").await;
    let id = "0a0a0a0a-1111-4222-8333-444444444444";
    let shown = subject.json("/v1/operator/raft/configuration", 200).await;
    assert_eq!(shown["Servers"][1]["ID"], id);
    assert_eq!(subject.json("/v1/operator/autopilot/health", 200).await["Servers"][1]["ID"], id);
    let state = subject.json("/v1/operator/autopilot/state", 200).await;
    assert_eq!((&state["Servers"][id]["Name"], &state["Voters"][1]), (&json!("n2"), &json!(id)));
    let path = format!("/v1/operator/raft/transfer-leader?id={id}");
    subject.expect_of("PUT", &path, 200, r#"{"Success":true}"#).await;
    let order = Order::Transfer(Some(ServerSelector::Id("i2".to_owned())));
    assert_eq!(subject.consensus.orders.lock().pop(), Some(order));
    // Without a leader, only the agent's local view is available.
    subject.consensus.has_leader.store(false, Ordering::Relaxed);
    subject.expect("/v1/operator/raft/configuration", 500, "No cluster leader").await;
    let own = subject.json("/v1/operator/raft/configuration?stale", 200).await;
    assert_eq!(
        own["Servers"],
        json!([{"ID": "40e4a748-2192-161a-0510-9bf59fe950b5", "Node": "n1", "Address": "10.0.0.1:8300",
            "Leader": false, "ProtocolVersion": "3", "Voter": true, "LastIndex": 0}])
    );
}

#[tokio::test]
async fn remove_peer_responds_after_the_removal() {
    let subject = TestApi::of_three().await;
    let path = "/v1/operator/raft/peer";
    let text = "Must specify either ?id with the server's ID or ?address with IP:port of peer to remove";
    subject.expect_of("DELETE", path, 400, text).await;
    let both = format!("{path}?id=i2&address=10.0.0.2:8300");
    subject.expect_of("DELETE", &both, 400, "Must specify only one of ?id or ?address").await;
    subject.expect_of("DELETE", &format!("{path}?id=i2"), 200, "").await;
    subject.expect_of("DELETE", &format!("{path}?address=10.0.0.3:8300"), 200, "").await;
    assert_eq!(
        *subject.consensus.orders.lock(),
        [
            Order::Retire(ServerSelector::Id("i2".to_owned())),
            Order::Retire(ServerSelector::Address("10.0.0.3:8300".to_owned()))
        ]
    );
    assert_eq!(subject.consensus.report.lock().servers, [server(1)]);
    *subject.consensus.refusal.lock() = Some("it is the last voter".to_owned());
    subject.expect_of("DELETE", &format!("{path}?id=i1"), 500, "it is the last voter").await;
}

#[tokio::test]
async fn leadership_is_transferred_to_the_named_server_or_to_any() {
    let subject = TestApi::of_three().await;
    let path = "/v1/operator/raft/transfer-leader";
    for (method, query) in [("POST", ""), ("PUT", "?id="), ("PUT", "?id=n3")] {
        subject.expect_of(method, &format!("{path}{query}"), 200, r#"{"Success":true}"#).await;
    }
    let named = Order::Transfer(Some(ServerSelector::Id("n3".to_owned())));
    assert_eq!(*subject.consensus.orders.lock(), [Order::Transfer(None), Order::Transfer(None), named]);
    *subject.consensus.refusal.lock() = Some("n9 is not a voter".to_owned());
    subject.expect_of("PUT", &format!("{path}?id=n9"), 500, "n9 is not a voter").await;
}

#[tokio::test]
async fn server_report_shows_pending_and_last_replacement_and_blocking_reason() {
    let subject = TestApi::of_three().await;
    let quiet = subject.json("/v1/operator/servers", 200).await;
    assert_eq!((&quiet["Mode"], &quiet["ReplaceAfter"]), (&json!("auto"), &json!("30s")));
    assert_eq!((&quiet["Wanted"], &quiet["WantedByOperator"]), (&json!(3), &json!(false)));
    for key in ["Pending", "Proposal", "Last", "Reason"] {
        assert_eq!(quiet[key], Value::Null, "{key}");
    }
    let purpose = Purpose::Replace { id: 2, node: "n2".to_owned(), why: Departure::Dead };
    {
        let mut report = subject.consensus.report.lock();
        report.servers[1] = ServerReport {
            up: false,
            dead_for_ms: Some(61_500),
            last_index: None,
            heard_ms: None,
            ..server(2)
        };
        report.pending = Some(Nomination {
            serial: 7,
            node: "n4".to_owned(),
            incarnation: "i4".to_owned(),
            purpose: purpose.clone(),
        });
        report.proposal = Some(Proposal { old: None, new: "n5".to_owned() });
        report.last = Some(Swap { node: "n3".to_owned(), purpose, at: 1_700_000_000 });
        report.reason = Some("there is no healthy client".to_owned());
        report.epoch = 2;
    }
    let busy = subject.json("/v1/operator/servers", 200).await;
    assert_eq!(
        busy["Servers"][1],
        json!({"ID": "i2", "RaftID": "0000000000000002", "Node": "n2", "Address": "10.0.0.2:8300",
            "Leader": false, "Voter": true, "Up": false, "DeadForSeconds": 61, "LastIndex": null,
            "LastContactMs": null})
    );
    let why = "in place of n2: it is dead";
    assert_eq!(busy["Pending"], json!({"Node": "n4", "Purpose": why}));
    assert_eq!(busy["Proposal"], json!({"Old": null, "New": "n5"}));
    assert_eq!(busy["Last"], json!({"New": "n3", "Old": "n2", "Purpose": why, "At": "2023-11-14T22:13:20Z"}));
    assert_eq!((&busy["Reason"], &busy["Epoch"]), (&json!("there is no healthy client"), &json!(2)));
}

#[tokio::test]
async fn server_count_must_be_within_limits() {
    let subject = TestApi::of_three().await;
    let missing = "Missing or invalid ?count: expected the number of servers";
    for (query, status, body) in [
        ("", 400, missing),
        ("?count=", 400, missing),
        ("?count=-1", 400, missing),
        ("?count=three", 400, missing),
        ("?count=0", 400, "the server count must be between 1 and 9, not 0"),
        ("?count=10", 400, "the server count must be between 1 and 9, not 10"),
    ] {
        subject.expect_put(&format!("/v1/operator/servers{query}"), "", status, body).await;
    }
    assert_eq!(subject.replica.load().servers().wanted, None);
    subject.expect_put("/v1/operator/servers?count=5", "", 200, "true").await;
    assert_eq!(subject.replica.load().servers().wanted, Some(5));
}

#[tokio::test]
async fn replaces_the_proposed_or_the_named_server() {
    let subject = TestApi::of_three().await;
    let path = "/v1/operator/servers/replace";
    subject.expect_put(path, "", 200, "true").await;
    subject.expect_put(&format!("{path}?old=n2&new=n4"), "", 200, "true").await;
    let named = Order::Replace { old: Some("n2".to_owned()), new: Some("n4".to_owned()) };
    assert_eq!(*subject.consensus.orders.lock(), [Order::Replace { old: None, new: None }, named]);
    *subject.consensus.refusal.lock() = Some("no server is dead".to_owned());
    subject.expect_put(path, "", 500, "no server is dead").await;
}

#[tokio::test]
async fn recover_requires_the_cluster_id_and_returns_the_successor_id() {
    let subject = TestApi::start().await;
    let missing = "Missing or invalid ?cluster: expected the cluster's id";
    subject.expect_put("/v1/operator/recover", "", 400, missing).await;
    subject.expect_put("/v1/operator/recover?cluster=dc1", "", 400, missing).await;
    let path = format!("/v1/operator/recover?cluster={CLUSTER}");
    for (how, forced) in [("", false), ("&force", true), ("&force=false", false)] {
        subject.expect_put(&format!("{path}{how}"), "", 200, &format!("\"{CLUSTER}\"")).await;
        assert_eq!(subject.consensus.forced.load(Ordering::Relaxed), forced, "{how}");
    }
    let why = "the cluster has a leader, so there is nothing to recover";
    *subject.consensus.refusal.lock() = Some(why.to_owned());
    subject.expect_put(&path, "", 500, why).await;
}

#[tokio::test]
async fn the_autopilot_configuration_is_replaced_as_a_whole() {
    let subject = TestApi::start().await;
    let path = "/v1/operator/autopilot/configuration";
    let defaults = json!({"CleanupDeadServers": true, "LastContactThreshold": "200ms", "MaxTrailingLogs": 250,
        "MinQuorum": 0, "ServerStabilizationTime": "10s", "RedundancyZoneTag": "", "DisableUpgradeMigration": false,
        "UpgradeVersionTag": "", "CreateIndex": 0, "ModifyIndex": 0});
    assert_eq!(subject.json(path, 200).await, defaults);
    // Go clients encode durations as strings or as nanoseconds.
    let body =
        r#"{"CleanupDeadServers":false,"LastContactThreshold":"1m","ServerStabilizationTime":2000000000}"#;
    subject.expect_put(path, body, 200, "true").await;
    let set = subject.json(path, 200).await;
    assert_eq!(
        (&set["CleanupDeadServers"], &set["LastContactThreshold"], &set["ServerStabilizationTime"]),
        (&json!(false), &json!("1m0s"), &json!("2s"))
    );
    // The Go client sends null for unset durations.
    let unset = r#"{"cleanup_dead_servers":null,"LastContactThreshold":null,"ServerStabilizationTime":null}"#;
    subject.expect_put(path, unset, 200, "true").await;
    let set = subject.json(path, 200).await;
    assert_eq!((&set["LastContactThreshold"], &set["CleanupDeadServers"]), (&json!("200ms"), &json!(true)));
    subject.expect_put(&format!("{path}?cas=99"), r#"{"MinQuorum":3}"#, 200, "false").await;
    let index = &set["ModifyIndex"];
    subject.expect_put(&format!("{path}?cas={index}"), r#"{"MinQuorum":3}"#, 200, "true").await;
    let set = subject.json(path, 200).await;
    assert_eq!(
        (&set["MinQuorum"], &set["CleanupDeadServers"]),
        (&json!(3), &json!(true)),
        "omitted fields get their defaults"
    );
}

#[tokio::test]
async fn an_invalid_autopilot_configuration_changes_nothing() {
    let subject = TestApi::start().await;
    let path = "/v1/operator/autopilot/configuration";
    let before = subject.json(path, 200).await;
    let wrong = |text: &str| format!("Error parsing autopilot config: {text}");
    for (body, text) in [
        ("{", wrong("unexpected EOF")),
        ("[]", wrong("json: cannot unmarshal array into Go value of type api.AutopilotConfiguration")),
        (r#"{"MinQuorums":3}"#, wrong("json: unknown field \"MinQuorums\"")),
        (
            r#"{"MinQuorum":"3"}"#,
            wrong("json: cannot unmarshal string into Go struct field .MinQuorum of type int"),
        ),
        (r#"{"MaxTrailingLogs":-1}"#, wrong("MaxTrailingLogs must not be negative")),
        (
            r#"{"CleanupDeadServers":"yes"}"#,
            wrong("json: cannot unmarshal string into Go struct field .CleanupDeadServers of type bool"),
        ),
        (r#"{"LastContactThreshold":"soon"}"#, wrong("time: invalid duration \"soon\"")),
    ] {
        subject.expect_put(path, body, 400, &text).await;
    }
    let text = r#"Error parsing cas value: strconv.ParseUint: parsing "x": invalid syntax"#;
    subject.expect_put(&format!("{path}?cas=x"), "{}", 400, text).await;
    assert_eq!(subject.json(path, 200).await, before);
}

#[tokio::test]
async fn autopilot_health_returns_429_while_a_server_is_down_or_lags() {
    let subject = TestApi::of_three().await;
    let health = subject.json("/v1/operator/autopilot/health", 200).await;
    assert_eq!((&health["Healthy"], &health["FailureTolerance"]), (&json!(true), &json!(1)));
    let row = &health["Servers"][1];
    assert_eq!(
        [&row["ID"], &row["Name"], &row["Address"], &row["SerfStatus"], &row["LastContact"]],
        ["i2", "n2", "10.0.0.2:8300", "alive", "40ms"]
    );
    assert_eq!((&row["LastTerm"], &row["LastIndex"], &row["Voter"]), (&json!(2), &json!(100), &json!(true)));
    assert_eq!(health["Servers"][0]["LastContact"], "0s", "the leader is always in contact with itself");
    let unhealthy = [
        ServerReport { up: false, ..server(3) },
        ServerReport { heard_ms: Some(60_000), ..server(3) },
        ServerReport { heard_ms: None, ..server(3) },
        // A server may lag by at most 250 entries.
        ServerReport { last_index: Some(0), ..server(3) },
    ];
    subject.consensus.report.lock().servers[0].last_index = Some(251);
    subject.consensus.report.lock().servers[1].last_index = Some(251);
    for server in unhealthy {
        subject.consensus.report.lock().servers[2] = server.clone();
        let health = subject.json("/v1/operator/autopilot/health", 429).await;
        assert_eq!(
            (&health["Healthy"], &health["FailureTolerance"]),
            (&json!(false), &json!(0)),
            "{server:?}"
        );
        assert_eq!(health["Servers"][2]["Healthy"], false);
        assert_eq!(health["Servers"][2]["SerfStatus"], if server.up { "alive" } else { "failed" });
    }
}

#[tokio::test]
async fn autopilot_state_names_leader_voters_and_non_voters() {
    let subject = TestApi::of_three().await;
    subject.consensus.report.lock().servers[2].voter = false;
    let state = subject.json("/v1/operator/autopilot/state", 200).await;
    assert_eq!((&state["Healthy"], &state["Leader"]), (&json!(true), &json!("i1")));
    assert_eq!((&state["Voters"], &state["FailureTolerance"]), (&json!(["i1", "i2"]), &json!(0)));
    let roles = ["i1", "i2", "i3"].map(|id| state["Servers"][id]["Status"].clone());
    assert_eq!(roles, ["leader", "voter", "non-voter"]);
    assert_eq!(state["Servers"]["i2"]["NodeStatus"], "alive");
}

#[tokio::test]
async fn operator_routes_fail_on_wrong_method_other_datacenter_or_no_leader() {
    let subject = TestApi::of_three().await;
    let recover = format!("recover?cluster={CLUSTER}");
    let all = [
        ("GET", "raft/configuration"),
        ("DELETE", "raft/peer?id=i2"),
        ("PUT", "raft/transfer-leader"),
        ("GET", "servers"),
        ("PUT", "servers?count=5"),
        ("PUT", "servers/replace"),
        ("GET", "autopilot/configuration"),
        ("GET", "autopilot/health"),
        ("GET", "autopilot/state"),
    ];
    for (method, path) in all.iter().chain([&("PUT", recover.as_str())]) {
        let with = if path.contains('?') { "&" } else { "?" };
        let elsewhere = format!("/v1/operator/{path}{with}dc=dc9");
        subject.expect_of(method, &elsewhere, 500, "No path to datacenter").await;
        let text = "Invalid query parameter: \"ns\" - Namespaces are a Consul Enterprise feature";
        subject.expect_of(method, &format!("/v1/operator/{path}{with}ns=a"), 400, text).await;
        let reply = subject.send("PATCH", &format!("/v1/operator/{path}")).await;
        assert_eq!((reply.status, reply.text()), (405, "method PATCH not allowed"), "{path}");
    }
    subject.consensus.has_leader.store(false, Ordering::Relaxed);
    for (method, path) in all {
        subject.expect_of(method, &format!("/v1/operator/{path}"), 500, "No cluster leader").await;
    }
    assert!(subject.consensus.orders.lock().is_empty());
}
