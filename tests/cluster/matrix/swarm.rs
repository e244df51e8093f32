//! Registers the tasks of a Docker Swarm with one manager and one worker, and runs the main job on it.

use corediscover_host::files::{MODE_PRIVATE, write_atomic};

use super::job::main_job;
use crate::host::Host;
use crate::machines::{Machine, Network};
use crate::over_ssh::vagrant_key;
use crate::released::binary;
use crate::story::{create_http_image, until_resolved};
use crate::wait::print_panics_at_once;

/// There is no registry, so each machine uses its own copy of the image.
const CREATE: &str = "docker service create --detach --no-resolve-image --mode global --stop-grace-period 1s";
/// The `fleet` command on a workstation on which [`fleet_up`] has run.
pub(super) const FLEET: &str = "/root/corediscover fleet --accept-new --user core --identity /root/key";

/// Runs `fleet up --proxy` on `workstation` for `machines`, which are all running. Returns its output.
pub(super) fn fleet_up(workstation: &Machine, machines: &[&Machine]) -> String {
    let files = tempfile::tempdir().unwrap();
    let home = files.path().join("root");
    std::fs::create_dir(&home).unwrap();
    std::fs::copy(binary(), home.join("corediscover")).unwrap();
    write_atomic(&home.join("key"), &vagrant_key(), MODE_PRIVATE).unwrap();
    workstation.copy_in(files.path());
    let addresses: Vec<&str> = machines.iter().map(|machine| machine.address.as_str()).collect();
    workstation.shell(&format!("{FLEET} up --proxy {} 2>&1", addresses.join(" ")))
}

/// Waits until the SRV records of a service have exactly these ports, in ascending order.
#[track_caller]
pub(super) fn until_ports(machine: &Machine, service: &str, ports: &[&str]) {
    let query =
        format!("dig +short @127.0.0.1 -p 8600 SRV {service}.service.consul | cut -d' ' -f3 | sort -n");
    machine.shell_until(&query, &|found| found.lines().eq(ports.iter().copied()));
}

#[test]
fn swarm_has_its_tasks_registered_and_does_the_main_job() {
    print_panics_at_once();
    let network = Network::new(81);
    let machines = [1, 2].map(|number| Machine::blank(&network, number));
    let [manager, worker] = &machines;
    machines.iter().for_each(Machine::power_on);
    machines.iter().for_each(Machine::until_running);
    fleet_up(manager, &[manager, worker]);
    for machine in &machines {
        create_http_image(machine, "web", 80);
    }
    manager.shell(&format!("docker swarm init --advertise-addr {}", manager.address));
    let token = manager.shell("docker swarm join-token -q worker");
    worker.shell(&format!("docker swarm join --token {token} {}:2377", manager.address));

    manager.shell(&format!(
        "{CREATE} --name shop --publish mode=host,target=80,published=8080 \
         --container-label SERVICE_NAME=shop --label SERVICE_TAGS=deploy web"
    ));
    for machine in &machines {
        until_resolved(machine, "shop.service.consul", &[&manager.address, &worker.address]);
    }
    until_ports(worker, "shop", &["8080", "8080"]);
    let request = format!("curl -fsS -o /dev/null http://{}:8080/bin/httpd", worker.address);
    manager.shell_until(&request, &|_| true);
    // Only a manager can read the service's labels.
    until_resolved(worker, "deploy.shop.service.consul", &[&manager.address]);

    // The routing mesh needs IPVS, which the host's kernel may lack, so no request is sent to this port.
    manager.shell(&format!("{CREATE} --name mesh --publish 8081:80 --container-label SERVICE_NAME=mesh web"));
    until_resolved(worker, "mesh.service.consul", &[&manager.address]);
    until_ports(worker, "mesh", &["8081"]);

    manager.shell(&format!("docker node update --availability drain {}", worker.name));
    until_resolved(worker, "shop.service.consul", &[&manager.address]);
    manager.shell("docker service rm shop mesh");
    for name in ["shop.service.consul", "mesh.service.consul"] {
        until_resolved(worker, name, &[]);
    }

    main_job(&[manager, worker]);
}
