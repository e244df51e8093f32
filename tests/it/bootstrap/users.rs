//! Tests against an etcd with authentication enabled.

use corediscover_bootstrap::version::Space;
use corediscover_bootstrap::{Api, CLAIM_TTL, ClaimStore as _, User};
use corediscover_host::hint;

use super::{PREFIX, details};
use crate::support::etcd::Etcd;
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT};

/// Starts an etcd with three users: `root`, `cd` (password `a:b`) with access to the bootstrap keys, and
/// `other` with no access.
pub(super) fn with_users() -> Etcd {
    let etcd = Etcd::start();
    for command in [
        "user add root:secret",
        "user grant-role root root",
        "role add ours",
        "role grant-permission ours --prefix=true readwrite /consul.io/bootstrap/",
        "user add cd:a:b",
        "user grant-role cd ours",
        "user add other:x",
        "auth enable",
    ] {
        etcd.etcdctl(&command.split(' ').collect::<Vec<_>>());
    }
    etcd
}

fn open(etcd: &Etcd, user: Option<(&str, &str)>) -> corediscover_bootstrap::Etcd {
    let user = user.map(|(name, password)| User { name: name.to_owned(), password: password.to_owned() });
    corediscover_bootstrap::Etcd::new_as(user, &[etcd.url()], PREFIX, None, CLAIM_TTL, Api::Only(Space::V3))
        .unwrap()
}

#[tokio::test]
async fn user_with_access_to_the_prefix_can_use_every_store_operation() {
    let etcd = with_users();
    let store = open(&etcd, Some(("cd", "a:b")));
    let mut changes = store.watch().await.unwrap();
    assert!(store.put_claim(&"m1".parse().unwrap(), "10.0.0.1", &details(1), None).await.unwrap());
    tokio::time::timeout(TIMEOUT, changes.next()).await.expect("the watch fires").unwrap();
    assert!(store.renew().await.unwrap());
    assert_eq!(store.snapshot().await.unwrap().claims.len(), 1);
    store.release().await.unwrap();
    assert_eq!(store.snapshot().await.unwrap().claims, []);
}

#[tokio::test]
async fn authentication_errors_include_the_cause_and_a_hint() {
    let etcd = with_users();
    for (user, cause, remedy) in [
        (None, "etcd has authentication enabled", "--etcd-user-file"),
        (Some(("cd", "wrong")), "rejected the credentials of the user cd", "etcdctl user passwd cd"),
        (Some(("other", "x")), "may not read and write below /consul.io/bootstrap", "grant-permission"),
    ] {
        let Err(error) = open(&etcd, user).watch().await else { panic!("{user:?} must be rejected") };
        let report = hint::report(&error);
        assert!(report.contains(cause) && report.contains(remedy), "{user:?}: {report}");
    }
}

#[tokio::test]
async fn credentials_are_harmless_while_authentication_is_disabled() {
    let etcd = Etcd::start();
    let store = open(&etcd, Some(("cd", "a:b")));
    assert!(store.put_claim(&"m1".parse().unwrap(), "10.0.0.1", &details(1), None).await.unwrap());
}

#[test]
fn the_command_reads_the_user_from_a_file_or_from_the_url() {
    let etcd = with_users();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("etcd-user");
    corediscover_host::files::write_atomic(&file, b"cd:a:b\n", 0o600).unwrap();
    let mut machine = Machine::bootstrap("one", &etcd.url(), 1);
    machine.insert_flags(&["--etcd-user-file", file.to_str().unwrap()]);
    let machine = machine.started();
    eventually(TIMEOUT, "a leader is elected", || machine.leader());
    drop(machine);

    let url = etcd.url().replace("http://", "http://cd:a%3Ab@");
    let machine = Machine::bootstrap("two", &url, 1).started();
    eventually(TIMEOUT, "the machine has a claim", || {
        let keys = etcd.etcdctl(&["--user", "root:secret", "get", "--prefix", "--keys-only", PREFIX]);
        keys.contains("/machines/two").then_some(())
    });
    assert!(machine.log().contains("--etcd-user-file"), "a password in the URL must cause a warning");
}
