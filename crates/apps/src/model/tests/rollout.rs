//! The order in which a rollout starts and stops replicas.

use std::time::Duration;

use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::messages::Health;
use serde_json::{Value, json};

use super::{database, deployed, empty_cluster, plan, running, target};
use crate::model::plan::Action;
use crate::model::rollout::{Failure, Order, Rollout, Tick};
use crate::model::snapshot::Snapshot;
use crate::model::target::Target;

#[derive(Debug, Default)]
struct Run {
    /// Such as `start web`, `ready web` and `stop web`.
    events: Vec<String>,
    /// The numbers of ready units and of all units, after each tick.
    counts: Vec<(usize, usize)>,
    failure: Option<Failure>,
}

/// Each tick takes a second. A unit reaches the state `outcome` three ticks after its launch.
fn roll_out(target: &Target, snapshot: &Snapshot, outcome: Health) -> Run {
    let mut rollout = Rollout::new(&plan(target, snapshot), target, snapshot, Duration::from_mins(5));
    let (mut overview, mut run, mut starting) = (snapshot.overview.clone(), Run::default(), Vec::new());
    let event = |verb: &str, unit: &str| format!("{verb} {}", UnitName::parse(unit).unwrap().service);
    for second in 0..1000 {
        let mut tick = Tick::default();
        run.failure = rollout.advance(&overview, Duration::from_secs(second), &mut tick).err();
        if run.failure.is_some() || rollout.is_done() {
            return run;
        }
        for order in tick.orders {
            match order {
                Order::Launch { unit, .. } => {
                    run.events.push(event("start", &unit));
                    overview.units.insert(unit.clone(), running("host-2", Health::Pending));
                    starting.push((second + 3, unit));
                }
                Order::Destroy(unit) => {
                    run.events.push(event("stop", &unit));
                    overview.units.remove(&unit).unwrap();
                }
                other => panic!("unexpected order {other:?}"),
            }
        }
        for (_, unit) in starting.iter().filter(|(time, _)| *time == second) {
            run.events.extend((outcome == Health::Ready).then(|| event("ready", unit)));
            overview.units.insert(unit.clone(), running("host-2", outcome));
        }
        let copies = || overview.units.values().flat_map(|unit| unit.copies.values());
        run.counts
            .push((copies().filter(|copy| copy.state.health == Health::Ready).count(), copies().count()));
    }
    panic!("the rollout does not end: {run:?}");
}

fn web(image: &str, replicas: usize, parallelism: usize) -> Target {
    let deploy = json!({"replicas": replicas, "update_config": {"parallelism": parallelism}});
    target(json!({"web": {"image": image, "deploy": deploy}}))
}

fn after(service: &str, condition: &str) -> Value {
    json!({service: {"condition": condition}})
}

#[test]
fn the_plan_changes_only_what_differs() {
    let snapshot = deployed(&web("web:1", 2, 1));
    let action = |target: Target| plan(&target, &snapshot).services["web"].action;
    assert!(plan(&web("web:1", 2, 1), &snapshot).changes_nothing());
    assert_eq!(action(web("web:1", 3, 1)), Action::Scale);
    assert_eq!(action(web("web:2", 2, 1)), Action::Update);
    assert_eq!(action(target(json!({"api": {"image": "api"}}))), Action::Remove);
}

#[test]
fn an_update_keeps_enough_replicas_ready() {
    for before in 1..=4 {
        let snapshot = deployed(&web("web:1", before, 1));
        for (wanted, parallelism) in (1..=4).flat_map(|wanted| [(wanted, 0), (wanted, 1), (wanted, 2)]) {
            let run = roll_out(&web("web:2", wanted, parallelism), &snapshot, Health::Ready);
            let case = format!("from {before} to {wanted} with parallelism {parallelism}: {run:?}");
            let most = before.max(wanted) + if parallelism == 0 { wanted } else { parallelism };
            assert!(
                run.counts.iter().all(|(ready, all)| *ready >= before.min(wanted) && *all <= most),
                "{case}"
            );
            assert_eq!((run.counts.last(), &run.failure), (Some(&(wanted, wanted)), &None), "{case}");
            assert_eq!(run.events.iter().filter(|event| *event == "stop web").count(), before, "{case}");
        }
    }
}

#[test]
fn a_broken_version_fails_before_an_old_replica_stops() {
    for (outcome, is_timeout) in [(Health::Failed, false), (Health::Pending, true)] {
        let run = roll_out(&web("web:2", 3, 1), &deployed(&web("web:1", 3, 1)), outcome);
        assert_eq!(run.events, ["start web"]);
        assert_eq!(run.failure.unwrap().is_timeout, is_timeout);
    }
}

#[test]
fn a_service_starts_after_its_dependencies() {
    let target = target(json!({
        "api": {"image": "api", "depends_on": after("migrate", "service_completed_successfully")},
        "migrate": {"image": "api", "depends_on": after("store", "service_healthy")},
        "store": database("db"),
    }));
    let events = ["start store", "ready store", "start migrate", "ready migrate", "start api", "ready api"];
    assert_eq!(roll_out(&target, &empty_cluster(), Health::Ready).events, events);
    assert_eq!(roll_out(&target, &empty_cluster(), Health::Failed).events, ["start store"]);
}

#[test]
fn the_order_through_a_job_holds_although_the_job_does_not_run() {
    let target = target(json!({
        "api": {"image": "api", "depends_on": after("migrate", "service_completed_successfully")},
        "migrate": {"image": "api", "scale": 0, "depends_on": after("store", "service_healthy")},
        "store": database("db"),
    }));
    let events = ["start store", "ready store", "start api", "ready api"];
    assert_eq!(roll_out(&target, &empty_cluster(), Health::Ready).events, events);
}

#[test]
fn two_versions_never_use_one_volume_at_the_same_time() {
    let snapshot = deployed(&target(json!({"db": database("db:1")})));
    // The new version replaces the unit, so systemd stops the old container first.
    let run = roll_out(&target(json!({"db": database("db:2")})), &snapshot, Health::Ready);
    assert_eq!(run.events, ["start db", "ready db"]);
    assert!(run.counts.iter().all(|(_, all)| *all == 1), "{run:?}");

    let run = roll_out(&target(json!({"a": database("db:2")})), &snapshot, Health::Ready);
    assert_eq!(run.events, ["stop db", "start a", "ready a"]);
}

#[test]
fn a_removed_service_without_data_stops_last() {
    let run =
        roll_out(&target(json!({"www": {"image": "web"}})), &deployed(&web("web", 1, 1)), Health::Ready);
    assert_eq!(run.events, ["start www", "ready www", "stop web"]);
}

#[test]
fn replicas_without_stable_addresses_stay_until_their_clients_are_replaced() {
    let shop = |mode: &str| {
        let service = |ports: Value, depends_on: Value| {
            let deploy = json!({"endpoint_mode": mode});
            json!({"image": "shop", "networks": {"default": null}, "deploy": deploy, "ports": ports, "depends_on": depends_on})
        };
        let port = |number: u16| json!([{"target": 80, "published": number.to_string(), "protocol": "tcp"}]);
        target(json!({
            "cache": service(json!([]), json!({})),
            "shop": service(port(8081), after("cache", "service_started")),
            "web": service(port(8080), after("shop", "service_started")),
        }))
    };
    let run = roll_out(&shop("vip"), &deployed(&shop("dnsrr")), Health::Ready);
    assert_eq!(run.events[4..], ["start web", "ready web", "stop web", "stop shop", "stop cache"], "{run:?}");
    let totals: Vec<usize> = run.counts.iter().map(|(_, all)| *all).collect();
    assert!(totals.ends_with(&[4, 3]), "the last two stop one after the other: {totals:?}");
}
