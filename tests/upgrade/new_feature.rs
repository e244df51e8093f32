//! The first feature of a protocol number waits while a server runs the old release, is used once none does, and from then on the old
//! release refuses the servers' data. After release 0.1 that feature is network coordinates, after 0.2 the cluster's ACL policy.

use serde_json::json;

use crate::acls;
use crate::cluster::{Cluster, Release, SERVERS};
use crate::load::Load;
use crate::requests::OUTSIDE_NODE;
use crate::rolling::{assert_keys, exchange};
use crate::support::eventually;
use crate::support::machine::{Machine, PATIENCE};

/// The client that stays with the old release.
pub(crate) const OLD_CLIENT: usize = 4;

/// The old release's errors for data of a later protocol: for a snapshot, and for a log entry.
const REFUSALS: [&str; 3] = [
    "the catalog snapshot has format",
    "of the log is not a command that this version knows",
    "needs protocol",
];

/// Stores a coordinate of the node without an agent, which nobody else measures; gives status and text.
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
        eventually(PATIENCE, &format!("{} has the coordinate with error {error}", machine.name), || {
            let rows = machine.get("/v1/coordinate/nodes")?;
            let row = rows.as_array()?.iter().find(|row| row["Node"] == OUTSIDE_NODE)?;
            (row["Coord"]["Error"] == error).then_some(())
        });
    }
}

/// Every agent of the new release refuses the feature, and names the only server that is too old.
fn assert_refused(cluster: &Cluster, step: &str, too_old: usize) {
    for (number, machine) in cluster.machines.iter().enumerate() {
        if cluster.release(number) == Release::Old {
            continue;
        }
        let text = eventually(
            PATIENCE,
            &format!("{step}: {} refuses coordinates for a reason", machine.name),
            || {
                let (status, text) = update(machine, 0.5)?;
                assert!(status >= 500, "{step}: {} answers {status}: {text}", machine.name);
                // While there is no leader, the answer is about that.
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

fn transfer_leadership(cluster: &Cluster, to: usize) {
    let path = format!("/v1/operator/raft/transfer-leader?id={}", cluster.machines[to].name);
    eventually(PATIENCE, &format!("{} leads", cluster.machines[to].name), || {
        let leads = cluster.leader() == to;
        if !leads {
            // A refusal or a lost answer is followed by the next attempt.
            cluster.machines[to].put_once(&path, "");
        }
        leads.then_some(())
    });
    cluster.wait_until_healthy("the leadership was transferred");
}

/// The old release does not start with the data of a server of a cluster that uses the new feature.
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
    assert!(REFUSALS.iter().any(|text| log.contains(text)), "{step}: it does not say why: {log}");
    cluster.start(number, Release::New);
    cluster.wait_until_healthy(&step);
    load.return_to(number);
    load.wait_until_served();
}

#[test]
fn a_new_feature_waits_for_the_last_old_server_and_old_clients_never_notice() {
    let mut cluster = Cluster::formed(2, Release::Old);
    let load = Load::on(&cluster);
    let own = eventually(PATIENCE, "m1 responds", || cluster.machines[0].get("/v1/agent/self"));
    match own["Member"]["Tags"]["protocol"].as_str() {
        None => coordinates_wait_for_the_last_old_server(&mut cluster, &load),
        Some("2") => acls::the_policy_waits_for_the_last_old_server(&mut cluster, &load),
        Some(later) => panic!("there is no scenario for an upgrade from protocol {later}"),
    }
    assert_eq!(cluster.release(OLD_CLIENT), Release::Old);
    let acknowledged = load.end();
    assert_keys(&cluster, &acknowledged);
}

fn coordinates_wait_for_the_last_old_server(cluster: &mut Cluster, load: &Load) {
    for number in [0, 1, 3] {
        exchange(cluster, load, number, Release::New);
    }
    for leader in [2, 0] {
        transfer_leadership(cluster, leader);
        assert_refused(cluster, &format!("m3 is old and {} leads", cluster.machines[leader].name), 2);
    }
    exchange(cluster, load, 2, Release::New);

    // Nobody has used it: the way back is open.
    exchange(cluster, load, 1, Release::Old);
    assert_refused(cluster, "m2 went back", 1);
    exchange(cluster, load, 1, Release::New);

    load.begin("the feature is used");
    // Through a server and through a client.
    for (number, error) in [(0, 0.25), (3, 0.75)] {
        let machine = &cluster.machines[number];
        eventually(PATIENCE, &format!("{} takes a coordinate", machine.name), || {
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
    // The old client is among those that are asked, and follows changes that come after the first use.
    load.wait_until_served();

    for number in 0..SERVERS {
        assert_data_is_refused(cluster, load, number);
    }
    assert_stored(cluster, 0.75);
}
