//! Bootstrapping with a three-member etcd cluster in which some members are down.

use std::time::{Duration, Instant};

use corediscover_bootstrap::version::Space;
use corediscover_bootstrap::{Api, CLAIM_TTL, ClaimStore as _};
use corediscover_host::hint;

use super::machines::Machine;
use super::{PREFIX, details};
use crate::support::etcd::Etcd;
use crate::support::soak;

/// Time limit for bootstrapping while one member is down. With all members up it takes a quarter of a second.
const BOOTSTRAP_MAX: Duration = Duration::from_secs(2);

fn store(members: &[Etcd], prefix: &str, space: Space) -> corediscover_bootstrap::Etcd {
    let urls = members.iter().map(Etcd::url).collect();
    corediscover_bootstrap::Etcd::new(urls, prefix, None, CLAIM_TTL, Api::Only(space)).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_dead_etcd_member_barely_delays_bootstrap() {
    let mut members = Etcd::start_three();
    for dead in 0..3 {
        members[dead].kill();
        members[(dead + 1) % 3].wait();
        for space in [Space::V2, Space::V3] {
            let (dir, prefix) = (tempfile::tempdir().unwrap(), format!("/dead/{dead}/{space}"));
            let began = Instant::now();
            let start = |number| Machine::start(number, dir.path(), store(&members, &prefix, space), true);
            let mut machines: Vec<Machine> = (1..=3).map(start).collect();
            for machine in &mut machines {
                machine.plan().await;
            }
            let what = format!("the bootstrap through {space} without member {dead}");
            soak::at_most(&what, began.elapsed(), BOOTSTRAP_MAX);
            for machine in machines {
                machine.stop().await;
            }
        }
        members[dead].restart();
    }
}

#[tokio::test]
async fn claim_survives_the_death_of_the_connected_etcd_member() {
    let mut members = Etcd::start_three();
    for space in [Space::V2, Space::V3] {
        let prefix = format!("/kept/{space}");
        let store = store(&members, &prefix, space);
        drop(store.watch().await.unwrap());
        assert!(store.put_claim(&"m1".parse().unwrap(), "10.0.0.1", &details(1), None).await.unwrap());
        let before = store.snapshot().await.unwrap().claims;
        members[0].kill();
        members[1].wait();
        assert!(store.renew().await.unwrap(), "{space}");
        assert_eq!(store.snapshot().await.unwrap().claims, before, "{space}");
        members[0].restart();
    }
}

#[tokio::test]
async fn reports_that_etcd_has_no_quorum() {
    let mut members = Etcd::start_three();
    members[0].kill();
    members[2].kill();
    for space in [Space::V2, Space::V3] {
        let Err(error) = store(&members, PREFIX, space).watch().await else { panic!("two members are down") };
        let report = hint::report(&error);
        assert!(report.contains("etcd has no quorum"), "{space}: {report}");
    }
}
