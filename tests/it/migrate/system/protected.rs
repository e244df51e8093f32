//! Migrates a Consul cluster with ACLs, `verify_server_hostname`, `auto_encrypt` and dnsmasq, up to the removal of the
//! spare servers.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::mpsc::{TryRecvError, sync_channel};
use std::time::Duration;

use serde_json::{Value, json};

use super::{NAMES, await_all_names, move_machine, node_names};
use crate::manual::lines;
use crate::migrate::consul::Host;
use crate::migrate::dnsmasq::{Resolver, documented, look_up};
use crate::migrate::{MANAGEMENT, WEB, follow_log, read, run, start_following, write};
use crate::support::machine::{Machine, TIMEOUT, request};
use crate::support::netns::Network;
use crate::support::{eventually, loopback, shell};

/// The settings that Consul's agents and the spare servers share. The token `WEB` is for DNS.
fn protection(certificates: &Path, is_server: bool) -> Value {
    let mut settings = json!({
        "encrypt": "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=",
        "acl": { "enabled": true, "default_policy": "deny", "tokens": { "agent": MANAGEMENT, "default": WEB } },
        "ca_file": certificates.join("consul-agent-ca.pem"),
        "verify_incoming": is_server, "verify_outgoing": true, "verify_server_hostname": true,
        "auto_encrypt": { "allow_tls": is_server, "tls": !is_server },
    });
    if is_server {
        settings["acl"]["tokens"]["master"] = MANAGEMENT.into();
        settings["cert_file"] = json!(certificates.join("dc1-server-consul-0.pem"));
        settings["key_file"] = json!(certificates.join("dc1-server-consul-0-key.pem"));
    }
    settings
}

fn start_consul(certificates: &Path) -> [Host; 5] {
    let first = loopback();
    let start = |name, address, servers| {
        Host::start_with(name, address, servers, first, &protection(certificates, servers > 0))
    };
    let [s1, s2, s3] = [start("s1", first, 3), start("s2", loopback(), 3), start("s3", loopback(), 3)];
    let rules = r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#;
    s1.call("PUT", "acl/policy", &json!({ "Name": "dns", "Rules": rules }));
    s1.call("PUT", "acl/token", &json!({ "SecretID": WEB, "Policies": [{ "Name": "dns" }] }));
    let hosts = [s1, s2, s3, start("c1", loopback(), 0), start("c2", loopback(), 0)];
    for host in &hosts {
        host.call("PUT", "agent/service/register", &json!({ "Name": host.name, "Check": { "TTL": "24h" } }));
        host.call("PUT", &format!("agent/check/pass/service:{}", host.name), &Value::Null);
    }
    hosts
}

fn start_spares(certificates: &Path) -> [Machine; 3] {
    let file = certificates.join("spare.json");
    write(&file, protection(certificates, true).to_string());
    let flags = ["-server", "-bootstrap-expect", "3", "-config-file", file.to_str().unwrap()];
    let mut spares = ["spare-1", "spare-2", "spare-3"].map(|name| Machine::agent(name, &flags));
    let first = spares[0].address.to_string();
    for spare in &mut spares {
        spare.append_flags(&["-retry-join", &first, "-retry-interval", "1s"]);
        spare.start();
    }
    write(&spares[0].home().join("consul.token"), MANAGEMENT);
    eventually(TIMEOUT, "the spare servers are ready", || {
        read(&spares[0], "catalog/service/consul")?.get(2).cloned()
    });
    spares
}

/// Writes keys through each agent while `step` runs, and returns those that were acknowledged.
fn write_during(prefix: &str, agents: &[Ipv4Addr], step: impl FnOnce()) -> Vec<String> {
    std::thread::scope(|scope| {
        let start = |agent: &Ipv4Addr| {
            let ((running, stopped), agent) = (sync_channel::<()>(0), *agent);
            let is_written = move |key: &String| {
                std::thread::sleep(Duration::from_millis(200));
                let path = format!("/v1/kv/{key}?token={MANAGEMENT}");
                matches!(request((agent, 8500).into(), "PUT", &path, b"1"), Some((200, ..)))
            };
            let numbers = (0..u32::MAX).take_while(move |_| stopped.try_recv() == Err(TryRecvError::Empty));
            let keys = numbers.map(move |number| format!("{prefix}/{agent}/{number}"));
            (running, scope.spawn(move || keys.filter(is_written).collect::<Vec<_>>()))
        };
        let (running, writers): (Vec<_>, Vec<_>) = agents.iter().map(start).unzip();
        step();
        drop(running);
        writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect()
    })
}

fn assert_has_keys(host: &Host, written: &[String]) {
    let stored = host.run("corediscover kv get -keys -separator ''");
    let lost: Vec<_> = written.iter().filter(|key| !stored.lines().any(|line| line == *key)).collect();
    assert!(!written.is_empty() && lost.is_empty(), "of {} writes, these are lost: {lost:?}", written.len());
}

#[test]
fn consul_with_acls_tls_and_dnsmasq_moves_without_a_failed_lookup_or_a_lost_write() {
    let network = Network::new(0, 0);
    let _inside = network.enter();
    let certificates = tempfile::tempdir().unwrap();
    let create = "corediscover tls ca create && corediscover tls cert create --server";
    assert!(shell(certificates.path(), create).output().unwrap().status.success());
    let (mut hosts, mut spares) = (start_consul(certificates.path()), start_spares(certificates.path()));
    let (new, addresses) = (&spares[0], hosts.each_ref().map(|host| host.address));
    let here = |line: String| {
        line.replace("10.0.0.1", &addresses[0].to_string()).replace("10.0.0.9", &new.address.to_string())
    };
    let [validate, dry_run] = lines("Checking before you migrate").map(here);
    let [follow, hold, leave, start] = lines("Moving without downtime").map(here);
    let [remove] = lines("Removing the spare servers");
    let resolvers = hosts.each_ref().map(|host| {
        host.run(&validate);
        await_all_names(host.address);
        Resolver::start(host.address, &documented(host.address, new.address), &NAMES)
    });
    let assert_no_failures = |step: &str| {
        for (name, resolver) in NAMES.iter().zip(&resolvers) {
            let resolver = resolver.lock();
            assert!(
                resolver.lookups > 0 && resolver.failures.is_empty(),
                "{name} at {step}: {:?}",
                resolver.failures
            );
        }
    };
    // The new cluster answers NXDOMAIN for these names, so they resolve only if dnsmasq prefers the machine's agent.
    let look_up_node = || (0..200).try_for_each(|_| look_up((addresses[4], 53), "s1.node")).unwrap();
    run(new, &dry_run, 0);
    look_up_node();
    let mut following = start_following(new, &follow);
    look_up_node();
    assert!(
        !follow_log(new).contains("warning: DNS") && !follow_log(new).contains("Field ("),
        "{}",
        follow_log(new)
    );

    let mut written = write_during("moving", &addresses, || {
        for host in hosts[1..].iter_mut().rev() {
            move_machine(host, new, [&hold, &leave, &start]);
            assert_no_failures(&host.name);
        }
    });
    eventually(TIMEOUT, "no change is pending", || {
        run(new, &format!("{follow} --dry-run"), 0).contains("Dry run: 0 items").then_some(())
    });
    resolvers[0].lock().restart(&documented(addresses[0], new.address)[2..]);
    written.extend(write_during("last", &addresses[1..], || {
        move_machine(&mut hosts[0], new, [&hold, &leave, &start]);
    }));
    assert_eq!(following.exit_code(TIMEOUT), Some(0), "{}", follow_log(new));
    assert_no_failures("the last server");
    assert_has_keys(&hosts[4], &written);

    for (address, resolver) in addresses.iter().zip(&resolvers) {
        resolver.lock().restart(&documented(*address, new.address)[1..2]);
    }
    written.extend(write_during("removal", &addresses, || {
        for spare in &mut spares {
            run(spare, &remove, 0);
            spare.ended();
        }
    }));
    eventually(TIMEOUT, "Consul's former servers are the servers", || {
        let [nodes, raft] = ["catalog/nodes", "operator/raft/configuration"]
            .map(|path| hosts[4].call("GET", path, &Value::Null));
        let mut servers = node_names(&raft["Servers"]);
        servers.sort_unstable();
        (node_names(&nodes) == ["c1", "c2", "s1", "s2", "s3"] && servers == NAMES[..3]).then_some(())
    });
    assert_no_failures("the removal of the spare servers");
    assert_has_keys(&hosts[4], &written);
}
