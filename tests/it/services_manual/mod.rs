//! Runs the examples of docs/services.md against a real agent, and sees each check pass and then fail.

mod system;

use std::fs;
use std::net::{TcpListener, UdpSocket};

use corediscover_host::files::{MODE_PUBLIC, write_atomic};
use tokio::runtime::Runtime;

use crate::checks::http2_server;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{Running, eventually};
use crate::token_passing::{KEY, sudo};

const PAGE: &str = include_str!("../../../docs/services.md");

/// The sections whose checks need no container, each with the ID of its service.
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

/// The source of a service definition, in the order of the code blocks in a section.
#[derive(Clone, Copy)]
enum Source {
    File,
    Api,
    Labels,
}

/// Returns a code block of a section, with this machine's address and a short interval.
fn example(machine: &Machine, heading: &str, position: usize) -> String {
    let (_, rest) = PAGE.split_once(&format!("## {heading}\n")).unwrap();
    let section = rest.split("\n##").next().unwrap();
    let block = section.split("```").nth(2 * position + 1).unwrap();
    let (_language, code) = block.split_once('\n').unwrap();
    code.replace("127.0.0.1", &machine.address.to_string()).replace("10s", "1s")
}

/// Runs commands that must succeed, and returns their output.
#[track_caller]
fn run(machine: &Machine, commands: &str) -> String {
    let (code, stdout, stderr) = machine.types(commands);
    assert_eq!(code, 0, "{commands}\n{stderr}");
    stdout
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

/// Starts an agent with only the setting that the page requires for commands that are defined in this way.
fn agent_for(source: Source) -> Machine {
    start_agent(&[match source {
        Source::File => "-enable-local-script-checks",
        Source::Api | Source::Labels => "-enable-script-checks",
    }])
}

fn save(machine: &Machine, id: &str, definition: &str) {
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
    let report = example(machine, "TTL", 3);
    // The report is repeated, because the TTL can expire on a slow machine.
    eventually(TIMEOUT, "the TTL check passes", || {
        (machine.types(&report).0 == 0 && has_status(machine, service, "passing")).then_some(())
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
    for (heading, id) in HOST_CHECKS {
        let definition = example(&machine, heading, source as usize)
            .replace("50051", &http2_port.to_string())
            .replace("/srv", machine.home().to_str().unwrap());
        define(&machine, source, id, &definition);
        if heading == "TTL" {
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

#[test]
fn the_first_service_resolves_except_during_maintenance() {
    let machine = start_agent(&[]);
    let first = example(&machine, "Register a service", 0);
    let (register, lookup) = first.split_once('\n').unwrap();
    let await_dns = |resolves: bool| {
        eventually(TIMEOUT, lookup, || {
            (machine.types(lookup).1.contains(" 8080 ") == resolves).then_some(())
        });
    };
    run(&machine, register);
    await_dns(true);
    let maintenance = example(&machine, "Take an instance out", 0);
    let lines: Vec<&str> = maintenance.lines().collect();
    let [enable, explain, disable] = lines[..] else { panic!("{maintenance}") };
    run(&machine, enable);
    await_dns(false);
    let (_, explanation, _) = machine.types(explain);
    assert!(explanation.contains("new disk"), "{explanation}");
    run(&machine, disable);
    await_dns(true);
}

#[test]
fn secure_mode_needs_a_token_for_the_api_but_not_in_files() {
    let machine = start_agent(&["-secure", "-encrypt", KEY]);
    sudo(&machine, "test -e data/tokens/registrator");
    let (code, _, errors) = machine.types(&example(&machine, "HTTP", Source::Api as usize));
    assert!(code != 0 && errors.contains("403"), "{errors}");
    run(&machine, &example(&machine, "Secure mode", 0).replace("sudo ", "COREDISCOVER_DATA_DIR=data "));
    save(&machine, "shop", &example(&machine, "Alias", Source::File as usize));
    sudo(&machine, "corediscover reload");
    // The alias passes only if the token has registered `web`.
    await_status(&machine, "shop", "passing");
}

#[test]
fn the_page_has_no_example_that_these_tests_omit() {
    let files_and_requests = 2 * (HOST_CHECKS.len() + ["Docker"].len());
    let others = ["Register a service", "TTL", "Take an instance out", "Secure mode"].len();
    assert_eq!(PAGE.matches("```").count() / 2, files_and_requests + system::LABEL_CHECKS.len() + others);
}
