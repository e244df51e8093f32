//! Tests what a container's variables can make a real, secured agent do.

use std::io::{BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};

use super::agent::read_request;
use super::engine::Engine;
use crate::support::machine::{Machine, TIMEOUT};
use crate::support::{Running, eventually};
use crate::token_passing::{KEY, sudo};

/// Starts a server that redirects `/to/LOCATION`, and responds to other paths with `body`. Counts its requests.
fn server(machine: &Machine, body: &'static str) -> (SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind(machine.socket(0)).unwrap();
    let (address, requests) = (listener.local_addr().unwrap(), Arc::new(AtomicUsize::new(0)));
    let counter = Arc::clone(&requests);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            counter.fetch_add(1, Ordering::SeqCst);
            let Some((request, _)) = read_request(&mut BufReader::new(&stream)) else { continue };
            let head = request
                .split_once("/to/")
                .map_or("200 OK".to_owned(), |(_, to)| format!("307 X\r\nLocation: {to}"));
            // The agent may have closed the connection already.
            drop(write!(stream, "HTTP/1.1 {head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()));
        }
    });
    (address, requests)
}

/// Starts a container whose service ID is its name, unless `variable` sets another one.
fn run(engine: &Engine, name: &str, published: SocketAddr, variable: &str) {
    let variables =
        [&format!("ID={name}"), "CHECK_INTERVAL=200ms", variable].map(|one| format!("SERVICE_{one}"));
    let binding = json!({ "HostIp": published.ip(), "HostPort": published.port().to_string() });
    engine.put(&json!({
        "Id": name, "Name": name, "State": { "Status": "running" },
        "Config": { "Image": "web", "Env": variables },
        "NetworkSettings": { "Ports": { "80/tcp": [binding] } },
    }));
    engine.send_event("container", name, "start");
}

fn secured(flags: &[&str]) -> Machine {
    let machine =
        Machine::agent("s1", &[&["-server", "-bootstrap", "-secure", "-encrypt", KEY], flags].concat())
            .started();
    sudo(&machine, "test -e data/tokens/registrator");
    machine
}

fn registrator(machine: &Machine, engine: &Engine, flags: &str) -> Running {
    let line =
        format!("exec corediscover registrator {flags} consul://{} 2>registrator.log", machine.socket(8500));
    Running::start(
        "registrator",
        machine.shell(&line).env("DOCKER_HOST", engine.host()).env("COREDISCOVER_DATA_DIR", "data"),
    )
}

fn until_logged(machine: &Machine, message: &str) {
    eventually(TIMEOUT, message, || {
        std::fs::read_to_string(machine.home().join("registrator.log"))
            .ok()
            .filter(|log| log.contains(message))
    });
}

/// Waits until the output of a service's check contains `text`, and returns the check's status.
fn until_output(machine: &Machine, id: &str, text: &str) -> Value {
    eventually(TIMEOUT, text, || {
        let check = machine.get("/v1/agent/checks")?.get(format!("service:{id}"))?.clone();
        check["Output"].as_str()?.contains(text).then(|| check["Status"].clone())
    })
}

#[test]
fn a_check_reaches_only_its_container_unless_the_registrator_trusts_checks() {
    let (machine, engine) = (secured(&[]), Engine::start());
    let ((own, _), (other, requests)) = (server(&machine, "own page"), server(&machine, "other page"));
    run(&engine, "url", own, &format!("CHECK_HTTP=http://{other}/x"));
    run(&engine, "outward", own, &format!("CHECK_HTTP=/to/http://{other}/x"));
    run(&engine, "inward", own, "CHECK_HTTP=/to//login");
    let confined = registrator(&machine, &engine, "");
    assert_eq!(until_output(&machine, "inward", "own page"), "passing");
    assert_eq!(until_output(&machine, "outward", "is not followed"), "critical");
    until_logged(&machine, "url port 80/tcp is refused in secure mode");
    assert_eq!(requests.load(Ordering::SeqCst), 0);
    drop(confined);

    let trusting = registrator(&machine, &engine, "-trust checks");
    assert_eq!(["url", "outward"].map(|id| until_output(&machine, id, "other page")), ["passing"; 2]);
    drop(trusting);

    // Checks that were registered earlier, as by release 0.3, are restricted too.
    let _confined = registrator(&machine, &engine, "");
    until_output(&machine, "outward", "is not followed");
    until_logged(&machine, "removed: url url");
}

#[test]
fn roots_services_survive_containers_with_their_ids() {
    // The restrictions also apply if the registrator cannot read the security mode.
    let blocked = r#"http_config { block_endpoints = ["/v1/operator"] }"#;
    let (machine, engine) = (secured(&["-hcl", blocked]), Engine::start());
    sudo(&machine, "corediscover services register -name db -port 5432");
    let containers =
        [("db", "TAGS=a"), ("servers", "NAME=consul"), ("later", "CHECK_TTL=1h"), ("last", "TAGS=a")];
    for (name, variable) in containers {
        run(&engine, name, machine.socket(8080), variable);
    }
    let _registrator = registrator(&machine, &engine, "");
    until_logged(&machine, "added: later");
    sudo(&machine, "corediscover services register -name later -port 5433");
    for message in ["`db` would replace", "`later` would replace", "belong to the servers"] {
        until_logged(&machine, message);
    }
    for (name, _) in containers {
        engine.kill(name);
    }
    until_logged(&machine, "removed: last");
    let services = machine.get("/v1/agent/services").unwrap();
    let ports: Vec<&Value> = services.as_object().unwrap().values().map(|service| &service["Port"]).collect();
    assert_eq!(ports, [5432, 5433]);
    assert_eq!(machine.get("/v1/agent/checks"), Some(json!({})), "the container's check is left behind");
}
