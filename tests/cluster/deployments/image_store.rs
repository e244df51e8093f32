//! Docker 28 or later with containerd's image store, in which every tagged image has a digest.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::json;

use super::assert_has;
use super::project::{Project, add_disk, configure_docker, container_of, inspect};
use crate::host::Host as _;
use crate::machines::{Machine, Network, UNSTABLE};
use crate::wait::print_panics_at_once;

/// This image is built on the workstation, and no registry has it.
const IMAGE: &str = "corediscover-test-mine:1";

/// Boots blank machines with Debian unstable's Docker, and switches them to containerd's image store.
pub(super) fn boot<const COUNT: usize>(network: &Network, numbers: [u8; COUNT]) -> [Machine; COUNT] {
    print_panics_at_once();
    let machines = numbers.map(|number| Machine::of_image(UNSTABLE, network, number));
    machines.iter().for_each(Machine::power_on);
    for machine in &machines {
        machine.until_running();
        machine.shell("systemctl stop docker.socket docker.service containerd.service");
        // The machine's root file system is an overlay, which cannot hold the layers of another one.
        add_disk(machine, "/var/lib/containerd");
        machine.write(
            "/etc/systemd/system/containerd.service.d/disk.conf",
            b"[Unit]\nRequiresMountsFor=/var/lib/containerd\n",
        );
        configure_docker(machine, "features", json!({"containerd-snapshotter": true}));
        machine.shell("systemctl start containerd.service docker.socket docker.service");
        let engine = machine.run(&["docker", "info", "--format", "{{.ServerVersion}} {{.DriverStatus}}"]);
        assert!(engine.split('.').next().unwrap().parse::<u32>().unwrap() >= 28, "{engine}");
        assert_has(&engine, "io.containerd.snapshotter.v1");
    }
    machines
}

/// Removes [`IMAGE`] from the workstation on drop.
struct LocalImage;

impl LocalImage {
    fn push(project: &Project, version: u8) {
        project.run(&format!(
            "docker image rm --force {IMAGE}
            tar -ch -C /bin busybox | docker import --change 'ENV VERSION={version}' - {IMAGE}
            fleetctl push {IMAGE}"
        ));
    }
}

impl Drop for LocalImage {
    fn drop(&mut self) {
        drop(Command::new("docker").args(["image", "rm", IMAGE]).output());
    }
}

#[test]
fn replicas_of_a_pushed_image_are_spread_and_restart_after_another_push() {
    let network = Network::new(45);
    let machines = boot(&network, [1, 2]);
    for machine in &machines {
        // An unintended pull must not leave the machine.
        machine.shell("echo 127.0.0.1 registry-1.docker.io >>/etc/hosts");
    }
    let project = Project::new(&machines);
    project.form_cluster();
    let _image = LocalImage;
    LocalImage::push(&project, 1);
    // `deploy` would otherwise send the workstation's image under a name of its own.
    project.run(&format!("docker image rm {IMAGE}"));
    project.deploy(&format!(
        "name: mine
services:
  web: {{image: '{IMAGE}', init: true, command: [/busybox, sleep, 1d], deploy: {{replicas: 4}}}}"
    ));
    let replicas = project.replicas("web");
    let used: BTreeSet<&str> = replicas.iter().map(|row| row["machine"].as_str().unwrap()).collect();
    assert_eq!(used.len(), machines.len(), "the replicas are spread: {replicas:?}");

    LocalImage::push(&project, 2);
    // A removed container has to be created again, although its image has lost the tag.
    for (row, command) in replicas.iter().zip(["kill", "kill", "rm --force", "rm --force"]) {
        let machine = machines.iter().find(|machine| row["machine"] == machine.name).unwrap();
        let container = container_of(row);
        let old = inspect(machine, &container, "State.Pid");
        machine.shell(&format!("docker {command} {container}"));
        machine.until(&["docker", "inspect", "--format", "{{.State.Pid}}", &container], |pid| {
            pid != old && pid != "0"
        });
    }
    project.until_state("web", "healthy");
}
