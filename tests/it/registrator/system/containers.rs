//! Tests that registrations converge while real containers start, stop, pause and fail, and while the agent,
//! the Docker engine or the registrator fails.

use corediscover_base::secret::Secret;
use corediscover_client::Client;
use nix::sys::signal::Signal;
use serde_json::json;

use crate::registrator::agent::Agent;
use crate::registrator::proxy::SocketProxy;
use crate::registrator::{hostname, registrator, registrator_with};
use crate::support::docker::{Container, IMAGE_NAME, docker, unique_name};
use crate::support::{Running, TIMEOUT, corediscover, eventually};

/// The id of the container's service on port 80.
fn id_of(container: &Container) -> String {
    format!("{}:{}:80", hostname(), container.name)
}

#[test]
fn a_plain_container_is_registered_while_it_runs() {
    let agent = Agent::start();
    let _registrator = registrator(&agent, &[]);
    let web = Container::run("plain", &["-P"]);
    let id = id_of(&web);
    let body = agent.wait_for(&id);
    assert_eq!(
        body,
        json!({
            "ID": id, "Name": IMAGE_NAME, "Port": web.published_port("80/tcp"), "Address": "10.77.0.1",
            "Meta": { "corediscover-registrator": body["Meta"]["corediscover-registrator"],
                      "corediscover-hostname": hostname(), "corediscover-container": &web.id[..12] },
            "Check": null, "Checks": null,
        })
    );
    web.command(&["stop", "-t", "0"]);
    agent.wait_for_removal(&id);
    web.command(&["start"]);
    agent.wait_for(&id);
    web.command(&["kill"]);
    agent.wait_for_removal(&id);
    web.command(&["start"]);
    agent.wait_for(&id);
    web.command(&["restart", "-t", "0"]);
    let port_is_right = || {
        let port = web.published_port("80/tcp");
        (agent.service(&id)?["Port"] == port).then_some(())
    };
    eventually(TIMEOUT, "the port after a restart is registered", port_is_right);
    web.command(&["rm", "-f"]);
    agent.wait_for_removal(&id);
    assert_eq!(agent.ids_with(&web.name), [""; 0]);
}

#[test]
fn environment_labels_and_flags_configure_the_registration() {
    let agent = Agent::start();
    let _registrator = registrator(&agent, &["-ip", "10.1.2.3", "-tags=common"]);
    let own_id = unique_name("id");
    let id_variable = format!("SERVICE_ID={own_id}");
    let options = [
        "-p",
        "127.0.0.1::80",
        "-e",
        &id_variable,
        "-e",
        "SERVICE_NAME=site",
        "-l",
        "SERVICE_TAGS=a,b",
        "-l",
        "SERVICE_80_CHECK_HTTP=/health",
        "-l",
        "SERVICE_CHECK_INTERVAL=1s",
        "-e",
        "SERVICE_REGION=eu",
    ];
    let web = Container::run("shaped", &options);
    let body = agent.wait_for(&own_id);
    let port = web.published_port("80/tcp");
    assert_eq!(body["Name"], "site");
    assert_eq!(body["Address"], "10.1.2.3");
    assert_eq!(body["Tags"], json!(["a", "b", "common"]));
    assert_eq!(body["Meta"]["region"], "eu");
    assert_eq!(body["Check"], json!({ "HTTP": format!("http://10.1.2.3:{port}/health"), "Interval": "1s" }));
}

#[test]
fn renaming_a_container_changes_its_service_id() {
    let agent = Agent::start();
    let _registrator = registrator(&agent, &[]);
    let mut web = Container::run("rename", &["-P"]);
    let old = id_of(&web);
    agent.wait_for(&old);
    let new_name = unique_name("renamed");
    docker(&["rename", &web.name, &new_name]);
    web.name = new_name;
    agent.wait_for(&id_of(&web));
    agent.wait_for_removal(&old);
}

#[test]
fn internal_registers_the_containers_own_address() {
    let agent = Agent::start();
    let _registrator = registrator(&agent, &["-internal"]);
    let web = Container::run("internal", &[]);
    let body = agent.wait_for(&id_of(&web));
    let format = "{{.NetworkSettings.Networks.bridge.IPAddress}}";
    assert_eq!(body["Address"], docker(&["inspect", "-f", format, &web.name]));
    assert_eq!(body["Port"], 80);
    let network = format!("container:{}", web.name);
    let sidecar = Container::run_command("sidecar", &["--network", &network], &["/bin/sleep", "1000"]);
    assert_eq!(agent.wait_for(&id_of(&sidecar))["Address"], body["Address"]);
}

#[test]
fn paused_container_is_hidden_until_unpaused() {
    let agent = Agent::start();
    let _registrator = registrator(&agent, &[]);
    let web = Container::run("pause", &["-P"]);
    let id = id_of(&web);
    agent.wait_for_passing(&id, true);
    web.command(&["pause"]);
    agent.wait_for_passing(&id, false);
    assert!(agent.service(&id).is_some(), "a paused container stays registered");
    web.command(&["unpause"]);
    agent.wait_for_passing(&id, true);
}

#[test]
fn a_service_is_hidden_while_its_healthcheck_does_not_pass() {
    let agent = Agent::start();
    let _registrator = registrator(&agent, &[]);
    let probe = "test -f /well || { echo no /well; exit 1; }";
    let options = ["-P", "--health-cmd", probe, "--health-interval", "200ms", "--health-retries", "1"];
    let web = Container::run("health", &options);
    let id = id_of(&web);
    agent.wait_for(&id);
    agent.wait_for_passing(&id, false);
    web.execute(&["touch", "/well"]);
    agent.wait_for_passing(&id, true);
    web.execute(&["rm", "/well"]);
    agent.wait_for_passing(&id, false);
    let check = format!("docker-health:{id}");
    eventually(TIMEOUT, "the check has the probe's output", || {
        agent.check_output(&check).filter(|output| output == "no /well")
    });
}

#[test]
fn a_restarted_registrator_corrects_missed_changes() {
    let agent = Agent::start();
    let mut first = registrator(&agent, &[]);
    let [goes, stays] = ["goes", "stays"].map(|word| Container::run(word, &["-P"]));
    agent.wait_for(&id_of(&goes));
    agent.wait_for(&id_of(&stays));
    first.kill();
    goes.command(&["rm", "-f"]);
    let comes = Container::run("comes", &["-P"]);
    let _second = registrator(&agent, &[]);
    agent.wait_for(&id_of(&comes));
    agent.wait_for_removal(&id_of(&goes));
    assert!(agent.service(&id_of(&stays)).is_some());
    for container in [&comes, &stays] {
        assert_eq!(agent.ids_with(&container.name).len(), 1, "no service is registered twice");
    }
}

#[test]
fn failed_requests_to_the_agent_are_retried() {
    let agent = Agent::start();
    let _registrator = registrator(&agent, &[]);
    let goes = Container::run("goes", &["-P"]);
    agent.wait_for(&id_of(&goes));
    agent.set_failing(true);
    goes.command(&["rm", "-f"]);
    let comes = Container::run("comes", &["-P"]);
    let requests = agent.requests_with("").len();
    eventually(TIMEOUT, "the registrator retries", || {
        (agent.requests_with("").len() > requests + 3).then_some(())
    });
    assert!(agent.service(&id_of(&comes)).is_none());
    agent.set_failing(false);
    agent.wait_for(&id_of(&comes));
    agent.wait_for_removal(&id_of(&goes));
}

#[test]
fn rejected_service_does_not_block_other_services() {
    let agent = Agent::start();
    let refused = unique_name("refused");
    agent.refuse(&refused);
    let _registrator = registrator(&agent, &[]);
    let bad = Container::run("bad", &["-P", "-e", &format!("SERVICE_ID={refused}")]);
    let good = Container::run("good", &["-P"]);
    agent.wait_for(&id_of(&good));
    good.command(&["rm", "-f"]);
    agent.wait_for_removal(&id_of(&good));
    agent.refuse_none();
    // A rejected service is retried when the agent may have changed. Simulate that with a temporary failure.
    agent.set_failing(true);
    // Only a failed read counts as such a change. The registrator also sends writes, for other tests'
    // containers.
    let reads = || agent.requests_with("GET /v1/agent/services").len();
    let before = reads();
    eventually(TIMEOUT, "the registrator sees the failure", || (reads() > before).then_some(()));
    agent.set_failing(false);
    let body = agent.wait_for(&refused);
    assert_eq!(body["Meta"]["corediscover-container"], bad.id[..12]);
}

#[test]
fn services_are_registered_again_after_an_agent_lost_its_state() {
    let agent = Agent::start();
    let _registrator = registrator(&agent, &[]);
    let web = Container::run("forgotten", &["-P"]);
    let id = id_of(&web);
    agent.wait_for(&id);
    agent.forget();
    agent.wait_for(&id);
    agent.stop();
    agent.forget();
    agent.start_again();
    agent.wait_for(&id);
}

#[test]
fn a_registrator_waits_for_an_agent_that_starts_later() {
    let agent = Agent::start();
    agent.stop();
    let mut registrator = registrator(&agent, &["-retry-interval", "50"]);
    let web = Container::run("early", &["-P"]);
    assert!(registrator.is_alive());
    agent.start_again();
    agent.wait_for(&id_of(&web));
}

#[test]
fn catches_up_after_losing_the_docker_connection() {
    let agent = Agent::start();
    let proxy = SocketProxy::start("/var/run/docker.sock");
    let mut registrator = registrator_with(&agent, &[], &[("DOCKER_HOST", &proxy.host())]);
    let goes = Container::run("goes", &["-P"]);
    agent.wait_for(&id_of(&goes));
    proxy.cut();
    goes.command(&["rm", "-f"]);
    let comes = Container::run("comes", &["-P"]);
    proxy.mend();
    agent.wait_for(&id_of(&comes));
    agent.wait_for_removal(&id_of(&goes));
    comes.command(&["kill"]);
    agent.wait_for_removal(&id_of(&comes));
    assert!(registrator.is_alive());
}

#[test]
fn deregister_on_success_keeps_services_of_failed_containers() {
    let agent = Agent::start();
    let _registrator = registrator(&agent, &["-deregister", "on-success"]);
    // The container waits for the `docker exec` process that triggers its exit. Otherwise that process could
    // be killed, and `docker exec` would fail.
    let end = ["/bin/sh", "-c", "echo $$ >/end"];
    let wait = |code: u8| {
        format!(
            "until test -s /end; do sleep 0.1; done; read pid </end; \
             while test -d /proc/$pid; do sleep 0.1; done; exit {code}"
        )
    };
    let fails = Container::run_command("fails", &["-P"], &["/bin/sh", "-c", &wait(1)]);
    let succeeds = Container::run_command("succeeds", &["-P"], &["/bin/sh", "-c", &wait(0)]);
    let killed = Container::run("killed", &["-P"]);
    for container in [&fails, &succeeds, &killed] {
        agent.wait_for(&id_of(container));
    }
    fails.execute(&end);
    docker(&["wait", &fails.name]);
    succeeds.execute(&end);
    killed.command(&["kill"]);
    agent.wait_for_removal(&id_of(&succeeds));
    agent.wait_for_removal(&id_of(&killed));
    assert!(agent.service(&id_of(&fails)).is_some());
    fails.command(&["rm"]);
    agent.wait_for_removal(&id_of(&fails));
}

#[test]
fn removes_orphaned_services_of_a_previous_engine_id() {
    let agent = Agent::start();
    let left = format!("{}:{}:80", hostname(), unique_name("left"));
    for (id, owner) in [(left.as_str(), "OLD:ID"), ("other-host:web:80", "THEIRS")] {
        let meta = json!({ "corediscover-registrator": owner, "corediscover-container": "0123456789ab" });
        agent.put_service(id, json!({ "Name": "x", "Port": 1, "Address": "10.0.0.9", "Meta": meta }));
    }
    let _registrator = registrator(&agent, &[]);
    agent.wait_for_removal(&left);
    assert!(agent.service("other-host:web:80").is_some());
}

#[test]
fn image_id_is_not_used_as_the_service_name() {
    let agent = Agent::start();
    let _registrator = registrator(&agent, &[]);
    let web = Container::run("named", &["-P"]);
    let image = docker(&["inspect", "-f", "{{.Image}}", &web.name]);
    let name = unique_name("by-id");
    let id = docker(&["run", "-d", "-P", "--name", &name, &image]);
    let by_id = Container { name, id };
    assert_eq!(agent.wait_for(&id_of(&by_id))["Name"], IMAGE_NAME);
}

#[test]
fn cleanup_only_removes_services_of_the_original_registrator() {
    let agent = Agent::start();
    let web = Container::run("runs", &["-P"]);
    let left = format!("{}:{}:80", hostname(), unique_name("left"));
    let running = format!("{}:{}:9999", hostname(), web.name);
    for id in [left.as_str(), running.as_str(), "by-hand", "other-host:web:80"] {
        agent.put_service(id, json!({ "Name": "x", "Port": 1, "Address": "10.0.0.9" }));
    }
    let _registrator = registrator(&agent, &["-cleanup"]);
    agent.wait_for_removal(&left);
    agent.wait_for(&id_of(&web));
    for id in [running.as_str(), "by-hand", "other-host:web:80"] {
        assert!(agent.service(id).is_some(), "{id} must stay registered");
    }
}

#[test]
fn maintenance_set_by_an_operator_survives_a_registrator_restart() {
    let agent = Agent::start();
    let mut first = registrator(&agent, &[]);
    let web = Container::run("maintained", &["-P"]);
    let id = id_of(&web);
    agent.wait_for(&id);
    let client = Client::new(agent.address().parse().unwrap(), Secret::default()).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(client.service_maintenance(&id, true, "upgrading")).unwrap();
    first.kill();
    let registrations = || agent.requests_with("/service/register").len();
    let before = registrations();
    let _second = registrator(&agent, &[]);
    eventually(TIMEOUT, "the service is registered again", || (registrations() > before).then_some(()));
    assert!(!agent.is_passing(&id));
}

#[test]
fn connects_to_an_agent_on_a_unix_socket() {
    let agent = Agent::start();
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("agent.sock");
    agent.listen_on_unix(&socket);
    let mut command = corediscover();
    command.args(["registrator", "-ip=10.1.1.1"]).arg(format!("consul-unix://{}", socket.display()));
    let _registrator = Running::start("registrator", &mut command);
    let web = Container::run("unix", &["-P"]);
    assert_eq!(agent.wait_for(&id_of(&web))["Address"], "10.1.1.1");
}

#[test]
fn a_stopped_registrator_exits_with_zero_and_keeps_its_services() {
    let agent = Agent::start();
    let mut registrator = registrator(&agent, &[]);
    let web = Container::run("left", &["-P"]);
    agent.wait_for(&id_of(&web));
    registrator.signal(Signal::SIGTERM);
    assert_eq!(registrator.exit_code(TIMEOUT), Some(0));
    assert!(agent.service(&id_of(&web)).is_some());
}

#[test]
fn the_bridge_address_belongs_to_this_machine() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let address = runtime.block_on(corediscover_registrator::bridge_address()).unwrap();
    let of_this_machine = corediscover_host::interfaces::addresses().unwrap();
    assert!(of_this_machine.contains(&("docker0".to_owned(), address.unwrap())), "{address:?}");
}
