//! Runs moves against the real table and planner, and fails, interrupts or kills them at every step.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};
use corediscover_base::protocol;
use corediscover_catalog::schedule::change::Submission;
use corediscover_catalog::schedule::messages::{Health, Report, UnitState};
use corediscover_catalog::schedule::pins::Marker;
use corediscover_catalog::schedule::rows::{Phase, SignedUnit};
use corediscover_catalog::schedule::transfers::{Transfer, TransferChange};
use corediscover_catalog::schedule::{Schedule, ScheduleCommand};
use corediscover_catalog::state::{Catalog, Command, TableCommand};
use corediscover_host::hint::report;

use super::*;
use crate::model::guard::{self, CopyReport};
use crate::model::liveness::Assessment;
use crate::model::planner::decide;
use crate::operations::transport::{Request, Transport};
use crate::operations::{drain, removal};

const DB: &str = "db.service";
const NODES: [&str; 3] = ["a", "b", "c"];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    Error,
    LostResponse,
    Interrupt,
    /// No later step has any effect.
    Kill,
}

#[derive(Default)]
struct World {
    catalog: RefCell<Catalog>,
    steps: Cell<usize>,
    fault: Cell<Option<(usize, Fault)>>,
    is_interrupted: AtomicBool,
    unreachable: Cell<&'static str>,
    /// The machines that have every write of `db.service`, and whether the staged copy has them.
    complete: RefCell<BTreeSet<String>>,
    is_staged: Cell<bool>,
    copied: RefCell<Vec<String>>,
    during_copy: Cell<Option<fn(&World)>>,
}

struct Log(String);

impl Console for Log {
    fn data(&mut self, text: &str) -> Result<()> {
        self.note(text);
        Ok(())
    }
    fn bytes(&mut self, _: &[u8]) -> Result<()> {
        Ok(())
    }
    fn note(&mut self, text: &str) {
        self.0.extend([text, "\n"]);
    }
    fn verbatim_note(&mut self, _: &str) {}
}

impl World {
    /// Has the pinned unit `db.service` on the machine `a`.
    fn new() -> Self {
        let world = Self { complete: RefCell::new(["a".to_owned()].into()), ..Self::default() };
        world.catalog.borrow_mut().apply(1, &Command::Protocol { number: protocol::CURRENT });
        for node in NODES {
            world.apply(ScheduleCommand::Attend { node: node.into(), report: world.report(node) }).unwrap();
        }
        world.change(vec![Change::Extend, Change::EnablePins]).unwrap();
        world.start("db", "a", "-v data:/data", "Pinned=true");
        world
    }

    fn table(&self) -> Schedule {
        Schedule::clone(self.catalog.borrow().table())
    }

    fn apply(&self, command: ScheduleCommand) -> Result<()> {
        let index = self.catalog.borrow().index() + 1;
        self.catalog.borrow_mut().apply(index, &Command::Table(TableCommand::Schedule(command))).result?;
        Ok(())
    }

    fn report(&self, node: &str) -> Arc<Report> {
        let plan = self.table().plan_for(node);
        let mut report = Report { machine_id: node.into(), epoch: plan.epoch, ..Report::default() };
        report.markers.system = Some(Marker::nil());
        report.inventory.memory = Some(1 << 30);
        for one in plan.units {
            if one.unit.name == DB && one.desired == Phase::Launched {
                assert!(
                    self.complete.replace([node.to_owned()].into()).contains(node),
                    "{node} lacks writes"
                );
                self.is_staged.set(false);
            }
            let state = UnitState {
                token: one.token,
                version: one.unit.version,
                phase: one.desired,
                health: Health::Ready,
                ..UnitState::default()
            };
            report.units.insert(one.unit.name.clone(), state);
        }
        Arc::new(report)
    }

    fn change(&self, changes: Vec<Change>) -> Result<()> {
        self.apply(ScheduleCommand::Change(changes))?;
        loop {
            let decision = decide(&self.table(), &Assessment::default(), |_| true, 0);
            let Some(decision) = decision else { return Ok(()) };
            self.apply(ScheduleCommand::Decide(decision))?;
            for node in NODES {
                self.apply(ScheduleCommand::Report { node: node.into(), report: self.report(node) })?;
            }
        }
    }

    fn start(&self, name: &str, node: &str, mounts: &str, rules: &str) {
        let name = format!("{name}.service");
        let text = format!("[Service]\nExecStart=/bin/docker run {mounts} image\n[X-Fleet]\n{rules}\n");
        let replaces = self.table().units.get(&name).map(|old| old.signed.version);
        let unit = Arc::new(SignedUnit {
            name,
            text,
            version: self.catalog.borrow().index(),
            ..SignedUnit::default()
        });
        let adopt = replaces.is_none().then(|| node.to_owned()).into_iter().collect();
        let mut put = Change::Put(Box::new(Submission {
            unit,
            desired: Phase::Launched,
            replaces,
            adopt,
            ..Submission::default()
        }));
        put.prepare().unwrap();
        self.change(vec![put]).unwrap();
    }

    fn begin(&self, id: &str, from: &str, to: &str) -> Change {
        let units = [(DB.to_owned(), self.table().units[DB].signed.version)].into();
        let transfer = Transfer {
            units,
            from: from.into(),
            to: to.into(),
            paths: ["/srv/more".into()].into(),
            ..Transfer::default()
        };
        Change::Transfer(TransferChange::Begin { id: id.into(), transfer })
    }

    fn nodes(&self, name: &str) -> String {
        self.table().overview().units[&format!("{name}.service")].copies.keys().cloned().collect()
    }

    fn step<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let step = self.steps.replace(self.steps.get() + 1);
        match self.fault.get().filter(|(at, fault)| *at == step || (*at < step && *fault == Fault::Kill)) {
            None => return work(),
            Some((_, Fault::Interrupt)) => {
                self.is_interrupted.store(true, Ordering::SeqCst);
                return work();
            }
            Some((_, Fault::LostResponse)) => drop(work()),
            Some(_) => {}
        }
        anyhow::bail!("injected fault")
    }

    /// Returns the command's output, as an error if the command fails.
    fn run<T>(&self, command: impl FnOnce(&mut Mover<'_>) -> Result<T>) -> Result<String, String> {
        let mut log = Log(String::new());
        let result = command(&mut Mover {
            cluster: &Cluster::new(self),
            hosts: &mut &*self,
            wait: Duration::ZERO,
            output: &mut log,
        });
        self.fault.set(None);
        self.is_interrupted.store(false, Ordering::SeqCst);
        result.map(|_| log.0.clone()).map_err(|error| log.0 + &report(&error))
    }

    fn move_with(&self, to: &str, paths: &[&str]) -> Result<String, String> {
        let named =
            NamedData { paths: paths.iter().map(ToString::to_string).collect(), ..NamedData::default() };
        self.run(|mover| match mover.prepare(DB, to, &named)? {
            Some((plan, bytes)) => {
                let flag = &self.is_interrupted;
                Attempt::run(mover, &plan, Some(bytes), &|| flag.load(Ordering::SeqCst))
            }
            None => Ok(()),
        })
    }

    fn move_to(&self, to: &str) -> Result<String, String> {
        self.move_with(to, &[])
    }

    fn drain(&self, node: &str, force: bool) -> Result<String, String> {
        let options = drain::Options { force, partial: false, wait: Some(Duration::ZERO) };
        self.run(|mover| drain::drain(mover.cluster, &[node.into()], &options, mover.output))
    }
}

impl Transport for World {
    fn send(&self, request: &Request) -> Result<String> {
        self.step(|| {
            let table = self.table();
            Ok(match request {
                Request::Changes(changes) => self.change(changes.clone()).map(|()| "true".to_owned())?,
                Request::Units(names) => serde_json::to_string(
                    &names.iter().map(|name| &table.units[name].signed).collect::<Vec<_>>(),
                )?,
                _ => serde_json::to_string(&Overview { cluster: "test".into(), ..table.overview() })?,
            })
        })
    }
}

impl Hosts for &World {
    fn connect(&mut self, _: &Overview, node: &str, _: &mut dyn Console) -> Result<()> {
        ensure!(node != self.unreachable.get(), "cannot reach {node}");
        self.step(|| Ok(()))
    }
    fn check(&self, _: &MovePlan, _: &Overview, _: &mut dyn Console) -> Result<u64> {
        self.step(|| Ok(1))
    }
    fn confirm_stopped(&self, _: &MovePlan) -> Result<()> {
        self.step(|| Ok(()))
    }
    fn stage(
        &self,
        plan: &MovePlan,
        id: &str,
        _: &(dyn Fn(u64) + Sync),
        _: &(dyn Fn() -> bool + Sync),
    ) -> Result<()> {
        self.step(|| {
            self.is_staged.set(plan.units.contains_key(DB));
            self.during_copy.take().inspect(|event| event(self));
            anyhow::ensure!(self.table().transfers.contains_key(id), "tar: the staging directory is gone");
            Ok(())
        })
    }
    fn activate(&self, plan: &MovePlan, _: &str) -> Result<Vec<String>> {
        self.step(|| {
            self.complete.borrow_mut().extend(self.is_staged.take().then(|| plan.transfer.to.clone()));
            self.copied.replace(plan.stores.iter().map(ToString::to_string).collect());
            Ok(Vec::new())
        })
    }
    fn discard(&self, _: &MovePlan) -> Result<()> {
        self.step(|| Ok(self.is_staged.take())).map(drop)
    }
    fn guard(&self, _: &str, _: &guard::Request) -> Result<Vec<CopyReport>> {
        Ok(Vec::new())
    }
    fn removal_commands(&self, _: &MovePlan) -> Vec<String> {
        Vec::new()
    }
    fn new_id(&self) -> Result<String> {
        Ok(self.steps.get().to_string())
    }
}

#[track_caller]
fn assert_fails(result: Result<String, String>, wanted: &str) {
    let output = result.unwrap_err();
    assert!(output.contains(wanted), "{output}");
}

#[test]
fn unit_keeps_all_data_after_a_fault_at_any_step() {
    let clean = World::new();
    clean.move_to("b").unwrap();
    for step in 0..clean.steps.get() {
        for (fault, cancels) in [
            (Fault::Error, false),
            (Fault::LostResponse, false),
            (Fault::Interrupt, false),
            (Fault::Kill, false),
            (Fault::Kill, true),
        ] {
            let world = World::new();
            world.fault.set(Some((step, fault)));
            let result = world.move_to("b");
            match (world.nodes("db").as_str(), &result) {
                ("", Err(output)) if fault == Fault::Kill && output.contains("db.service --cancel") => {}
                ("b", Err(output)) if !output.contains("was cancelled") => {}
                ("a", Err(_)) | ("b", Ok(_)) => {}
                other => panic!("{fault:?} at step {step}: {other:?}"),
            }
            if cancels {
                world.unreachable.set("b");
                world.run(|mover| mover.cancel(DB)).unwrap();
                assert_eq!(world.nodes("db"), world.table().pins[DB].node);
                world.unreachable.set("");
            }
            world.move_to("b").unwrap();
            assert_eq!((world.nodes("db").as_str(), world.table().transfers.len()), ("b", 0));
        }
    }
}

#[test]
fn peers_followers_and_units_that_share_data_move_together() {
    let world = World::new();
    world.start("net", "a", "", "");
    world.start("db", "a", "-v data:/data -v /srv/db/log:/log", "Pinned=true\nMachineOf=net.service");
    world.start("backup", "a", "-v data:/data:ro -v /srv/db:/out", "");
    world.start("sidecar", "a", "", "MachineOf=db.service");
    world.start("cache", "a", "-v cache:/data", "MachineOf=sidecar.service");
    world.start("other", "a", "-v /:/host:ro -v /srv/db2:/data", "");
    world.move_to("b").unwrap();
    assert_eq!(
        ["net", "db", "backup", "sidecar", "cache", "other"].map(|name| world.nodes(name)).concat(),
        "bbbbba"
    );
    assert_eq!(*world.copied.borrow(), ["docker volume cache", "docker volume data", "/srv/db"]);
    assert!(!world.table().pins.contains_key("sidecar.service"));
}

#[test]
fn unsafe_move_is_refused_before_the_unit_stops() {
    for (name, node, mounts, rules, wanted) in [
        ("other", "b", "-v data:/data", "", "also uses docker volume data on b"),
        ("other", "a", "-v data:/data", "Global=true", "also uses docker volume data on a"),
        ("other", "b", "", "Conflicts=db.service", "(Conflicts)"),
        ("other", "a", "-v ${D}:/data", "MachineOf=db.service", "cannot be located"),
        ("db", "a", "-v /etc:/etc", "", "no data that can be copied"),
    ] {
        let world = World::new();
        world.start(name, node, mounts, rules);
        let before = world.table();
        assert_fails(world.move_to("b"), wanted);
        assert_eq!(world.table(), before);
    }
}

#[test]
fn memory_of_an_unloaded_pinned_unit_is_not_given_to_a_move() {
    let world = World::new();
    world.start("db", "a", "-v data:/data", "ReserveMemory=600M");
    world.start("other", "b", "", "Pinned=true\nReserveMemory=600M");
    world.change(vec![Change::SetState { name: "other.service".into(), desired: Phase::Inactive }]).unwrap();
    assert_fails(world.move_to("b"), "unreserved memory");
    world.move_to("c").unwrap();
}

#[test]
fn named_data_is_validated_and_must_be_named_again_in_a_takeover() {
    let world = World::new();
    world.start("db", "a", "-v ${D}:/data", "Pinned=true");
    assert_fails(world.move_with("b", &["/var/lib/"]), "belongs to the machine");
    assert_fails(world.move_with("b", &["/srv/../etc"]), "not a valid");
    world.change(vec![world.begin("killed", "a", "b")]).unwrap();
    assert_fails(world.move_to("c"), "not finished");
    assert_fails(world.move_to("b"), "--path /srv/more");
    world.move_with("b", &["/srv/more"]).unwrap();
    assert_eq!(*world.copied.borrow(), ["/srv/more"]);
}

#[test]
fn change_during_the_copy_prevents_activation() {
    let events: [fn(&World); 3] = [
        |world| world.start("other", "b", "-v data:/data", ""),
        |world| world.start("db", "a", "-v new:/data", "Pinned=true"),
        |world| drop(world.run(|mover| mover.cancel(DB))),
    ];
    for event in events {
        let world = World::new();
        world.during_copy.set(Some(event));
        assert_fails(world.move_to("b"), "all data is still on a");
        assert_eq!((world.nodes("db").as_str(), world.copied.borrow().len()), ("a", 0));
    }
}

#[test]
fn superseded_attempt_leaves_the_new_one_alone() {
    let world = World::new();
    world.during_copy.set(Some(|world| {
        let id = world.table().transfer_of(DB).unwrap().0.clone();
        world
            .change(vec![Change::Transfer(TransferChange::Cancel { id }), world.begin("new", "a", "b")])
            .unwrap();
    }));
    assert_fails(world.move_to("b"), "taken it over");
    assert!(world.is_staged.get() && world.table().transfers.contains_key("new"));
}

#[test]
fn stopped_or_unloaded_unit_keeps_its_state() {
    for desired in [Phase::Loaded, Phase::Inactive] {
        let world = World::new();
        world.change(vec![Change::SetState { name: DB.into(), desired }]).unwrap();
        world.move_to("b").unwrap();
        assert_eq!((world.table().units[DB].desired, world.table().pins[DB].node.as_str()), (desired, "b"));
    }
}

#[test]
fn move_without_data_only_sets_the_pin() {
    let world = World::new();
    world.start("cache", "a", "-v cache:/data", "");
    world.run(|mover| mover.move_without_data("cache.service", "c")).unwrap();
    assert_eq!((world.nodes("cache").as_str(), world.copied.borrow().len()), ("c", 0));
}

#[test]
fn departure_checks_all_moves_first_and_avoids_leaving_machines() {
    let (world, leaving) = (World::new(), ["a".to_owned(), "b".to_owned()]);
    assert_fails(world.drain("a", false), "--move-data");
    world.start("other", "b", "-v data:/data", "");
    assert_fails(world.run(|mover| mover.vacate(&leaving, false)), "also uses docker volume data on c");
    assert_eq!(world.nodes("db"), "a");
    world.start("other", "b", "-v other:/data", "");
    world.run(|mover| mover.vacate(&leaving, false)).unwrap();
    assert_eq!(world.nodes("db") + &world.nodes("other"), "cc");
    world.drain("a", false).unwrap();
}

#[test]
fn forced_commands_refuse_the_machines_and_units_of_a_transfer() {
    let world = World::new();
    world.change(vec![world.begin("1", "a", "b")]).unwrap();
    for node in ["a", "b"] {
        assert_fails(world.drain(node, true), "--cancel");
        assert_fails(
            world.run(|mover| {
                removal::before_removal(mover.cluster, &[node], false, true, mover.wait, mover.output)
            }),
            "--cancel",
        );
        assert_fails(world.run(|mover| mover.move_without_data(DB, node)), "--cancel");
    }
}

#[test]
fn table_rejects_a_transfer_with_wrong_machines_or_a_busy_unit() {
    let world = World::new();
    for (from, to) in [("b", "c"), ("a", "a"), ("a", "unknown")] {
        world.change(vec![world.begin("1", from, to)]).unwrap_err();
    }
    world.change(vec![world.begin("1", "a", "b")]).unwrap();
    world.change(vec![world.begin("2", "a", "c")]).unwrap_err();
}

#[test]
fn table_commits_only_an_intact_transfer_of_stopped_units() {
    let (world, commit) = (World::new(), Change::Transfer(TransferChange::Commit { id: "1".into() }));
    world.change(vec![world.begin("1", "a", "b"), commit.clone()]).unwrap_err();
    world.change(vec![world.begin("1", "a", "b")]).unwrap();
    world.table().change(&commit).unwrap();
    let events: [fn(&mut Schedule); 4] = [
        |table| Arc::make_mut(&mut table.machines["b"].report).markers.system = Some(Marker::max()),
        |table| Arc::make_mut(&mut Arc::make_mut(&mut table.units[DB]).signed).version += 1,
        |table| table.change(&Change::Destroy { name: DB.into() }).unwrap(),
        |table| table.change(&Change::Transfer(TransferChange::Cancel { id: "1".into() })).unwrap(),
    ];
    for event in events {
        let mut table = world.table();
        event(&mut table);
        table.change(&commit).unwrap_err();
    }
}
