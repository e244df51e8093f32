//! Tests `-drain`, which removes a stopping container from DNS while it is still running.

use std::process::Command;

use super::agent::Agent;
use super::engine::Engine;
use super::{hostname, registrator, registrator_with};
use crate::support::Running;
use crate::support::docker::Container;

#[test]
fn stopping_container_is_hidden_or_deregistered_until_restarted() {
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

mod system {
    use super::*;

    #[test]
    fn docker_stop_deregisters_before_the_container_exits() {
        let agent = Agent::start();
        let _registrator = registrator(&agent, &[]);
        // The container's process ignores SIGTERM, like any PID 1 without a handler for it.
        let web = Container::run("drain", &["-P", "-l", "SERVICE_DRAIN=deregister"]);
        let id = format!("{}:{}:80", hostname(), web.name);
        agent.wait_for(&id);
        let mut stop = Command::new("docker");
        let _stop = Running::start("docker stop", stop.args(["stop", "--time", "600", &web.name]));
        agent.wait_for_removal(&id);
        assert_eq!(web.command(&["inspect", "-f", "{{.State.Running}}"]), "true");
        web.command(&["kill"]);
    }
}
