//! Every launched unit that is not known to work has an alarm.

use crate::schedule::detail::{FINISHED, with_log};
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
