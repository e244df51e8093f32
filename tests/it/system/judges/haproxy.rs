//! HAProxy, configured as for Consul, discovers a service's instances from our SRV records.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::Ipv4Addr;

use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use serde_json::json;

use crate::support::machine::{Machine, TIMEOUT, formed, request};
use crate::support::{Running, bare_command, eventually, loopback, target};

/// Where HAProxy listens on its machine.
const PORT: u16 = 8080;
/// Enough requests for round robin to reach every server.
const ROUND: usize = 6;

/// The HAProxy configuration. It adds the address of the responding server to each response as `X-Instance`.
fn configuration(machine: &Machine) -> String {
    let (web, dns) = (machine.socket(PORT), machine.socket(8600));
    format!(
        "global
    maxconn 100
defaults
    mode http
    timeout connect 5s
    timeout client 10s
    timeout server 10s
resolvers consul
    nameserver agent {dns}
    accepted_payload_size 8192
    timeout resolve 200ms
    timeout retry 200ms
    hold valid 200ms
frontend entry
    bind {web}
    http-response set-header X-Instance %si
    default_backend web
backend web
    server-template web 3 _web._tcp.service.consul resolvers consul resolve-opts allow-dup-ip resolve-prefer ipv4 check
"
    )
}

#[test]
fn haproxy_follows_a_service_by_its_srv_records() {
    let machine = Machine::agent("m1", &["-server", "-bootstrap"]).started();
    formed(&[&machine], 1);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("haproxy.cfg");
    write_atomic(&path, configuration(&machine).as_bytes(), MODE_PRIVATE).unwrap();
    let log = File::create(dir.path().join("log")).unwrap();
    let mut command = bare_command("haproxy");
    command.args(["-db", "-f"]).arg(&path).stdout(log.try_clone().unwrap()).stderr(log);
    let _haproxy = Running::start("haproxy", &mut command);

    let answering = || {
        let (status, head, _) = request(machine.socket(PORT), "GET", "/", b"")?;
        let instance = head.lines().find_map(|line| line.strip_prefix("x-instance: "))?;
        (status == 200).then(|| instance.to_owned())
    };
    let response = |instances: &[Ipv4Addr]| {
        let wanted: BTreeSet<String> = instances.iter().map(ToString::to_string).collect();
        eventually(TIMEOUT, &format!("HAProxy routes to {wanted:?}"), || {
            let seen: Option<BTreeSet<String>> = (0..ROUND).map(|_| answering()).collect();
            (seen? == wanted).then_some(())
        });
    };
    let (one, two) = (loopback(), loopback());
    for address in [one, two] {
        target::serve(address);
    }
    let register = |address: Ipv4Addr| {
        let service = json!({
            "ID": address.to_string(), "Name": "web", "Address": address.to_string(), "Port": target::PORT,
        });
        assert!(machine.put("/v1/agent/service/register", &service.to_string()));
    };
    register(one);
    response(&[one]);
    register(two);
    response(&[one, two]);
    for (enable, instances) in [(true, &[two][..]), (false, &[one, two])] {
        assert!(machine.put(&format!("/v1/agent/service/maintenance/{one}?enable={enable}"), ""));
        response(instances);
    }
    assert!(machine.put(&format!("/v1/agent/service/deregister/{two}"), ""));
    response(&[one]);
}
