//! Tests of the table of alerts.

use super::*;
use crate::state::recording::assert_recorded;
use crate::state::{
    Catalog, Command, Deregistration, NodeRegistration, Registration, ServerQuery, TableCommand,
};

fn catalog(commands: impl IntoIterator<Item = AlertCommand>) -> Catalog {
    Catalog::after_commands(commands.into_iter().map(TableCommand::Alerts))
}

fn table(commands: impl IntoIterator<Item = AlertCommand>) -> Alerts {
    catalog(commands).table::<Alerts>().clone()
}

fn tested(change: SettingsChange, error: Option<&str>) -> Vec<AlertCommand> {
    vec![
        AlertCommand::StartTest { id: "t".to_owned(), change: Box::new(change) },
        AlertCommand::FinishTest { id: "t".to_owned(), error: error.map(str::to_owned) },
    ]
}

fn urls(webhook: &str) -> SettingsChange {
    let heartbeat = Some("https://beat.test/hidden".into());
    SettingsChange { webhook: Some(webhook.into()), heartbeat, ..SettingsChange::default() }
}

fn set_and(commands: impl IntoIterator<Item = AlertCommand>) -> Vec<AlertCommand> {
    tested(urls("https://hook.test/hidden"), None).into_iter().chain(commands).collect()
}

fn event(transition: Transition, id: &str) -> Event {
    let (message, cause, fix) = ("m2 is down".to_owned(), "a cause".to_owned(), "a fix".to_owned());
    let problem = Problem { id: id.to_owned(), kind: Kind::Machine, message, cause, fix, since: 100 };
    Event { transition, time: 220, problem }
}

fn record(transition: Transition, id: &str) -> AlertCommand {
    AlertCommand::Record(vec![event(transition, id)])
}

fn failure() -> Failure {
    Failure { since: 230, error: "the server responded with status 503".to_owned() }
}

fn end_outage() -> AlertCommand {
    AlertCommand::EndOutage { outages: 0, event: Box::new(event(Transition::Resolved, "quorum")) }
}

#[test]
fn failed_test_keeps_the_previous_settings_and_forgets_the_new_url() {
    let alerts = table(set_and(tested(urls("https://typo.test/"), Some("404"))));
    assert_eq!(alerts.active().unwrap().webhook.expose(), "https://hook.test/hidden");
    assert_eq!((alerts.candidate, alerts.test.unwrap().state), (None, TestState::Failed));
}

#[test]
fn repeated_commands_queue_each_event_once() {
    let (start, end) = (record(Transition::Started, "a"), record(Transition::Resolved, "a"));
    let alerts = table(set_and([start.clone(), start, end.clone(), end, end_outage(), end_outage()]));
    assert_eq!((alerts.queue.len(), alerts.open.len()), (3, 0));
}

#[test]
fn delivery_removes_only_the_events_that_were_sent() {
    let [first, second] = ["a", "b"].map(|id| record(Transition::Started, id));
    let failed = AlertCommand::DeliveryFailed(failure());
    let alerts = table(set_and([first, failed, second, AlertCommand::Delivered(1)]));
    assert_eq!((alerts.queue.keys().collect::<Vec<_>>(), &alerts.delivery_failure), (vec![&2], &None));
}

#[test]
fn full_queue_drops_the_oldest_events_and_counts_them() {
    let events = (0..QUEUE_MAX + 3).map(|number| event(Transition::Started, &number.to_string()));
    let alerts = table(set_and([AlertCommand::Record(events.collect())]));
    assert_eq!((alerts.queue.len(), alerts.dropped()), (QUEUE_MAX, 3));
}

#[test]
fn disks_of_a_node_are_removed_with_it() {
    let mut catalog = catalog(set_and([]));
    let node =
        NodeRegistration { node: "M1".into(), address: "10.0.0.1".into(), ..NodeRegistration::default() };
    let disks = vec![DiskUsage { mount_point: "/".to_owned(), space_percent: 93, inode_percent: 4 }];
    let report =
        Command::Table(TableCommand::Alerts(AlertCommand::ReportDisks { node: "M1".to_owned(), disks }));
    let commands = [
        Command::Register(Box::new(Registration { node, ..Registration::default() })),
        report.clone(),
        Command::Deregister(Deregistration { node: "M1".into(), ..Deregistration::default() }),
        report,
    ];
    let counts = commands.map(|command| {
        catalog.apply(catalog.index() + 1, &command).result.unwrap();
        catalog.table::<Alerts>().disk_watch("M1").unwrap().reported.len()
    });
    assert_eq!(counts, [0, 1, 0, 0]);
}

#[test]
fn restored_settings_are_paused_until_an_operator_resumes_them() {
    let saved = catalog(set_and([record(Transition::Started, "a")]));
    let mut alerts = catalog([]).after_restoring(&saved).table::<Alerts>().clone();
    assert_eq!((alerts.active(), alerts.queue.len(), alerts.report(0).alarms.len()), (None, 0, 1));
    let mut apply = |change| {
        for command in &tested(change, None) {
            alerts.execute(command, 9);
        }
        alerts.active().is_some()
    };
    assert!(!apply(SettingsChange::default()), "a test does not resume the alerts");
    assert!(apply(SettingsChange { resume: true, ..SettingsChange::default() }));
}

#[test]
fn new_webhook_of_a_restored_copy_does_not_inherit_the_heartbeat() {
    let mut alerts = catalog([]).after_restoring(&catalog(set_and([]))).table::<Alerts>().clone();
    let change = SettingsChange { heartbeat: None, ..urls("https://drill.test/") };
    for command in &tested(change, None) {
        alerts.execute(command, 9);
    }
    assert_eq!(alerts.active().unwrap().heartbeat, None);
}

#[test]
fn restore_keeps_what_an_operator_has_set_for_this_cluster() {
    let saved = catalog(tested(urls("https://old.test/"), None));
    for live in [set_and([record(Transition::Started, "a")]), set_and([AlertCommand::TurnOff])] {
        assert_eq!(catalog(live.clone()).after_restoring(&saved).table::<Alerts>(), &table(live));
    }
}

#[test]
fn urls_reach_neither_reports_nor_logs_nor_clients() {
    let commands = set_and(tested(urls("https://hook.test/hidden"), None).into_iter().take(1));
    let catalog = catalog(commands.clone());
    let report = serde_json::to_string(&catalog.table::<Alerts>().report(0)).unwrap();
    let text = format!("{report} {commands:?} {} {catalog:?}", commands[0]);
    assert!(!text.contains("hidden") && !text.contains(".test"), "{text}");
    assert_eq!(catalog.of_every_agent().table::<Alerts>(), &Alerts::default());
}

#[test]
fn commands_and_table_keep_the_format_of_protocol_15() {
    let disks = vec![DiskUsage { mount_point: "/".to_owned(), space_percent: 93, inode_percent: 4 }];
    let commands = [AlertCommand::TurnOff].into_iter().chain(set_and([
        record(Transition::Started, "a"),
        end_outage(),
        AlertCommand::Delivered(1),
        AlertCommand::DeliveryFailed(failure()),
        AlertCommand::Heartbeat(Some(failure())),
        AlertCommand::ReportDisks { node: "m1".to_owned(), disks },
    ]));
    assert_recorded::<Alerts>(
        include_bytes!("../../../../tests/fixtures/protocol-15/alerts"),
        commands.map(TableCommand::Alerts).collect(),
        &[ServerQuery::Alerts(400), ServerQuery::DiskWatch("m1".to_owned())],
    );
}
