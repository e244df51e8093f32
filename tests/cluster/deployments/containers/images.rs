//! Images that the machines pull from a registry, and images that only the machines have.

use super::exec;
use crate::deployments::application::registry::Registry;
use crate::deployments::project::{Project, container_of, inspect};
use crate::deployments::{assert_has, boot};
use crate::host::Host as _;
use crate::machines::{Machine, Network};
use crate::story::import_busybox;

const LOCAL: &str = "localhost/api:1";

#[test]
fn all_replicas_have_one_image_and_a_new_login_restarts_none() {
    let network = Network::new(48);
    let machines = boot(&network, [1, 2]);
    let registry = Registry::start(&network, &machines);
    let project = Project::new(&machines);
    project.form_cluster();
    project.run("mkdir .docker site && echo page >site/index.html");
    project.workstation.write(".docker/config.json", &registry.login());
    let service = format!(
        "{{image: '{}', init: true, command: [sleep, 1d], volumes: ['./site:/site:ro']}}",
        registry.image()
    );
    project.write(&format!("name: pulled\nservices: {{web: {service}}}"));
    let list = ["docker", "image", "ls", "--digests", "--format", "{{.Repository}}"];

    project.run("corediscover deploy --with-registry-auth");
    assert_eq!(project.replicas("web").len(), 1);
    for machine in &machines {
        machine.until(&list, |images| images.contains(&registry.address));
    }
    new_login_reaches_the_running_replica(&project, project.home("web", &machines), &registry);

    project.run("corediscover app rm");
    for machine in &machines {
        machine.until(&list, |images| !images.contains(&registry.address));
    }
    replicas_do_not_mix_local_images(&project, &machines);
}

fn new_login_reaches_the_running_replica(project: &Project, home: &Machine, registry: &Registry) {
    let container = container_of(&project.replicas("web")[0]);
    let process = inspect(home, &container, "State.Pid");
    let expired = format!(
        r#"{{"auths": {{"{}": {{"username": "deploy", "password": "expired"}}}}}}"#,
        registry.address
    );
    for login in [expired, registry.login()] {
        project.workstation.write(".docker/config.json", &login);
        assert_has(&project.run("corediscover deploy --with-registry-auth"), "registry login");
        project.until_state("web", "healthy");
        assert_eq!(inspect(home, &container, "State.Pid"), process);
        assert_eq!(exec(home, &container, "busybox cat /site/index.html"), "page");
    }
    assert!(!project.run("corediscover deploy --with-registry-auth").contains("registry login"));
    project.run("corediscover app run web sh -c true");

    // Only the last login can pull the image again.
    project.run("corediscover app stop web");
    home.shell(&format!("docker rm {container} && docker image prune --all --force | grep -i deleted"));
    project.run("corediscover app start web");
}

fn replicas_do_not_mix_local_images(project: &Project, machines: &[Machine; 2]) {
    let build =
        |machine: &Machine, name: &str| import_busybox(machine, LOCAL, &[&format!("ENV BUILD={name}")]);
    let builds = || {
        let of_row = |row: &serde_json::Value| {
            let machine = machines.iter().find(|machine| row["machine"] == machine.name).unwrap();
            exec(machine, &container_of(row), "echo $BUILD")
        };
        Vec::from_iter(project.until_state("api", "healthy").iter().map(of_row))
    };
    build(&machines[0], "first");
    build(&machines[1], "other");
    project.write(&format!(
        "name: local\nservices: {{api: {{image: '{LOCAL}', init: true, command: [sleep, 1d], deploy: {{replicas: 2}}}}}}"
    ));
    assert_has(&project.run("corediscover deploy 2>&1"), "api runs only on host-1");
    assert_eq!(builds(), ["first"; 2]);

    for machine in machines {
        build(machine, "second");
    }
    project.run("corediscover deploy");
    assert_eq!(builds(), ["second"; 2]);

    build(&machines[1], "other");
    project
        .workstation
        .write("api@.service", &format!("[Service]\nExecStart=/usr/bin/docker run --rm {LOCAL} sleep 1d\n"));
    assert_has(&project.refusal("fleetctl start api@1 api@2"), "do not all have the same image");

    // The tag has moved on, but a container that is created again still gets the deployed image.
    for machine in machines {
        build(machine, "third");
        machine.shell("docker ps --quiet --filter name=app.local. | xargs -r docker rm --force");
    }
    assert_eq!(builds(), ["second"; 2]);
}
