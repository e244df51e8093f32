//! The revisions of an application, and the services to which a rollback returns.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use super::{database, target};
use crate::model::record::{Outcome, Record, Revision, ServiceState};

fn services(version: &str) -> BTreeMap<String, ServiceState> {
    [("web".to_owned(), ServiceState { version: version.to_owned(), ..ServiceState::default() })].into()
}

fn revision(action: &str, version: &str, time: i64) -> Revision {
    Revision { action: action.to_owned(), services: services(version), time, ..Revision::default() }
}

fn record(outcomes: &[Outcome]) -> Record {
    let mut record = Record::default();
    for (at, outcome) in outcomes.iter().enumerate() {
        record.store(Revision { outcome: *outcome, ..record.next(revision("deploy", &format!("v{at}"), 0)) });
    }
    record
}

fn numbers(record: &Record) -> Vec<u64> {
    record.revisions.iter().map(|revision| revision.number).collect()
}

#[test]
fn a_repeated_deployment_continues_its_revision_and_keeps_its_finished_jobs() {
    let mut record = record(&[Outcome::Succeeded, Outcome::Failed]);
    record.revisions[1].finished_jobs.insert("migrate".to_owned());
    record.revisions[1].reason = "web is unhealthy".to_owned();
    let again = record.next(revision("deploy", "v1", 9));
    assert_eq!((again.number, again.time, again.outcome, &*again.reason), (2, 9, Outcome::Unfinished, ""));
    assert!(again.finished_jobs.contains("migrate"));

    record.store(Revision { outcome: Outcome::Succeeded, ..again });
    assert_eq!(numbers(&record), [1, 2]);
    assert_eq!(Some(&record.next(revision("deploy", "v1", 10))), record.current());

    let changed = record.next(revision("deploy", "v0", 11));
    assert_eq!((changed.number, changed.finished_jobs.len()), (3, 0));
}

#[test]
fn five_successes_are_kept_and_failures_do_not_displace_them() {
    assert_eq!(numbers(&record(&[Outcome::Succeeded; 7])), [3, 4, 5, 6, 7]);
    let record = record(&[[Outcome::Succeeded; 5].as_slice(), &[Outcome::RolledBack; 20]].concat());
    assert_eq!(numbers(&record), [1, 2, 3, 4, 5, 21, 22, 23, 24, 25]);
    assert_eq!(record.current().unwrap().number, 5);
}

#[test]
fn a_rollback_keeps_the_new_version_of_a_service_that_may_have_changed_its_data() {
    let old = target(json!({"db": database("db:1"), "web": {"image": "web:1"}}));
    for name in ["db", "renamed"] {
        let failed =
            target(json!({name: database("db:2"), "web": {"image": "web:2"}, "new": {"image": "new"}}));
        assert_eq!(old.fallback(&failed, &BTreeSet::new()).states(), old.states());
        let states = old.fallback(&failed, &[name.to_owned()].into()).states();
        let images: Vec<_> =
            states.iter().map(|(name, state)| (name.as_str(), state.image.as_str())).collect();
        assert_eq!(images, [(name, "db:2"), ("web", "web:1")]);
    }
}

#[test]
fn a_repeated_rollback_finishes_the_interrupted_one() {
    let target = |record: &Record, number| record.rollback_target(number).map(|revision| revision.number);
    let mut record = record(&[Outcome::Succeeded; 2]);
    assert_eq!(target(&record, None), Some(1));

    let rollback = record.next(revision("rollback 1", "v0", 0));
    record.store(rollback.clone());
    assert_eq!([None, Some(2), Some(3)].map(|number| target(&record, number)), [Some(1), Some(2), None]);

    record.store(Revision { outcome: Outcome::Succeeded, ..rollback });
    assert_eq!(target(&record, None), Some(2));
}
