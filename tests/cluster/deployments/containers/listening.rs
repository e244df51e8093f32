//! A private service without a healthcheck gets requests only once it listens.

use super::{IMAGE, exec, prepare};
use crate::deployments::project::container_of;
use crate::deployments::{assert_has, boot};
use crate::machines::Network;

/// `keys` are further keys of the service `api`.
fn compose(script: &str, keys: &str) -> String {
    format!(
        "name: shop
services:
  api: {{image: '{IMAGE}', init: true, command: [sh, -c, '{script}'], {keys}}}
  client:
    image: {IMAGE}
    init: true
    command: [sh, -c, 'while sleep 0.2; do wget -q -O- http://api:3000/ >>/responses || echo failed >>/responses; done']
"
    )
}

fn server(version: &str, delay: u32, port: u16) -> String {
    format!("mkdir /www; echo {version} >/www/index.html; sleep {delay}; exec httpd -f -p {port} -h /www")
}

#[test]
fn update_waits_for_the_port_of_the_previous_version() {
    let network = Network::new(136);
    let machines = boot(&network, [1]);
    let (project, machine) = (prepare(&machines), &machines[0]);
    project.deploy(&compose(&server("one", 0, 3000), ""));
    let client = container_of(&project.replicas("client")[0]);
    let until_response = |version: &str| {
        machine.until(&["docker", "exec", &client, "busybox", "tail", "-n1", "/responses"], |last| {
            last == version
        });
    };
    until_response("one");
    exec(machine, &client, ": >/responses");

    project.deploy(&compose(&server("two", 15, 3000), ""));
    until_response("two");
    project.run("corediscover app restart api");

    project.write(&compose(&server("three", 0, 4000), ""));
    assert_has(&project.refusal("corediscover deploy --wait-timeout 20s"), "name its new port in `expose`");
    assert_eq!(exec(machine, &client, "busybox sort -u /responses"), "one\ntwo");

    project.deploy(&compose(&server("three", 0, 4000), "expose: [4000]"));
    project.run("corediscover app rollback --yes");
    until_response("two");
}
