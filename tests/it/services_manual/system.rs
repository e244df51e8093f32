//! Runs the examples of docs/services.md and docs/registrator.md that need Docker.

use tokio::runtime::Runtime;

use super::{
    Source, agent_for, await_output, await_status, check_table, define, example, report_success_then_failure,
    run,
};
use crate::checks::http2_server;
use crate::manual;
use crate::support::Running;
use crate::support::docker::{Container, image, unique_name};

/// The kinds of checks that a container can define, each with the name of its service.
pub(super) const LABEL_CHECKS: [(&str, &str); 6] = [
    ("HTTP", "web"),
    ("TCP", "cache"),
    ("gRPC", "orders"),
    ("TTL", "worker"),
    ("Script", "uploads"),
    ("Docker", "queue"),
];

/// The command that starts a container with this kind of check.
fn docker_run(kind: &str, service: &str) -> String {
    let label = match kind {
        "Docker" => {
            let [command] = manual::lines("Docker checks");
            return command.replace("10s", "1s");
        }
        "Script" => {
            "SERVICE_CHECK_SCRIPT=curl -fsS http://$SERVICE_IP:$SERVICE_PORT/health || exit 2".to_owned()
        }
        _ => check_table().into_iter().find_map(|[name, _, label]| (name == kind).then_some(label)).unwrap(),
    };
    let options = match kind {
        "TCP" => "-p 6379",
        "gRPC" => "-p 50051",
        "TTL" => "-p 80 -l SERVICE_ID=worker",
        _ => "-p 80",
    };
    format!("docker run -d {options} -l SERVICE_NAME={service} -l '{label}' my-image")
}

#[test]
fn the_first_container_resolves_with_its_tag_and_published_port() {
    let machine = super::secured_agent();
    let line = format!("exec corediscover registrator -explicit consul://{}", machine.socket(8500));
    let _registrator =
        Running::start("registrator", machine.shell(&line).env("COREDISCOVER_DATA_DIR", "data"));
    let [start, lookup] = manual::lines("Registering a container");
    let name = unique_name("shop");
    let server = format!("--name {name} {} sh -c 'touch /index.html; exec httpd -f -p 80'", image());
    let start = start.replace("shop", &name).replace("nginx", &server);
    let container = Container { id: run(&machine, &start).trim().to_owned(), name };
    let port = format!(" {} ", container.published_port("80/tcp"));
    await_output(&machine, &lookup.replace("shop", &container.name), &port);
}

#[test]
fn docker_checks_from_a_file_and_the_api_pass_and_fail() {
    let container = Container::run("queue", &[]);
    for source in [Source::File, Source::Api] {
        let machine = agent_for(source);
        container.execute(&["touch", "/ready"]);
        let definition = example(source, "Docker", "queue").replace("queue-1", &container.name);
        define(&machine, source, "queue", &definition);
        await_status(&machine, "queue", "passing");
        container.execute(&["rm", "/ready"]);
        await_status(&machine, "queue", "critical");
    }
}

#[test]
fn checks_from_labels_pass_and_fail() {
    let machine = agent_for(Source::Labels);
    // At the agent's loopback address, Docker's proxy would accept the TCP check's connections itself.
    let bridge = Container::run("bridge", &[]).command(&[
        "inspect",
        "-f",
        "{{.NetworkSettings.Networks.bridge.Gateway}}",
    ]);
    let line =
        format!("exec corediscover registrator -explicit -ip {bridge} consul://{}", machine.socket(8500));
    let _registrator = Running::start("registrator", &mut machine.shell(&line));
    let runtime = Runtime::new().unwrap();
    let grpc_port = http2_server(&runtime, bridge.parse().unwrap(), None).port();
    for (kind, service) in LABEL_CHECKS {
        let server = match kind {
            "gRPC" => format!("busybox nc -ll -p 50051 -e busybox nc {bridge} {grpc_port}"),
            "TCP" => "httpd -f -p 6379".to_owned(),
            _ => "httpd -f -p 80".to_owned(),
        };
        // The container outlives its server, so that the service stays registered.
        let script = format!("{server} & echo $! >/pid; touch /health /ready; exec sleep 3600");
        // The registrators of other tests see this container too, so its service gets a unique name.
        let name = unique_name(service);
        let interval = if kind == "Docker" { "" } else { "-l SERVICE_CHECK_INTERVAL=1s" };
        let command = docker_run(kind, service)
            .replace(
                &format!("SERVICE_NAME={service}"),
                &format!("SERVICE_NAME={name} --name {name} {interval}"),
            )
            .replace("my-image", &format!("{} sh -c '{script}'", image()));
        let container = Container { id: run(&machine, &command).trim().to_owned(), name };
        if kind == "TTL" {
            report_success_then_failure(&machine, &container.name);
        } else {
            await_status(&machine, &container.name, "passing");
            container.execute(&["sh", "-c", "until rm /ready; do sleep 1; done; read pid </pid; kill $pid"]);
            await_status(&machine, &container.name, "critical");
        }
    }
}
