//! Runs the commands of docs/migrate.md on a real Consul cluster, while every machine queries every service.

mod datacenters;
mod protected;

use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Message, Query};
use hickory_proto::rr::RecordType;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::consul::Host;
use super::{follow_log, read, run, server, start_following};
use crate::manual::lines;
use crate::support::machine::{Machine, TIMEOUT};
use crate::support::netns::Network;
use crate::support::{eventually, loopback};

/// Each machine runs the only instance of a service with its own name. They move in reverse order.
const NAMES: [&str; 5] = ["s1", "s2", "s3", "c1", "c2"];

/// Whether the service has an address; `None` if a resolver would try its next server.
fn resolves(server: Ipv4Addr, service: &str) -> Option<bool> {
    let mut query = Message::query();
    query.add_query(Query::query(format!("{service}.service.consul.").parse().unwrap(), RecordType::A));
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
    socket.connect((server, 8600)).unwrap();
    socket.send(&query.to_vec().unwrap()).ok()?;
    let mut response = [0; 512];
    socket.recv(&mut response).ok()?;
    let (code, answers) = (response[3] & 0xf, response[7]);
    matches!(code, 0 | 3).then_some(answers > 0)
}

#[derive(Default)]
struct Probes {
    /// The machine that is changing its agent. Only it may need its second DNS server.
    moving: Option<Ipv4Addr>,
    count: usize,
    failures: Vec<String>,
}

/// Queries from one machine until the test drops `probes`.
fn probe(probes: &Arc<Mutex<Probes>>, host: &Host, second: Ipv4Addr) {
    let (probes, address, name) = (Arc::downgrade(probes), host.address, host.name.clone());
    std::thread::spawn(move || {
        for service in NAMES.into_iter().cycle() {
            std::thread::sleep(Duration::from_millis(10));
            let Some(probes) = probes.upgrade() else { return };
            let moving = probes.lock().moving;
            let result = resolves(address, service)
                .or_else(|| resolves(second, service).filter(|_| moving == Some(address)));
            let mut probes = probes.lock();
            probes.count += 1;
            if result != Some(true) {
                probes
                    .failures
                    .push(format!("{service} on {name} ({address}): {result:?}, while {moving:?} moves"));
            }
        }
    });
}

fn await_all_names(address: Ipv4Addr) {
    eventually(TIMEOUT, "all names resolve", || {
        NAMES.iter().all(|name| resolves(address, name) == Some(true)).then_some(())
    });
}

fn start_consul() -> [Host; 5] {
    let first = loopback();
    let hosts = NAMES.map(|name| {
        let address = if name == NAMES[0] { first } else { loopback() };
        Host::start(name, address, if name.starts_with('s') { 3 } else { 0 }, first)
    });
    let rules = r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#;
    hosts[0].call("PUT", "acl/policy", &json!({ "Name": "dns", "Rules": rules }));
    hosts[0].call(
        "PUT",
        "acl/token/00000000-0000-0000-0000-000000000002",
        &json!({ "Policies": [{ "Name": "dns" }] }),
    );
    hosts
}

fn node_names(listing: &Value) -> Vec<&str> {
    listing.as_array().unwrap().iter().map(|node| node["Node"].as_str().unwrap()).collect()
}

fn replace_agent(host: &mut Host, new: &Machine, probes: &Mutex<Probes>, lines: [&str; 3]) {
    probes.lock().moving = Some(host.address);
    move_machine(host, new, lines);
    assert_eq!(probes.lock().failures, [""; 0], "{}", follow_log(new));
}

fn move_machine(host: &mut Host, new: &Machine, [hold, leave, start]: [&str; 3]) {
    run(new, &hold.replace("web-1", &host.name), 0);
    host.run(leave);
    if host.name.starts_with('s') {
        host.run("mkdir new && cp -r data/node-id data/services data/checks new");
        host.start_agent(&format!("{start} -data-dir new"));
    } else {
        host.start_agent(start);
    }
    eventually(TIMEOUT, "the hold ends", || {
        read(new, &format!("catalog/node/{}-moving", host.name)).filter(Value::is_null)
    });
    await_all_names(host.address);
}

#[test]
fn three_consul_servers_and_two_clients_move_without_a_failed_dns_query_after_going_back_once() {
    let network = Network::new(0, 0);
    let _inside = network.enter();
    let (mut hosts, mut new) = (start_consul(), server("spare", &[]));
    let web = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let check = json!({ "TCP": web.local_addr().unwrap(), "Interval": "2s" });
    std::thread::spawn(move || web.incoming().for_each(drop));
    for host in &hosts {
        host.call("PUT", "agent/service/register", &json!({ "Name": host.name, "Check": check }));
    }
    let (last, spare) = (hosts[0].address.to_string(), new.address.to_string());
    let here = |line: String| line.replace("10.0.0.1", &last).replace("10.0.0.9", &spare);
    let [validate, dry_run] = lines("Checking before you migrate");
    let [save, inspect, _] = lines("Restoring a Consul snapshot");
    let [follow, hold, leave, start] = lines("Moving without downtime");
    let [hold_back, leave_back, start_back, finish] = lines("Going back");
    let [follow, hold, start, hold_back] = [follow, hold, start, hold_back].map(here);
    for line in [validate, save, inspect] {
        hosts[0].run(&here(line));
    }
    run(&new, &here(dry_run), 0);
    let probes = Arc::default();
    for host in &hosts {
        await_all_names(host.address);
        probe(&probes, host, new.address);
    }

    let following = start_following(&new, &follow);
    for host in &mut hosts[3..] {
        replace_agent(host, &new, &probes, [&hold, &leave, &start]);
    }
    for host in &mut hosts[3..] {
        replace_agent(host, &new, &probes, [&hold_back, &leave_back, &start_back]);
    }
    // Consul accepts 200 connections from one address, and counts those of abandoned blocking queries too.
    hosts[0].run(&format!(
        "ss -Htn state close-wait src {last}:8500 >abandoned && test $(wc -l <abandoned) -lt 16"
    ));
    drop(following);
    run(&new, &here(finish), 0);
    assert_eq!(
        node_names(&hosts[0].call("GET", "catalog/nodes", &Value::Null)),
        ["c1", "c2", "s1", "s2", "s3"]
    );

    let mut following = start_following(&new, &follow);
    hosts[0].call("PUT", "kv/late", &json!(1));
    for host in hosts.iter_mut().rev() {
        replace_agent(host, &new, &probes, [&hold, &leave, &start]);
    }
    assert_eq!(following.exit_code(TIMEOUT), Some(0), "{}", follow_log(&new));
    run(&new, "corediscover operator servers set 3 && corediscover leave", 0);
    new.ended();
    eventually(TIMEOUT, "only the five machines are left, with three servers", || {
        let [nodes, peers] =
            ["catalog/nodes", "status/peers"].map(|path| hosts[4].call("GET", path, &Value::Null));
        (node_names(&nodes) == ["c1", "c2", "s1", "s2", "s3"] && peers.as_array()?.len() == 3).then_some(())
    });
    assert_eq!(hosts[4].call("GET", "kv/late", &Value::Null)[0]["Value"], "MQ==");
    let probes = probes.lock();
    assert!(
        probes.count > 1000 && probes.failures.is_empty(),
        "{} queries: {:?}",
        probes.count,
        probes.failures
    );
}
