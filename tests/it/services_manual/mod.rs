//! Runs the examples of docs/services.md against a real agent, and sees each check pass and then fail.

mod system;

use std::fs;
use std::net::{TcpListener, UdpSocket};

use corediscover_host::files::{MODE_PUBLIC, write_atomic};
use tokio::runtime::Runtime;

use crate::checks::http2_server;
use crate::manual;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{Running, eventually};
use crate::token_passing::{KEY, sudo};

/// The kinds of checks that need no container, each with the ID of its service.
const HOST_CHECKS: [(&str, &str); 9] = [
    ("HTTP", "web"),
    ("TCP", "cache"),
    ("UDP", "statsd"),
    ("gRPC", "orders"),
    ("HTTP/2 ping", "stream"),
    ("TTL", "worker"),
    ("Script", "uploads"),
    ("systemd unit", "mail"),
    ("Alias", "shop"),
];

/// Stands in for `systemctl is-active -- UNIT`. A unit is active while a file with its name is beside the script.
const SYSTEMCTL: &[u8] = b"#!/bin/sh\ntest -e \"${0%/*}/$3\" && echo active && exit\necho failed\nexit 3\n";

/// The source of a service definition.
#[derive(Clone, Copy)]
enum Source {
    File,
    Api,
    Labels,
}

/// Gives an example this machine's address and a short interval, and replaces `sudo` with access to root's token.
pub(crate) fn adapt(machine: &Machine, example: &str) -> String {
    example
        .replace("127.0.0.1:", &format!("{}:", machine.address))
        .replace("@127.0.0.1 ", &format!("@{} ", machine.address))
        .replace("10s\"", "1s\"")
        .replace("sudo ", "COREDISCOVER_DATA_DIR=data ")
}

/// Runs commands of the manual that must succeed, and returns their output.
#[track_caller]
pub(crate) fn run(machine: &Machine, commands: &str) -> String {
    let (code, stdout, stderr) = machine.types(&adapt(machine, commands));
    assert_eq!(code, 0, "{commands}\n{stderr}");
    stdout
}

/// Repeats a command of the manual until its output contains `part`.
#[track_caller]
pub(crate) fn await_output(machine: &Machine, command: &str, part: &str) {
    eventually(TIMEOUT, command, || machine.types(&adapt(machine, command)).1.contains(part).then_some(()));
}

/// The rows of the table of checks, each with the kind, its settings and its label.
fn check_table() -> Vec<[String; 3]> {
    let page = manual::page("services");
    let rows = page.lines().skip_while(|line| !line.starts_with("| Kind |")).skip(2);
    let cells = |row: &str| {
        [1, 2, 3]
            .map(|column| row.split('|').nth(column).unwrap().trim().replace("`, `", "\n").replace('`', ""))
    };
    rows.take_while(|line| line.starts_with('|')).map(cells).collect()
}

/// The page's `check` block for a kind of check.
fn check_block(kind: &str) -> String {
    let Some([_, settings, _]) = check_table().into_iter().find(|row| row[0] == kind) else {
        return manual::block(&format!("{kind} checks"), "hcl");
    };
    let interval = if matches!(kind, "TTL" | "Alias") { "" } else { "interval = \"10s\"" };
    format!("check {{\n{settings}\n{interval}\n}}")
}

/// The same check with the field names of the API.
fn check_json(kind: &str) -> &'static str {
    match kind {
        "HTTP" => r#"{"HTTP": "http://127.0.0.1:8080/health", "Interval": "1s"}"#,
        "TCP" => r#"{"TCP": "127.0.0.1:6379", "Interval": "1s"}"#,
        "UDP" => r#"{"UDP": "127.0.0.1:8125", "Interval": "1s", "Timeout": "2s"}"#,
        "gRPC" => r#"{"GRPC": "127.0.0.1:50051", "Interval": "1s"}"#,
        "HTTP/2 ping" => r#"{"H2PING": "127.0.0.1:50051", "H2PingUseTLS": false, "Interval": "1s"}"#,
        "TTL" => r#"{"TTL": "30s"}"#,
        "Script" => r#"{"Args": ["sh", "-c", "test -d /srv/uploads || exit 2"], "Interval": "1s"}"#,
        "Docker" => {
            r#"{"DockerContainerID": "queue-1", "Args": ["sh", "-c", "test -e /ready || exit 2"], "Interval": "1s"}"#
        }
        "systemd unit" => r#"{"OSService": "postfix.service", "Interval": "1s"}"#,
        "Alias" => r#"{"AliasService": "web"}"#,
        _ => panic!("unknown kind of check: {kind}"),
    }
}

/// A file or a request that defines the service `id` with this kind of check.
fn example(source: Source, kind: &str, id: &str) -> String {
    if matches!(source, Source::File) {
        format!("service {{\nname = \"{id}\"\n{}\n}}\n", check_block(kind))
    } else {
        let body = format!(r#"{{"Name": "{id}", "Check": {}}}"#, check_json(kind));
        format!("curl -fsS -X PUT http://127.0.0.1:8500/v1/agent/service/register -d '{body}'")
    }
}

/// Starts a server that reads the directory `config` in its home, and finds programs in its home first.
fn start_agent(flags: &[&str]) -> Machine {
    let mut machine = Machine::agent("m1", &[&["-server", "-bootstrap"], flags].concat());
    let config = machine.home().join("config");
    fs::create_dir(&config).unwrap();
    machine.append_flags(&["-config-dir", config.to_str().unwrap()]);
    let path = format!("PATH={}:{}", machine.home().display(), std::env::var("PATH").unwrap());
    let machine = machine.launched_by(vec!["env".to_owned(), path]).started();
    formed(&[&machine], 1);
    machine
}

/// Starts a secured server, and waits until its machine tokens are valid.
pub(crate) fn secured_agent() -> Machine {
    let machine = start_agent(&["-secure", "-encrypt", KEY]);
    for token in ["root", "registrator", "template"] {
        sudo(&machine, &format!("corediscover acl token read -self -token-file data/tokens/{token}"));
    }
    machine
}

/// Starts an agent with only the setting that the page requires for commands that are defined in this way.
fn agent_for(source: Source) -> Machine {
    start_agent(&[match source {
        Source::File => "-enable-local-script-checks",
        Source::Api | Source::Labels => "-enable-script-checks",
    }])
}

fn save(machine: &Machine, id: &str, definition: &str) {
    let definition = adapt(machine, definition);
    write_atomic(&machine.home().join(format!("config/{id}.hcl")), definition.as_bytes(), MODE_PUBLIC)
        .unwrap();
}

fn define(machine: &Machine, source: Source, id: &str, definition: &str) {
    if matches!(source, Source::File) {
        save(machine, id, definition);
        run(machine, "corediscover reload");
    } else {
        run(machine, definition);
    }
}

/// Whether the service's check has this status, and DNS agrees with it.
fn has_status(machine: &Machine, service: &str, status: &str) -> bool {
    let checks = machine.get(&format!("/v1/health/checks/{service}")).unwrap_or_default();
    checks[0]["Status"] == status
        && machine.dig(&[&format!("{service}.service.consul")]).is_empty() == (status == "critical")
}

#[track_caller]
fn await_status(machine: &Machine, service: &str, status: &str) {
    eventually(TIMEOUT, &format!("{service} is {status}"), || {
        has_status(machine, service, status).then_some(())
    });
}

/// Sends the page's report for a TTL check, and then a failure.
fn report_success_then_failure(machine: &Machine, service: &str) {
    let [report] = manual::lines("TTL checks");
    // The report is repeated, because the TTL can expire on a slow machine.
    eventually(TIMEOUT, "the TTL check passes", || {
        (machine.types(&adapt(machine, &report)).0 == 0 && has_status(machine, service, "passing"))
            .then_some(())
    });
    run(machine, &report.replace("/pass/", "/fail/"));
    await_status(machine, service, "critical");
}

fn host_checks_pass_and_fail(source: Source) {
    let machine = agent_for(source);
    write_atomic(&machine.home().join("systemctl"), SYSTEMCTL, 0o755).unwrap();
    run(&machine, "mkdir uploads; touch health postfix.service");
    let runtime = Runtime::new().unwrap();
    let http2_port = http2_server(&runtime, machine.address, None).port();
    let httpd = format!("exec busybox httpd -f -p {}", machine.socket(8080));
    let servers = (
        runtime,
        Running::start("httpd", &mut machine.shell(&httpd)),
        TcpListener::bind(machine.socket(6379)).unwrap(),
        UdpSocket::bind(machine.socket(8125)).unwrap(),
    );
    for (kind, id) in HOST_CHECKS {
        let definition = example(source, kind, id)
            .replace("50051", &http2_port.to_string())
            .replace("/srv", machine.home().to_str().unwrap());
        define(&machine, source, id, &definition);
        if kind == "TTL" {
            report_success_then_failure(&machine, id);
        } else {
            await_status(&machine, id, "passing");
        }
    }
    drop(servers);
    run(&machine, "rm -r uploads postfix.service");
    for (_, id) in HOST_CHECKS {
        await_status(&machine, id, "critical");
    }
}

#[test]
fn checks_from_files_pass_and_fail() {
    host_checks_pass_and_fail(Source::File);
}

#[test]
fn checks_from_the_api_pass_and_fail() {
    host_checks_pass_and_fail(Source::Api);
}

/// Saves the page's `web.hcl`, and starts the web server that it describes.
fn prepare_first_service(machine: &Machine) -> Running {
    let definition = adapt(machine, &manual::block("Register a service", "hcl"));
    write_atomic(&machine.home().join("web.hcl"), definition.as_bytes(), MODE_PUBLIC).unwrap();
    let httpd =
        format!("mkdir www; touch www/index.html; exec busybox httpd -f -h www -p {}", machine.socket(8080));
    Running::start("httpd", &mut machine.shell(&httpd))
}

#[test]
fn the_first_service_resolves_except_during_maintenance() {
    let machine = secured_agent();
    let _server = prepare_first_service(&machine);
    let [register, lookup] = manual::lines("Register a service");
    let await_dns = |resolves: bool| {
        eventually(TIMEOUT, &lookup, || {
            (machine.types(&adapt(&machine, &lookup)).1.contains(" 8080 ") == resolves).then_some(())
        });
    };
    run(&machine, &register);
    await_dns(true);
    let [enable, explain, disable, deregister] = manual::lines("Take an instance out");
    run(&machine, &enable);
    await_dns(false);
    let (_, explanation, _) = machine.types(&adapt(&machine, &explain));
    assert!(explanation.contains("new disk"), "{explanation}");
    run(&machine, &disable);
    await_dns(true);
    run(&machine, &deregister);
    await_dns(false);
}

#[test]
fn secure_mode_needs_a_token_for_the_api_but_not_in_files() {
    let machine = secured_agent();
    let _server = prepare_first_service(&machine);
    let (code, _, errors) = machine.types(&adapt(&machine, &example(Source::Api, "HTTP", "web")));
    assert!(code != 0 && errors.contains("403"), "{errors}");
    let [token, register, request] = manual::lines("Registering with a token");
    run(&machine, &format!("{token}; {register}"));
    save(&machine, "shop", &example(Source::File, "Alias", "shop"));
    sudo(&machine, "corediscover reload");
    // The alias passes only if the token has registered `web`.
    await_status(&machine, "shop", "passing");
    run(&machine, "corediscover services deregister -token-file web.token -id web");
    eventually(TIMEOUT, "web leaves DNS", || machine.dig(&["web.service.consul"]).is_empty().then_some(()));
    run(&machine, &request);
    await_status(&machine, "web", "passing");
}

#[test]
fn the_page_has_no_example_that_these_tests_omit() {
    for [kind, _, label] in check_table() {
        assert!(HOST_CHECKS.iter().any(|check| check.0 == kind), "{kind}");
        assert!(label.is_empty() || system::LABEL_CHECKS.iter().any(|check| check.0 == kind), "{label}");
    }
    let files = ["Register a service", "Script checks", "Docker checks"];
    assert_eq!(manual::page("services").matches("```hcl").count(), files.len());
}
