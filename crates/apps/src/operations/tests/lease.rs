//! Tests of two commands that change one application at the same time.

use std::cell::OnceCell;
use std::sync::mpsc::sync_channel;
use std::thread;

use super::simulation::Terminal;
use super::{FIRST, SECOND, Shop, cluster_after};

const RIVAL: Shop = Shop { web: "web:3", ..SECOND };

#[test]
fn second_deployment_is_refused_while_the_first_one_runs() {
    let cluster = &cluster_after(&[FIRST]);
    // Each command runs only while the other one sleeps, so the order of their requests is fixed.
    let (wake_first, first_turn) = sync_channel(1);
    let (wake_second, second_turn) = sync_channel(1);
    thread::scope(|scope| {
        scope.spawn(move || {
            second_turn.recv().unwrap();
            let terminal = Terminal::new(cluster).while_sleeping(|| {
                wake_first.send(()).ok();
                second_turn.recv().ok();
            });
            terminal.run(&RIVAL.deploy()).assert_failure().assert_prints("is changing shop");
        });
        let terminal = Terminal::new(cluster).while_sleeping(move || {
            wake_second.send(()).ok();
            first_turn.recv().ok();
        });
        terminal.run(&SECOND.deploy()).assert_success();
    });
    SECOND.assert_runs_on(cluster);
}

#[test]
fn suspended_deployment_changes_nothing_after_another_one_has_taken_its_lease() {
    let cluster = cluster_after(&[FIRST]);
    let rival = OnceCell::new();
    let terminal = Terminal::new(&cluster).while_sleeping(|| {
        rival.get_or_init(|| cluster.run(&RIVAL.deploy())).assert_success();
    });
    terminal.run(&SECOND.deploy()).assert_failure().assert_prints("another command has changed shop");
    RIVAL.assert_runs_on(&cluster);
    assert_eq!(cluster.take_observations().started, ["db:2", "migrate:2", "web:3", "web:3"]);
}
