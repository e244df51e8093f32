//! Tests for etcd's v2 API, which the etcd 2 of old CoreOS versions needs: the shared test suite, multiple
//! endpoints and common errors.

use std::time::Duration;

use corediscover_bootstrap::{Api, ClaimStore as _, EtcdV2};
use corediscover_host::hint;

use super::{DEADLINE, LONG_TTL, PREFIX, SHORT_TTL, check_store, details};
use crate::support::etcd::Etcd;
use crate::support::etcd_proxy::Proxy;
use crate::support::eventually;
use crate::support::machine::{Machine, formed};

fn open(url: String, ttl: Duration) -> EtcdV2 {
    EtcdV2::new(&[url], PREFIX, None, ttl).unwrap()
}

async fn run_store_suite(proxy: &Proxy) {
    let mut stores = Vec::new();
    for _ in 0..3 {
        let store = open(proxy.url(), LONG_TTL);
        // A store detects etcd's capabilities on its first watch.
        drop(store.watch().await.unwrap());
        stores.push(store);
    }
    let stores: [EtcdV2; 3] = stores.try_into().unwrap_or_else(|_| panic!("three stores"));
    let short_lived = open(proxy.url(), SHORT_TTL);
    drop(short_lived.watch().await.unwrap());
    Box::pin(check_store(stores, short_lived)).await;
}

#[tokio::test]
async fn etcd_passes_the_suite_through_its_v2_api() {
    let etcd = Etcd::start_with_v2();
    let proxy = Proxy::start_as(etcd.socket(), "2.3.8");
    run_store_suite(&proxy).await;
    assert!(
        proxy.seen().iter().any(|request| request.contains("refresh=true")),
        "renewals must not look like changes"
    );
    let pairs = etcd.pairs_v2(PREFIX);
    assert!(
        pairs.contains(&("/consul.io/bootstrap/machines/m1".to_owned(), "10.0.0.1".to_owned())),
        "{pairs:?}"
    );
    assert_eq!(etcd.pairs(PREFIX), [], "nothing is written by the other API");
}

#[tokio::test]
async fn etcd_before_2_3_without_refresh_passes_the_suite() {
    let etcd = Etcd::start_with_v2();
    let proxy = Proxy::start_as(etcd.socket(), "2.2.5");
    run_store_suite(&proxy).await;
    assert!(
        !proxy.seen().iter().any(|request| request.contains("refresh=")),
        "`refresh` would clear the values"
    );
}

#[tokio::test]
async fn renewals_without_refresh_keep_the_order_and_cause_no_change() {
    let etcd = Etcd::start_with_v2();
    let proxy = Proxy::start_as(etcd.socket(), "2.2.5");
    let stores = [1, 2].map(|_| open(proxy.url(), Duration::from_mins(1)));
    for (store, id) in stores.iter().zip(["m1", "m2"]) {
        assert!(store.put_claim(&id.parse().unwrap(), "10.0.0.1", &details(1), None).await.unwrap());
    }
    let mut changes = stores[1].watch().await.unwrap();
    let before = stores[1].snapshot().await.unwrap();
    for _ in 0..3 {
        assert!(stores[0].renew().await.unwrap());
    }
    let third = open(proxy.url(), Duration::from_mins(1));
    assert!(third.put_claim(&"m3".parse().unwrap(), "10.0.0.3", &details(3), None).await.unwrap());
    // Six renewals were made before; the first reported change must be the new claim.
    tokio::time::timeout(DEADLINE, changes.next()).await.expect("the watch fires").unwrap();
    let after = stores[1].snapshot().await.unwrap();
    assert_eq!(after.claims[..2], before.claims[..], "neither order nor revision changed");
    assert_eq!(after.claims.len(), 3);
}

#[tokio::test]
async fn a_watch_that_missed_discarded_events_reports_a_change() {
    // etcd keeps the last thousand events.
    const EVENTS: usize = 1100;
    let etcd = Etcd::start_with_v2();
    let store = open(etcd.url(), Duration::from_mins(1));
    let mut changes = store.watch().await.unwrap();
    assert!(store.put_claim(&"m1".parse().unwrap(), "10.0.0.1", &details(1), None).await.unwrap());
    for number in 0..EVENTS {
        assert!(etcd.put_v2("/elsewhere", &format!("value={number}")).0 < 300);
    }
    tokio::time::timeout(DEADLINE, changes.next()).await.expect("the watch fires").unwrap();
    assert_eq!(store.snapshot().await.unwrap().claims.len(), 1);
    // Later changes are reported too.
    let other = open(etcd.url(), Duration::from_mins(1));
    assert!(other.put_claim(&"m2".parse().unwrap(), "10.0.0.2", &details(2), None).await.unwrap());
    tokio::time::timeout(DEADLINE, changes.next()).await.expect("the watch continues").unwrap();
}

#[tokio::test]
async fn an_incomplete_claim_of_a_dead_process_can_be_replaced() {
    let etcd = Etcd::start_with_v2();
    let store = open(etcd.url(), Duration::from_mins(1));
    let details = serde_json::to_string(&details(1)).unwrap().replace('"', "%22").replace(' ', "%20");
    let half = format!("value={details}&ttl=600");
    assert_eq!(etcd.put_v2("/consul.io/bootstrap/incarnations/m1", &half).0, 201);
    std::assert_matches!(store.snapshot().await.unwrap().claims[..], []);
    assert!(store.put_claim(&"m1".parse().unwrap(), "10.0.0.1", &super::details(1), None).await.unwrap());
    assert_eq!(store.snapshot().await.unwrap().claims.len(), 1);
}

#[tokio::test]
async fn endpoints_are_tried_in_turn_and_all_are_named_if_all_fail() {
    let mut etcd = Etcd::start_with_v2();
    let dead = format!("http://{}:2379", crate::support::loopback());
    let store = EtcdV2::new(&[dead.clone(), etcd.url()], PREFIX, None, Duration::from_mins(1)).unwrap();
    assert!(store.put_claim(&"m1".parse().unwrap(), "10.0.0.1", &details(1), None).await.unwrap());
    assert!(store.renew().await.unwrap());
    assert_eq!(store.snapshot().await.unwrap().claims.len(), 1);
    etcd.kill();
    let report = hint::report(&store.snapshot().await.unwrap_err());
    for text in [&*dead, &*etcd.url(), "refused"] {
        assert!(report.contains(text), "`{text}` is not in: {report}");
    }
}

#[track_caller]
fn assert_reports(error: &anyhow::Error, texts: &[&str]) {
    let report = hint::report(error);
    for text in texts {
        assert!(report.contains(text), "`{text}` is not in: {report}");
    }
}

#[tokio::test]
async fn unusable_keys_are_reported_with_a_hint() {
    let etcd = Etcd::start_with_v2();
    let at = |prefix: &str| EtcdV2::new(&[etcd.url()], prefix, None, Duration::from_mins(1)).unwrap();
    let id = "m1".parse().unwrap();
    assert_eq!(etcd.put_v2("/value", "value=x").0, 201);
    assert_reports(&at("/value").snapshot().await.unwrap_err(), &["/value is a value", "hint: ", "--prefix"]);
    let below = at("/value/below").put_claim(&id, "10.0.0.1", &details(1), None).await.unwrap_err();
    assert_reports(&below, &["/value", "hint: ", "--prefix"]);
    assert_eq!(etcd.put_v2("/a/cluster", "dir=true").0, 201);
    assert_reports(
        &at("/a").snapshot().await.unwrap_err(),
        &["/a/cluster is a directory", "hint: ", "--prefix"],
    );
    assert_eq!(etcd.put_v2("/b/machines/m1", "dir=true").0, 201);
    let taken = at("/b").put_claim(&id, "10.0.0.1", &details(1), None).await.unwrap_err();
    assert_reports(&taken, &["/b/machines/m1 is a directory", "hint: "]);
}

#[tokio::test]
async fn an_etcd_without_the_v2_api_is_reported_with_a_hint() {
    let etcd = Etcd::start();
    let error = open(etcd.url(), Duration::from_mins(1)).snapshot().await.unwrap_err();
    assert_reports(&error, &[&etcd.url(), "does not serve the v2 API", "--enable-v2", "--etcd-api v3"]);
}

#[tokio::test]
async fn using_etcd_2_through_v3_is_rejected_with_a_hint() {
    let etcd = Etcd::start_with_v2();
    let proxy = Proxy::start_as(etcd.socket(), "2.3.8");
    let v3 = Api::Only(corediscover_bootstrap::version::Space::V3);
    let store =
        corediscover_bootstrap::Etcd::new(vec![proxy.url()], PREFIX, None, Duration::from_mins(1), v3)
            .unwrap();
    assert_reports(
        &store.snapshot().await.unwrap_err(),
        &["etcd 2.3.8", "no v3 API", "hint: ", "--etcd-api v2"],
    );
}

#[test]
fn machines_choose_the_v2_api_for_etcd_2() {
    let etcd = Etcd::start_with_v2();
    let proxy = Proxy::start_as(etcd.socket(), "2.3.8");
    let machines: Vec<Machine> = (1..=4)
        .map(|number| Machine::bootstrap(&format!("machine-{number}"), &proxy.url(), 3).started())
        .collect();
    formed(&machines.iter().collect::<Vec<_>>(), 4);
    let pairs = etcd.pairs_v2("/consul.io/bootstrap/machines");
    for machine in &machines {
        let key = format!("/consul.io/bootstrap/machines/{}", machine.name);
        assert!(pairs.contains(&(key, machine.address.to_string())), "{pairs:?}");
    }
    assert_eq!(pairs.len(), 4);
    // Machines remove their claims when they stop.
    let mut machines = machines;
    for machine in &mut machines {
        machine.stop();
    }
    eventually(DEADLINE, "no claim is left", || {
        etcd.pairs_v2("/consul.io/bootstrap/machines").is_empty().then_some(())
    });
}
