//! Tests upgrades of clusters with ACLs. The default policy is `allow`, so that the load generator needs no
//! tokens.

use crate::cluster::{Cluster, Release, SERVERS};
use crate::load::Load;
use crate::new_feature::{OLD_CLIENT, assert_data_is_refused};
use crate::rolling::exchange;
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT};

const ACLS: [&str; 2] = ["-hcl", "acl { enabled = true }"];
/// The client that is upgraded. Like the old client, it has no `acl` block.
const NEW_CLIENT: usize = 3;

/// Whether an agent enforces ACLs. Even under `allow`, a request without a token may not list tokens.
fn enforces(machine: &Machine) -> bool {
    let (status, body) = machine.read("/v1/acl/tokens");
    assert!(matches!(status, 401 | 403), "{}: {status}: {}", machine.name, String::from_utf8_lossy(&body));
    status == 403
}

/// Restarts the servers of the old release with ACLs.
fn enable_acls(cluster: &mut Cluster, load: &Load) {
    for number in 0..SERVERS {
        cluster.machines[number].append_flags(&ACLS);
        exchange(cluster, load, number, Release::Old);
    }
}

/// Waits until `status` prints a warning with `text` that lists exactly these members.
fn assert_named(machine: &Machine, text: &str, names: &str) {
    eventually(TIMEOUT, &format!("`status` reports that {names} {text}"), || {
        let (_, report, _) = machine.command(&["status"]);
        report.lines().any(|line| line.contains(text) && line.ends_with(&format!(": {names}"))).then_some(())
    });
}

/// The scenario of [`crate::new_feature`] for an upgrade from release 0.2.
pub(crate) fn acl_policy_waits_for_the_last_old_server(cluster: &mut Cluster, load: &Load) {
    enable_acls(cluster, load);
    exchange(cluster, load, NEW_CLIENT, Release::New);
    assert_named(&cluster.machines[NEW_CLIENT], "may accept requests without a token", "m1, m2, m3, m5");
    assert_named(&cluster.machines[NEW_CLIENT], "accept requests that other members reject", "m4");
    for number in [0, 1] {
        exchange(cluster, load, number, Release::New);
    }
    // A rollback is possible as long as one server still runs the old release.
    for release in [Release::Old, Release::New] {
        exchange(cluster, load, 1, release);
    }
    assert!(
        !enforces(&cluster.machines[NEW_CLIENT]),
        "with an old server, an agent follows its own configuration"
    );

    exchange(cluster, load, 2, Release::New);
    eventually(TIMEOUT, "the client enforces the policy", || {
        enforces(&cluster.machines[NEW_CLIENT]).then_some(())
    });
    eventually(TIMEOUT, "the leader writes the policy", || {
        cluster
            .machines
            .iter()
            .any(|machine| machine.log().contains("all servers agree on the ACL policy"))
            .then_some(())
    });
    assert!(!enforces(&cluster.machines[OLD_CLIENT]));
    assert_named(&cluster.machines[0], "may accept requests without a token", "m5");
    let (_, report, _) = cluster.machines[OLD_CLIENT].command(&["status"]);
    assert!(!report.contains("accept requests that other members reject"), "{report}");
    load.wait_until_served();
    assert_data_is_refused(cluster, load, 0);
}
