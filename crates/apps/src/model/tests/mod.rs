//! Tests of the decisions about applications, against a simulated scheduler table.

mod adoption;
mod backups;
mod changes;
mod clashes;
mod formats;
mod local;
mod networks;
mod pinning;
mod record;
mod rollout;
mod summary;
mod translate;

use std::path::Path;

use corediscover_catalog::schedule::inventory::{APPLICATIONS, CONTAINER_FORMAT_2, LASTING_CONTAINERS};
use corediscover_catalog::schedule::messages::{Health, UnitState};
use corediscover_catalog::schedule::overview::{CopyView, MachineView, UnitView};
use corediscover_catalog::schedule::rows::{Phase, SignedUnit};
use serde_json::{Value, json};

use super::Problem;
use super::compose::Project;
use super::pinning::{Findings, Survey};
use super::plan::Plan;
use super::record::Revision;
use super::snapshot::Snapshot;
use super::target::{Service, Target};
use super::translate::{Inputs, translate};

/// `services` has the form that `docker compose config` prints.
fn target_of(application: &str, services: Value) -> Target {
    let volumes = json!({"data": {"name": format!("{application}_data")}});
    let model = json!({"name": application, "services": services, "volumes": volumes});
    let project = Project::new(Path::new("/project"), model, &Value::Null).unwrap();
    let translation =
        translate(&project, &Inputs { domain: "consul".to_owned(), ..Inputs::default() }).unwrap();
    let services =
        translation.services.into_iter().map(|(name, one)| (name, Service::new(&one, one.text.clone())));
    Target { application: application.to_owned(), services: services.collect() }
}

fn target(services: Value) -> Target {
    target_of("shop", services)
}

fn database(image: &str) -> Value {
    json!({"image": image, "volumes": [{"type": "volume", "source": "data", "target": "/data"}]})
}

/// Three machines without units.
fn empty_cluster() -> Snapshot {
    let mut snapshot = Snapshot::default();
    (snapshot.overview.cluster, snapshot.overview.extended) = ("test".to_owned(), true);
    for node in ["host-1", "host-2", "host-3"] {
        let machine = MachineView { machine_id: node.to_owned(), ..MachineView::default() };
        snapshot.overview.machines.insert(node.to_owned(), machine);
        let inventory = snapshot.overview.inventories.entry(node.to_owned()).or_default();
        inventory.abilities.extend([APPLICATIONS, CONTAINER_FORMAT_2, LASTING_CONTAINERS].map(str::to_owned));
        snapshot.overview.pinnable.insert(node.to_owned());
    }
    snapshot
}

fn plan(target: &Target, snapshot: &Snapshot) -> Plan {
    Plan::new(target, &Revision { number: 1, ..Revision::default() }, snapshot, &|_| true).unwrap()
}

fn placed(target: &Target, snapshot: &Snapshot, findings: &Findings) -> Result<Plan, Problem> {
    let mut plan = plan(target, snapshot);
    plan.place(target, snapshot, &Survey { findings: findings.clone(), ..Survey::default() }).map(|()| plan)
}

fn running(node: &str, health: Health) -> UnitView {
    let state = UnitState { phase: Phase::Launched, health, ..UnitState::default() };
    let copy = CopyView { up_to_date: true, state, ..CopyView::default() };
    UnitView { desired: Phase::Launched, copies: [(node.to_owned(), copy)].into(), ..UnitView::default() }
}

/// The cluster after a deployment of `target`, in which everything runs on host-2.
fn deployed(target: &Target) -> Snapshot {
    let Snapshot { mut overview, mut files, .. } = empty_cluster();
    let plan = placed(target, &empty_cluster(), &Findings::new()).unwrap();
    let inactive = plan.inactive.iter().map(|wanted| (wanted, UnitView::default()));
    for (wanted, view) in inactive.chain(plan.wanted().map(|one| (one, running("host-2", Health::Ready)))) {
        let SignedUnit { name, .. } = &wanted.unit;
        overview.units.insert(name.clone(), view);
        files.insert(name.clone(), wanted.unit.clone());
        if wanted.node.is_some() {
            overview.pins.insert(name.clone(), serde_json::from_value(json!({"Node": "host-2"})).unwrap());
        }
    }
    Snapshot::new(overview, files)
}
