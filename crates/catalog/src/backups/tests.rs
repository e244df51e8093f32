//! Tests of the schedule's table and its alarms.

use super::*;
use crate::state::recording::assert_recorded;
use crate::state::{Catalog, ServerQuery, TableCommand};

fn catalog(commands: impl IntoIterator<Item = BackupCommand>) -> Catalog {
    Catalog::after_commands(commands.into_iter().map(TableCommand::Backups))
}

fn initialise() -> BackupCommand {
    BackupCommand::Initialise { settings: Settings { enabled: true, ..Settings::default() }.into(), now: 100 }
}

fn upload_to(url: &str) -> BackupCommand {
    let upload = Upload { url: url.into(), secret_access_key: "secret".into(), ..Upload::default() };
    BackupCommand::Configure {
        change: SettingsChange { enabled: Some(true), upload: Some(upload), ..SettingsChange::default() }
            .into(),
        now: 200,
    }
}

fn store(time: i64) -> Store {
    Store { snapshots: vec![StoredSnapshot { time, ..StoredSnapshot::default() }], ..Store::default() }
}

fn saved(time: i64) -> BackupCommand {
    BackupCommand::ReportServer {
        node: "m1".into(),
        store: store(time).into(),
        servers: ["m1".into()].into(),
    }
}

#[test]
fn snapshot_is_due_after_the_interval_a_change_or_a_clock_correction() {
    let delay = |commands: &[BackupCommand]| {
        catalog(commands.to_vec()).table::<Backups>().delay_of("m1", 1000).map(|delay| delay.as_secs())
    };
    assert_eq!(delay(&[]), None);
    assert_eq!(delay(&[initialise()]), Some(2700));
    assert_eq!(delay(&[initialise(), saved(900)]), Some(3500));
    assert_eq!(delay(&[initialise(), saved(900), upload_to("a")]), Some(0));
    assert_eq!(delay(&[initialise(), saved(999_999)]), Some(0));
}

#[test]
fn two_missed_intervals_raise_an_alarm() {
    let catalog = catalog([upload_to("a"), saved(1000)]);
    let alarms = |now| {
        catalog
            .table::<Backups>()
            .report(now)
            .alarms
            .into_iter()
            .map(|alarm| alarm.message)
            .collect::<Vec<_>>()
    };
    assert_eq!(alarms(7000), [""; 0]);
    assert_eq!(
        alarms(9000),
        ["the newest scheduled snapshot is too old", "the newest uploaded snapshot is too old"]
    );
}

#[test]
fn restore_replaces_only_a_default_schedule() {
    let url = |live| {
        catalog([live])
            .after_restoring(&catalog([upload_to("saved")]))
            .table::<Backups>()
            .settings
            .upload
            .clone()
            .unwrap()
            .url
    };
    assert_eq!([url(initialise()), url(upload_to("live"))], ["saved", "live"]);
}

#[test]
fn commands_and_table_keep_the_format_of_protocol_13() {
    let uploaded = BackupCommand::ReportBucket(Store { revision: 3, ..store(300) }.into());
    assert_recorded::<Backups>(
        include_bytes!("../../../../tests/fixtures/protocol-13/backups"),
        [initialise(), upload_to("a"), saved(300), uploaded].map(TableCommand::Backups).into(),
        &[ServerQuery::Backups(400)],
    );
}
