//! The life of containers and the guard of their data, as far as they need a real systemd and Docker.

mod exits;
mod health;
mod images;
mod listening;
mod paths;
mod volumes;

use super::project::Project;
use crate::machines::Machine;
use crate::story::import_busybox;

/// With this registry in its name, an unintended pull does not leave the machine.
const IMAGE: &str = "localhost/busybox:1";

/// Gives each machine [`IMAGE`], whose containers idle by default, and forms a cluster.
pub(super) fn prepare(machines: &[Machine]) -> Project {
    for machine in machines {
        import_busybox(machine, IMAGE, &[r#"CMD ["/bin/sh","-c","trap 'exit 0' TERM; sleep 1d & wait"]"#]);
    }
    let project = Project::new(machines);
    project.form_cluster();
    project
}

/// Runs a script in a container, as soon as the container runs.
#[track_caller]
fn exec(machine: &Machine, container: &str, script: &str) -> String {
    machine.until(&["docker", "exec", container, "sh", "-c", "true"], |_| true);
    machine.run(&["docker", "exec", container, "sh", "-c", script])
}
