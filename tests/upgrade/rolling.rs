//! Tests an upgrade to the new release and a rollback, one machine at a time, under load.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::cluster::{Cluster, Release};
use crate::load::Load;
use crate::requests::{KEYS, value_of};
use crate::support::machine::Machine;

/// Stops a machine gracefully and restarts it on the same data with the binary of `release`.
pub(crate) fn exchange(cluster: &mut Cluster, load: &Load, number: usize, release: Release) {
    let step = format!(
        "{} switches from the {} to the {release}",
        cluster.machines[number].name,
        cluster.release(number)
    );
    load.begin(&step);
    load.leave(number);
    cluster.machines[number].stop();
    cluster.start(number, release);
    cluster.wait_until_healthy(&step);
    cluster.wait_for_services(&step);
    load.return_to(number);
    load.wait_until_served();
}

/// Kills the leader, waits until the other machines serve every kind of request, and restarts it.
fn kill_leader(cluster: &mut Cluster, load: &Load) {
    let number = cluster.leader();
    let release = cluster.release(number);
    let step = format!("{}, the leader ({release}), was killed", cluster.machines[number].name);
    load.begin(&step);
    load.leave(number);
    cluster.machines[number].kill();
    load.wait_until_served();
    cluster.start(number, release);
    cluster.wait_until_healthy(&step);
    cluster.wait_for_services(&step);
    load.return_to(number);
    load.wait_until_served();
}

/// Asserts that every agent has every acknowledged key, and that every key has the value that was written.
pub(crate) fn assert_keys(cluster: &Cluster, acknowledged: &[String]) {
    for machine in &cluster.machines {
        let found = keys(machine);
        for key in acknowledged {
            assert!(found.contains_key(key), "{}: {key} was acknowledged and is lost", machine.name);
        }
        for (key, value) in found {
            assert_eq!(value, value_of(&key), "{}: {key}", machine.name);
        }
    }
}

fn keys(machine: &Machine) -> BTreeMap<String, String> {
    let (status, body) = machine.read(&format!("/v1/kv/{KEYS}?recurse&consistent"));
    assert_eq!(status, 200, "{}", machine.name);
    let rows: Vec<serde_json::Value> = serde_json::from_slice(&body).unwrap();
    let text = |row: &serde_json::Value, name: &str| row[name].as_str().unwrap().to_owned();
    rows.iter()
        .map(|row| {
            (text(row, "Key"), String::from_utf8(STANDARD.decode(text(row, "Value")).unwrap()).unwrap())
        })
        .collect()
}

#[test]
fn rolling_upgrade_and_rollback_keep_serving_and_lose_no_writes() {
    let mut cluster = Cluster::formed(2, Release::Old, &[]);
    let load = Load::on(&cluster);
    load.begin("all machines run the old release");
    load.wait_until_served();
    // Alternate between servers and clients, to cover every combination of release and role.
    for (release, order) in [(Release::New, [3, 0, 1, 4, 2]), (Release::Old, [1, 3, 2, 0, 4])] {
        for (done, number) in order.into_iter().enumerate() {
            exchange(&mut cluster, &load, number, release);
            if done == 1 {
                kill_leader(&mut cluster, &load);
            }
        }
    }
    let acknowledged = load.end();
    assert!(acknowledged.len() > 100, "{} writes were acknowledged", acknowledged.len());
    assert_keys(&cluster, &acknowledged);
}
