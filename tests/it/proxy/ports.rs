//! Tests TCP routes: their configuration sections, and instances whose address is one of the proxy's listeners.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;

use nix::sys::signal::{Signal, kill};
use serde_json::json;

use super::peers::{HttpClient, instance, serve};
use super::{HTTP, Proxy, STATISTICS, curl};
use crate::support::eventually;
use crate::support::machine::TIMEOUT;

/// HAProxy 3.3 and later reject two sections with the same name, even a frontend and a backend.
#[test]
fn section_names_are_unique_and_tcp_ports_keep_their_metric_names() {
    let directory = tempfile::tempdir().unwrap();
    let proxy = Proxy::start(&["--run-dir", directory.path().to_str().unwrap()]);
    let address = proxy.machine.address;
    for name in ["http", "statistics", "unknown", "defaults", "tcp"] {
        let tags = [format!("urlprefix-{name}/"), format!("urlprefix-{name}/: strip=/:")];
        proxy.register(name, name, instance(address, name), json!({ "Tags": tags }));
    }
    let tags = [
        "urlprefix-:5432 proto=tcp",
        "urlprefix-:5433 proto=tcp pxyproto=true",
        "urlprefix-tcp/5433 strip=/5433",
        "urlprefix-/secure proto=https tlsskipverify=true",
        "urlprefix-/rpc proto=grpc",
    ];
    proxy.register("db", "db", instance(address, "db"), json!({ "Tags": tags }));
    eventually(TIMEOUT, "the port is served", || HttpClient::new((address, 5432).into()).get("", "any", "/"));
    let mut ports = 0;
    for file in fs::read_dir(directory.path()).unwrap().map(|entry| entry.unwrap().path()) {
        if file.extension().is_some_and(|extension| extension == "cfg") {
            // The files of an earlier configuration may be removed at any moment.
            let config = fs::read_to_string(file).unwrap_or_default();
            let sections = config.lines().filter_map(|line| line.split_once(' '));
            let sections = sections.filter(|(kind, _)| ["frontend", "backend", "listen"].contains(kind));
            let mut names = BTreeSet::new();
            for (_, name) in sections {
                assert!(names.insert(name), "{name} is used twice in: {config}");
            }
            ports += usize::from(names.contains("tcp:5432"));
        }
    }
    assert!(ports > 0, "no configuration has the port");
    eventually(TIMEOUT, "the metrics include the port's frontend and backend", || {
        let metrics = curl(&[&format!("http://{}/metrics", proxy.machine.socket(STATISTICS))]);
        let has =
            |side: &str| metrics.contains(&format!("haproxy_{side}_sessions_total{{proxy=\"tcp:5432\"}}"));
        (has("frontend") && has("backend")).then_some(())
    });
}

#[test]
fn the_proxy_never_connects_to_its_own_listeners() {
    let proxy = Proxy::start(&[]);
    let address = proxy.machine.address;
    let logs = |part: &str| eventually(TIMEOUT, part, || proxy.log().contains(part).then_some(()));
    let tags = json!({ "Tags": ["urlprefix-:5432 proto=tcp"] });
    proxy.register("db-1", "db", instance(address, "db"), tags.clone());
    eventually(TIMEOUT, "the port is served", || HttpClient::new((address, 5432).into()).get("", "any", "/"));
    proxy.register("web", "web", instance(address, "web"), json!({}));
    proxy.answers("web", "/", "web");

    // These instances would fit into the free server slots of the running HAProxy.
    for (port, fix) in [(HTTP, "--http-port"), (STATISTICS, "--stats")] {
        proxy.register(&format!("web-{port}"), "web", port, json!({}));
        logs(&format!("{address}:{port} is the proxy's own listener"));
        logs(&format!("move the listener with {fix}"));
    }
    for _ in 0..6 {
        let (status, body) = proxy.get("web", "/").unwrap();
        assert!(status == 200 && body.starts_with("web\n"), "{status} {body}");
        assert_eq!(body.matches("x-forwarded-for").count(), 1, "{body}");
    }

    // The proxy releases the port so that the instance can bind it.
    proxy.register("db-2", "db", 5432, tags);
    let message = "port 5432 is not served on this machine";
    logs(message);
    serve(eventually(TIMEOUT, "the port is free", || TcpListener::bind((address, 5432)).ok()), "local");
    proxy.answers("db", "/", "local");
    assert_eq!(proxy.log().matches(message).count(), 1, "{}", proxy.log());
    logs("Use another port in the tag `urlprefix-:5432`");
}

#[test]
fn tcp_ports_are_served_again_after_a_crash_of_haproxy() {
    let proxy = Proxy::start(&[]);
    let address = proxy.machine.address;
    let starts = || proxy.log().matches("HAProxy serves").count();
    eventually(TIMEOUT, "HAProxy has started", || (starts() == 1).then_some(()));
    let first = proxy.haproxy().unwrap();
    proxy.register("db", "db", instance(address, "db"), json!({ "Tags": ["urlprefix-:5432 proto=tcp"] }));
    eventually(TIMEOUT, "HAProxy is reloaded", || (starts() == 2).then_some(()));
    let second = eventually(TIMEOUT, "the new process is found", || {
        proxy.children().into_iter().find(|pid| *pid != first)
    });
    kill(second, Signal::SIGKILL).unwrap();
    eventually(TIMEOUT, "HAProxy is restarted", || (starts() > 2).then_some(()));
    assert!(!proxy.log().contains("is not served"), "{}", proxy.log());
    eventually(TIMEOUT, "the port is served", || HttpClient::new((address, 5432).into()).get("", "any", "/"));
}

#[test]
fn a_port_is_opened_again_while_the_old_haproxy_still_holds_it() {
    let proxy = Proxy::start(&[]);
    let address = proxy.machine.address;
    let (port, tags) = (instance(address, "db"), json!({ "Tags": ["urlprefix-:5432 proto=tcp"] }));
    let has_backends = || {
        let log = proxy.log();
        log.lines()
            .rfind(|line| line.contains("HAProxy serves"))
            .is_some_and(|line| !line.contains("backends: 0"))
    };
    proxy.register("db", "db", port, tags.clone());
    eventually(TIMEOUT, "the port is open", || has_backends().then_some(()));
    // A stopped master process does not forward the signal on which its worker closes the listeners.
    let old = proxy.children();
    let signal_old = |signal| old.iter().filter(|pid| kill(**pid, signal).is_ok()).count();
    assert!(signal_old(Signal::SIGSTOP) > 0);
    proxy.deregister("db");
    eventually(TIMEOUT, "a reload removes the port", || {
        proxy.process.signal(Signal::SIGHUP);
        (!has_backends()).then_some(())
    });
    proxy.register("db", "db", port, tags);
    eventually(TIMEOUT, "the service is back", || has_backends().then_some(()));
    signal_old(Signal::SIGCONT);
    assert!(!proxy.log().contains("is not served"), "{}", proxy.log());
    eventually(TIMEOUT, "the port is served", || HttpClient::new((address, 5432).into()).get("", "any", "/"));
}
