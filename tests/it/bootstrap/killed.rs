//! Kills etcd (SIGKILL) before and after every bootstrap step, with both APIs, and restarts it with or
//! without its data. The three machines must always form exactly one cluster.

use std::collections::BTreeSet;

use corediscover_bootstrap::version::Space;
use serde_json::Value;

use super::PREFIX;
use crate::support::etcd::Etcd;
use crate::support::etcd_proxy::{Moment, Proxy, Step, bound_in};
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

/// Whether etcd keeps its data.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Data {
    Kept,
    Lost,
}

fn certificate(etcd: &Etcd, space: Space) -> Option<Value> {
    let pairs = if space == Space::V2 { etcd.pairs_v2(PREFIX) } else { etcd.pairs(PREFIX) };
    let (_, value) = pairs.into_iter().find(|(key, _)| key.ends_with("/cluster"))?;
    Some(serde_json::from_str(&value).unwrap())
}

fn claims(etcd: &Etcd, space: Space) -> usize {
    let prefix = format!("{PREFIX}/machines");
    if space == Space::V2 { etcd.pairs_v2(&prefix).len() } else { etcd.pairs(&prefix).len() }
}

/// Whether etcd contains the result of the step.
fn is_done(step: Step, etcd: &Etcd, space: Space) -> bool {
    let certificate = certificate(etcd, space);
    match step {
        Step::Claim => claims(etcd, space) > 0,
        Step::Freeze => certificate.is_some(),
        Step::Bind => certificate.is_some_and(|found| bound(&found) > 0),
        Step::BindSecond => certificate.is_some_and(|found| bound(&found) > 1),
        Step::Form => certificate.is_some_and(|found| found["formed"] == true),
    }
}

/// Whether etcd executed the last request that the proxy forwarded, or `None` if that is not known yet. etcd
/// rejects the request that marks the cluster as formed if the third machine has just changed the
/// certificate.
fn outcome(step: Step, proxy: &Proxy, etcd: &Etcd, space: Space) -> Option<bool> {
    if is_done(step, etcd, space) {
        return Some(true);
    }
    let announced = bound_in(proxy.seen().last()?)?;
    (step == Step::Form && bound(&certificate(etcd, space)?) > announced).then_some(false)
}

fn bound(certificate: &Value) -> usize {
    certificate["bound"].as_array().map_or(0, Vec::len)
}

/// Reads the bootstrap record from the machine's disk.
fn record(machine: &Machine) -> Option<Value> {
    let text = std::fs::read_to_string(machine.data().join("birth.json")).ok()?;
    let saved: Value = serde_json::from_str(&text).unwrap();
    saved.get("record").filter(|record| !record.is_null()).cloned()
}

/// The clusters from which a machine has seen a committed entry.
fn formed_clusters(machines: &[Machine]) -> BTreeSet<String> {
    let read = |machine: &Machine| {
        let record = record(machine).filter(|record| record["formed"] == true)?;
        record["cluster_id"].as_str().map(str::to_owned)
    };
    machines.iter().filter_map(read).collect()
}

fn run_with_etcd_kill(space: Space, step: Step, moment: Moment, data: Data) {
    let mut etcd = if space == Space::V2 { Etcd::start_with_v2() } else { Etcd::start() };
    let proxy = match space {
        Space::V2 => Proxy::start_as(etcd.socket(), "2.3.8"),
        Space::V3 => Proxy::start(etcd.socket()),
    };
    let first = if step == Step::BindSecond { Moment::Before } else { moment };
    proxy.stop_at(step, first);
    let machines: Vec<Machine> = (1..=3)
        .map(|number| Machine::bootstrap(&format!("machine-{number}"), &proxy.url(), 3).started())
        .collect();
    proxy.wait_reached(TIMEOUT);
    if step == Step::BindSecond {
        // The hardest case: one machine has started to bootstrap the cluster, and the others do not know that
        // yet.
        eventually(TIMEOUT, "a machine has written its bootstrap record", || {
            machines.iter().find_map(record)
        });
    }
    if first != moment {
        proxy.stop_at(step, moment);
        proxy.wait_reached(TIMEOUT);
    }
    if moment == Moment::After {
        while !eventually(TIMEOUT, "etcd has executed or rejected the step", || {
            outcome(step, &proxy, &etcd, space)
        }) {
            proxy.stop_at(step, moment);
            proxy.wait_reached(TIMEOUT);
        }
    }
    match data {
        Data::Kept => {
            etcd.restart();
            let done = is_done(step, &etcd, space);
            // Claims expire with their leases, so only keys without a lease must still exist.
            assert!(
                step == Step::Claim || done == (moment == Moment::After),
                "etcd was killed at the wrong time"
            );
        }
        Data::Lost => etcd.restart_empty(),
    }
    proxy.open();

    formed(&machines.iter().collect::<Vec<_>>(), 3);
    let clusters = eventually(TIMEOUT, "all machines record their cluster as formed", || {
        let known = |machine: &Machine| formed_clusters(std::slice::from_ref(machine)).len() == 1;
        machines.iter().all(known).then(|| formed_clusters(&machines))
    });
    assert_eq!(clusters.len(), 1, "{clusters:?}");
    let recorded = eventually(TIMEOUT, "etcd has a formed certificate and three claims", || {
        let certificate = certificate(&etcd, space).filter(|found| found["formed"] == true)?;
        (claims(&etcd, space) == 3).then_some(certificate)
    });
    assert_eq!(recorded["cluster_id"].as_str(), clusters.first().map(String::as_str));
    for machine in &machines {
        let peers = machine.get("/v1/status/peers").unwrap();
        assert_eq!(peers.as_array().unwrap().len(), 3, "{peers}");
    }
    assert!(machines[0].put("/v1/kv/alive", "1"));
}

/// Generates a test for each step, moment and API, with and without data loss.
macro_rules! etcd_is_killed {
    ($($name:ident: $step:ident $moment:ident,)*) => {$(
        mod $name {
            use super::{Data, Moment, Space, Step, run_with_etcd_kill};

            #[test]
            fn and_restarts_with_its_data_v3() {
                run_with_etcd_kill(Space::V3, Step::$step, Moment::$moment, Data::Kept);
            }

            #[test]
            fn and_restarts_with_its_data_v2() {
                run_with_etcd_kill(Space::V2, Step::$step, Moment::$moment, Data::Kept);
            }

            #[test]
            fn and_restarts_empty_v3() {
                run_with_etcd_kill(Space::V3, Step::$step, Moment::$moment, Data::Lost);
            }

            #[test]
            fn and_restarts_empty_v2() {
                run_with_etcd_kill(Space::V2, Step::$step, Moment::$moment, Data::Lost);
            }
        }
    )*};
}

etcd_is_killed! {
    etcd_is_killed_before_the_first_claim: Claim Before,
    etcd_is_killed_after_the_first_claim: Claim After,
    etcd_is_killed_before_the_list_is_frozen: Freeze Before,
    etcd_is_killed_after_the_list_is_frozen: Freeze After,
    etcd_is_killed_before_the_first_machine_is_bound: Bind Before,
    etcd_is_killed_after_the_first_machine_is_bound: Bind After,
    etcd_is_killed_before_the_second_machine_is_bound: BindSecond Before,
    etcd_is_killed_after_the_second_machine_is_bound: BindSecond After,
    etcd_is_killed_before_the_cluster_is_marked_as_formed: Form Before,
    etcd_is_killed_after_the_cluster_is_marked_as_formed: Form After,
}
