//! `migrate --follow`. A second corediscover cluster takes the place of Consul; `system/` uses the real one.

use serde_json::Value;

use super::{assert_contains, follow_log, read, run, server, start_following};
use crate::manual::lines;
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT};

/// Waits until exactly these nodes have the service.
#[track_caller]
fn await_nodes(machine: &Machine, service: &str, wanted: &[&str]) {
    eventually(TIMEOUT, &format!("{} has {service} on {wanted:?}", machine.name), || {
        let rows = read(machine, &format!("catalog/service/{service}"))?;
        rows.as_array()?
            .iter()
            .map(|row| &row["Node"])
            .eq(&wanted.iter().copied().map(Value::from).collect::<Vec<_>>())
            .then_some(())
    });
}

#[test]
fn services_are_mirrored_in_both_directions_and_held_while_their_machine_moves() {
    let (old, new) = (server("old", &[]), server("new", &[]));
    let at_old = |line: String| line.replace("10.0.0.1", &old.address.to_string());
    let [follow, hold, _, _] = lines("Moving without downtime").map(at_old);
    let [_, _, _, finish] = lines("Going back").map(at_old);
    let web = |server: &Machine| {
        let service = format!(r#"service {{ name = "web", token = "{}" }}"#, super::MANAGEMENT);
        Machine::agent("web-1", &["-retry-join", &server.address.to_string(), "-hcl", &service]).started()
    };
    let mut before = web(&old);
    await_nodes(&old, "web", &["web-1"]);
    assert_contains(&run(&new, &hold, 1), &["--follow"]);
    let following = start_following(&new, &follow);
    await_nodes(&new, "web", &["web-1-via-consul"]);
    await_nodes(&new, "consul", &["new"]);

    run(&new, &hold, 0);
    before.stop();
    await_nodes(&old, "web", &["web-1-moving"]);
    let _after = web(&new);
    await_nodes(&old, "web", &["web-1-via-corediscover"]);
    await_nodes(&new, "web", &["web-1"]);

    assert_contains(&run(&new, &finish, 1), &["another `migrate`"]);
    drop(following);
    assert_contains(&run(&new, &hold, 1), &["--follow"]);
    assert_contains(
        &run(&new, &finish, 0),
        &["2 mirrored nodes from Consul", "1 mirrored node from the new cluster"],
    );
    await_nodes(&old, "web", &[]);
}

#[test]
fn restarted_follower_copies_deletions_and_keeps_changes_of_the_new_cluster() {
    let (old, new) = (server("old", &[]), server("new", &[]));
    let follow =
        format!("corediscover migrate --from {} --from-token-file consul.token --follow", old.address);
    let (accessor, secret) = ("aaaaaaaa-0000-4000-8000-000000000001", super::WEB);
    run(&old, "for key in a b c d; do corediscover kv put $key 1; done", 0);
    run(
        &old,
        &format!("corediscover acl token create -accessor {accessor} -secret {secret} -service-identity web"),
        0,
    );
    drop(start_following(&new, &follow));
    assert!(read(&new, &format!("acl/token/{accessor}")).is_some());
    run(&old, "corediscover kv put a 2 && corediscover kv delete b", 0);
    run(&new, "corediscover kv put c 3 && corediscover kv delete d", 0);
    let _following = start_following(&new, &follow);
    assert_eq!(run(&new, "corediscover kv get -recurse", 0), "a:2\nc:3\n");

    run(&old, &format!("corediscover acl token delete -id {accessor} && corediscover kv put e 4"), 0);
    eventually(TIMEOUT, "the new key follows", || read(&new, "kv/e"));
    assert_eq!(new.read(&format!("/v1/acl/token/self?token={secret}")).0, 403);
    assert_eq!(run(&old, "corediscover kv get -recurse", 0), "a:2\nc:1\nd:1\ne:4\n");
}

#[test]
fn conflicts_are_all_listed_and_copied_once_they_are_resolved_in_the_new_cluster() {
    let (old, new) = (server("old", &[]), server("new", &[]));
    let copy = format!("corediscover migrate --from {} --from-token-file consul.token", old.address);
    let _following = start_following(&new, &format!("{copy} --follow"));
    for machine in [&new, &old] {
        run(
            machine,
            &format!("for key in $(seq 10 40); do corediscover kv put $key {}; done", machine.name),
            0,
        );
    }
    let last = r#"KV entry "40""#;
    eventually(TIMEOUT, "the conflict is logged", || follow_log(&new).contains(last).then_some(()));
    assert_contains(&run(&new, &format!("{copy} --dry-run"), 1), &[last]);

    run(&new, "corediscover kv delete 40", 0);
    eventually(TIMEOUT, "the key is copied", || read(&new, "kv/40"));
    assert_eq!(run(&new, "corediscover kv get 40", 0), "old\n");
}

#[test]
fn token_that_either_cluster_revokes_after_a_copy_stays_revoked_despite_an_edit() {
    let (old, new) = (server("old", &[]), server("new", &[]));
    let copy = format!("corediscover migrate --from {} --from-token-file consul.token", old.address);
    let [first, second] = [1, 2].map(|number| format!("aaaaaaaa-0000-4000-8000-00000000000{number}"));
    for id in [&first, &second] {
        run(&old, &format!("corediscover acl token create -accessor {id} -service-identity web"), 0);
    }
    run(&new, &copy, 0);
    for (id, revoking, editing) in [(&first, &old, &new), (&second, &new, &old)] {
        run(revoking, &format!("corediscover acl token delete -id {id}"), 0);
        run(editing, &format!("corediscover acl token update -id {id} -description edited"), 0);
    }
    let listed = |heading: &str| format!("{heading}:\n    token {first:?}");
    assert_contains(
        &run(&new, &format!("{copy} --dry-run --state lost.json"), 0),
        &[&listed("revoked in Consul")],
    );
    assert_contains(&run(&new, &format!("{copy} --dry-run"), 1), &[&listed("To delete")]);
    assert_contains(&run(&new, &format!("{copy} --overwrite"), 1), &["revoke it in Consul too"]);
    assert_eq!([first, second].map(|id| read(&new, &format!("acl/token/{id}"))), [None, None]);
}

#[test]
fn follower_fails_if_consul_is_gone_before_its_last_change_is_copied() {
    // The token can still see that something has changed, but cannot take a snapshot.
    assert_follower_fails_after("update -policy-name builtin/global-read-only");
}

#[test]
fn follower_fails_if_its_token_is_revoked_before_the_last_server_moves() {
    assert_follower_fails_after("delete");
}

/// Runs a subcommand of `acl token` on the follower's token, and then moves the only server.
fn assert_follower_fails_after(subcommand: &str) {
    let (mut old, new) = (server("old", &[]), server("new", &[]));
    let (id, secret) = ("aaaaaaaa-0000-4000-8000-000000000001", super::WEB);
    run(
        &old,
        &format!(
            "corediscover acl token create -accessor {id} -secret {secret} -policy-name global-management"
        ),
        0,
    );
    super::write(&new.home().join("consul.token"), secret);
    let follow =
        format!("corediscover migrate --from {} --from-token-file consul.token --follow", old.address);
    run(&old, "for key in $(seq 10 40); do corediscover kv put $key 1; done", 0);
    assert_contains(&run(&new, &format!("{follow} --dry-run"), 0), &[r#"KV entry "40""#]);
    let mut following = start_following(&new, &follow);

    run(&old, &format!("corediscover acl token {subcommand} -id {id}"), 0);
    eventually(TIMEOUT, "the copy fails", || follow_log(&new).contains("copying data failed").then_some(()));
    old.stop();
    let _moved = Machine::agent("old", &["-retry-join", &new.address.to_string()]).started();
    assert_eq!(following.exit_code(TIMEOUT), Some(1), "{}", follow_log(&new));
    assert_contains(&follow_log(&new), &["Consul's latest changes"]);
}

#[test]
fn follower_fails_if_it_loses_consul_while_other_machines_still_use_it() {
    let (mut old, new) = (server("old", &[]), server("new", &[]));
    let join = |name, server: &Machine| Machine::agent(name, &["-retry-join", &server.address.to_string()]);
    let mut client = join("client", &old).started();
    let follow =
        format!("corediscover migrate --from {} --from-token-file consul.token --follow", old.address);
    let mut following = start_following(&new, &follow);
    eventually(TIMEOUT, "both are mirrored", || {
        follow_log(&new).contains("mirroring 2 machines").then_some(())
    });
    old.stop();
    client.stop();
    let _moved = ["old", "client"].map(|name| join(name, &new).started());
    assert_eq!(following.exit_code(TIMEOUT), Some(1), "{}", follow_log(&new));
    assert_contains(&follow_log(&new), &["while it still had 2 machines"]);
}
