//! Images that the machines pull from a registry.

use crate::deployments::application::registry::Registry;
use crate::deployments::boot;
use crate::deployments::project::Project;
use crate::machines::Network;

#[test]
fn spare_machine_has_a_pulled_image_until_the_application_is_removed() {
    let network = Network::new(48);
    let machines = boot(&network, [1, 2]);
    let registry = Registry::start(&network, &machines);
    let project = Project::new(&machines);
    project.form_cluster();
    project.run("mkdir .docker");
    project.workstation.write(".docker/config.json", &registry.login());
    let service = format!("{{image: '{}', init: true, command: [sleep, 1d]}}", registry.image());
    project.write(&format!("name: pulled\nservices: {{web: {service}}}"));
    let list = ["docker", "image", "ls", "--digests", "--format", "{{.Repository}}"];

    project.run("corediscover deploy --with-registry-auth");
    assert_eq!(project.replicas("web").len(), 1);
    for machine in &machines {
        machine.until(&list, |images| images.contains(&registry.address));
    }

    project.run("corediscover app rm");
    for machine in &machines {
        machine.until(&list, |images| !images.contains(&registry.address));
    }
}
