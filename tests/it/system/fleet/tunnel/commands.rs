//! Tests `--cluster` of the commands that query an agent.

use std::io::{Read as _, Write as _};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixStream};

use nix::sys::signal::Signal;
use serde_json::json;

use super::Site;
use crate::manual::lines;
use crate::support::eventually;
use crate::support::machine::TIMEOUT;

const PROD: &str = "--cluster prod --ssh-timeout 1m";

#[test]
fn commands_reach_a_secured_cluster_with_local_files_and_no_token() {
    let mut site = Site::new(2, "--secure");
    documented_commands_use_local_files(&site);
    blocking_queries_and_streams_work(&site);
    only_the_commands_own_process_may_use_the_tunnel(&site);
    given_token_replaces_the_token_of_root(&site);
    cluster_is_never_chosen_by_accident(&site);
    commands_for_one_machine_get_no_arbitrary_one(&site);
    machine_of_another_cluster_is_refused(&site);
    broken_machines_are_skipped(&mut site);
}

fn documented_commands_use_local_files(site: &Site) {
    let [status, put, save] = lines("Running commands from your workstation");
    site.run("head -c 500000 /dev/urandom >settings.json");
    site.expect(&status, 0, "Security mode: on");
    site.run(&put);
    // Together, the values exceed the windows of SSH and of the link.
    site.run(&format!(
        "for key in 1 2 3 4 5; do head -c 500000 /dev/urandom | corediscover kv put {PROD} big/$key -; done"
    ));
    site.expect(&save, 0, "Saved and verified");
    site.run(&format!(
        "corediscover kv delete {PROD} --recurse ''; corediscover snapshot restore {PROD} backup.snap"
    ));
    site.run(&format!("corediscover kv get {PROD} --base64 shop/settings | base64 -d | cmp - settings.json"));
    site.expect(&format!("corediscover kv get {PROD} missing"), 1, "No key exists");
    site.expect(&format!("corediscover explain {PROD} consul"), 0, "consul.service.consul");
}

fn blocking_queries_and_streams_work(site: &Site) {
    let _watch = site.start("watch", &format!("corediscover watch {PROD} --type key --key flag cat"));
    site.line_with("watch", "null");
    let mut monitor = site.start("monitor", &format!("corediscover monitor {PROD} --log-level debug"));
    site.line_with("monitor", "note: this is the agent of web-");
    site.run(&format!("corediscover kv put {PROD} flag on"));
    site.line_with("watch", r#""b24=""#);
    eventually(TIMEOUT, "the monitor prints a line of the log", || {
        site.run("for host in web-1 web-2; do corediscover reload --machines $host --ssh-timeout 1m; done");
        (site.read("monitor").lines().count() > 1).then_some(())
    });
    monitor.signal(Signal::SIGINT);
    assert_eq!(monitor.exit_code(TIMEOUT), Some(0));
    // The command runs here, and no signal is blocked in it.
    site.run(&format!("corediscover lock {PROD} locks/job 'cp /proc/self/status locked'"));
    assert!(site.read("locked").contains("SigBlk:\t0000000000000000\n"), "{}", site.read("locked"));
}

fn only_the_commands_own_process_may_use_the_tunnel(site: &Site) {
    let _watch = site.start("idle", &format!("corediscover watch {PROD} --type key --key idle cat"));
    site.line_with("idle", "null");
    assert_eq!(site.run("ss -Hltn"), "");
    let name = site.run("ss -Hlx | grep -o 'corediscover-[0-9a-f]*'");
    let _inside = site.network.enter();
    let mut socket = UnixStream::connect_addr(&SocketAddr::from_abstract_name(name.trim()).unwrap()).unwrap();
    let mut response = String::new();
    // Both steps may fail, because the connection is closed at once.
    drop(socket.write_all(b"GET /v1/status/leader HTTP/1.0\r\n\r\n"));
    drop(socket.read_to_string(&mut response));
    assert_eq!(response, "");
}

fn given_token_replaces_the_token_of_root(site: &Site) {
    site.run(&format!("corediscover ui-token {PROD} --read-only >token"));
    site.expect(&format!("cat token | corediscover kv get {PROD} --token-file /dev/stdin flag"), 0, "on");
    site.expect(&format!("corediscover kv put {PROD} --token-file token flag off"), 1, "lacks permission");
}

fn cluster_is_never_chosen_by_accident(site: &Site) {
    site.expect("COREDISCOVER_CLUSTER=prod corediscover kv get flag", 1, "add --cluster prod");
    site.expect("corediscover kv get --cluster= flag", 2, "a value is required");
    site.expect("corediscover kv get --cluster staging flag", 1, "`staging`");
    site.expect("corediscover kv get --ssh-user root flag", 2, "add --cluster or --machines");
    site.expect("corediscover kv get -cluster prod -http-addr 127.0.0.1:8500 flag", 2, "cannot be combined");
    site.expect(&format!("CONSUL_HTTP_ADDR=127.0.0.1:1 corediscover kv get {PROD} flag"), 0, "on");
    site.expect("corediscover status --ssh-timeout 1m", 0, "note: connected to web-");
    site.expect("CONSUL_HTTP_ADDR=127.0.0.1:1 corediscover status", 1, "cannot reach the agent");
    site.expect(
        "COREDISCOVER_CLUSTER=prod corediscover status --http-addr 127.0.0.1:1",
        1,
        "cannot reach the agent",
    );
}

fn commands_for_one_machine_get_no_arbitrary_one(site: &Site) {
    for command in ["leave", "reload", "maint --enable", "services register --name shop", "acl audit"] {
        site.expect(&format!("corediscover {command} {PROD}"), 2, "acts on one machine");
    }
    site.expect("corediscover doctor --cluster prod", 2, "corediscover fleet");
    site.expect("corediscover proxy --machines=web-1", 2, "works only on the machine that runs it");
    site.run("corediscover services register --name shop --machines web-2 --ssh-timeout 1m");
    eventually(TIMEOUT, "the service is in the catalog", || {
        let nodes = site.run(&format!("corediscover catalog nodes {PROD} --service shop"));
        nodes.contains("1-host").then_some(())
    });
}

fn machine_of_another_cluster_is_refused(site: &Site) {
    site.remember(&json!({ "prod": site.entry("5b0f6a3e-8f55-4c1c-9d2a-0c6f4f1f7a11") }));
    site.expect(&format!("corediscover kv put {PROD} flag off"), 1, "now belongs to another cluster");
    site.expect(&format!("corediscover network status {PROD}"), 1, "now belongs to another cluster");
    site.remember(&json!({ "prod": site.entry(&site.cluster_id) }));
    site.expect(&format!("corediscover kv get {PROD} flag"), 0, "on");
}

fn broken_machines_are_skipped(site: &mut Site) {
    // Nothing responds at this address, and the command must not wait for the timeout.
    let members = "timeout 100 corediscover members --machines 10.77.0.200,web-2 --ssh-timeout 10m";
    site.expect(members, 0, "1-host");
    site.run("corediscover fleet --timeout 1m --machines web-1 ssh web-1 systemctl stop corediscover-agent.service");
    site.expect(&format!("corediscover members {PROD}"), 0, "1-host");
    cluster_without_a_leader_can_be_examined(site);
    site.machines[1].power_off();
    let members = format!("corediscover members {PROD}");
    site.expect(&members, 1, "web-1: on 0-host: cannot reach the agent");
    site.expect(&members, 1, "web-2: ");
}

/// The agent of web-1 is stopped.
fn cluster_without_a_leader_can_be_examined(site: &Site) {
    eventually(TIMEOUT, "`status` reports that there is no leader", || {
        let status = site.run(&format!("corediscover status {PROD} --json || true"));
        status.contains(r#""leader": """#).then_some(())
    });
    let mut ui = site.start("ui", &format!("corediscover ui {PROD} --no-browser"));
    site.line_with("ui", "the session has no token of its own");
    site.line_with("ui", "http://127.0.0.1:");
    ui.signal(Signal::SIGTERM);
    assert_eq!(ui.exit_code(TIMEOUT), Some(0));

    // After a recovery, only the servers know the remembered id.
    site.remember(&json!({ "prod": site.entry("5b0f6a3e-8f55-4c1c-9d2a-0c6f4f1f7a11") }));
    site.expect(&format!("corediscover members {PROD}"), 0, "changes are refused");
    site.expect(&format!("corediscover force-leave {PROD} 0-host"), 1, "select the machine with --machines");
    site.remember(&json!({ "prod": site.entry(&site.cluster_id) }));
}
