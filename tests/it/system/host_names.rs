//! Tests that host names resolve without glibc's NSS, regardless of `nsswitch.conf`. An agent on port 53 acts
//! as the DNS server.

use std::io::{BufRead as _, BufReader};
use std::net::{TcpListener, UdpSocket};

use serde_json::{Value, json};

use crate::support::etc::{Etc, HOST_NAME, assert_no_nss_module};
use crate::support::etcd::{Etcd, tls_file};
use crate::support::machine::Machine;
use crate::support::{Running, TIMEOUT, decode_output, eventually, loopback, target};

/// Starts the agent that acts as the DNS server. Its own name is `dns.node.consul`.
fn dns_server() -> Machine {
    let server = Machine::agent("dns", &["-server", "-bootstrap", "-dns-port", "53"]).started();
    register(&server, "ready", "127.0.0.1");
    server
}

/// Registers a service and waits until it is in the catalog.
fn register(server: &Machine, name: &str, address: &str) {
    let body =
        json!({"Node": "other", "Address": "127.0.0.1", "Service": {"Service": name, "Address": address}});
    eventually(TIMEOUT, "the service is registered", || {
        server.put("/v1/catalog/register", &body.to_string()).then_some(())
    });
}

fn add_check(agent: &Machine, kind: &str, target: &str) {
    let body = json!({"Name": target, kind: target, "Interval": "1s"}).to_string();
    eventually(TIMEOUT, target, || agent.put("/v1/agent/check/register", &body).then_some(()));
}

#[track_caller]
fn until_check(agent: &Machine, target: &str, status: &str, output: &str) {
    eventually(TIMEOUT, &format!("{target} is {status} with `{output}`"), || {
        let check: Value = agent.get("/v1/agent/checks")?[target].clone();
        (check["Status"] == status && check["Output"].as_str()?.contains(output)).then_some(())
    });
}

#[test]
fn joins_and_checks_resolve_names_without_loading_nss_modules() {
    let server = dns_server();
    let web = loopback();
    target::serve(web);
    register(&server, "web_1", &web.to_string());
    let etc = Etc::new();
    let (closed, dns) = (loopback(), server.socket(53).ip());
    etc.write(
        "resolv.conf",
        &format!("odd line\nnameserver {closed}\nnameserver {dns}\nsearch x.test node.consul\n"),
    );
    let agent = Machine::agent("client", &["-retry-join", "dns"]).launched_by(etc.launcher()).started();
    eventually(TIMEOUT, "the client has joined", || agent.leader());

    let everywhere = TcpListener::bind("0.0.0.0:0").unwrap();
    let port = everywhere.local_addr().unwrap().port();
    let udp = UdpSocket::bind((web, 0)).unwrap();
    let by_dns = format!("WEB_1.service.consul.:{}", target::PORT);
    let checks = [
        ("TCP", by_dns.clone()),
        ("HTTP", format!("http://web_1.service.consul:{}/200", target::PORT)),
        ("TCP", format!("localhost:{port}")),
        ("TCP", format!("{HOST_NAME}:{port}")),
    ];
    let by_udp = format!("web_1.service.consul:{}", udp.local_addr().unwrap().port());
    let by_hosts = format!("later:{}", target::PORT);
    for (kind, target) in checks.iter().cloned().chain([("UDP", by_udp), ("TCP", by_hosts.clone())]) {
        add_check(&agent, kind, &target);
    }
    for (_, target) in &checks {
        until_check(&agent, target, "passing", "");
    }
    udp.set_read_timeout(Some(TIMEOUT)).unwrap();
    udp.recv(&mut [0]).expect("the UDP check sends a datagram");

    // Changes to files and DNS records take effect on the next run of a check.
    until_check(&agent, &by_hosts, "critical", "no such host");
    etc.write("hosts", &format!("{web} later\n"));
    register(&server, "web_1", &closed.to_string());
    until_check(&agent, &by_hosts, "passing", "");
    until_check(
        &agent,
        &by_dns,
        "critical",
        &format!("{closed}:{}: connect: connection refused", target::PORT),
    );
    etc.write("resolv.conf", &format!("nameserver {closed}\n"));
    until_check(&agent, &by_dns, "critical", "no such host");
    assert_no_nss_module(agent.id());
}

#[test]
fn commands_use_the_configured_dns_servers_and_explain_lookup_failures() {
    let server = dns_server();
    let (closed, silent, dns) = (loopback(), loopback(), server.socket(53).ip());
    let _silent = UdpSocket::bind((silent, 53)).unwrap();
    let etc = Etc::new();
    let members = |host: &str| {
        let address = format!("{host}:8500");
        decode_output(&etc.command().args(["members", "-http-addr", &address]).output().unwrap())
    };
    let succeeds = |host: &str| {
        eventually(TIMEOUT, host, || members(host).1.contains("alive").then_some(()));
    };
    let fails = |host: &str, cause: String| {
        let (code, _, errors) = members(host);
        assert!(code == 1 && errors.contains(host) && errors.contains(&cause), "{code}: {errors}");
    };
    etc.write("resolv.conf", &format!("nameserver {closed}\n"));
    fails(
        "dns.node.consul",
        format!("the DNS server {closed} does not respond (io error: Connection refused"),
    );
    etc.write("resolv.conf", &format!("nameserver {dns}\n"));
    fails("none.node.consul", format!("not in /etc/hosts, and the DNS server {dns} has no address for it"));
    etc.write("resolv.conf", &format!("nameserver {dns}\noptions use-vc\n"));
    succeeds("dns.node.consul");
    etc.write("resolv.conf", &format!("nameserver {silent}\nnameserver {dns}\noptions timeout:1\n"));
    succeeds("dns.node.consul");

    // With nss-resolve, systemd-resolved is used even if resolv.conf does not point to it, unless it is down.
    etc.write("resolv.conf", &format!("nameserver {closed}\n"));
    etc.write("resolve/stub-resolv.conf", &format!("nameserver {dns}\noptions edns0 trust-ad\nsearch .\n"));
    succeeds("dns.node.consul");
    etc.write("resolv.conf", &format!("nameserver {dns}\n"));
    etc.write("resolve/stub-resolv.conf", &format!("nameserver {closed}\n"));
    succeeds("dns.node.consul");

    // `-server-at` uses the blocking resolver.
    let flags = ["-server-at", "named.service.consul", "-bootstrap"];
    let named = Machine::agent("named", &flags).launched_by(etc.launcher());
    register(&server, "named", &named.socket(0).ip().to_string());
    let named = named.started();
    eventually(TIMEOUT, "the named machine is a server", || named.leader());
    assert_no_nss_module(named.id());
}

#[test]
fn etcd_host_name_is_resolved_and_verified_against_its_certificate() {
    let etcd = Etcd::start_encrypted();
    let etc = Etc::new();
    etc.write("hosts", "127.0.0.1 not-in-the-certificate\n");
    let (ca, certificate, key) = (tls_file("ca.pem"), tls_file("client.pem"), tls_file("client-key.pem"));
    let start = |api: &str, host: &str| {
        let url = format!("https://{host}:{}", etcd.socket().port());
        let mut machine = Machine::bootstrap("one", &url, 1).launched_by(etc.launcher());
        machine.insert_flags(&["--etcd-api", api, "--prefix", &format!("/{api}")]);
        machine.insert_flags(&["--etcd-ca", &ca, "--etcd-cert", &certificate, "--etcd-key", &key]);
        machine.started()
    };
    for api in ["v2", "v3"] {
        let (right, wrong) = (start(api, "localhost"), start(api, "not-in-the-certificate"));
        eventually(TIMEOUT, "the machine becomes the leader", || right.leader());
        assert_no_nss_module(right.id());
        eventually(TIMEOUT, "the certificate is rejected", || {
            wrong.log().contains("--etcd-ca").then_some(())
        });
    }
}

#[test]
fn docker_tcp_host_name_is_resolved() {
    let listener = TcpListener::bind((loopback(), 0)).unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap();
    let etc = Etc::new();
    etc.write("hosts", &format!("{} engine\n", address.ip()));
    let mut command = etc.command();
    command.env("DOCKER_HOST", format!("tcp://engine:{}", address.port()));
    let registrator = Running::start(
        "registrator",
        command.args(["registrator", &format!("consul://{}:8500", loopback())]),
    );
    let (stream, _) = eventually(TIMEOUT, "the registrator connects", || listener.accept().ok());
    let lines = BufReader::new(&stream).lines().map(Result::unwrap);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    assert!(
        head[0].contains("/version ") && head.contains(&format!("host: engine:{}", address.port())),
        "{head:?}"
    );
    assert_no_nss_module(registrator.id());
}
