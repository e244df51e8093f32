//! Runs updates and rollbacks against the real table and planner, with machines that follow their plans at once.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use corediscover_base::protocol;
use corediscover_catalog::schedule::change::{Change, Submission};
use corediscover_catalog::schedule::messages::{Health, Report, UnitState};
use corediscover_catalog::schedule::overview::{ScheduleQuery, ScheduleRows};
use corediscover_catalog::schedule::rows::{Drain, Phase, SignedUnit};
use corediscover_catalog::schedule::validation::parse_unit;
use corediscover_catalog::schedule::{Schedule, ScheduleCommand};
use corediscover_catalog::state::{Catalog, Command, TableCommand};
use corediscover_host::console::Console;

use super::cluster::Cluster;
use super::deploy::{Update, next_version};
use super::signers::{self, KeyFiles};
use super::transport::{Request, Transport};
use super::{preflight, rollback, rollout};
use crate::model::liveness::Assessment;
use crate::model::planner::decide;

const NODES: [&str; 2] = ["a", "b"];
const FIRST: &str = "StartFirst=true";

#[derive(Default)]
struct Machines {
    catalog: Catalog,
    /// By node and unit name.
    installed: BTreeMap<&'static str, BTreeMap<String, Arc<SignedUnit>>>,
    /// The programs that have started (`+`) and stopped (`-`), with their nodes.
    events: Vec<String>,
}

fn program(unit: &SignedUnit) -> &str {
    unit.text.lines().find_map(|line| line.strip_prefix("ExecStart=/")).unwrap()
}

impl Machines {
    fn table(&self) -> &Schedule {
        self.catalog.table()
    }

    fn apply(&mut self, command: ScheduleCommand) {
        self.catalog
            .apply(self.catalog.index() + 1, &Command::Table(TableCommand::Schedule(command)))
            .result
            .unwrap();
        if let Some(decision) = decide(self.table(), &Assessment::default(), |_| true, 0) {
            self.apply(ScheduleCommand::Decide(decision));
        }
    }

    fn follow_plan(&mut self, node: &'static str) {
        let (plan, mut old) = (self.table().plan_for(node), self.installed.remove(node).unwrap_or_default());
        let mut units = BTreeMap::new();
        for next in plan.units {
            let running = old.remove(&next.unit.name);
            let unit = running.clone().filter(|_| next.held).unwrap_or(next.unit);
            if running.is_none_or(|running| running.text != unit.text) {
                self.events.push(format!("{node}+{}", program(&unit)));
            }
            let state = UnitState {
                token: next.token,
                version: unit.version,
                phase: next.desired,
                hash: parse_unit(&unit.name, &unit.text).unwrap().hash,
                health: if program(&unit) == "bad" { Health::Failed } else { Health::Ready },
                ..UnitState::default()
            };
            units.insert(unit.name.clone(), state);
            self.installed.entry(node).or_default().insert(unit.name.clone(), unit);
        }
        self.events.extend(old.values().map(|unit| format!("{node}-{}", program(unit))));
        let report =
            Report { epoch: plan.epoch, units, ..Report::clone(&self.table().machines[node].report) };
        self.apply(ScheduleCommand::Report { node: node.into(), report: Arc::new(report) });
    }
}

struct Silent;

impl Console for Silent {
    fn data(&mut self, _: &str) -> anyhow::Result<()> {
        Ok(())
    }

    fn bytes(&mut self, _: &[u8]) -> anyhow::Result<()> {
        Ok(())
    }

    fn note(&mut self, _: &str) {}

    fn verbatim_note(&mut self, _: &str) {}
}

struct Fixture {
    machines: RefCell<Machines>,
    keys: KeyFiles,
    _directory: tempfile::TempDir,
}

impl Transport for Fixture {
    fn send(&self, request: &Request) -> anyhow::Result<String> {
        let mut machines = self.machines.borrow_mut();
        let query = match request {
            Request::Changes(changes) => {
                let mut changes = changes.clone();
                changes.iter_mut().try_for_each(Change::prepare).unwrap();
                machines.apply(ScheduleCommand::Change(changes));
                for node in NODES.repeat(3) {
                    machines.follow_plan(node);
                }
                return Ok("true".into());
            }
            Request::Units(names) => ScheduleQuery::Units(names.iter().cloned().collect()),
            Request::Previous(names) => ScheduleQuery::Previous(names.iter().cloned().collect()),
            _ => ScheduleQuery::Overview,
        };
        Ok(match machines.table().query(&query) {
            ScheduleRows::Overview(mut overview) => {
                overview.cluster = "test".into();
                serde_json::to_string(&overview)?
            }
            ScheduleRows::Units(units) => serde_json::to_string(&units)?,
            other => panic!("{other:?}"),
        })
    }
}

impl Fixture {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        std::process::Command::new("ssh-keygen")
            .args(["-qt", "ed25519", "-N", "", "-f"])
            .arg(&path)
            .status()
            .unwrap();
        let keys = KeyFiles { given: Some(path), ..KeyFiles::default() };
        let mut machines = Machines::default();
        machines.catalog.apply(1, &Command::Protocol { number: protocol::CURRENT });
        for node in NODES {
            let mut report = Report { machine_id: node.into(), ..Report::default() };
            report.signers.insert(signers::own_key(&keys, |_| true).unwrap().public.fingerprint());
            report.inventory.memory = Some(4 << 30);
            machines.apply(ScheduleCommand::Attend { node: node.into(), report: Arc::new(report) });
        }
        Self { machines: machines.into(), keys, _directory: directory }
    }

    /// The events since the last call, followed by the error if there is one.
    fn outcome<T>(&self, result: anyhow::Result<T>) -> String {
        let mut events = std::mem::take(&mut self.machines.borrow_mut().events);
        events.extend(result.err().as_ref().map(corediscover_host::hint::causes));
        events.join(" ")
    }

    fn change(&self, change: Change) -> String {
        self.outcome(Cluster::new(self).change(vec![change]))
    }

    fn update(&self, name: &str, program: &str, rules: &str) -> Update {
        let name = format!("{name}.service");
        let stored = self.machines.borrow().table().units.get(&name).map(|unit| unit.signed.clone());
        let replaces = stored.as_ref().map(|unit| unit.version);
        let (version, text) =
            (next_version(replaces), format!("[Service]\nExecStart=/{program}\n[X-Fleet]\n{rules}\n"));
        let submission = |unit, replaces| Submission {
            unit: Arc::new(unit),
            desired: Phase::Launched,
            replaces,
            ..Submission::default()
        };
        let mut fallback = stored.map(|unit| submission(unit.derive(&name, version + 1), Some(version)));
        let mut next = submission(SignedUnit { name, text, version, ..SignedUnit::default() }, replaces);
        let overview = Cluster::new(self).overview().unwrap();
        signers::sign(&self.keys, &overview, fallback.iter_mut().chain([&mut next]), &mut Silent).unwrap();
        Update { next, fallback, attachments: None }
    }

    fn roll_out(&self, updates: &mut [Update], stop_first: bool) -> String {
        let cluster = Cluster::new(self);
        let checked = preflight::run(&cluster, &cluster.overview().unwrap(), updates, [].iter(), stop_first);
        self.outcome(checked.and_then(|()| rollout::run(&cluster, updates, Duration::ZERO, &mut Silent)))
    }

    fn start(&self, name: &str, program: &str, rules: &str) -> String {
        self.roll_out(&mut [self.update(name, program, rules)], false)
    }

    fn roll_back(&self, name: &str) -> String {
        let options = rollback::Options { stop_first: false, wait: Duration::ZERO };
        self.outcome(rollback::run(
            &Cluster::new(self),
            &self.keys,
            &[format!("{name}.service")],
            &options,
            &mut Silent,
        ))
    }
}

#[test]
fn new_version_starts_first_and_does_not_move_again() {
    let fixture = Fixture::new();
    fixture.start("web", "v1", "");
    assert_eq!(fixture.start("web", "v2", FIRST), "b+v2 a-v1");
    assert_eq!(fixture.change(Change::Drain { node: "b".into(), drain: Drain::Move }), "a+v2 b-v2");
    assert_eq!(fixture.change(Change::Drain { node: "b".into(), drain: Drain::Off }), "");
    assert_eq!(fixture.start("web", "v2", FIRST), "");
    assert_eq!(fixture.start("web", "v3", "StartFirst=true\nMachineID=b"), "b+v3 a-v2");
}

#[test]
fn failed_version_restarts_neither_the_old_copy_nor_its_follower() {
    for sidekick in ["announcer", "worker"] {
        let fixture = Fixture::new();
        fixture.start("web", "v1", FIRST);
        fixture.start(sidekick, "side", "MachineOf=web.service");
        let events = fixture.start("web", "bad", FIRST);
        assert!(events.contains("b-bad") && !events.contains("a-") && !events.contains("a+"), "{events}");
        assert!(fixture.start("web", "v2", FIRST).contains("a-side"));
    }
}

#[test]
fn earlier_units_of_a_failed_update_are_restored_without_an_outage() {
    let fixture = Fixture::new();
    fixture.start("web", "v1", FIRST);
    fixture.start("api", "api", "");
    let mut updates = [fixture.update("web", "v2", FIRST), fixture.update("api", "bad", "")];
    assert_eq!(fixture.roll_out(&mut updates, false), "b+v2 a-v1 b+bad b+api a+v1 b-v2");
}

#[test]
fn interrupted_update_can_be_repeated_cancelled_or_corrected() {
    for (program, wanted) in [("bad", ""), ("v1", "b-bad"), ("v2", "b+v2 a-v1")] {
        let fixture = Fixture::new();
        fixture.start("web", "v1", FIRST);
        fixture.change(Change::Put(Box::new(Submission {
            hold: true,
            ..fixture.update("web", "bad", FIRST).next
        })));
        assert_eq!(fixture.start("web", program, FIRST), wanted);
    }
}

#[test]
fn failed_correction_of_an_interrupted_update_keeps_the_old_copy() {
    let fixture = Fixture::new();
    fixture.start("web", "v1", FIRST);
    let interrupted = Submission { hold: true, ..fixture.update("web", "bad", FIRST).next };
    fixture.change(Change::Put(Box::new(interrupted)));
    assert_eq!(fixture.start("web", "bad", "StartFirst=true\nReserveMemory=1G"), "b+bad b+bad");
}

#[test]
fn starting_first_takes_no_other_unit_down() {
    let fixture = Fixture::new();
    fixture.start("web", "v1", "");
    fixture.start("old", "old", "");
    assert!(fixture.start("web", "v2", "StartFirst=true\nReplaces=old.service").contains("would displace"));
    fixture.start("side", "side", "MachineOf=web.service");
    fixture.start("tail", "tail", "MachineOf=side.service\nConflicts=old.service");
    assert!(fixture.start("web", "v2", FIRST).contains("side.service follows it, and cannot move"));
}

#[test]
fn failed_rollback_keeps_a_history_that_has_the_same_text_twice() {
    let fixture = Fixture::new();
    for program in ["v1", "bad", "v1"] {
        fixture.change(Change::Put(Box::new(fixture.update("web", program, "").next)));
    }
    assert_eq!(["web"; 2].map(|name| fixture.roll_back(name)), ["a+bad a+v1"; 2]);
}

#[test]
fn update_that_cannot_work_changes_nothing() {
    let fixture = Fixture::new();
    fixture.start("web", "v1", "ReserveMemory=3G");
    fixture.start("store", "store", "MachineOf=web.service\n[Service]\nStateDirectory=store");
    fixture.start("api", "v1", "");
    for (name, rules, reason) in [
        ("web", "ReserveMemory=5G", "does not fit on a: it has 4 GiB"),
        ("web", "AttachmentDigest=00", "too old for attached files"),
        ("web", FIRST, "store.service has a pin or a local volume on a"),
        ("api", "StartFirst=true\nReserveMemory=2G", "no other machine can run it: a: it has 1 GiB"),
    ] {
        let outcome = fixture.start(name, "v2", rules);
        assert!(outcome.starts_with("nothing was changed") && outcome.contains(reason), "{outcome}");
    }
    assert_eq!(fixture.roll_out(&mut [fixture.update("web", "v2", FIRST)], true), "a+v2");
}

#[test]
fn rollback_skips_failed_versions_and_keeps_a_stopped_unit_stopped() {
    let fixture = Fixture::new();
    for program in ["v1", "v2", "bad", "v3"] {
        fixture.start("web@1", program, "");
        fixture.start("web@2", program, "");
    }
    assert_eq!(fixture.roll_back("web@1"), "a+v2");
    assert_eq!(fixture.roll_back("web@"), "b+v2");
    fixture.change(Change::SetState { name: "web@2.service".into(), desired: Phase::Loaded });
    assert_eq!(fixture.roll_back("web@"), "a+v1 b+v1");
    assert_eq!(fixture.machines.borrow().table().units["web@2.service"].desired, Phase::Loaded);
    assert!(fixture.roll_back("web@").contains("web@1.service has no previous version"));
}

#[test]
fn rollback_does_not_sign_an_altered_text() {
    let fixture = Fixture::new();
    let mut altered = fixture.update("web", "v1", "").next;
    Arc::make_mut(&mut altered.unit).text += "# altered\n";
    fixture.change(Change::Put(Box::new(altered)));
    fixture.start("web", "v2", "");
    assert!(fixture.roll_back("web").contains("its signature is invalid"));
}
