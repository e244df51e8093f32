//! Tests how agents start and stop: systemd notification while waiting for peers, one or two interrupts, and
//! leaving the cluster.

use std::os::unix::net::UnixDatagram;

use nix::sys::signal::Signal;

use crate::replacement::follower;
use crate::support::etcd::Etcd;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{Running, corediscover, eventually, loopback};

/// Logged by a leaving server that times out waiting for a replacement.
const NO_REPLACEMENT: &str = "no other machine replaced this server";
/// The bit for SIGINT (signal 2) in the kernel's signal masks.
const SIGINT_BIT: u64 = 1 << 1;

#[test]
fn machine_waiting_for_peers_notifies_systemd_that_it_is_ready() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let systemd = UnixDatagram::bind(&path).unwrap();
    systemd.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut command = corediscover();
    command.env("NOTIFY_SOCKET", &path).args(["bootstrap", "--machine-id", "m1", "--expect", "3"]);
    command.args(["--advertise", &loopback().to_string(), "--embedded"]).arg(dir.path().join("store"));
    command.arg("--data-dir").arg(dir.path().join("data"));
    let _waiting = Running::start("m1", &mut command);
    let mut buffer = [0; 4096];
    let length = systemd.recv(&mut buffer).expect("systemd receives a notification");
    let message = String::from_utf8_lossy(&buffer[..length]);
    assert!(message.contains("READY=1\n") && message.contains("STATUS=waiting: "), "{message}");
}

#[test]
fn last_server_leaves_without_waiting_for_a_replacement() {
    let mut developed = Machine::agent("dev", &["-dev"]).started();
    formed(&[&developed], 1);
    developed.signal(Signal::SIGINT);
    assert_eq!(developed.ended(), Some(0), "{}", developed.log());

    let mut lone = Machine::agent("lone", &["-server", "-bootstrap"]).started();
    formed(&[&lone], 1);
    let left = lone.command(&["leave"]);
    assert_eq!(left, (0, "Graceful leave complete\n".to_owned(), String::new()));
    assert!(lone.log().contains("leaving the cluster"), "{}", lone.log());
    assert_eq!(lone.ended(), Some(0), "{}", lone.log());

    // A server whose cluster has not formed yet has nothing to hand over.
    let mut early = Machine::agent("early", &["-server", "-bootstrap-expect", "3"]).started();
    eventually(TIMEOUT, "the agent responds", || early.get("/v1/agent/self"));
    assert_eq!(early.command(&["leave"]).0, 0);
    assert_eq!(early.ended(), Some(0), "{}", early.log());
    for machine in [&developed, &lone, &early] {
        assert!(!machine.log().contains(NO_REPLACEMENT), "{}", machine.log());
    }
}

/// Whether the process has a pending SIGINT that no thread has received yet.
fn is_interrupt_pending(machine: &Machine) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{}/status", machine.id())).unwrap();
    let pending = status.lines().find_map(|line| line.strip_prefix("ShdPnd:")).unwrap();
    u64::from_str_radix(pending.trim(), 16).unwrap() & SIGINT_BIT != 0
}

/// Waits until each thread has been seen blocked once, which shows that any running signal handler has
/// returned.
fn until_each_thread_has_blocked(machine: &Machine) {
    for thread in std::fs::read_dir(format!("/proc/{}/task", machine.id())).unwrap().flatten() {
        eventually(TIMEOUT, "the thread blocks or exits", || {
            let stat = std::fs::read_to_string(thread.path().join("stat")).ok();
            stat.is_none_or(|stat| stat.contains(") S ")).then_some(())
        });
    }
}

#[test]
fn leave_on_terminate_waits_for_a_replacement_under_bootstrap_too() {
    let mut machines = Vec::new();
    let etcd = Etcd::start();
    for name in ["m1", "m2", "m3"] {
        let mut machine = Machine::bootstrap(name, &etcd.url(), 3);
        machine.append_flags(&["-hcl", "leave_on_terminate = true"]);
        machines.push(machine.started());
    }
    formed(&machines.iter().collect::<Vec<_>>(), 3);
    // With one server dead, quorum needs both of the others, so a server that leaves waits for a replacement.
    let mut dead = machines.remove(follower(&machines, 3));
    dead.kill();
    formed(&machines.iter().collect::<Vec<_>>(), 2);
    // Regardless of gossip, the leader considers a server alive for 2 s after its last response.
    eventually(TIMEOUT, "the leader considers the killed server dead", || {
        let (_, _, body) = machines[0].request("GET", "/v1/operator/autopilot/health", b"")?;
        let health: serde_json::Value = serde_json::from_slice(&body).ok()?;
        let server = health["Servers"].as_array()?.iter().find(|server| server["Name"] == dead.name)?;
        (server["SerfStatus"] == "failed").then_some(())
    });
    let mut leaving = machines.remove(follower(&machines, 2));
    leaving.signal(Signal::SIGTERM);
    assert_eq!(leaving.ended(), Some(0), "{}", leaving.log());
    assert!(leaving.log().contains(NO_REPLACEMENT), "{}", leaving.log());
}

#[test]
fn second_interrupt_stops_a_leaving_server_immediately() {
    // The leaving server has to wait, because the only client that could replace it is frozen.
    let mut server = Machine::agent("server", &["-server", "-bootstrap"]).started();
    let join = server.address.to_string();
    let client = Machine::agent("client", &["-join", &join]).started();
    formed(&[&server, &client], 2);
    client.signal(Signal::SIGSTOP);
    assert!(server.request("GET", "/v1/status/leader", b"").is_some());
    let address = server.socket(8500);
    let leaving =
        std::thread::spawn(move || crate::support::machine::request(address, "PUT", "/v1/agent/leave", b""));
    eventually(TIMEOUT, "the server starts to leave", || {
        server.log().contains("leaving the cluster").then_some(())
    });
    server.signal(Signal::SIGINT);
    // The kernel merges identical pending signals, so wait until the first one is handled.
    eventually(TIMEOUT, "the first interrupt is delivered", || {
        (!is_interrupt_pending(&server)).then_some(())
    });
    until_each_thread_has_blocked(&server);
    server.signal(Signal::SIGINT);
    assert_eq!(server.ended(), Some(1), "{}", server.log());
    assert_eq!(leaving.join().unwrap().map(|(status, ..)| status), None, "the leave must not complete");
    client.signal(Signal::SIGCONT);
}
