//! Tests the registrator with a mock engine whose responses have the shape of Podman 5.4's.
//! `tests/cluster/matrix/podman.rs` runs the real Podman.

use serde_json::{Value, json};

use super::agent::Agent;
use super::engine::{Engine, HOSTNAME};
use super::registrator_with;
use crate::support::Running;

const MACHINE: &str = "10.0.0.1";

fn start(agent: &Agent, engine: &Engine, options: &[&str]) -> Running {
    registrator_with(agent, &[&["-ip", MACHINE], options].concat(), &[("DOCKER_HOST", &engine.host())])
}

fn service_id(container: &str, port: u16) -> String {
    format!("{HOSTNAME}:{container}:{port}")
}

/// A running container that publishes port 80 as 8080. Its ID and its image are named after it.
fn container(name: &str) -> Value {
    json!({
        "Id": name,
        "Name": format!("/{name}"),
        "Image": "sha256:2c0fbf93cc0f7ca5",
        "State": { "Status": "running", "Running": true },
        "Config": { "Image": format!("localhost/{name}:latest") },
        "HostConfig": { "NetworkMode": "bridge" },
        "NetworkSettings": {
            "Ports": { "80/tcp": [{ "HostIp": "0.0.0.0", "HostPort": "8080" }] },
            "Networks": { "podman": { "IPAddress": "10.88.0.3" } },
        },
    })
}

/// Adds the infra container of a pod with these labels.
fn put_pod(engine: &Engine, labels: Value) {
    let mut infra = container("podman-pause");
    infra["Path"] = json!("/catatonit");
    infra["Args"] = json!(["-P"]);
    infra["Config"]["Labels"] = labels;
    engine.put(&infra);
}

fn member(name: &str, exposed: &Value) -> Value {
    let mut member = container(name);
    member["HostConfig"]["NetworkMode"] = json!("container:podman-pause");
    member["Config"]["ExposedPorts"] = exposed.clone();
    member
}

/// Waits until the registrator has completed a round that began after this call.
fn until_reconciled(agent: &Agent, engine: &Engine) {
    for _ in 0..2 {
        let marker = engine.run();
        let id = engine.service_of(&marker);
        agent.wait_for(&id);
        engine.kill(&marker);
        agent.wait_for_removal(&id);
    }
}

#[test]
fn port_of_a_pod_is_registered_only_for_the_member_that_exposes_it() {
    let (agent, engine) = (Agent::start(), Engine::podman());
    put_pod(&engine, json!({ "SERVICE_TAGS": "pod", "SERVICE_80_NAME": "shop" }));
    let mut front = member("front", &json!({ "80/tcp": {} }));
    engine.put(&front);
    engine.put(&member("cache", &json!({ "6379/tcp": {} })));
    engine.put(&member("sidecar", &Value::Null));
    let _registrator = start(&agent, &engine, &[]);
    let id = service_id("front", 80);
    let service = agent.wait_for(&id);
    assert_eq!(service["Address"], MACHINE);
    assert_eq!(service["Port"], 8080);
    assert_eq!(service["Name"], "shop");
    assert_eq!(service["Tags"], json!(["pod"]));
    until_reconciled(&agent, &engine);
    assert_eq!(agent.ids_with(HOSTNAME), [id.as_str()]);

    front["State"] = json!({ "Status": "stopped", "Running": false });
    engine.put(&front);
    engine.send_event("container", "front", "died");
    until_reconciled(&agent, &engine);
    assert_eq!(agent.ids_with(HOSTNAME), Vec::<String>::new());

    engine.kill("front");
    until_reconciled(&agent, &engine);
    assert_eq!(agent.ids_with(HOSTNAME), Vec::<String>::new());
}

#[test]
fn named_member_gets_the_unclaimed_port_although_its_image_exposes_another() {
    let (agent, engine) = (Agent::start(), Engine::podman());
    put_pod(&engine, json!({}));
    let mut app = member("app", &json!({ "8000/tcp": {} }));
    app["Config"]["Env"] = json!(["SERVICE_NAME=shop"]);
    engine.put(&app);
    engine.put(&member("cache", &json!({ "6379/tcp": {} })));
    let _registrator = start(&agent, &engine, &[]);
    let service = agent.wait_for(&service_id("app", 80));
    assert_eq!((&service["Name"], &service["Port"]), (&json!("shop"), &json!(8080)));
    until_reconciled(&agent, &engine);
    assert_eq!(agent.ids_with(HOSTNAME), [service_id("app", 80)]);
}

#[test]
fn exit_and_start_without_an_event_are_noticed_in_the_next_round() {
    let (agent, engine) = (Agent::start(), Engine::podman());
    let _registrator = start(&agent, &engine, &[]);
    let mut web = container("web");
    for status in ["running", "exited", "running"] {
        web["State"] = json!({ "Status": status, "Running": status == "running" });
        engine.put(&web);
        until_reconciled(&agent, &engine);
        assert_eq!(agent.service(&service_id("web", 80)).is_some(), status == "running");
    }
}

#[test]
fn member_without_exposed_ports_gets_the_unclaimed_port_of_its_pod() {
    let (agent, engine) = (Agent::start(), Engine::podman());
    put_pod(&engine, json!({}));
    engine.put(&member("app", &Value::Null));
    let _registrator = start(&agent, &engine, &[]);
    let service = agent.wait_for(&service_id("app", 80));
    assert_eq!(service["Address"], MACHINE);
    assert_eq!(service["Port"], 8080);
}

#[test]
fn container_in_an_unknown_state_is_deregistered_and_blocks_no_other() {
    let (agent, engine) = (Agent::start(), Engine::podman());
    let _registrator = start(&agent, &engine, &[]);
    for (status, health) in [("stopped", "stopped"), ("initialized", "reset"), ("unknown", "healthy")] {
        let mut web = container(status);
        engine.put(&web);
        engine.send_event("container", status, "start");
        agent.wait_for(&service_id(status, 80));
        web["State"] = json!({ "Status": status, "Running": false, "Health": { "Status": health } });
        engine.put(&web);
        engine.send_event("container", status, "died");
        agent.wait_for_removal(&service_id(status, 80));
        until_reconciled(&agent, &engine);
    }
}

#[test]
fn unknown_health_status_keeps_a_running_container_out_of_dns() {
    let (agent, engine) = (Agent::start(), Engine::podman());
    let _registrator = start(&agent, &engine, &[]);
    let (mut web, id) = (container("web"), service_id("web", 80));
    for health in ["healthy", "reset", "healthy", "stopped"] {
        web["State"]["Health"] = json!({ "Status": health });
        engine.put(&web);
        engine.send_event("container", "web", "health_status");
        agent.wait_for_passing(&id, health == "healthy");
        assert!(agent.service(&id).is_some(), "{health}");
    }
}

#[test]
fn paused_and_stopping_containers_stay_registered_in_maintenance() {
    let (agent, engine) = (Agent::start(), Engine::podman());
    let _registrator = start(&agent, &engine, &["-drain", "maintenance"]);
    let (mut web, id) = (container("web"), service_id("web", 80));
    for status in ["running", "paused", "running", "stopping"] {
        web["State"]["Status"] = json!(status);
        engine.put(&web);
        if status != "stopping" {
            engine.send_event("container", "web", "update");
        }
        agent.wait_for_passing(&id, status == "running");
        assert!(agent.service(&id).is_some(), "{status}");
    }
}

#[test]
fn events_after_one_of_an_unknown_type_are_still_received() {
    let (agent, engine) = (Agent::start(), Engine::podman());
    let _registrator = start(&agent, &engine, &["-drain", "deregister"]);
    let web = engine.run();
    agent.wait_for(&engine.service_of(&web));
    engine.send_event("pod", "shop", "start");
    // Only the event reveals the signal.
    engine.signal(&web, 15);
    agent.wait_for_removal(&engine.service_of(&web));
}
