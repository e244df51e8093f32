//! Runs the lookups of docs/dns.md on a secured agent.

use crate::manual;
use crate::services_manual::{await_output, run, secured_agent};

const REGISTER: &str = "sudo corediscover services register -name web -address 192.0.2.7 -port 8080";

#[test]
fn a_service_and_its_prepared_query_resolve_without_a_token() {
    let machine = secured_agent();
    run(&machine, REGISTER);
    let [addresses, ports] = manual::lines("Looking up a service");
    await_output(&machine, &addresses, "192.0.2.7");
    await_output(&machine, &ports, " 8080 ");
    let [create, lookup] = manual::lines("Creating a prepared query");
    run(&machine, &create);
    await_output(&machine, &lookup, "192.0.2.7");
}

#[test]
fn explain_reports_an_instance_in_maintenance() {
    let machine = secured_agent();
    run(&machine, REGISTER);
    run(&machine, "sudo corediscover maint -enable -service web -reason 'new disk'");
    let [one, all] = manual::lines("Why a name does not resolve");
    // The containers of other tests must not appear in the output.
    let without_docker = "export DOCKER_HOST=unix://$PWD/no-docker.sock";
    await_output(&machine, &format!("{without_docker}; {one}"), "new disk");
    await_output(&machine, &format!("{without_docker}; {all}"), "web");
}
