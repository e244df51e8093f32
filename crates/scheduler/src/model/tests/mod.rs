//! Tests of the scheduler's logic, with the real catalog and machines that follow their plans at once.

mod attachment_limits;
mod execution;
mod failures;
mod fleet_syntax;
mod forecast;
mod input;
mod outcomes;
mod pinning;
mod placement;
mod recorded;
mod resources;
mod respread;
mod resubmission;
mod stored_attachments;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use corediscover_base::protocol;
use corediscover_catalog::schedule::change::{Change, Submission};
use corediscover_catalog::schedule::messages::{Assignment, Health, Report, UnitState};
use corediscover_catalog::schedule::rows::{Drain, Phase, Presence, Role, SignedUnit};
use corediscover_catalog::schedule::testing::parse_metadata;
use corediscover_catalog::schedule::{Schedule, ScheduleCommand};
use corediscover_catalog::state::{Catalog, CatalogError, Command, Reply, TableCommand};

use super::liveness::Assessment;
use super::planner::decide;

fn unit(name: &str, rules: &str, version: u64) -> Arc<SignedUnit> {
    let text = format!("[Service]\nExecStart=/bin/true\n[X-Fleet]\n{rules}\n");
    Arc::new(SignedUnit { name: format!("{name}.service"), text, version, ..SignedUnit::default() })
}

#[derive(Default)]
struct Cluster {
    catalog: Catalog,
    assessment: Assessment,
}

impl Cluster {
    /// Each entry is a node name, which is also the machine-id, optionally followed by metadata.
    fn of(machines: &[&str]) -> Self {
        let mut cluster = Self::with_protocol(protocol::CURRENT);
        for machine in machines {
            cluster.join(machine);
        }
        cluster
    }

    fn with_protocol(number: u32) -> Self {
        let mut cluster = Self::default();
        cluster.catalog.apply(1, &Command::Protocol { number });
        cluster
    }

    fn table(&self) -> &Schedule {
        self.catalog.table()
    }

    fn apply(&mut self, command: ScheduleCommand) -> Result<Reply, CatalogError> {
        self.catalog.apply(self.catalog.index() + 1, &Command::Table(TableCommand::Schedule(command))).result
    }

    fn join(&mut self, machine: &str) {
        let (node, metadata) = machine.split_once(' ').unwrap_or((machine, ""));
        let report = Arc::new(Report {
            machine_id: node.into(),
            metadata: parse_metadata(metadata),
            ..Report::default()
        });
        self.apply(ScheduleCommand::Attend { node: node.into(), report }).unwrap();
        self.assessment.presence.remove(node);
        self.assessment.fenced.remove(node);
        self.plan();
    }

    fn plan(&mut self) {
        for _ in 0..4 {
            let Some(decision) = decide(self.table(), &self.assessment, |_| true, 0) else { return };
            self.apply(ScheduleCommand::Decide(decision)).unwrap();
        }
        panic!("the planner keeps changing its decision: {:?}", self.table().placements);
    }

    fn change(&mut self, mut change: Change) {
        change.prepare().unwrap();
        self.apply(ScheduleCommand::Change(vec![change])).unwrap();
        self.plan();
    }

    fn start(&mut self, name: &str, rules: &str) {
        let unit = unit(name, rules, self.catalog.index());
        let replaces = self.table().units.get(&unit.name).map(|old| old.signed.version);
        self.change(Change::Put(Box::new(Submission {
            unit,
            desired: Phase::Launched,
            replaces,
            ..Submission::default()
        })));
    }

    fn drain(&mut self, node: &str, drain: Drain) {
        self.change(Change::Drain { node: node.into(), drain });
    }

    fn kill(&mut self, node: &str) {
        self.assessment.presence.insert(node.into(), Presence::Dead);
        self.plan();
    }

    /// Reports that the machine has applied its plan, and that all its units are ready.
    fn confirm(&mut self, node: &str) {
        let plan = self.table().plan_for(node);
        let ready = |one: &Assignment| {
            (
                one.unit.name.clone(),
                UnitState { token: one.token, health: Health::Ready, ..UnitState::default() },
            )
        };
        let units: BTreeMap<_, _> = plan.units.iter().map(ready).collect();
        let report = Arc::new(Report {
            epoch: plan.epoch,
            units,
            ..Report::clone(&self.table().machines[node].report)
        });
        if self.table().is_news(node, &report) {
            self.apply(ScheduleCommand::Report { node: node.into(), report }).unwrap();
        }
        self.plan();
    }

    /// The nodes whose plans contain the unit.
    fn nodes(&self, name: &str) -> String {
        let slots = self
            .table()
            .placements
            .get(&format!("{name}.service"))
            .into_iter()
            .flat_map(|found| &found.slots);
        let nodes: BTreeSet<&str> =
            slots.filter(|(_, slot)| slot.role != Role::Released).map(|(node, _)| node.as_str()).collect();
        Vec::from_iter(nodes).join(" ")
    }

    fn exclusions(&self, name: &str) -> String {
        self.table().overview().units[&format!("{name}.service")].exclusions().unwrap_or_default()
    }
}
