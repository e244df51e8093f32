//! Tests that the key of a secured cluster is in etcd only if etcd requires credentials.

use super::PREFIX;
use super::users::with_users;
use crate::support::etcd::{Etcd, tls_file};
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT};
use crate::token_passing::{KEY, sudo};

fn start(name: &str, url: &str, flags: &[&str]) -> Machine {
    let mut machine = Machine::bootstrap(name, url, 1);
    machine.append_flags(flags);
    machine.started()
}

/// Waits for the certificate of a formed cluster.
fn certificate(etcd: &Etcd) -> String {
    eventually(TIMEOUT, "the cluster has formed", || {
        etcd.pairs(PREFIX)
            .into_iter()
            .map(|(_, value)| value)
            .find(|value| value.contains(r#""formed":true"#))
    })
}

fn until_logged(machine: &Machine, message: &str) {
    eventually(TIMEOUT, message, || machine.log().contains(message).then_some(()));
}

#[test]
fn no_revision_of_an_open_etcd_contains_the_key() {
    let etcd = Etcd::start();
    let flags = ["-secure", "-encrypt", KEY];
    let server = start("m1", &etcd.url(), &flags);
    sudo(&server, "corediscover kv put a 1");
    let client = start("m2", &etcd.url(), &flags);
    assert_eq!(sudo(&client, "corediscover kv get a"), "1\n");
    sudo(&server, &format!("corediscover keyring --install {}", KEY.replace('B', "C")));
    // The leader restores a lost certificate.
    etcd.etcdctl(&["del", &format!("{PREFIX}/cluster")]);
    certificate(&etcd);
    let newest: serde_json::Value = serde_json::from_str(&etcd.etcdctl(&["get", "-w", "json", "a"])).unwrap();
    for revision in 1..=newest["header"]["revision"].as_u64().unwrap() {
        let content = etcd.etcdctl(&["get", "--prefix", "--rev", &revision.to_string(), PREFIX]);
        assert!(!content.contains("key_ring"), "{content}");
    }
}

#[test]
fn credentials_that_etcd_does_not_require_are_no_substitute_for_a_key() {
    let etcd = Etcd::start();
    let machine = start("m1", &etcd.url().replace("://", "://cd:unused@"), &["-secure"]);
    until_logged(&machine, "can be read without credentials");
    assert_eq!(etcd.pairs(PREFIX), []);
}

#[test]
fn etcd_that_requires_a_password_provides_the_key() {
    let etcd = with_users();
    let url = etcd.url().replace("://", "://cd:a%3Ab@");
    let server = start("m1", &url, &["-secure"]);
    sudo(&server, "corediscover kv put a 1");
    assert_eq!(sudo(&start("m2", &url, &["-secure"]), "corediscover kv get a"), "1\n");
}

#[test]
fn etcd_that_requires_a_certificate_provides_the_key() {
    let etcd = Etcd::start_encrypted();
    let mut server = Machine::bootstrap("m1", &etcd.url(), 1);
    let [ca, cert, key] = ["ca.pem", "client.pem", "client-key.pem"].map(tls_file);
    server.insert_flags(&["--etcd-ca", &ca, "--etcd-cert", &cert, "--etcd-key", &key]);
    server.append_flags(&["-secure"]);
    sudo(&server.started(), "corediscover kv put a 1");
}

#[test]
fn securing_a_running_cluster_removes_its_key_from_an_open_etcd() {
    let etcd = Etcd::start();
    let server = start("m1", &etcd.url(), &[]);
    assert!(certificate(&etcd).contains("key_ring"));
    sudo(&server, "corediscover operator security on");
    eventually(TIMEOUT, "the key is removed", || (!certificate(&etcd).contains("key_ring")).then_some(()));
    until_logged(&server, "rotate it");
}
