//! Tests the decisions against the limits that Let's Encrypt documents.

use std::collections::BTreeSet;

use corediscover_catalog::acme::{
    Acme, AcmeCommand, Certificate, Directory, HOSTS_MAX, Host, HostName, SettingsChange,
};

use super::{DAY, Failure, HOUR, begin, fail, may_order, renewal_time, set_routes};

const START: i64 = 20_000 * DAY;

fn name(number: usize) -> HostName {
    format!("n{number}.example.com").parse().unwrap()
}

fn apply(table: &mut Acme, command: &AcmeCommand) {
    if let Some(next) = table.after(command, 1) {
        *table = next;
    }
}

fn route(table: &mut Acme, count: usize, now: i64) {
    if let Some(command) = set_routes(table, (0..count).map(name).collect(), now) {
        apply(table, &command);
    }
}

fn table(count: usize) -> Acme {
    let mut table = Acme::default();
    let change =
        SettingsChange { domains: vec!["example.com".parse().unwrap()], ..SettingsChange::default() };
    apply(&mut table, &AcmeCommand::Configure(change.into()));
    route(&mut table, count, START);
    table
}

/// Begins an order if that is allowed. It never finishes, as if the leader had crashed.
fn try_order(table: &mut Acme, number: usize, now: i64) -> bool {
    let (name, directory) = (name(number), Directory::default());
    let Some(kind) = may_order(table, &table.hosts[&name], now) else { return false };
    let progress = begin(&table.hosts[&name], now).into();
    apply(
        table,
        &AcmeCommand::Update { name, directory, progress, order: Some((now, kind)), certificate: None },
    );
    true
}

#[test]
fn name_fails_at_most_four_times_an_hour_despite_an_impatient_operator_and_a_flapping_route() {
    let mut table = table(1);
    let attempt = |now: &i64| {
        route(&mut table, 0, *now);
        route(&mut table, 1, *now);
        apply(&mut table, &AcmeCommand::Renew(name(0)));
        try_order(&mut table, 0, *now)
    };
    let times: Vec<i64> = (START..START + 5 * HOUR).step_by(20).filter(attempt).collect();
    assert_eq!(times.len(), 20);
    assert!(times.windows(5).all(|five| five[4] - five[0] >= HOUR));
}

#[test]
fn name_that_keeps_failing_is_tried_once_a_day() {
    let mut table = table(1);
    let times = (START..START + 10 * DAY).step_by(300).filter(|now| try_order(&mut table, 0, *now));
    assert_eq!(times.filter(|time| *time > START + DAY).count(), 9);
}

#[test]
fn many_failing_names_neither_exhaust_the_account_nor_delay_a_working_name() {
    let mut table = table(150);
    for number in 1..150 {
        std::sync::Arc::make_mut(&mut table.hosts[&name(number)]).progress.unreachable = Some(String::new());
    }
    let attempts =
        (START..START + 2 * HOUR).step_by(600).flat_map(|now| (1..150).map(move |number| (number, now)));
    assert_eq!(attempts.filter(|(number, now)| try_order(&mut table, *number, *now)).count(), 140);
    assert!(try_order(&mut table, 0, START + 2 * HOUR));
}

#[test]
fn retry_after_of_the_ca_is_respected() {
    let progress =
        fail(begin(&Host::default(), START), Failure { retry_after: Some(DAY), ..Failure::default() }, START);
    let host = Host { token: None, routed: true, certificate: None, progress };
    assert_eq!([DAY - 1, DAY].map(|time| may_order(&table(0), &host, START + time).is_some()), [false, true]);
}

#[test]
fn renewal_follows_the_window_or_begins_after_two_thirds() {
    let certificate = Certificate { chain: "chain".into(), not_after: 90 * DAY, ..Certificate::default() };
    assert_eq!(renewal_time(&certificate, None), 60 * DAY);
    assert!((10 * DAY..12 * DAY).contains(&renewal_time(&certificate, Some(10 * DAY..12 * DAY))));
    assert_eq!(
        renewal_time(&certificate, Some(-2 * DAY..-DAY)),
        HOUR,
        "a revoked certificate is replaced soon"
    );
    assert!(renewal_time(&certificate, Some(99 * DAY..100 * DAY)) < 80 * DAY);
    let with_wrong_clock = Certificate { received_at: 400 * DAY, ..certificate };
    assert_eq!(renewal_time(&with_wrong_clock, None), 402 * DAY);
}

#[test]
fn full_table_keeps_its_names() {
    let mut table = table(HOSTS_MAX);
    route(&mut table, HOSTS_MAX + 3, START);
    assert_eq!(table.omitted, 3);
    assert_eq!(table.hosts.keys().cloned().collect::<BTreeSet<_>>(), (0..HOSTS_MAX).map(name).collect());
}
