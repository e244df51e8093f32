//! Migrates two federated datacenters of the real Consul, which replicate their ACLs.

use std::net::Ipv4Addr;

use serde_json::{Value, json};

use crate::manual::lines;
use crate::migrate::consul::Host;
use crate::migrate::{MANAGEMENT, assert_contains, follow_log, read, run, server, start_following, write};
use crate::support::machine::TIMEOUT;
use crate::support::netns::Network;
use crate::support::{eventually, loopback};

const KEY: &str = "AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=";

/// Starts the only server of a datacenter, with the service `web`.
fn start_consul(datacenter: &str, address: Ipv4Addr, primary: Ipv4Addr) -> Host {
    let settings = json!({
        "datacenter": datacenter, "encrypt": KEY, "retry_join_wan": [primary], "retry_interval_wan": "1s",
        "acl": { "enable_token_replication": true, "tokens": { "replication": MANAGEMENT } },
    });
    let host = Host::start_with(&format!("server-{datacenter}"), address, 1, address, &settings);
    let service = json!({ "Name": "web", "Check": { "TTL": "1h" } });
    host.call("PUT", "agent/service/register", &service);
    host.call("PUT", "agent/check/pass/service:web", &Value::Null);
    host
}

/// Waits until the DNS server at `address` resolves the service of each datacenter.
#[track_caller]
fn await_both_names(hosts: &[Host; 2], address: Ipv4Addr) {
    for (host, datacenter) in hosts.iter().zip(["dc1", "dc2"]) {
        let line = format!("dig +short @{address} -p 8600 web.service.{datacenter}.consul || true");
        eventually(TIMEOUT, &line, || {
            (host.run(&line).trim().parse::<Ipv4Addr>() == Ok(host.address)).then_some(())
        });
    }
}

#[test]
fn two_federated_datacenters_move_and_keep_resolving_each_other() {
    let network = Network::new(0, 0);
    let _inside = network.enter();
    let primary = loopback();
    let mut hosts = [start_consul("dc1", primary, primary), start_consul("dc2", loopback(), primary)];
    let rules = r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#;
    hosts[0].call("PUT", "acl/policy", &json!({ "Name": "dns", "Rules": rules }));
    let anonymous = "acl/token/00000000-0000-0000-0000-000000000002";
    hosts[0].call("PUT", anonymous, &json!({ "Policies": [{ "Name": "dns" }] }));
    await_both_names(&hosts, primary);

    let key = format!("encrypt = {KEY:?}");
    let spares = ["dc1", "dc2"].map(|datacenter| {
        server("spare", &["-datacenter", datacenter, "-primary-datacenter", "dc1", "-hcl", &key])
    });
    let addresses = hosts.each_ref().map(|host| host.address.to_string());
    let here = |line: &str, index: usize| {
        line.replace("10.0.0.1", &addresses[index]).replace("10.0.0.9", &spares[index].address.to_string())
    };
    let [_, dry_run] = lines("Checking before you migrate");
    let [follow, hold, leave, start] = lines("Moving without downtime");
    let [join, set_token] = lines("Migrating several datacenters");
    assert_contains(&run(&spares[0], &here(&dry_run, 0), 0), &["Consul is federated with dc2,"]);
    eventually(TIMEOUT, "the WAN port is open", || {
        read(&spares[0], "agent/self")?
            .pointer("/Stats/serf_wan/members")
            .filter(|count| **count == "1")
            .cloned()
    });
    run(&spares[1], &here(&join, 0), 0);
    eventually(TIMEOUT, "dc1 lists dc2", || read(&spares[0], "catalog/datacenters")?.get(1).cloned());
    let mut following = [0, 1].map(|index| start_following(&spares[index], &here(&follow, index)));
    write(&spares[1].home().join("replication.token"), MANAGEMENT);
    run(&spares[1], &set_token, 0);
    for spare in &spares {
        assert!(!follow_log(spare).contains("is federated with"), "{}", follow_log(spare));
        await_both_names(&hosts, spare.address);
    }

    for index in [1, 0] {
        let (host, spare) = (&mut hosts[index], &spares[index]);
        assert_contains(&run(spare, &here(&hold, index).replace("web-1", &host.name), 0), &["cluster now."]);
        host.run(&leave);
        host.run("mkdir new && cp -r data/node-id data/services data/checks new");
        host.start_agent(&format!("{} -data-dir new", here(&start, index)));
        assert_eq!(following[index].exit_code(TIMEOUT), Some(0), "{}", follow_log(spare));
        await_both_names(&hosts, hosts[index].address);
    }
    await_both_names(&hosts, hosts[1].address);
    hosts[0].call("PUT", "acl/policy", &json!({ "Name": "later" }));
    hosts[1].call("GET", "acl/policy/name/later", &Value::Null);
}
