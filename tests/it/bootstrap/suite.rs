//! The test suite shared by the in-memory, file and etcd claim stores.

use std::sync::Arc;
use std::time::{Duration, Instant};

use corediscover_base::names::ClusterId;
use corediscover_bootstrap::ClaimStore;
use corediscover_bootstrap::embedded::Clock;
use corediscover_election::certificate::{bind, form, freeze};
use corediscover_election::{Certificate, ClaimDetails, Incarnation, View};

use super::DEADLINE;

pub(super) fn details(number: u128) -> ClaimDetails {
    ClaimDetails {
        incarnation: Incarnation::from_random(number),
        name: format!("m{number}"),
        boot_id: "boot".to_owned(),
        version: "1".to_owned(),
        protocol: 1,
        cluster: None,
    }
}

/// A lease TTL that outlasts a test on any machine.
pub(super) const LONG_TTL: Duration = Duration::from_hours(1);
/// A lease TTL short enough for a test to wait for its expiry.
pub(super) const SHORT_TTL: Duration = Duration::from_secs(1);

/// Checks the requirements that every store must meet. `stores` are the connections of three machines and use
/// [`LONG_TTL`]; `short_lived` uses [`SHORT_TTL`].
pub(super) async fn check_store<S: ClaimStore>(stores: [S; 3], short_lived: S) {
    let ids = ["m1", "m2", "m3"].map(|id| id.parse().unwrap());
    let [one, two, three] = &stores;
    assert_eq!(one.snapshot().await.unwrap(), View::default());

    // Claims can only be created once and are listed in order of creation.
    let mut changes = one.watch().await.unwrap();
    assert!(two.put_claim(&ids[1], "10.0.0.2", &details(2), None).await.unwrap());
    tokio::time::timeout(DEADLINE, changes.next()).await.expect("the watch fires").unwrap();
    assert!(one.put_claim(&ids[0], "10.0.0.1", &details(1), None).await.unwrap());
    assert!(!three.put_claim(&ids[0], "10.0.0.9", &details(9), None).await.unwrap(), "m1 is already claimed");
    let view = three.snapshot().await.unwrap();
    let seen: Vec<_> = view.claims.iter().map(|claim| (claim.machine_id.as_str(), &*claim.address)).collect();
    assert_eq!(seen, [("m2", "10.0.0.2"), ("m1", "10.0.0.1")]);
    assert_eq!(view.claims[1].details, details(1));

    // Changing a claim requires its revision and keeps its position.
    let mut renamed = details(2);
    "renamed".clone_into(&mut renamed.name);
    let revision = view.claims[0].revision;
    assert!(two.put_claim(&ids[1], "10.0.0.2", &renamed, Some(revision)).await.unwrap());
    assert!(
        !two.put_claim(&ids[1], "10.0.0.2", &details(2), Some(revision)).await.unwrap(),
        "the revision is stale"
    );
    let view = two.snapshot().await.unwrap();
    assert_eq!((view.claims[0].machine_id.as_str(), &*view.claims[0].details.name), ("m2", "renamed"));

    // The certificate is created once and then only changed by compare-and-swap.
    let first = freeze(&view.claims, 2, ClusterId::from_random(1)).unwrap();
    let other = freeze(&view.claims, 1, ClusterId::from_random(2)).unwrap();
    assert!(!one.compare_and_swap_certificate(1, &first).await.unwrap(), "there is nothing to swap");
    assert!(one.create_certificate(&first).await.unwrap());
    assert!(!two.create_certificate(&other).await.unwrap());
    let (certificate, revision) = two.snapshot().await.unwrap().certificate.unwrap();
    assert_eq!(certificate, first);
    let next = form(&bind(&certificate, &details(1).incarnation).unwrap());
    assert!(one.compare_and_swap_certificate(revision, &next).await.unwrap());
    assert!(!two.compare_and_swap_certificate(revision, &other).await.unwrap(), "the revision is stale");
    let (certificate, _) = two.snapshot().await.unwrap().certificate.unwrap();
    assert_eq!(certificate, next, "every field round-trips");

    // A released claim disappears at once.
    two.release().await.unwrap();
    let claims = one.snapshot().await.unwrap().claims;
    assert_eq!(claims.len(), 1, "{claims:?}");
    assert!(!two.renew().await.unwrap(), "nothing is left to renew");
    assert!(one.renew().await.unwrap());
    check_expiry(short_lived, &certificate).await;
}

/// Tests that a claim without renewals disappears, and that the certificate stays.
async fn check_expiry<S: ClaimStore>(store: S, certificate: &Certificate) {
    let id = "m4".parse().unwrap();
    store.create_certificate(certificate).await.unwrap();
    assert!(store.put_claim(&id, "10.0.0.4", &details(4), None).await.unwrap());
    let end = Instant::now() + DEADLINE;
    while store.snapshot().await.unwrap().claims.iter().any(|claim| claim.machine_id == id) {
        assert!(Instant::now() < end, "the claim never expires");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(!store.renew().await.unwrap(), "the lease has expired");
    assert!(
        store.put_claim(&id, "10.0.0.4", &details(4), None).await.unwrap(),
        "a new lease allows a new claim"
    );
    assert!(store.snapshot().await.unwrap().certificate.is_some());
}

pub(super) fn since_start() -> Clock {
    let start = Instant::now();
    Arc::new(move || start.elapsed())
}
