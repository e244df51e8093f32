//! Tests that a cluster is never bootstrapped in both of the separate key spaces of etcd's v2 and v3 APIs.

use corediscover_base::names::ClusterId;
use corediscover_bootstrap::version::Space;
use corediscover_bootstrap::{Api, CLAIM_TTL, ClaimStore as _, EtcdV2, EtcdV3};
use corediscover_election::certificate::{bind, form, freeze};
use corediscover_election::{Certificate, Claim, Incarnation, Role};
use corediscover_host::hint;

use super::{DEADLINE, Machine, PREFIX, details};
use crate::support::etcd::Etcd;
use crate::support::eventually;

fn open(etcd: &Etcd, api: Api) -> corediscover_bootstrap::Etcd {
    corediscover_bootstrap::Etcd::new(vec![etcd.url()], PREFIX, None, CLAIM_TTL, api).unwrap()
}

/// Returns a single-machine certificate that is not in any store.
fn foreign_certificate() -> Certificate {
    let claim = Claim {
        machine_id: "m9".parse().unwrap(),
        address: "10.0.0.9".to_owned(),
        details: details(9),
        created: 1,
        revision: 1,
    };
    freeze(&[claim], 1, ClusterId::from_random(9)).unwrap()
}

#[tokio::test]
async fn an_etcd_with_both_apis_is_used_through_v3() {
    let etcd = Etcd::start_with_v2();
    let store = open(&etcd, Api::Auto);
    assert!(store.put_claim(&"m1".parse().unwrap(), "10.0.0.1", &details(1), None).await.unwrap());
    assert_eq!(etcd.pairs("/consul.io/bootstrap/machines").len(), 1);
    assert_eq!(etcd.pairs_v2("/"), []);
}

#[tokio::test]
async fn certificate_in_the_other_key_space_blocks_a_machine_before_it_writes() {
    for (own, other) in [(Space::V3, Space::V2), (Space::V2, Space::V3)] {
        let etcd = Etcd::start_with_v2();
        let certificate = foreign_certificate();
        match other {
            Space::V2 => {
                let store = EtcdV2::new(&[etcd.url()], PREFIX, None, CLAIM_TTL).unwrap();
                assert!(store.create_certificate(&certificate).await.unwrap());
            }
            Space::V3 => {
                let store = EtcdV3::new(vec![etcd.url()], PREFIX, None, CLAIM_TTL);
                assert!(store.create_certificate(&certificate).await.unwrap());
            }
        }
        let store = open(&etcd, if own == Space::V3 { Api::Auto } else { Api::Only(own) });
        let report = hint::report(&store.watch().await.err().unwrap());
        let advice = format!("--etcd-api {other}");
        for text in [certificate.cluster_id.as_str(), "/consul.io/bootstrap/cluster", &advice, "hint: "] {
            assert!(report.contains(text), "`{text}` is not in: {report}");
        }
        assert!(store.create_certificate(&foreign_certificate()).await.is_err());
        // Once the certificate is deleted, the machine continues.
        match other {
            Space::V2 => etcd.remove_v2(PREFIX),
            Space::V3 => drop(etcd.etcdctl(&["del", "--prefix", PREFIX])),
        }
        drop(store.watch().await.unwrap());
    }
}

#[tokio::test]
async fn keys_in_the_other_space_do_not_affect_a_formed_cluster() {
    let etcd = Etcd::start_with_v2();
    let formed = form(&bind(&foreign_certificate(), &Incarnation::from_random(9)).unwrap());
    let store = open(&etcd, Api::Auto);
    assert!(store.create_certificate(&formed).await.unwrap());
    let strayed = EtcdV2::new(&[etcd.url()], PREFIX, None, CLAIM_TTL).unwrap();
    assert!(strayed.put_claim(&"m1".parse().unwrap(), "10.0.0.1", &details(1), None).await.unwrap());
    drop(store.watch().await.unwrap());
}

/// Performs a machine's bootstrap steps, reading only its own key space. Returns whether they succeeded.
async fn try_bootstrap(store: &corediscover_bootstrap::Etcd, number: u128) -> bool {
    let id = format!("m{number}").parse().unwrap();
    let tried = async {
        store.put_claim(&id, &format!("10.0.0.{number}"), &details(number), None).await?;
        let view = store.snapshot().await?;
        store.create_certificate(&freeze(&view.claims, 1, ClusterId::from_random(number))?).await?;
        let (certificate, revision) = store.snapshot().await?.certificate.unwrap();
        let bound = bind(&certificate, &details(number).incarnation)?;
        store.compare_and_swap_certificate(revision, &bound).await
    };
    let tried: anyhow::Result<bool> = tried.await;
    tried.is_ok_and(|bound| bound)
}

#[tokio::test(flavor = "multi_thread")]
async fn machines_with_different_apis_never_form_two_clusters() {
    let etcd = Etcd::start_with_v2();
    for round in 0..100 {
        let prefix = format!("/round/{round}");
        let open =
            |api| corediscover_bootstrap::Etcd::new(vec![etcd.url()], &prefix, None, CLAIM_TTL, api).unwrap();
        let stores = (open(Api::Only(Space::V2)), open(Api::Only(Space::V3)));
        let (v2, v3) = tokio::join!(try_bootstrap(&stores.0, 2), try_bootstrap(&stores.1, 3));
        assert!(!(v2 && v3), "two clusters in round {round}");
    }
}

#[tokio::test]
async fn at_most_one_of_two_concurrent_certificates_is_used() {
    let etcd = Etcd::start_with_v2();
    // Simulate a race in which both sides check the other key space before either writes.
    let (v2, v3) = (
        EtcdV2::new(&[etcd.url()], PREFIX, None, CLAIM_TTL).unwrap(),
        EtcdV3::new(vec![etcd.url()], PREFIX, None, CLAIM_TTL),
    );
    let certificate = foreign_certificate();
    assert!(v2.create_certificate(&certificate).await.unwrap());
    assert!(v3.create_certificate(&certificate).await.unwrap());
    let bound = bind(&certificate, &Incarnation::from_random(9)).unwrap();
    for space in [Space::V2, Space::V3] {
        let store = open(&etcd, Api::Only(space));
        let error = store.compare_and_swap_certificate(1, &bound).await.unwrap_err();
        assert!(hint::report(&error).contains("remove the old certificate"), "{error:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn later_machines_with_the_other_api_do_not_start_an_agent() {
    let etcd = Etcd::start_with_v2();
    let dir = tempfile::tempdir().unwrap();
    let start = |number: usize, api| Machine::start(number, dir.path(), open(&etcd, api), true);
    let mut first: Vec<Machine> = (1..=3).map(|number| start(number, Api::Only(Space::V2))).collect();
    for machine in &mut first {
        machine.plan().await;
    }
    let late: Vec<Machine> = (4..=6).map(|number| start(number, Api::Auto)).collect();
    // A further machine that uses the v2 API joins as a client.
    let mut seventh = start(7, Api::Only(Space::V2));
    assert_eq!(seventh.plan().await.role, Role::Client);
    for machine in first.into_iter().chain([seventh]) {
        machine.stop().await;
    }
    for machine in late {
        assert!(machine.seen.borrow().plans.is_empty(), "a machine with the other API started an agent");
        machine.stop().await;
    }
    assert_eq!(etcd.pairs(PREFIX), [], "nothing was written by the other API");
}

#[test]
fn a_machine_with_the_wrong_api_logs_a_hint() {
    use crate::support::machine::Machine;
    let etcd = Etcd::start_with_v2();
    let value = serde_json::to_string(&foreign_certificate()).unwrap().replace('"', "%22");
    assert_eq!(etcd.put_v2("/consul.io/bootstrap/cluster", &format!("value={value}")).0, 201);
    let machine = Machine::bootstrap("lost", &etcd.url(), 1).started();
    eventually(DEADLINE, "the hint is logged", || {
        let log = machine.log();
        (log.contains("--etcd-api v2") && log.contains("etcdctl rm /consul.io/bootstrap/cluster"))
            .then_some(())
    });
    assert_eq!(etcd.pairs(PREFIX), [], "the machine must not write a claim");
}
