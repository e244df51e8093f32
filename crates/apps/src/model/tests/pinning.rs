//! The machines of the services that have data.

use corediscover_scheduler::model::unit_data::Store;
use serde_json::json;

use super::{database, deployed, empty_cluster, placed, target};
use crate::model::Problem;
use crate::model::pinning::{Findings, FoundCopy};
use crate::model::snapshot::Snapshot;

/// The machines that have the volume, each with the container that uses it.
fn found(holders: &[(&str, Option<&str>)]) -> Findings {
    let holders = holders.iter().map(|(node, user)| {
        ((*node).to_owned(), FoundCopy { users: Vec::from_iter(user.map(str::to_owned)), is_outdated: false })
    });
    [(Store::of_source("shop_data").unwrap(), holders.collect())].into()
}

fn node(snapshot: &Snapshot, findings: &Findings) -> Result<String, Problem> {
    let plan = placed(&target(json!({"db": database("db:2")})), snapshot, findings)?;
    Ok(plan.services["db"].replicas[0].node.clone().unwrap())
}

#[test]
fn an_existing_volume_decides_the_machine() {
    for holder in ["host-1", "host-3"] {
        assert_eq!(node(&empty_cluster(), &found(&[(holder, None)])).unwrap(), holder);
    }
}

#[test]
fn a_volume_that_is_ambiguous_or_in_use_is_refused() {
    let reason = |holders| node(&empty_cluster(), &found(holders)).unwrap_err().reason;
    assert!(reason(&[("host-1", None), ("host-3", None)]).ends_with("exists on host-1 and host-3"));
    assert!(reason(&[("host-3", Some("old-db"))]).starts_with("the container old-db on host-3 uses"));
}

#[test]
fn the_recorded_machine_outlives_the_service_and_takes_precedence_over_other_copies() {
    let mut snapshot = deployed(&target(json!({"db": database("db:1")})));
    assert_eq!(node(&snapshot, &found(&[("host-3", None)])).unwrap(), "host-2");

    snapshot.overview.units.retain(|name, _| !name.starts_with("app.shop.db@"));
    snapshot.overview.pins.retain(|name, _| !name.starts_with("app.shop.db@"));
    let snapshot = Snapshot::new(snapshot.overview, snapshot.files);
    assert_eq!(node(&snapshot, &found(&[("host-3", None)])).unwrap(), "host-2");
}

#[test]
fn a_service_whose_machine_is_dead_is_refused_instead_of_starting_without_its_data() {
    let mut snapshot = deployed(&target(json!({"db": database("db:1")})));
    for pin in snapshot.overview.pins.values_mut() {
        pin.problem = Some("it is dead".to_owned());
    }
    let problem = node(&snapshot, &Findings::new()).unwrap_err();
    assert_eq!(problem.to_string(), "services.db.volumes: its data is on host-2, but it is dead");
    assert!(problem.fix.contains("fleet replace host-2"), "{}", problem.fix);
}

#[test]
fn services_that_share_a_volume_share_a_machine() {
    let target = target(json!({"db": database("db"), "backup": database("backup")}));
    let plan = placed(&target, &empty_cluster(), &Findings::new()).unwrap();
    let nodes: Vec<&String> = plan.wanted().map(|wanted| wanted.node.as_ref().unwrap()).collect();
    assert_eq!(nodes, [nodes[0]; 2]);
}

#[test]
fn a_service_that_fits_nowhere_is_refused() {
    let deploy = json!({"placement": {"constraints": ["node.labels.disk == ssd"]}});
    let target = target(json!({"web": {"image": "web", "deploy": deploy}}));
    let problem = placed(&target, &empty_cluster(), &Findings::new()).unwrap_err();
    assert!(problem.to_string().starts_with("services.web: no machine can run it"), "{problem}");
    assert!(problem.reason.contains("disk"), "{problem}");
}
