//! Tests that HAProxy's ports and connections outlive a restart of the proxy.

use std::net::TcpListener;
use std::path::Path;

use nix::sys::signal::Signal;
use serde_json::json;

use super::peers::{HttpClient, instance};
use super::{HTTP, HTTPS, Proxy, refused};
use crate::support::machine::TIMEOUT;
use crate::support::{corediscover, eventually};

/// Restarts the proxy with the signal of its unit, and then kills it. `flags` are added to those of the unit.
pub(super) fn survives_restarts(directory: &Path, flags: &[&str]) {
    let flags = [&["--hand-over", "--run-dir", directory.to_str().unwrap()], flags].concat();
    let mut proxy = Proxy::start(&flags);
    let address = proxy.machine.address;
    let port = TcpListener::bind((address, 0)).unwrap().local_addr().unwrap().port();
    proxy.register(
        "web",
        "web",
        instance(address, "web"),
        json!({"Tags": [format!("urlprefix-:{port} proto=tcp")]}),
    );
    proxy.answers("web", "/", "web");
    let mut client = HttpClient::new((address, port).into());
    eventually(TIMEOUT, "the port is open", || client.get("", "web", "/"));
    eventually(TIMEOUT, "the proxy knows that HAProxy has started", || {
        proxy.log().contains("HAProxy serves").then_some(())
    });
    let errors = refused(corediscover().arg("proxy").args(&flags));
    assert!(errors.contains("another proxy uses"), "{errors}");

    for (signal, name) in [(Signal::SIGINT, "second"), (Signal::SIGKILL, "third")] {
        proxy.process.signal(signal);
        eventually(TIMEOUT, "the proxy exits", || (!proxy.process.is_alive()).then_some(()));
        assert_eq!(proxy.get("web", "/").map(|(status, _)| status), Some(200), "{}", proxy.log());
        proxy = Proxy::launch(proxy.machine, corediscover(), [HTTP, HTTPS], &flags);
        proxy.register(name, name, instance(address, name), json!({}));
        proxy.answers(name, "/", name);
        assert!(
            client.connection.is_some() && client.get("", "web", "/").is_some(),
            "the connection is still open"
        );
    }
    proxy.process.signal(Signal::SIGTERM);
    assert_eq!(proxy.process.exit_code(TIMEOUT), Some(0), "{}", proxy.log());
    assert!(client.get("", "web", "/").is_none(), "a stop ends the processes of earlier runs");
    eventually(TIMEOUT, "the port is free", || TcpListener::bind((address, HTTP)).ok());
}

#[test]
fn ports_and_connections_survive_a_restart_and_a_crash_of_the_proxy() {
    survives_restarts(tempfile::tempdir().unwrap().path(), &[]);
}
