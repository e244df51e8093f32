//! `migrate` with a recorded snapshot as its source.

use std::net::SocketAddr;

use corediscover_client::Client;
use corediscover_migrate::model::{Options, Side};
use corediscover_migrate::{Cluster, Migration, StateFile};

use super::{MANAGEMENT, SNAPSHOT, WEB, assert_contains, assert_has_recorded_data, read, run, server};
use crate::manual::lines;
use crate::support::machine::{Machine, formed};
use crate::support::replay::{Replay, recorded};

/// Returns the source, and the documented command that copies it.
fn consul() -> (Replay, String) {
    let consul = Replay::start();
    consul.on("GET /v1/acl/replication", 200, "{}");
    consul.on("GET /v1/catalog/datacenters", 200, r#"["dc1"]"#);
    consul.on("GET /v1/snapshot", 200, recorded(SNAPSHOT));
    let [copy] = lines("Copying once");
    let copy = copy.replace("10.0.0.1:8500", &consul.address.to_string());
    (consul, copy)
}

#[test]
fn copy_keeps_ids_and_secrets_and_overwrites_only_on_request() {
    let ((_consul, copy), new) = (consul(), server("new", &[]));
    let report = run(&new, &format!("{copy} --dry-run"), 0);
    assert_contains(
        &report,
        &["legacy tokens", "web/db", r#""app/leader": session "scheduler""#, r#"KV entry "app/config""#],
    );
    assert!(!report.contains(WEB) && !report.contains("legacy-secret"), "{report}");
    assert_eq!(read(&new, "kv/app/config"), None);

    assert_contains(&run(&new, &copy, 0), &["Sent 15 of 15 items", "16 equal, 0 different"]);
    assert_has_recorded_data(&new);
    assert!(!run(&new, &copy, 0).contains("Sent"));

    run(&new, "corediscover kv put app/config mine && corediscover kv delete app/binary", 0);
    assert_contains(
        &run(&new, &copy, 1),
        &[r#"KV entry "app/config""#, "--overwrite", "deleted in the new cluster", "14 equal, 2 different"],
    );
    assert_eq!(run(&new, "corediscover kv get app/config", 0), "mine\n");
    run(&new, &format!("{copy} --overwrite"), 0);
    assert_has_recorded_data(&new);
}

#[tokio::test]
async fn token_that_is_revoked_after_an_interrupted_copy_stays_revoked() {
    let ((consul, copy), new) = (consul(), server("new", &[]));
    let cluster = |side, address: SocketAddr| Cluster {
        side,
        client: Client::new(address.to_string().parse().unwrap(), MANAGEMENT.into()).unwrap(),
    };
    let migration = Migration {
        consul: cluster(Side::Consul, consul.address),
        ours: cluster(Side::New, new.socket(8500)),
        options: Options::default(),
    };
    let [complete, interrupted] = ["complete.json", "interrupted.json"].map(|name| new.home().join(name));
    let mut state = StateFile::open(complete.clone()).unwrap();
    let steps = state.compare(&migration).await.unwrap().plan.steps;
    // The last call keeps the file that an interruption during the KV entries leaves behind.
    let keep_file = |_| _ = std::fs::copy(&complete, &interrupted).unwrap();
    assert_eq!(state.write(&migration, &steps, keep_file).await.unwrap(), []);

    run(&new, "corediscover acl token delete -id abeb9946-af37-2fed-0f91-44c2a8a6119f", 0);
    assert_contains(&run(&new, &format!("{copy} --state interrupted.json"), 1), &["revoke it in Consul too"]);
    assert_eq!(new.read(&format!("/v1/acl/token/self?token={WEB}")).0, 403);
}

#[test]
fn taken_policy_name_and_oversized_value_are_reported_and_the_rest_is_copied() {
    let ((_consul, copy), new) = (consul(), server("new", &["-hcl", "limits { kv_max_value_size = 8 }"]));
    run(&new, r#"corediscover acl policy create -name app -rules 'acl = "write"'"#, 0);
    let report = run(&new, &copy, 1);
    assert_contains(&report, &["already exists", r#"role "developers""#, "kv_max_value_size", "4 different"]);
    assert_eq!(new.read(&format!("/v1/acl/token/self?token={WEB}")).0, 403);
    assert!(read(&new, "kv/app/leader").is_some());
}

#[test]
fn weak_tokens_and_confused_addresses_copy_nothing() {
    let ((consul, copy), new) = (consul(), server("new", &[]));
    assert_contains(
        &run(&new, &format!("{copy} -token anonymous"), 1),
        &["the new cluster", "global-management"],
    );
    assert_contains(&run(&new, &format!("{copy} -http-addr {}", consul.address), 1), &["is Consul"]);
    let itself = copy.replace(&consul.address.to_string(), &new.socket(8500).to_string());
    assert_contains(&run(&new, &itself, 1), &["belongs to the new cluster"]);
    consul.on("GET /v1/snapshot", 403, "Permission denied");
    assert_contains(&run(&new, &copy, 1), &["Consul", "--from-token-file"]);
    assert_eq!(read(&new, "kv/app/config"), None);
}

#[test]
fn protected_data_reaches_an_open_cluster_only_on_request() {
    let ((_consul, copy), new) = (consul(), Machine::agent("new", &["-server", "-bootstrap"]).started());
    formed(&[&new], 1);
    let copy = copy.replace("--from-token-file consul.token", "");
    assert_contains(&run(&new, &copy, 1), &["--without-acls"]);
    assert_eq!(read(&new, "kv/app/config"), None);
    assert_contains(&run(&new, &format!("{copy} --without-acls"), 0), &["10 equal"]);
}
