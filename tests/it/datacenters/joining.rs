//! Tests which clusters can join, when the WAN port is open, and how a datacenter is removed.

use std::net::{TcpListener, TcpStream};

use serde_json::json;

use super::{ENCRYPT, KEY, assert_contains, await_route, joined, plain_server, run, server, until};
use crate::acl::{MANAGEMENT, manage};
use crate::manual::lines;
use crate::rpc_tls::{Authority, wait_for_log};
use crate::support::corediscover;
use crate::support::machine::{Machine, formed};

const OTHER_KEY: &str = "AwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwM=";

fn is_listening(machine: &Machine) -> bool {
    TcpStream::connect(machine.socket(8302)).is_ok()
}

fn published(machine: Machine) -> Machine {
    until("the server has a WAN address", || {
        machine.get("/v1/agent/members?wan=1").is_some_and(|all| all != json!([]))
    });
    machine
}

#[track_caller]
fn join(machine: &Machine, other: &Machine, code: i32) -> String {
    run(machine, &format!("corediscover join -wan {}", other.address), code)
}

#[test]
fn duplicate_names_and_other_keys_are_refused_with_the_reason() {
    let first = server("dc1", &[]);
    let stranger = plain_server("dc3", &["-hcl", &format!("encrypt = {OTHER_KEY:?}")]).started();
    let [twin, double, stranger] = [server("dc1", &[]), server("dc2", &[]), stranger].map(published);
    let _second = joined("dc2", &first, &[]);
    assert_contains(&join(&twin, &first, 1), "both clusters have the datacenter name dc1");
    assert_contains(&join(&double, &first, 1), "force-leave --wan dc2");
    assert_contains(&join(&stranger, &first, 1), "no key in common");
    assert_eq!(first.get("/v1/catalog/datacenters"), Some(json!(["dc1", "dc2"])));
    run(&stranger, &format!("corediscover keyring --install {KEY}"), 0);
    join(&stranger, &first, 0);
}

#[test]
fn a_missing_key_or_a_taken_port_stops_only_a_server_that_must_federate() {
    let open = plain_server("dc1", &[]).started();
    formed(&[&open], 1);
    assert_contains(&join(&open, &open, 1), "neither a key nor verified certificates");
    assert!(!is_listening(&open));
    let address = open.address.to_string();
    let mut keyless = plain_server("dc2", &["-retry-join-wan", &address]).started();
    assert_eq!(keyless.ended(), Some(1));
    assert_contains(&keyless.log(), "-encrypt-file");

    let mut blocked = plain_server("dc2", &ENCRYPT);
    let _holder = TcpListener::bind(blocked.socket(8302)).unwrap();
    blocked.start();
    wait_for_log(&blocked, "cannot listen on");
    assert!(blocked.put("/v1/kv/works", "yes"));
    blocked.kill();
    blocked.append_flags(&["-retry-join-wan", &address]);
    blocked.start();
    assert_eq!(blocked.ended(), Some(1));
}

#[test]
fn certificates_suffice_if_they_name_the_servers_datacenter() {
    let (authority, foreign) = (Authority::new(), Authority::new());
    let start = |authority: &Authority, datacenter: &str, certified: &str| {
        let files =
            authority.saved_by(corediscover().args(["tls", "cert", "create", "-server", "-dc", certified]));
        plain_server(datacenter, &["-config-file", &authority.configuration(&files)]).started()
    };
    let [first, second, misnamed, stranger] = [
        start(&authority, "dc1", "dc1"),
        start(&authority, "dc2", "dc2"),
        start(&authority, "dc3", "dc2"),
        start(&foreign, "dc4", "dc4"),
    ]
    .map(published);
    join(&first, &second, 0);
    await_route(&second, "dc1");
    assert_contains(&join(&first, &misnamed, 1), "server.dc3.consul");
    assert_contains(&join(&stranger, &first, 1), "certificate rejected");
    join(&misnamed, &first, 0);
    wait_for_log(&first, "cannot join dc3");
    assert_eq!(first.get("/v1/catalog/datacenters"), Some(json!(["dc1", "dc2"])));
}

#[test]
fn cluster_of_release_0_2_opens_the_port_only_on_command_and_can_leave_again() {
    let [enable, join, members] = lines("Joining running clusters");
    let [disable, force_leave] = lines("Removing a datacenter");
    let fixtures = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/format-2");
    let ignored = "ports { serf_wan = 8302 }\nprimary_datacenter = \"elsewhere\"";
    let old = Machine::agent(
        "server",
        &["-server", "-bootstrap", "-config-file", &format!("{fixtures}/acl.hcl"), "-hcl", ignored],
    );
    crate::formats::copy(format!("{fixtures}/server").as_ref(), &old.data());
    let (old, new) = (old.started(), published(server("dc2", &[])));
    let as_operator = |line: &str| format!("CONSUL_HTTP_TOKEN={MANAGEMENT} {line}");
    manage(&old, "PUT", "/v1/acl/policy", &json!({"Name": "written-here"}));
    let join = join.replace("192.0.2.11", &old.address.to_string());
    assert_contains(&run(&new, &join, 1), "operator federation enable");
    assert!(!is_listening(&old));

    run(&old, &enable, 1);
    run(&old, &as_operator(&enable), 0);
    until("the join succeeds", || new.types(&join).0 == 0);
    assert_contains(&run(&new, &members, 0), "server.dc1");
    assert_eq!(run(&new, &as_operator("corediscover kv get -datacenter dc1 web/answer"), 0), "42\n");
    await_route(&old, "dc2");

    assert_contains(&run(&old, &as_operator(&force_leave), 1), "dc2 is reachable");
    run(&new, &disable, 0);
    until("dc1 removes dc2", || old.types(&as_operator(&force_leave)).0 == 0);
    assert_eq!(old.get("/v1/catalog/datacenters"), Some(json!(["dc1"])));
    assert!(!is_listening(&new));
}

#[test]
fn key_rotation_reaches_all_datacenters_and_is_refused_while_one_is_down() {
    let first = server("dc1", &[]);
    let mut second = joined("dc2", &first, &[]);
    for change in [format!("-install {OTHER_KEY}"), format!("-use {OTHER_KEY}"), format!("-remove {KEY}")] {
        run(&first, &format!("corediscover keyring {change}"), 0);
    }
    let listed = run(&second, "corediscover keyring --list", 0);
    assert_contains(
        &listed,
        &format!("WAN:\n  {OTHER_KEY} [2/2]\n\ndc2 (LAN):\n  {OTHER_KEY} [1/1]\n\ndc1 (LAN)"),
    );
    second.kill();
    assert_contains(
        &run(&first, &format!("corediscover keyring --install {KEY}"), 1),
        "No keyring was changed",
    );
    assert!(!run(&first, "corediscover keyring -list -local-only", 0).contains(KEY));
    second.start();
    await_route(&first, "dc2");
}

#[test]
fn wrong_wan_address_is_reported_on_both_sides_and_blocks_key_changes() {
    let (first, nobody) = (server("dc1", &[]), crate::support::loopback().to_string());
    let second = server("dc2", &["-retry-join-wan", &first.address.to_string(), "-advertise-wan", &nobody]);
    let reports = |machine: &Machine, text| {
        machine.get("/v1/operator/federation").is_some_and(|report| report.to_string().contains(text))
    };
    until("dc1 reports it", || reports(&first, "cannot join dc2 at"));
    assert_contains(
        &run(&first, &format!("corediscover keyring --install {OTHER_KEY}"), 1),
        "No keyring was changed",
    );
    until("dc2 reports it", || reports(&second, "reaches no server of dc2"));
}
