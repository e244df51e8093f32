//! Every launched unit that is not known to work has an alarm.

use crate::schedule::detail::{FINISHED, MISSING_BUNDLES, NO_IMAGE, with_log};
use crate::schedule::messages::{Health, UnitState};
use crate::schedule::overview::{CopyView, MachineView, Overview, UnitView};
use crate::schedule::rows::{Phase, Presence};
use crate::schedule::{Schedule, alarms};

fn launched(hash: &str, health: Health) -> UnitView {
    let state = UnitState { health, ..UnitState::default() };
    let copies = [("a".to_owned(), CopyView { up_to_date: true, state, ..CopyView::default() })].into();
    UnitView { hash: hash.to_owned(), desired: Phase::Launched, copies, ..UnitView::default() }
}

fn messages(presence: Presence, units: Vec<UnitView>) -> String {
    let overview = Overview {
        machines: [("a".to_owned(), MachineView { presence, ..MachineView::default() })].into(),
        units: units.into_iter().enumerate().map(|(at, unit)| (format!("web@{at}.service"), unit)).collect(),
        ..Overview::default()
    };
    alarms::of(&overview, &Schedule::default())
        .into_iter()
        .map(|alarm| alarm.message)
        .collect::<Vec<_>>()
        .join("; ")
}

#[test]
fn only_a_ready_unit_on_a_responding_machine_has_no_alarm() {
    for (presence, health, expected) in [
        (Presence::Online, Health::Ready, ""),
        (Presence::Online, Health::Pending, "web@0.service is not ready on a"),
        (Presence::Online, Health::Failed, "web@0.service has failed on a"),
        (Presence::Unreachable, Health::Ready, "web@0.service may be down on a"),
        (Presence::AgentStopped, Health::Pending, "the units on a are not supervised"),
    ] {
        assert_eq!(messages(presence, vec![launched("x", health)]), expected);
    }
    let unplaced = UnitView { desired: Phase::Launched, ..UnitView::default() };
    assert_eq!(messages(Presence::Online, vec![unplaced]), "web@0.service is not running");
}

#[test]
fn only_launched_instances_with_different_files_count_as_mixed_versions() {
    let [old, new] = ["old", "new"].map(|hash| launched(hash, Health::Ready));
    let stopped = UnitView { desired: Phase::Loaded, ..old.clone() };
    assert_eq!(messages(Presence::Online, vec![new.clone(), new.clone(), stopped]), "");
    assert_eq!(messages(Presence::Online, vec![new, old]), "the instances of web@.service run in 2 versions");
}

#[test]
fn finished_service_has_no_alarm() {
    let mut unit = launched("x", Health::Failed);
    unit.copies.get_mut("a").unwrap().state.detail = with_log(FINISHED, "done");
    assert_eq!(messages(Presence::Online, vec![unit]), "");
}

#[test]
fn scheduled_job_has_an_alarm_only_after_a_failed_run_or_during_an_overdue_one() {
    let job = "the job report of the application shop";
    for (desired, detail, expected) in [
        (Phase::Launched, "its next run is at 2024-01-01T03:00:00Z", String::new()),
        (Phase::Launched, "its last run at 2024-01-01T03:00:00Z succeeded", String::new()),
        (Phase::Launched, "it has been running since 2024-01-01T03:00:00Z", String::new()),
        (
            Phase::Launched,
            "its last run at 2024-01-01T03:00:00Z failed: interrupted",
            format!("{job} has failed"),
        ),
        (Phase::Loaded, "its last run at 2024-01-01T03:00:00Z failed: interrupted", String::new()),
        (
            Phase::Launched,
            "it has been running since 2024-01-01T03:00:00Z; that delays its next run",
            format!("{job} is overdue"),
        ),
    ] {
        let mut unit = UnitView { desired, ..launched("x", Health::Ready) };
        unit.copies.get_mut("a").unwrap().state.detail = detail.to_owned();
        let overview = Overview {
            machines: [("a".to_owned(), MachineView::default())].into(),
            units: [("app.shop.report@cron-1.service".to_owned(), unit)].into(),
            ..Overview::default()
        };
        let found = alarms::of(&overview, &Schedule::default());
        assert_eq!(found.into_iter().map(|alarm| alarm.message).collect::<String>(), expected);
    }
}

#[test]
fn alarm_for_missing_files_names_the_command_that_sends_them() {
    let mut unit = launched("x", Health::Failed);
    unit.copies.get_mut("a").unwrap().state.detail = with_log(NO_IMAGE, MISSING_BUNDLES);
    let overview =
        Overview { units: [("app.shop.web@1.service".to_owned(), unit)].into(), ..Overview::default() };
    let cause = alarms::of(&overview, &Schedule::default()).remove(0).cause;
    assert!(cause.starts_with(MISSING_BUNDLES) && cause.contains("`corediscover deploy`"), "{cause}");
}
