//! Tests that the restart of an agent does not interrupt its services at another machine's proxy.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;

use super::peers::instance;
use super::{HTTP, HTTPS, Proxy};
use crate::support::etcd::Etcd;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{corediscover, eventually};

/// The time for which the manual promises to use the instances of a failed agent.
const GRACE: Duration = Duration::from_secs(15);

/// The value of a directive in the agent's unit.
fn directive(name: &str) -> &'static str {
    let unit = include_str!("../../../units/systemd/corediscover-agent.service");
    unit.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')).unwrap()
}

/// Restarts and then stops a client, with the signals and the environment of its unit.
fn restart_and_stop(proxy: &Proxy, client: Machine) {
    let mut client =
        client.launched_by(vec!["env".to_owned(), directive("Environment").to_owned()]).started();
    formed(&[&proxy.machine, &client], 2);
    let port = instance(client.address, "web");
    let check = json!({ "TCP": client.socket(port), "Interval": "1s" });
    assert!(client.put(
        "/v1/agent/service/register",
        &json!({ "Name": "web", "Port": port, "Check": check }).to_string()
    ));
    proxy.answers("web", "/", "web");
    proxy.settle();
    let until_passing = |count: usize| {
        eventually(TIMEOUT, &format!("{count} instances are passing"), || {
            (proxy.machine.get("/v1/health/service/web?passing")?.as_array()?.len() == count).then_some(())
        });
    };
    let (stop, begin) = (AtomicBool::new(false), Instant::now());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                let (status, body) = proxy.get("web", "/").unwrap();
                assert!(status == 200 || (status == 503 && begin.elapsed() > GRACE), "{status} {body}");
                std::thread::sleep(Duration::from_millis(5));
            }
        });
        let restart = scope.spawn(|| {
            client.signal(directive("RestartKillSignal").parse().unwrap());
            assert_eq!(client.ended(), Some(0));
            // This restart is so slow that gossip marks the agent as failed.
            until_passing(0);
            client.start();
            until_passing(1);
        });
        let restarted = restart.join();
        stop.store(true, Ordering::Relaxed);
        restarted.expect("the agent restarts");
    });
    client.stop();
    proxy.refuses("web", 404, "No service has this name");
}

#[test]
fn no_request_fails_while_a_client_agent_restarts() {
    let proxy = Proxy::start(&[]);
    restart_and_stop(&proxy, Machine::agent("m2", &["-join", &proxy.machine.address.to_string()]));
}

#[test]
fn no_request_fails_while_a_client_restarts_under_bootstrap() {
    let etcd = Etcd::start();
    let server = Machine::bootstrap("m1", &etcd.url(), 1).started();
    let proxy = Proxy::start_at(server, corediscover(), [HTTP, HTTPS], &[]);
    restart_and_stop(&proxy, Machine::bootstrap("m2", &etcd.url(), 1));
}
