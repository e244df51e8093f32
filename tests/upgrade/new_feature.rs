//! Tests that a feature of a new protocol version stays disabled while any server runs the old release, and
//! is enabled once none does. After its first use, the old release rejects the servers' data. The feature is
//! network coordinates for upgrades from release 0.1, the cluster's ACL policy for upgrades from 0.2, pinned
//! units and attachments for upgrades from 0.3, and the table of applications for upgrades from 0.4.

use serde_json::json;

use crate::cluster::{Cluster, Release, SERVERS};
use crate::load::Load;
use crate::requests::OUTSIDE_NODE;
use crate::rolling::{assert_keys, exchange};
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT};
use crate::{acls, secure_cluster};

/// The client that stays on the old release.
pub(crate) const OLD_CLIENT: usize = 4;

/// The old release's errors for a snapshot or log entry of a later protocol version.
const REFUSALS: [&str; 3] = [
    "the catalog snapshot has format",
    "of the log is not a command that this version knows",
    "needs protocol",
];

/// Stores a coordinate for the node that has no agent, so nothing else updates it. Returns the response's
/// status and body.
fn update(asked: &Machine, error: f64) -> Option<(u16, String)> {
    let coordinate =
        json!({"Vec": [0, 0, 0, 0, 0, 0, 0, 0], "Error": error, "Adjustment": 0, "Height": 0.00001});
    let body = json!({"Node": OUTSIDE_NODE, "Segment": "", "Coord": coordinate}).to_string();
    let (status, _, text) = asked.request("PUT", "/v1/coordinate/update", body.as_bytes())?;
    Some((status, String::from_utf8_lossy(&text).into_owned()))
}

/// Waits until every agent of the new release has the coordinate that was stored with this error.
#[track_caller]
fn assert_stored(cluster: &Cluster, error: f64) {
    for machine in &cluster.machines[..OLD_CLIENT] {
        eventually(TIMEOUT, &format!("{} has the coordinate with error {error}", machine.name), || {
            let rows = machine.get("/v1/coordinate/nodes")?;
            let row = rows.as_array()?.iter().find(|row| row["Node"] == OUTSIDE_NODE)?;
            (row["Coord"]["Error"] == error).then_some(())
        });
    }
}

/// Asserts that every agent of the new release rejects the feature and names only the server that is too old.
fn assert_refused(cluster: &Cluster, step: &str, too_old: usize) {
    for (number, machine) in cluster.machines.iter().enumerate() {
        if cluster.release(number) == Release::Old {
            continue;
        }
        let text = eventually(
            TIMEOUT,
            &format!("{step}: {} rejects coordinates because of an old server", machine.name),
            || {
                let (status, text) = update(machine, 0.5)?;
                assert!(status >= 500, "{step}: {} returned {status}: {text}", machine.name);
                // While there is no leader, the error reports that instead.
                text.contains("an earlier version").then_some(text)
            },
        );
        for (other, named) in cluster.machines.iter().enumerate() {
            let name = &named.name;
            assert_eq!(
                text.contains(name.as_str()),
                other == too_old,
                "{step}: {}, {name}: {text}",
                machine.name
            );
        }
    }
}

/// Makes a server the leader. `token` is empty in a cluster without ACLs.
pub(crate) fn transfer_leadership(cluster: &Cluster, to: usize, token: &str) {
    let path = format!("/v1/operator/raft/transfer-leader?id={}&token={token}", cluster.machines[to].name);
    eventually(TIMEOUT, &format!("{} is the leader", cluster.machines[to].name), || {
        let leads = cluster.leader() == to;
        if !leads {
            // If the request is rejected or the response is lost, the next poll retries.
            cluster.machines[to].put_once(&path, "");
        }
        leads.then_some(())
    });
    cluster.wait_until_healthy("the leadership was transferred");
}

/// Asserts that the old release does not start on a server's data once the cluster has used the new feature.
pub(crate) fn assert_data_is_refused(cluster: &mut Cluster, load: &Load, number: usize) {
    let step = format!(
        "{} is started with the old release after the first use of the feature",
        cluster.machines[number].name
    );
    load.begin(&step);
    load.leave(number);
    cluster.machines[number].stop();
    let before = cluster.machines[number].log().len();
    cluster.start(number, Release::Old);
    let code = cluster.machines[number].ended();
    let log = cluster.machines[number].log().split_off(before);
    assert_eq!(code, Some(1), "{step}: {log}");
    assert!(
        REFUSALS.iter().any(|text| log.contains(text)),
        "{step}: the log does not give the reason: {log}"
    );
    cluster.start(number, Release::New);
    cluster.wait_until_healthy(&step);
    load.return_to(number);
    load.wait_until_served();
}

#[test]
fn features_are_available_once_all_servers_support_them_even_with_old_clients() {
    match (Release::Old.protocol(), Release::New.protocol()) {
        (1, 2..) => with_an_old_client(coordinates_wait_for_the_last_old_server),
        (2, 3..) => with_an_old_client(acls::acl_policy_waits_for_the_last_old_server),
        (8, 9..=15) => secure_cluster::pins_wait_for_the_last_old_server(),
        (13, 14..=15) => secure_cluster::routes_of_applications_wait_for_the_last_old_server(),
        (14, 14) | (15, 15) => secure_cluster::features_work_in_a_mixed_cluster(),
        (old, new) => panic!(
            "there is no scenario for an upgrade from protocol {old} to {new}; add one here, in which a feature \
             that the old release lacks waits for the last old server"
        ),
    }
}

/// Runs a scenario under load in a cluster of the old release. The scenario must not upgrade [`OLD_CLIENT`].
fn with_an_old_client(scenario: fn(&mut Cluster, &Load)) {
    let mut cluster = Cluster::formed(2, Release::Old, &[]);
    let load = Load::on(&cluster);
    scenario(&mut cluster, &load);
    assert_eq!(cluster.release(OLD_CLIENT), Release::Old);
    let acknowledged = load.end();
    assert_keys(&cluster, &acknowledged);
}

fn coordinates_wait_for_the_last_old_server(cluster: &mut Cluster, load: &Load) {
    for number in [0, 1, 3] {
        exchange(cluster, load, number, Release::New);
    }
    for leader in [2, 0] {
        transfer_leadership(cluster, leader, "");
        assert_refused(cluster, &format!("m3 is old and {} is the leader", cluster.machines[leader].name), 2);
    }
    exchange(cluster, load, 2, Release::New);

    // The feature has not been used yet, so a rollback is still possible.
    exchange(cluster, load, 1, Release::Old);
    assert_refused(cluster, "m2 was rolled back", 1);
    exchange(cluster, load, 1, Release::New);

    load.begin("the feature is used");
    // Through a server and through a client.
    for (number, error) in [(0, 0.25), (3, 0.75)] {
        let machine = &cluster.machines[number];
        eventually(TIMEOUT, &format!("{} accepts a coordinate", machine.name), || {
            let (status, text) = update(machine, error)?;
            assert!(
                status == 200 || text.contains("No cluster leader"),
                "{}: {status}: {text}",
                machine.name
            );
            (status == 200).then_some(())
        });
        assert_stored(cluster, error);
    }
    // The load includes the old client, which must keep receiving changes after the feature's first use.
    load.wait_until_served();

    for number in 0..SERVERS {
        assert_data_is_refused(cluster, load, number);
    }
    assert_stored(cluster, 0.75);
}
