//! How agents start and stop: what systemd hears of one that waits for others, Ctrl-C once and twice, and leaving.

use std::os::unix::net::UnixDatagram;

use nix::sys::signal::Signal;

use crate::replacement::follower;
use crate::support::etcd::Etcd;
use crate::support::machine::{Machine, PATIENCE, formed};
use crate::support::{Running, corediscover, eventually, loopback};

/// What a server logs that has waited in vain for another one to take its place.
const IN_VAIN: &str = "no other machine replaced this server";
/// SIGINT, which has the number 2, in the kernel's sets of signals.
const SIGINT_BIT: u64 = 1 << 1;

#[test]
fn a_machine_that_waits_for_others_is_started_for_systemd() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("notify");
    let systemd = UnixDatagram::bind(&path).unwrap();
    systemd.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut command = corediscover();
    command.env("NOTIFY_SOCKET", &path).args(["bootstrap", "--machine-id", "m1", "--expect", "3"]);
    command.args(["--advertise", &loopback().to_string(), "--embedded"]).arg(folder.path().join("store"));
    command.arg("--data-dir").arg(folder.path().join("data"));
    let _waiting = Running::start("m1", &mut command);
    let mut buffer = [0; 4096];
    let length = systemd.recv(&mut buffer).expect("systemd hears something");
    let told = String::from_utf8_lossy(&buffer[..length]);
    assert!(told.contains("READY=1\n") && told.contains("STATUS=waiting: "), "{told}");
}

#[test]
fn the_last_server_waits_for_nobody_when_it_leaves() {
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

    // A server whose cluster is not founded yet has nothing to hand over.
    let mut early = Machine::agent("early", &["-server", "-bootstrap-expect", "3"]).started();
    eventually(PATIENCE, "it answers", || early.get("/v1/agent/self"));
    assert_eq!(early.command(&["leave"]).0, 0);
    assert_eq!(early.ended(), Some(0), "{}", early.log());
    for machine in [&developed, &lone, &early] {
        assert!(!machine.log().contains(IN_VAIN), "{}", machine.log());
    }
}

/// Whether the process was sent a SIGINT that none of its threads has taken yet.
fn is_interrupt_pending(machine: &Machine) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{}/status", machine.id())).unwrap();
    let pending = status.lines().find_map(|line| line.strip_prefix("ShdPnd:")).unwrap();
    u64::from_str_radix(pending.trim(), 16).unwrap() & SIGINT_BIT != 0
}

/// Waits until each thread was seen blocked once. A thread that was in a signal handler has then returned from it.
fn until_each_thread_has_blocked(machine: &Machine) {
    for thread in std::fs::read_dir(format!("/proc/{}/task", machine.id())).unwrap().flatten() {
        eventually(PATIENCE, "the thread blocks or exits", || {
            let stat = std::fs::read_to_string(thread.path().join("stat")).ok();
            stat.is_none_or(|stat| stat.contains(") S ")).then_some(())
        });
    }
}

#[test]
fn a_server_that_leaves_on_sigterm_has_its_time_under_bootstrap_too() {
    let mut machines = Vec::new();
    let etcd = Etcd::start();
    for name in ["m1", "m2", "m3"] {
        let mut machine = Machine::bootstrap(name, &etcd.url(), 3);
        machine.append_flags(&["-hcl", "leave_on_terminate = true"]);
        machines.push(machine.started());
    }
    formed(&machines.iter().collect::<Vec<_>>(), 3);
    // Without this one the others need each other, so the next one waits for somebody to take its place.
    let mut dead = machines.remove(follower(&machines, 3));
    dead.kill();
    formed(&machines.iter().collect::<Vec<_>>(), 2);
    // Whatever gossip reports, the leader considers a server alive for 2 s after its last response.
    eventually(PATIENCE, "the leader considers the killed server dead", || {
        let (_, _, body) = machines[0].request("GET", "/v1/operator/autopilot/health", b"")?;
        let health: serde_json::Value = serde_json::from_slice(&body).ok()?;
        let server = health["Servers"].as_array()?.iter().find(|server| server["Name"] == dead.name)?;
        (server["SerfStatus"] == "failed").then_some(())
    });
    let mut leaving = machines.remove(follower(&machines, 2));
    leaving.signal(Signal::SIGTERM);
    assert_eq!(leaving.ended(), Some(0), "{}", leaving.log());
    assert!(leaving.log().contains(IN_VAIN), "{}", leaving.log());
}

#[test]
fn a_second_interrupt_ends_a_leaving_server_at_once() {
    // It has to wait for the client that could take its place: that one is frozen.
    let mut server = Machine::agent("server", &["-server", "-bootstrap"]).started();
    let join = server.address.to_string();
    let client = Machine::agent("client", &["-join", &join]).started();
    formed(&[&server, &client], 2);
    client.signal(Signal::SIGSTOP);
    assert!(server.request("GET", "/v1/status/leader", b"").is_some());
    let address = server.socket(8500);
    let leaving =
        std::thread::spawn(move || crate::support::machine::request(address, "PUT", "/v1/agent/leave", b""));
    eventually(PATIENCE, "it leaves", || server.log().contains("leaving the cluster").then_some(()));
    server.signal(Signal::SIGINT);
    // Two signals of a kind are one until the first is handled.
    eventually(PATIENCE, "the first interrupt is taken", || (!is_interrupt_pending(&server)).then_some(()));
    until_each_thread_has_blocked(&server);
    server.signal(Signal::SIGINT);
    assert_eq!(server.ended(), Some(1), "{}", server.log());
    assert_eq!(leaving.join().unwrap().map(|(status, ..)| status), None, "it had not left");
    client.signal(Signal::SIGCONT);
}
