//! Tests when the manager registers the account, and which jobs it starts.

use std::sync::Arc;
use std::time::Duration;

use corediscover_catalog::acme::{Account, Acme, Host, HostName, Progress, Settings};
use tokio::time::Instant;

use super::jobs::JobQueue;
use super::retry::{RetrySchedule, Trigger};
use super::status::AccountStatus;
use crate::model::Failure;

const UNIX_TIME: i64 = 1_800_000_000;

fn table() -> Acme {
    let settings = Settings { domains: ["example.com".parse().unwrap()].into(), ..Settings::default() };
    Acme { settings: Arc::new(settings), ..Acme::default() }
}

fn change_email(table: &mut Acme) {
    Arc::make_mut(&mut table.settings).email = Some("ops@example.com".parse().unwrap());
}

/// A leader that begins without an account.
struct Leader {
    table: Acme,
    schedule: RetrySchedule,
    now: Instant,
}

impl Leader {
    fn new() -> Self {
        let table = table();
        Self { schedule: RetrySchedule::new(table.settings.clone()), table, now: Instant::now() }
    }

    fn trigger(&self) -> Option<Trigger> {
        self.schedule.trigger(&self.table, self.now)
    }

    fn attempt(&mut self, result: Result<(), Failure>) {
        let trigger = self.trigger().unwrap();
        self.schedule.record(trigger, self.table.settings.clone(), &result, self.now);
        self.table.error = result.err().map(|failure| failure.message);
    }

    /// Advances the clock until the next attempt is due, and returns the delay in whole seconds.
    fn wait(&mut self) -> u64 {
        let start = self.now;
        while self.trigger().is_none() {
            self.now += Duration::from_secs(1);
            assert!(self.now - start < Duration::from_hours(24), "no attempt follows");
        }
        (self.now - start).as_secs()
    }

    fn fail_and_wait(&mut self) -> u64 {
        self.attempt(Err(Failure::default()));
        self.wait()
    }
}

#[test]
fn backoff_grows_to_ten_minutes_and_a_success_resets_it() {
    let mut leader = Leader::new();
    let delays: Vec<u64> = (0..20).map(|_| leader.fail_and_wait()).collect();
    assert_eq!(delays[..4], [3, 5, 7, 11]);
    assert_eq!(delays[18..], [600, 600]);
    leader.attempt(Ok(()));
    assert_eq!(leader.wait(), 2);
    assert_eq!(leader.fail_and_wait(), 3);
}

#[test]
fn retry_after_delays_one_attempt_by_at_most_three_hours() {
    let mut leader = Leader::new();
    for (requested, delay) in [(100, 100), (1_000_000, 3 * 3600), (0, 7)] {
        leader.attempt(Err(Failure { retry_after: Some(requested), ..Failure::default() }));
        assert_eq!(leader.wait(), delay);
    }
}

#[test]
fn an_operators_command_ends_and_resets_the_backoff() {
    let commands: [fn(&mut Acme); 2] = [change_email, |table| table.error = None];
    for command in commands {
        let mut leader = Leader::new();
        leader.attempt(Err(Failure { retry_after: Some(3600), ..Failure::default() }));
        command(&mut leader.table);
        assert_eq!(leader.trigger(), Some(Trigger::Operator));
        assert_eq!(leader.fail_and_wait(), 2);
    }
}

#[test]
fn a_working_account_is_registered_again_only_after_an_error() {
    let mut leader = Leader::new();
    leader.table.account = Some(Arc::default());
    assert_eq!(leader.trigger(), None);
    leader.table.error = Some("the CA is down".to_owned());
    assert_eq!(leader.trigger(), Some(Trigger::Timer));
}

#[test]
fn no_account_is_registered_while_acme_is_off() {
    let mut leader = Leader::new();
    leader.table.settings = Arc::default();
    assert_eq!(leader.trigger(), None);
}

#[test]
fn an_error_stops_new_jobs_unless_the_email_address_is_outdated() {
    let account = Arc::new(Account::default());
    let mut table = table();
    assert_eq!(AccountStatus::of(&table).usable_account(), None);
    table.account = Some(account.clone());
    assert_eq!(AccountStatus::of(&table).usable_account(), Some(&account));
    table.error = Some("the CA has rejected a request".to_owned());
    assert_eq!(AccountStatus::of(&table).usable_account(), None);
    change_email(&mut table);
    assert_eq!(AccountStatus::of(&table).usable_account(), Some(&account));
}

fn name(label: &str) -> HostName {
    format!("{label}.example.com").parse().unwrap()
}

fn route(table: &mut Acme, label: &str, progress: Progress) {
    table.hosts.insert(name(label), Arc::new(Host { routed: true, progress, ..Host::default() }));
}

#[test]
fn orders_start_first_and_then_the_checks_that_have_waited_longest() {
    let mut table = table();
    let mut queue = JobQueue::default();
    let start = Instant::now();
    let after = |seconds| start + Duration::from_secs(seconds);
    for label in ["early", "future", "late", "unchecked"] {
        route(&mut table, label, Progress { retry_at: UNIX_TIME + 60, ..Progress::default() });
    }
    route(&mut table, "failed", Progress { failures: 1, ..Progress::default() });
    route(&mut table, "new", Progress::default());
    for (label, seconds) in [("early", 1), ("late", 2), ("future", 9), ("new", 9)] {
        queue.finish(name(label), after(seconds));
    }
    assert_eq!(
        queue.start_due(&table, UNIX_TIME, after(2)),
        ["new", "failed", "unchecked", "early"].map(name)
    );
    assert_eq!(queue.start_due(&table, UNIX_TIME, after(2)), [name("late")]);
}

#[test]
fn a_name_that_is_removed_and_added_again_gets_no_second_job() {
    let mut routed = table();
    route(&mut routed, "web", Progress::default());
    let mut queue = JobQueue::default();
    let now = Instant::now();
    assert_eq!(queue.start_due(&routed, UNIX_TIME, now), [name("web")]);
    queue.forget_removed_names(&table());
    std::assert_matches!(queue.start_due(&routed, UNIX_TIME, now)[..], []);
    queue.finish(name("web"), now);
    assert_eq!(queue.start_due(&routed, UNIX_TIME, now), [name("web")]);
}
