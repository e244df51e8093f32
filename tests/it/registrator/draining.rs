//! `-drain`: a container that is told to stop leaves DNS while it still runs.

use std::process::Command;

use super::agent::Agent;
use super::engine::Engine;
use super::{hostname, registrator, registrator_with};
use crate::support::Running;
use crate::support::docker::Container;

#[test]
fn a_stopping_container_is_hidden_or_deregistered_until_it_is_started_again() {
    for how in ["maintenance", "deregister"] {
        let (agent, engine) = (Agent::start(), Engine::start());
        let _registrator = registrator_with(&agent, &["-drain", how], &[("DOCKER_HOST", &engine.host())]);
        let container = engine.run();
        let id = engine.service_of(&container);
        agent.wait_for_passing(&id, true);
        engine.signal(&container, 15);
        agent.wait_for_passing(&id, false);
        assert_eq!(agent.service(&id).is_some(), how == "maintenance");
        assert_eq!(engine.running(), std::slice::from_ref(&container));
        engine.restart(&container);
        agent.wait_for_passing(&id, true);
    }
}

#[test]
fn docker_stop_deregisters_before_the_container_ends() {
    let agent = Agent::start();
    let _registrator = registrator(&agent, &[]);
    // The container's process ignores SIGTERM, like every first process that does not handle it.
    let web = Container::run("drain", &["-P", "-l", "SERVICE_DRAIN=deregister"]);
    let id = format!("{}:{}:80", hostname(), web.name);
    agent.wait_for(&id);
    let mut stop = Command::new("docker");
    let _stop = Running::start("docker stop", stop.args(["stop", "--time", "600", &web.name]));
    agent.wait_for_end_of(&id);
    assert_eq!(web.tell(&["inspect", "-f", "{{.State.Running}}"]), "true");
    web.tell(&["kill"]);
}
