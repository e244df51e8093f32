//! Interrupts commands at every step, and checks that repeating them gives the result of an uninterrupted run.
//!
//! A step is a request that changes the cluster. `make test-all` and `make soak` also interrupt each read and each
//! renewal of the lease, which takes several times as long.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use histories::soak;
use serde_json::Value;

use super::simulation::{Command, Fault, FaultKind, Step, Terminal, TestCluster};
use super::{BROKEN, FIRST, SECOND, Shop, cluster_after};
use crate::model::record::Record;
use crate::relay::Request;

/// The record that a request stores, without the time of its lease.
fn stored_record(step: &Step) -> Option<Record> {
    let Step::Write(request) = step else { return None };
    let Request::Put { body, .. } = serde_json::from_str(request).ok()? else { return None };
    let transaction: Value = serde_json::from_str(&body).ok()?;
    let value = STANDARD.decode(transaction[0]["KV"]["Value"].as_str()?).unwrap();
    let mut record: Record = serde_json::from_slice(&value).unwrap();
    if let Some(lease) = &mut record.lease {
        lease.renewed = 0;
    }
    Some(record)
}

/// The faults to inject into a run with these steps.
fn faults(steps: &[Step]) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut last_record = None;
    for (number, step) in steps.iter().enumerate() {
        let is_renewal = stored_record(step).is_some_and(|record| last_record.replace(record) == last_record);
        if (is_renewal || !step.is_write()) && !soak::is_on() {
            continue;
        }
        let mut kinds = vec![FaultKind::CtrlC, FaultKind::Kill, FaultKind::DisconnectBefore];
        if step.is_write() {
            kinds.extend([FaultKind::DisconnectAfter, FaultKind::LoseResponse]);
        }
        faults.extend(kinds.into_iter().map(|kind| Fault { step: number, kind }));
    }
    assert!(!faults.is_empty(), "the command changes nothing");
    faults
}

/// Runs the command on a copy of `start` for each fault, and calls `recover` with the cluster that it leaves.
pub(super) fn interrupt_at_every_step(
    start: &TestCluster,
    command: &Command,
    recover: impl Fn(&TestCluster),
) {
    let uninterrupted = Terminal::new(&start.fork()).answering(true).run(command);
    let steps = uninterrupted.steps;
    let mut seen = Vec::new();
    for fault in faults(&steps) {
        let cluster = start.fork();
        let mut output = String::new();
        let result = catch_unwind(AssertUnwindSafe(|| {
            let run = Terminal::new(&cluster).answering(true).with_fault(fault).run(command);
            output = run.output;
            assert_eq!(run.steps[..=fault.step], steps[..=fault.step], "the run must be reproducible");
            assert!(fault.kind != FaultKind::CtrlC || run.status.is_none(), "the signal was ignored");
            if fault.kind == FaultKind::LoseResponse && stored_record(&steps[fault.step]).is_some() {
                assert_eq!(
                    run.status, uninterrupted.status,
                    "the command must notice that its record was stored"
                );
            }
            // Many faults leave the same state, from which the recovery would be the same.
            let past = cluster.past();
            if !seen.contains(&past) {
                seen.push(past);
                recover(&cluster);
            }
        }));
        assert!(result.is_ok(), "{fault:?} at {:?}. The command had printed:\n{output}", steps[fault.step]);
    }
}

/// The history, which must end with a finished revision. It may keep a row for the interrupted attempt.
fn finished_revisions(cluster: &TestCluster) -> Vec<String> {
    let mut history = cluster.history();
    assert!(!history.last().unwrap().ends_with("unfinished"), "{history:?}");
    history.retain(|row| !row.ends_with("unfinished"));
    history
}

#[test]
fn interrupted_first_deployment_is_finished_by_repeating_it() {
    interrupt_at_every_step(&TestCluster::new(), &FIRST.deploy(), |cluster| {
        cluster.run(&FIRST.deploy()).assert_success();
        FIRST.assert_runs_on(cluster);
        assert_eq!(cluster.take_observations().started, ["db:1", "migrate:1", "web:1", "web:1"]);
        assert_eq!(finished_revisions(cluster), ["deploy: succeeded"]);
    });
}

#[test]
fn interrupted_update_is_finished_by_repeating_it() {
    interrupt_at_every_step(&cluster_after(&[FIRST]), &SECOND.deploy(), |cluster| {
        cluster.run(&SECOND.deploy()).assert_success();
        SECOND.assert_runs_on(cluster);
        let observations = cluster.take_observations();
        assert_eq!(observations.started, ["db:2", "migrate:2", "web:2", "web:2"]);
        assert_eq!(observations.fewest_serving["web"], 2);
        assert_eq!(finished_revisions(cluster), ["deploy: succeeded"; 2]);
    });
}

#[test]
fn interrupted_failing_update_is_undone_by_repeating_it() {
    interrupt_at_every_step(&cluster_after(&[FIRST]), &BROKEN.deploy(), |cluster| {
        cluster.run(&BROKEN.deploy()).assert_failure().assert_prints("shop runs revision 1 again.");
        FIRST.assert_runs_on(cluster);
        let mut observations = cluster.take_observations();
        observations.started.retain(|image| image != BROKEN.web);
        assert_eq!(observations.started, ["migrate:2"]);
        assert_eq!(observations.fewest_serving["web"], 2);
        assert_eq!(finished_revisions(cluster), ["deploy: succeeded", "deploy: rolled back"]);
    });
}

#[test]
fn interrupted_rollback_is_finished_by_repeating_it() {
    let history = ["deploy: succeeded", "deploy: succeeded", "rollback 1: succeeded"];
    interrupt_at_every_step(&cluster_after(&[FIRST, SECOND]), &Command::Rollback(None), |cluster| {
        // A command that has released its lease has ended, and another rollback would return to revision 2.
        if cluster.history() != history || cluster.has_lease() {
            cluster.run(&Command::Rollback(None)).assert_success();
        }
        FIRST.assert_runs_on(cluster);
        let observations = cluster.take_observations();
        assert_eq!(observations.started, ["db:1", "web:1", "web:1"]);
        assert_eq!(observations.fewest_serving["web"], 2);
        assert_eq!(cluster.history(), history);
    });
}

#[test]
fn interrupted_stop_is_finished_by_repeating_it_and_undone_by_a_start() {
    interrupt_at_every_step(&cluster_after(&[FIRST]), &Command::Stop(&[]), |cluster| {
        let other = cluster.fork();
        other.run(&Command::Start(&[])).assert_success();
        FIRST.assert_runs_on(&other);
        cluster.run(&Command::Stop(&[])).assert_success();
        std::assert_matches!(cluster.containers()[..], []);
    });
}

#[test]
fn interrupted_start_is_finished_by_repeating_it() {
    let start = cluster_after(&[FIRST]);
    start.run(&Command::Stop(&[])).assert_success();
    interrupt_at_every_step(&start, &Command::Start(&[]), |cluster| {
        cluster.run(&Command::Start(&[])).assert_success();
        FIRST.assert_runs_on(cluster);
        assert_eq!(cluster.take_observations().started, ["db:1", "web:1", "web:1"]);
    });
}

#[test]
fn ctrl_c_stops_an_update_and_releases_the_lease() {
    let cluster = cluster_after(&[FIRST]);
    let steps = cluster.fork().run(&SECOND.deploy()).steps;
    let replaces_database =
        |step: &Step| matches!(step, Step::Write(request) if request.contains("db@1.service"));
    let fault = Fault { step: steps.iter().position(replaces_database).unwrap(), kind: FaultKind::CtrlC };
    Terminal::new(&cluster)
        .with_fault(fault)
        .run(&SECOND.deploy())
        .assert_prints("Repeat the command to finish it");
    cluster.wait(Duration::from_mins(1));
    assert_eq!(cluster.containers(), ["db:2", "web:1", "web:1"]);
    let run = cluster.run(&SECOND.deploy());
    assert!(!run.assert_success().output.contains("is still running"), "{}", run.output);
}

#[test]
fn ctrl_c_keeps_a_removal_from_deleting_the_data() {
    let cluster = cluster_after(&[FIRST]);
    let steps = cluster.fork().run(&Command::RemoveWithVolumes).steps;
    let releases = |step: &Step| matches!(step, Step::Write(request) if request.starts_with("Release"));
    let fault = Fault { step: steps.iter().position(releases).unwrap(), kind: FaultKind::CtrlC };
    let run = Terminal::new(&cluster).with_fault(fault).run(&Command::RemoveWithVolumes);
    assert_eq!(run.assert_prints("the remaining data stays").status, None);
    assert_eq!(cluster.volumes().len(), 1);
}

#[test]
fn repeated_failing_update_admits_that_the_new_database_stays() {
    let (cluster, broken) = (TestCluster::new(), Shop { db: "db:2", ..BROKEN }.deploy_without_backups());
    cluster.run(&FIRST.deploy_without_backups()).assert_success();
    let steps = cluster.fork().run(&broken).steps;
    let runs_job = |step: &Step| matches!(step, Step::Write(request) if request.contains("migrate@job-"));
    let fault = Fault { step: steps.iter().position(runs_job).unwrap(), kind: FaultKind::Kill };
    Terminal::new(&cluster).with_fault(fault).run(&broken);
    cluster.run(&broken).assert_failure().assert_prints("the new version of db stays");
}
