//! Tests that a node keeps its name when its machine's host name changes.

use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{assert_system_test, eventually};

/// An agent without `-node`, on a machine with this host name.
fn agent(host_name: &str, flags: &[&str]) -> Machine {
    let mut machine = Machine::agent("placeholder", flags);
    machine.replace_argument("-node", "-node-meta");
    machine.replace_argument("placeholder", "test:node-name");
    restart_as(machine, host_name)
}

fn restart_as(mut machine: Machine, host_name: &str) -> Machine {
    assert_system_test("a UTS namespace");
    machine.kill();
    let launcher = ["unshare", "--uts", "sh", "-c", r#"hostname "$0" && exec "$@""#, host_name];
    machine.launched_by(launcher.map(str::to_owned).to_vec()).started()
}

#[track_caller]
fn until_saved(machine: &Machine, name: &str) {
    eventually(TIMEOUT, &format!("the name {name} is saved"), || {
        std::fs::read_to_string(machine.data().join("node-name"))
            .ok()
            .filter(|saved| saved.lines().next() == Some(name))
    });
}

fn node_name(machine: &Machine) -> String {
    let own = eventually(TIMEOUT, "the agent responds", || machine.get("/v1/agent/self"));
    own["Config"]["NodeName"].as_str().unwrap().to_owned()
}

#[test]
fn node_keeps_its_name_until_another_one_is_configured() {
    let mut server = agent("first", &["-server", "-bootstrap"]);
    until_saved(&server, "first");
    // Release 0.4 did not save the name.
    server.kill();
    std::fs::remove_file(server.data().join("node-name")).unwrap();
    server.start();
    until_saved(&server, "first");

    let mut server = restart_as(server, "second");
    assert_eq!(node_name(&server), "first");
    formed(&[&server], 1);
    assert!(
        server.log().contains(r#"keeps its name "first", although the host name is "second""#),
        "{}",
        server.log()
    );

    server.append_flags(&["-node", "third"]);
    let server = restart_as(server, "second");
    assert_eq!(node_name(&server), "third");
    until_saved(&server, "third");
}

#[test]
fn host_name_that_is_taken_can_still_be_corrected() {
    let server = agent("debian", &["-server", "-bootstrap"]);
    until_saved(&server, "debian");
    let twin = agent("debian", &["-retry-join", &server.address.to_string()]);
    eventually(TIMEOUT, "the second agent reports the conflict", || {
        twin.log().contains("node name").then_some(())
    });
    let twin = restart_as(twin, "web");
    assert_eq!(node_name(&twin), "web");
    formed(&[&server, &twin], 2);
}
