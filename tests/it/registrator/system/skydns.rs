//! Tests `skydns2://` with real containers, a real etcd and `CoreDNS`.

use std::fs::File;
use std::io::Write as _;
use std::process::Stdio;

use crate::registrator::hostname;
use crate::support::docker::Container;
use crate::support::etcd::Etcd;
use crate::support::{Running, TIMEOUT, bare_command, corediscover, eventually};
use crate::system::judges::conda_program;

/// The port of `CoreDNS`, on etcd's loopback address.
const DNS_PORT: &str = "8653";

/// Starts a registrator with `-ip 10.0.0.1`. It also registers the containers of other tests.
fn registrator(etcd: &Etcd, options: &[&str], domain: &str) -> Running {
    let mut command = corediscover();
    command.args(["registrator", "-ip", "10.0.0.1"]).args(options);
    command.arg(format!("skydns2://{}/{domain}", etcd.socket()));
    Running::start("registrator", command.stdout(Stdio::null()))
}

/// Starts a container with this service name; returns it with the service's ID and port.
fn service(name: &str) -> (Container, String, u16) {
    let variable = format!("SERVICE_NAME={name}");
    let container = Container::run("skydns", &["-p", "127.0.0.1::80", "-e", &variable]);
    let (id, port) = (format!("{}:{}:80", hostname(), container.name), container.published_port("80/tcp"));
    (container, id, port)
}

fn record(address: &str, port: u16) -> String {
    format!(r#"{{"host":"{address}","port":{port}}}"#)
}

/// Waits until the entries of the services with these IDs are `wanted`, in the order of their keys.
#[track_caller]
fn wait_for(etcd: &Etcd, ids: &[&str], wanted: &[(String, String)]) {
    eventually(TIMEOUT, &format!("the keys are {wanted:?}"), || {
        let mut pairs = etcd.pairs("/skydns/");
        pairs.retain(|(key, _)| ids.iter().any(|id| key.ends_with(id)));
        (pairs == wanted).then_some(())
    });
}

#[test]
fn replaces_the_keys_of_release_0_2_and_keeps_those_of_other_machines() {
    let etcd = Etcd::start();
    let (_app, app_id, app_port) = service("MyApp");
    let (shop, shop_id, shop_port) = service("blue.shop");
    let dead_id = format!("{}:exited-during-upgrade:80", hostname());
    let foreign_id = "other-machine:app:80";
    let ids = [app_id.as_str(), shop_id.as_str(), dead_id.as_str(), foreign_id];
    let foreign = (format!("/skydns/test/Example/MyApp/{foreign_id}"), record("10.0.0.2", 80));
    for (key, value) in [
        (format!("/skydns/test/Example/MyApp/{app_id}"), record("10.0.0.1", app_port)),
        // The machine had another address when it wrote this key.
        (format!("/skydns/test/Example/blue.shop/{shop_id}"), record("10.0.0.9", shop_port)),
        (format!("/skydns/test/Example/Old.App/{dead_id}"), record("10.0.0.1", 80)),
        foreign.clone(),
    ] {
        etcd.etcdctl(&["put", &key, &value]);
    }
    let mut first = registrator(&etcd, &[], "Example.test");
    let wanted = [
        foreign,
        (format!("/skydns/test/example/myapp/{app_id}"), record("10.0.0.1", app_port)),
        (
            format!("/skydns/test/example/shop/blue/{shop_id}"),
            format!(r#"{{"host":"10.0.0.1","port":{shop_port},"service":"blue.shop"}}"#),
        ),
    ];
    wait_for(&etcd, &ids, &wanted);

    // A new process recognises its key in the nested directories.
    first.kill();
    drop(shop);
    let _second = registrator(&etcd, &[], "Example.test");
    wait_for(&etcd, &ids, &wanted[..2]);
}

#[test]
fn records_state_the_ttl_of_their_keys() {
    let etcd = Etcd::start();
    let (_app, id, port) = service("app");
    let _registrator = registrator(&etcd, &["-ttl", "120", "-ttl-refresh", "4"], "example.test");
    let value = format!(r#"{{"host":"10.0.0.1","port":{port},"ttl":120}}"#);
    wait_for(&etcd, &[&id], &[(format!("/skydns/test/example/app/{id}"), value)]);
}

#[test]
fn coredns_resolves_names_with_upper_case_and_dots_with_the_given_ttl() {
    let etcd = Etcd::start();
    let (address, url) = (etcd.socket().ip(), etcd.url());
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("Corefile");
    let settings = format!("example.test:{DNS_PORT} {{\nbind {address}\netcd {{\nendpoint {url}\n}}\n}}\n");
    File::create(&path).unwrap().write_all(settings.as_bytes()).unwrap();
    let mut command = bare_command(&conda_program("coredns"));
    let _coredns = Running::start("coredns", command.arg("-conf").arg(&path).stdout(Stdio::null()));
    let dig = |name: &str, kind: &str| {
        let mut command = bare_command("dig");
        command.arg(format!("@{address}")).args([
            "-p",
            DNS_PORT,
            "+tries=1",
            "+noall",
            "+comments",
            "+answer",
        ]);
        let output = command.arg(format!("{name}.example.test")).arg(kind).output().unwrap();
        String::from_utf8(output.stdout).unwrap().split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let wait_for_answer = |name: &str, kind: &str, wanted: &str| {
        eventually(TIMEOUT, &format!("the {kind} response for {name} contains `{wanted}`"), || {
            dig(name, kind).contains(wanted).then_some(())
        });
    };

    let services = ["MyApp", "blue.shop"].map(|name| (name, service(name)));
    let _registrator = registrator(&etcd, &["-ttl", "12", "-ttl-refresh", "4"], "Example.test");
    for (name, (container, _, port)) in services {
        wait_for_answer(name, "A", " 12 IN A 10.0.0.1");
        wait_for_answer(name, "SRV", &format!(" 12 IN SRV 10 100 {port} "));
        drop(container);
        wait_for_answer(name, "A", "status: NXDOMAIN");
    }
}
