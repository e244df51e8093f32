//! Tests agents that run out of file descriptors or memory.

use std::io::Write as _;
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use super::{leader_of, three_servers};
use crate::support::client::Client;
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, deaths, formed};

/// File limit of the agent: enough for itself and the waiting clients, but not for many more.
const FILES: usize = 192;
/// Number of clients with blocking queries, like consul-template. Their connections are old but never idle.
const WAITING: usize = 70;
/// Timeout for opening a connection; with a full queue, the kernel's own timeout is minutes.
const CONNECT_WAIT: Duration = Duration::from_millis(50);
/// Time in which an agent retries `accept` several times. The retries are not observable, so the test sleeps.
/// A slow agent retries less often, which can hide a repeated message but cannot fail the test.
const SEVERAL_ATTEMPTS: Duration = Duration::from_secs(1);
/// Memory in bytes that the process may still allocate.
const MEMORY_LEFT: u64 = 4 << 20;
/// Size of a large value.
const VALUE_BYTES: usize = 500_000;

pub(super) fn limit(machine: &Machine, what: &str) {
    let output = Command::new("prlimit").args(["--pid", &machine.id().to_string(), what]).output().unwrap();
    assert!(output.status.success(), "prlimit: {}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn without_file_descriptors_an_agent_stays_a_member_and_closes_idle_connections() {
    let machines = three_servers();
    let starved = &machines[1];
    assert!(starved.put("/v1/kv/waited", "x"));
    let answer = Client::new(starved.socket(8500), TIMEOUT).call("GET", "/v1/kv/waited", b"").unwrap();
    let index = answer.index.unwrap();
    let wait = format!("GET /v1/kv/waited?index={index}&wait=10m HTTP/1.1\r\nHost: t\r\n\r\n");
    let waiting: Vec<TcpStream> = (0..WAITING)
        .map(|_| {
            let mut stream = TcpStream::connect(starved.socket(8500)).unwrap();
            stream.write_all(wait.as_bytes()).unwrap();
            stream
        })
        .collect();
    limit(starved, &format!("--nofile={FILES}:{FILES}"));
    // Some attempts fail because the kernel's queue is full.
    let connect = || TcpStream::connect_timeout(&starved.socket(8500), CONNECT_WAIT).ok();
    let crowd: Vec<TcpStream> = (0..2 * FILES).filter_map(|_| connect()).collect();
    assert!(crowd.len() > FILES, "too few connections to exceed the file limit");
    // Gossip, Raft and DNS already have their sockets.
    for number in 0..20 {
        let path = format!("/v1/kv/files/{number}");
        assert!(machines[number % 2 * 2].put(&path, "x"));
    }
    assert_eq!(starved.dig(&["consul.service.consul"]).len(), 3, "DNS over UDP needs no new socket");
    eventually(TIMEOUT, "the agent serves requests by closing idle connections", || {
        let answer = starved.request("GET", "/v1/kv/files/19?raw", b"")?;
        (answer.0 == 200 && answer.2 == b"x").then_some(())
    });
    drop((crowd, waiting));
    leader_of(&machines);
    assert_eq!(deaths(&machines), Vec::<String>::new(), "no machine may be declared dead");
}

#[test]
fn file_descriptor_exhaustion_is_logged_once_with_a_hint() {
    let machine = Machine::agent("m0", &["-server", "-bootstrap"]).started();
    formed(&[&machine], 1);
    // Lowering the limit does not close files that are already open.
    limit(&machine, "--nofile=1:");
    let _waiting = TcpStream::connect(machine.socket(8301)).unwrap();
    let logged_errors = || machine.log().matches("cannot accept gossip connections").count();
    eventually(TIMEOUT, "the error is logged", || (logged_errors() > 0).then_some(()));
    std::thread::park_timeout(SEVERAL_ATTEMPTS);
    assert_eq!(logged_errors(), 1);
    assert!(machine.log().contains("LimitNOFILE"));
}

#[test]
fn server_out_of_memory_exits_and_loses_no_acknowledged_write() {
    let mut machines = three_servers();
    let victim = (leader_of(&machines) + 1) % 3;
    let status = std::fs::read_to_string(format!("/proc/{}/status", machines[victim].id())).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmSize:")).unwrap();
    let size: u64 = line.split_whitespace().nth(1).unwrap().parse().unwrap();
    limit(&machines[victim], &format!("--as={}", size * 1024 + MEMORY_LEFT));
    let value = "v".repeat(VALUE_BYTES);
    let mut acknowledged = Vec::new();
    for number in 0.. {
        assert!(number < 2000, "the limit is never reached");
        let path = format!("/v1/kv/memory/{}", number % 100);
        let value = format!("{number} {value}");
        let writer = (victim + 1 + number % 2) % 3;
        eventually(TIMEOUT, "the other servers accept writes", || {
            machines[writer].put_once(&path, &value).then_some(())
        });
        acknowledged.retain(|(known, _): &(String, usize)| *known != path);
        acknowledged.push((path, number));
        if !machines[victim].is_alive() {
            break;
        }
    }
    machines[victim].kill();
    machines[victim].start();
    leader_of(&machines);
    for (path, number) in acknowledged {
        let (status, body) = machines[victim].read(&format!("{path}?raw&consistent"));
        assert_eq!((status, body.len()), (200, VALUE_BYTES + 1 + number.to_string().len()));
        assert!(body.starts_with(format!("{number} ").as_bytes()), "{path}");
    }
}
