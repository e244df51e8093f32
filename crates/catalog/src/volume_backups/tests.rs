//! Tests of the records of backups, their retention and their alarms.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{
    AccessQuery, Attempt, Backup, DeclaredSet, Machine, Origin, Part, Place, Recipe, Repository, SetChange,
    SetName, StoredCopy, UNIT, VolumeBackups, VolumeCommand,
};
use crate::backups::Backups;
use crate::schedule::change::{Change, Submission};
use crate::schedule::cutovers::{Cutover, CutoverKind, Restore};
use crate::schedule::messages::{Health, Report, UnitState};
use crate::schedule::pins::Pin;
use crate::schedule::rows::{self, Phase, Presence, SignedUnit, Unit};
use crate::schedule::{Schedule, ScheduleCommand};
use crate::state::recording::assert_recorded;
use crate::state::{ServerQuery, TableCommand};

const DB: &str = "app.shop.db@1.service";
const TEXT: &str = "[X-Application]\nBackup=shop_data\nBackupInterval=900\nBackupPause=2000\n";

fn name() -> SetName {
    SetName::of_replica("shop", "db", 1).unwrap()
}

fn on(node: &str) -> Repository {
    Repository {
        place: Place::Machine { node: node.to_owned(), disk: node.to_owned() },
        lineage: "c1".to_owned(),
    }
}

fn backup(time: i64, holder: &str) -> Backup {
    let copies = vec![StoredCopy { repository: on(holder), snapshot: format!("{time:x}") }];
    let parts = [("shop_data".to_owned(), Part { bytes: 5, files: 2 })].into();
    Backup { id: format!("{time:08x}"), time, parts, copies, ..Backup::default() }
}

fn origin(node: &str, epoch: u64) -> Origin {
    Origin { node: node.to_owned(), unit: DB.to_owned(), epoch }
}

fn announce(node: &str) -> VolumeCommand {
    VolumeCommand::Announce {
        node: node.to_owned(),
        machine: Machine { disk: node.to_owned(), ..Machine::default() },
    }
}

fn begin(node: &str) -> VolumeCommand {
    VolumeCommand::Begin {
        set: name(),
        node: node.to_owned(),
        unit: DB.to_owned(),
        password: "s3cret".into(),
        now: 0,
    }
}

fn change(change: SetChange) -> VolumeCommand {
    VolumeCommand::Change { set: name(), change: Box::new(change) }
}

fn restored(node: &str, earlier: &str) -> SetChange {
    SetChange::Restored {
        node: node.to_owned(),
        earlier: earlier.to_owned(),
        sources: ["shop_data".to_owned()].into(),
        now: 7,
    }
}

/// Three machines, of which m1 has the database.
struct Cluster {
    table: VolumeBackups,
    schedule: Schedule,
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self { table: VolumeBackups::default(), schedule: Schedule::default() };
        for node in ["m1", "m2", "m3"] {
            let report =
                Arc::new(Report { address: Some(([192, 0, 2, 1], 8301).into()), ..Report::default() });
            cluster
                .schedule
                .machines
                .insert(node.to_owned(), rows::Machine { report, ..rows::Machine::default() });
            cluster.send(&announce(node));
        }
        for name in [DB, UNIT] {
            let signed = Arc::new(SignedUnit { text: TEXT.to_owned(), ..SignedUnit::default() });
            cluster.schedule.units.insert(
                name.to_owned(),
                Arc::new(Unit { signed, desired: Phase::Launched, ..Unit::default() }),
            );
        }
        cluster.pin("m1");
        assert!(cluster.send(&begin("m1")));
        cluster
    }

    fn pin(&mut self, node: &str) {
        self.schedule.pins.insert(DB.to_owned(), Pin::new(node, &Report::default(), 1));
    }

    fn send(&mut self, command: &VolumeCommand) -> bool {
        self.table.execute(command, &self.schedule, "c1", 9)
    }

    fn record(&mut self, backup: Backup) {
        assert!(self.send(&change(SetChange::Record { origin: origin("m1", 0), backup })));
    }

    fn times(&self) -> Vec<i64> {
        self.table.sets[&name()].backups.iter().map(|backup| backup.time).collect()
    }

    fn alarms(&self, now: i64) -> Vec<String> {
        let report = self.table.report(&self.schedule, &Backups::default(), now);
        report.alarms.iter().map(|alarm| format!("{}: {}", alarm.message, alarm.cause)).collect()
    }
}

#[test]
fn machine_that_a_restore_has_replaced_cannot_add_backups() {
    let mut cluster = Cluster::new();
    cluster.pin("m2");
    assert!(cluster.send(&change(restored("m2", "m1"))));
    let record =
        |node, epoch| change(SetChange::Record { origin: origin(node, epoch), backup: backup(1, "m3") });
    for refused in [begin("m1"), record("m1", 0), record("m1", 1), record("m2", 0)] {
        assert!(!cluster.send(&refused), "{refused:?}");
    }
    assert!(cluster.send(&record("m2", 1)));
}

#[test]
fn recent_hourly_and_daily_backups_are_kept() {
    let mut cluster = Cluster::new();
    (0..10 * 96).for_each(|number| cluster.record(backup(number * 900, "m2")));
    let minutes_ago: Vec<i64> = cluster.times().iter().rev().map(|time| (959 * 900 - time) / 60).collect();
    assert_eq!(minutes_ago, [0, 15, 30, 60, 120, 180, 240, 300, 1440, 2880, 4320, 5760, 7200, 8640]);
}

#[test]
fn last_backup_on_another_machine_and_of_earlier_data_never_expire() {
    let mut cluster = Cluster::new();
    cluster.record(Backup { generation: "earlier".to_owned(), ..backup(0, "m2") });
    cluster.record(backup(1, "m2"));
    (1..30).for_each(|day| cluster.record(backup(day * 86_400, "m1")));
    assert_eq!(cluster.times()[..3], [0, 1, 23 * 86_400]);
}

#[test]
fn failed_overdue_and_lost_backups_raise_alarms() {
    let mut cluster = Cluster::new();
    cluster.record(backup(1000, "m2"));
    assert_eq!(cluster.alarms(3000), [""; 0]);
    let overdue = "the backups of shop/db fail: a backup is overdue; the newest backup was taken 1 hour ago";
    assert_eq!(cluster.alarms(5000), [overdue]);
    let attempt = Attempt { error: Some("the disk is full".to_owned()), ..Attempt::default() };
    cluster.send(&change(SetChange::Finish { origin: origin("m1", 0), attempt }));
    assert!(cluster.alarms(1001)[0].starts_with("the backups of shop/db fail: the disk is full"));
    for node in ["m1", "m2"] {
        cluster.schedule.machines[node].presence = Presence::Dead;
    }
    let lost = cluster.alarms(1001).remove(0);
    assert!(
        lost.starts_with("the data of shop/db on m1 is unavailable")
            && lost.ends_with("no backup can be reached"),
        "{lost}"
    );
}

#[test]
fn running_service_whose_backups_never_begin_raises_an_alarm() {
    let mut cluster = Cluster::new();
    cluster.table.sets.clear();
    assert_eq!(cluster.alarms(0), [""; 0]);
    let ready = |name: &str| (name.to_owned(), UnitState { health: Health::Ready, ..UnitState::default() });
    Arc::make_mut(&mut cluster.schedule.machines["m1"].report).units = [DB, UNIT].map(ready).into();
    assert!(cluster.alarms(0)[0].starts_with("the backups of shop/db fail: m1 has not begun them"));
}

#[test]
fn rebuild_from_a_snapshot_without_backups_searches_all_machines() {
    let table = VolumeBackups::default().after_restore(&Cluster::new().table, None, "c2", 20);
    assert_eq!(table.sets[&name()].unscanned, ["m1", "m2", "m3"].map(on).into());
}

#[test]
fn report_has_no_password() {
    let Cluster { table, schedule } = Cluster::new();
    assert!(
        !serde_json::to_string(&table.report(&schedule, &Backups::default(), 0)).unwrap().contains("s3cret")
    );
}

#[test]
fn restored_snapshot_does_not_roll_the_backups_back() {
    let mut cluster = Cluster::new();
    let saved = cluster.table.clone();
    cluster.record(backup(1, "m2"));
    assert_eq!(cluster.table.after_restore(&saved, Some("https://s3.test/b"), "c1", 20), cluster.table);
}

#[test]
fn rebuilt_cluster_gets_its_own_lineage_and_imports_newer_backups() {
    let mut cluster = Cluster::new();
    cluster.record(backup(1, "m2"));
    cluster.table =
        VolumeBackups::default().after_restore(&cluster.table, Some("https://s3.test/b"), "c2", 20);
    assert_eq!(
        (cluster.table.lineage.as_str(), &cluster.table.predecessors),
        ("c2", &["c1".to_owned()].into())
    );
    assert_eq!(cluster.table.sets[&name()].unscanned.len(), 2);
    let import =
        change(SetChange::Import { repository: on("m2"), backups: vec![backup(3, "m2"), backup(2, "m2")] });
    assert!(cluster.send(&import));
    assert_eq!(cluster.table.sets[&name()].unscanned.len(), 1);
    assert_eq!(cluster.times(), [2, 3]);
}

#[test]
fn replicas_that_share_files_form_one_set() {
    let text =
        |source: &str, seconds: u32| format!("[X-Application]\nBackup={source}\nBackupInterval={seconds}\n");
    let units = [
        ("app.shop.web@1.service", text("/srv/a/uploads", 60)),
        ("app.shop.db@1.service", text("/srv/a", 900)),
        ("app.shop.db@v0123456789.service", text("other", 900)),
        ("app.shop.queue@2.service", text("queue_%i", 900)),
        ("app.blog.db@1.service", text("/srv/a", 900)),
    ];
    let sets = DeclaredSet::all(units.iter().map(|(name, text)| (*name, text.as_str())));
    let describe =
        |set: &DeclaredSet| format!("{} {:?} {}", set.name, set.policy.sources, set.policy.interval_seconds);
    assert_eq!(
        sets.iter().map(describe).collect::<Vec<_>>(),
        [r#"blog/db {"/srv/a"} 900"#, r#"shop/db {"/srv/a"} 60"#, r#"shop/queue~2 {"queue_2"} 900"#]
    );
}

#[test]
fn ids_that_are_paths_or_options_are_refused() {
    for id in ["../x", "--help", ""] {
        let mut backup = backup(1, "m2");
        backup.copies[0].snapshot = id.to_owned();
        assert!(change(SetChange::Record { origin: origin("m1", 0), backup }).check().is_err(), "{id}");
    }
    assert!(
        ["shop", "shop/..", "a/b/c", "/db"].iter().all(|name| SetName::try_from((*name).to_owned()).is_err())
    );
}

#[test]
fn recipe_of_format_1_opens_whole() {
    let fixture = include_str!("../../../../tests/fixtures/volume-backups-1/backup.json");
    let recipe: Recipe = serde_json::from_str(fixture).unwrap();
    assert_eq!(serde_json::json!(recipe).to_string(), fixture.trim_end());
}

#[test]
fn commands_and_table_keep_the_format_of_protocol_15() {
    let unit = Arc::new(SignedUnit {
        name: DB.to_owned(),
        text: format!("[Service]\nExecStart=/bin/true\n{TEXT}"),
        version: 1,
        ..SignedUnit::default()
    });
    let report = Arc::new(Report { address: Some(([192, 0, 2, 1], 8301).into()), ..Report::default() });
    let put = Change::Put(Box::new(Submission { unit, desired: Phase::Launched, ..Submission::default() }));
    let schedule = [
        ScheduleCommand::Attend { node: "m1".to_owned(), report },
        ScheduleCommand::Change(vec![
            put,
            Change::EnablePins,
            Change::Unpin { name: DB.to_owned(), to: Some("m1".to_owned()) },
        ]),
    ];
    let attempt = Attempt {
        time: 1,
        seconds: 2,
        requests: 1,
        error: Some("no bucket".to_owned()),
        unchanged_since: None,
    };
    let mut in_bucket = backup(1, "m2");
    in_bucket.copies[0].repository.place = Place::Bucket { url: "https://s3.test/b".to_owned() };
    let changes = [
        SetChange::Delete,
        SetChange::Request,
        SetChange::Record { origin: origin("m1", 0), backup: backup(1, "m2") },
        SetChange::Record { origin: origin("m1", 0), backup: in_bucket },
        restored("m1", "m3"),
        SetChange::Finish { origin: origin("m1", 1), attempt },
        SetChange::Retired { node: "m2".to_owned() },
        SetChange::Inspected {
            repository: on("m2"),
            lost: BTreeSet::new(),
            problem: Some("damaged".to_owned()),
        },
        SetChange::Import { repository: on("m2"), backups: vec![backup(1, "m2")] },
    ];
    let mut commands = Vec::from(changes.map(change));
    commands.splice(1..1, [announce("m1"), begin("m1")]);
    assert_recorded::<VolumeBackups>(
        include_bytes!("../../../../tests/fixtures/protocol-15/volume-backups"),
        schedule
            .map(TableCommand::Schedule)
            .into_iter()
            .chain(commands.into_iter().map(TableCommand::VolumeBackups))
            .collect(),
        &[ServerQuery::VolumeBackups(400), ServerQuery::VolumeAccess(AccessQuery::Set(name()))],
    );
}

#[test]
fn commands_and_tables_keep_the_format_of_protocol_16() {
    let unit = Arc::new(SignedUnit {
        name: DB.to_owned(),
        text: TEXT.to_owned(),
        version: 1,
        ..SignedUnit::default()
    });
    let state = UnitState { has_changed_files: true, ..UnitState::default() };
    let report = Arc::new(Report { units: [(DB.to_owned(), state)].into(), ..Report::default() });
    let restore = Restore {
        service: "db".to_owned(),
        index: 1,
        backups: [("shop/db".to_owned(), "00000001".to_owned())].into(),
        from: "m3".to_owned(),
        to: "m1".to_owned(),
        running: [DB.to_owned()].into(),
    };
    let cutover = |application: &str, kind| Change::SetCutover {
        application: application.to_owned(),
        replaces: None,
        cutover: Some(Cutover { id: "5f".to_owned(), kind }),
    };
    let schedule = [
        ScheduleCommand::Attend { node: "m1".to_owned(), report },
        ScheduleCommand::Change(vec![
            Change::Put(Box::new(Submission { unit, desired: Phase::Launched, ..Submission::default() })),
            Change::Unpin { name: DB.to_owned(), to: Some("m1".to_owned()) },
            cutover("shop", CutoverKind::Restore(restore)),
            cutover("blog", CutoverKind::Adoption { node: "m1".to_owned() }),
        ]),
    ];
    let attempt = Attempt { time: 9, unchanged_since: Some("00000001".to_owned()), ..Attempt::default() };
    let changes = [
        SetChange::Record {
            origin: origin("m1", 0),
            backup: Backup { is_before_update: true, ..backup(1, "m2") },
        },
        restored("m1", "m3"),
        SetChange::Diverged { node: "m3".to_owned() },
        SetChange::Finish { origin: origin("m1", 1), attempt },
    ];
    let volumes = [announce("m1"), begin("m1")].into_iter().chain(changes.map(change));
    let commands: Vec<_> = schedule
        .map(TableCommand::Schedule)
        .into_iter()
        .chain(volumes.map(TableCommand::VolumeBackups))
        .collect();
    let fixture = include_bytes!("../../../../tests/fixtures/protocol-16/restores");
    let queries = [ServerQuery::VolumeAccess(AccessQuery::Set(name()))];
    assert_recorded::<VolumeBackups>(fixture, commands.clone(), &queries);
    assert_recorded::<Schedule>(fixture, commands, &queries);
}
