//! A project of Compose is adopted, and its data follows a move and outlives `app rm`.

use super::project::Project;
use super::{assert_has, boot};
use crate::host::Host as _;
use crate::machines::{Machine, Network};
use crate::manual;
use crate::story::import_busybox;

const IMAGE: &str = "localhost/database:1";
const COMPOSE_FILE: &str = "name: shop
services:
  db:
    image: localhost/database:1
    init: true
    restart: always
    command: [sleep, 1d]
    volumes: ['./uploads:/uploads']
";
const REPLICA: &str = "app.shop.db.1";

/// Appends a row to a file in the anonymous volume and to one in the directory. Asserts that both have all rows.
#[track_caller]
fn append(machine: &Machine, container: &str, row: usize) {
    let script =
        format!("for file in /data/rows /uploads/rows; do echo {row} >>$file; echo $(cat $file); done");
    machine.until(&["docker", "exec", container, "sh", "-c", "true"], |_| true);
    let rows = (1..=row).map(|row| row.to_string()).collect::<Vec<_>>().join(" ");
    assert_eq!(machine.run(&["docker", "exec", container, "sh", "-c", &script]), format!("{rows}\n{rows}"));
}

#[test]
fn adopted_data_follows_a_move_and_outlives_the_application() {
    let network = Network::new(66);
    let machines = boot(&network, [1, 2]);
    let [server, other] = &machines;
    for machine in &machines {
        import_busybox(machine, IMAGE, &["VOLUME /data"]);
    }
    let compose = std::fs::read(crate::compose::program()).unwrap();
    server.write("/usr/local/lib/docker/cli-plugins/docker-compose", &compose);
    server.write("/srv/shop/compose.yaml", COMPOSE_FILE.as_bytes());
    server.shell("cd /srv/shop && docker compose up -d");
    append(server, "shop-db-1", 1);

    let project = Project::new(&machines);
    let [form_cluster] = manual::lines("2. Create the cluster");
    let [dry_run, adopt] = manual::lines("3. Adopt the project");
    let [remove, close_ports, start_compose] = manual::lines("The way back");
    project.run(&form_cluster.replace("host-3", "--wait 4m"));
    project.write(&COMPOSE_FILE.replace("1d", "2d"));
    assert_has(&project.refusal("corediscover deploy"), "--adopt");
    let plan = project.run(&dry_run);
    assert_has(&plan, "command");
    assert_has(&plan, "/srv/shop/uploads");
    append(server, "shop-db-1", 2);

    project.run(&adopt);
    append(server, REPLICA, 3);
    project.run(&format!("corediscover app move db {}", other.name));
    append(other, REPLICA, 4);

    // Compose's stopped container and the outdated copies are still on the server.
    project.run("corediscover app rm");
    assert_has(&project.refusal("corediscover deploy --adopt"), "deploy without --adopt");
    project.run("corediscover deploy");
    append(other, REPLICA, 5);

    project.run(&format!("corediscover app move db {}", server.name));
    compose_cannot_run_a_second_database(&project, server);
    project.run(&remove);
    server.shell(&format!("cd /srv/shop && {} && {start_compose}", close_ports.trim_start_matches("sudo ")));
    append(server, "shop-db-1", 6);

    project.write(&format!("{COMPOSE_FILE}    ports: ['8080:80']"));
    assert_has(&project.refusal("corediscover deploy --adopt"), "the proxy is not enabled");
    append(server, "shop-db-1", 7);
}

fn compose_cannot_run_a_second_database(project: &Project, server: &Machine) {
    let errors = server.shell("cd /srv/shop && ! docker compose up -d 2>&1");
    assert_has(&errors, "replaced-by-corediscover");
    server.shell("cd /srv/shop && docker compose up -d --force-recreate");
    let state = "docker inspect --format '{{.State.Status}} {{.State.ExitCode}} {{.HostConfig.RestartPolicy.Name}}' shop-db-1";
    server.shell_until(state, &|state| state == "exited 137 no");
    assert_has(&project.run("corediscover app logs db"), "killed Compose's container shop-db-1");
}
