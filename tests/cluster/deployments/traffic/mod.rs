//! No request to an application fails or runs twice while it is updated, and while the cluster is restarted and upgraded.
//!
//! nginx is in front of two replicas of `api`, which exit at SIGTERM, and which store each request in Redis.

mod existing;
mod names;
mod orders;
mod respread;

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use self::orders::{Orders, curl};
use super::project::{Project, container_of, inspect};
use super::{assert_has, boot, image_store, main_pid};
use crate::host::Host as _;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::released::binary;
use crate::wait::{eventually, until_ok};

/// With this registry in its name, an unintended pull does not leave the machine.
const IMAGE: &str = "localhost/traffic:1";
const DATABASE: &str = "app.shop.db.1";
const PROXY: &str = "corediscover-proxy.service";

#[test]
fn no_request_fails_through_updates_restarts_and_an_upgrade() {
    let network = Network::new(51);
    scenario(&network, &boot(&network, [1, 2, 3]));
}

#[test]
fn no_request_fails_with_docker_28() {
    let network = Network::new(52);
    scenario(&network, &image_store::boot(&network, [1, 2, 3]));
}

#[test]
fn no_request_fails_with_each_haproxy() {
    let releases = output_of(&mut Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/haproxy/fetch")));
    for release in String::from_utf8(releases).unwrap().lines() {
        let network = Network::new(53);
        let machines = boot(&network, [1, 2, 3]);
        let tar =
            output_of(Command::new("tar").args(["-c", "--transform=s,^[.],haproxy,S", "-C", release, "."]));
        for machine in &machines {
            machine.lay("/opt", &tar);
            machine.shell(r#"printf '#!/bin/sh\nexec /opt/haproxy/bin/haproxy "$@"\n' | install /dev/stdin /usr/local/sbin/haproxy"#);
            assert_has(
                &machine.shell("haproxy -v"),
                Path::new(release).file_name().unwrap().to_str().unwrap(),
            );
        }
        scenario(&network, &machines);
    }
}

fn output_of(command: &mut Command) -> Vec<u8> {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

fn import_image(machines: &[Machine]) {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/deployments/traffic/image");
    let tar = output_of(&mut Command::new(script));
    for machine in machines {
        machine.image(IMAGE, &tar, &[]);
    }
}

fn compose(version: u32) -> String {
    format!(
        "name: shop
x-base: &base {{image: {IMAGE}, init: true}}
x-home: &home {{placement: {{constraints: [node.hostname == host-2]}}}}
services:
  front:
    <<: *base
    command: [nginx, -c, /etc/nginx.conf]
    ports: ['80:80', '8081:81']
    depends_on: [api]
    deploy: *home
  api:
    <<: *base
    command: [sh, -c, 'probe serve $$VERSION & exec httpd -f -p 8000 -h /www']
    environment: {{VERSION: '{version}'}}
    healthcheck: {{test: [CMD, wget, -qO-, 'http://127.0.0.1:8000/cgi-bin/headers'], interval: 2s, timeout: 1m, start_period: 4m}}
    depends_on: [db]
    deploy: {{replicas: 2}}
  db:
    <<: *base
    command: [redis-server, --protected-mode, 'no', --dir, /data, --appendonly, 'yes']
    container_name: keeper
    networks: {{default: {{aliases: [store.internal]}}}}
    ports: ['6379:6379']
    volumes: ['data:/data']
    deploy: *home
volumes: {{data: {{}}}}
"
    )
}

struct Shop<'a> {
    machines: &'a [Machine; 3],
    project: Project,
}

fn scenario(network: &Network, machines: &[Machine; 3]) {
    import_image(machines);
    let shop = Shop { machines, project: Project::new(machines) };
    shop.project.form_cluster();
    shop.project.run("fleetctl grace 30s");
    assert_has(&shop.project.deploy(&compose(1)), "a client appears as 192.0.0.8");
    shop.clients_never_look_like_insiders(network);
    shop.proxies_follow_the_documented_settings(network);
    shop.names_resolve_alike_on_every_machine();

    let orders = Orders::start(machines);
    let mut connections =
        machines.each_ref().map(|machine| TcpStream::connect((machine.address.as_str(), 6379)).unwrap());
    shop.update_and_roll_back(&orders);
    shop.project.run("corediscover app restart front");
    orders.assert_none_failed("the restart of nginx");
    shop.restart_and_upgrade_the_cluster(&orders);
    connections.iter_mut().for_each(assert_redis_responds);
    shop.other_application_neither_takes_a_name_nor_a_route();
    shop.hostname_is_stable_and_a_pending_healthcheck_delays_nothing();
    shop.restart_and_drain_api(&orders);
    shop.project.run("corediscover app scale api=1");
    orders.assert_none_failed("scaling");
    let sent = orders.finish();
    for machine in machines {
        let log = machine.shell("journalctl -u 'app.*' -o cat");
        assert!(!log.contains("cannot wait for the container's requests"), "{log}");
    }
    shop.site_outlives_the_machine_of_api(sent);

    let stored = machines[1].run(&["docker", "exec", DATABASE, "redis-cli", "lrange", "orders", "0", "-1"]);
    let mut stored: Vec<usize> = stored.lines().map(|number| number.parse().unwrap()).collect();
    stored.sort_unstable();
    assert_eq!(stored, (0..=sent).collect::<Vec<_>>(), "each request has run exactly once");
}

fn assert_redis_responds(connection: &mut TcpStream) {
    let mut response = [0; 7];
    connection.set_read_timeout(Some(TIMEOUT)).unwrap();
    connection
        .write_all(b"PING\r\n")
        .and_then(|()| connection.read_exact(&mut response))
        .expect("the connection is still open");
    assert_eq!(&response, b"+PONG\r\n");
}

impl Shop<'_> {
    fn update_and_roll_back(&self, orders: &Orders) {
        let home = &self.machines[1];
        home.run(&["docker", "exec", "--detach", DATABASE, "sh", "-c", "probe follow api >/tmp/versions"]);
        let until_udp_reaches = |version: &str| {
            home.until(&["docker", "exec", DATABASE, "tail", "-n1", "/tmp/versions"], |last| last == version);
        };
        until_udp_reaches("1");
        for version in 2..=4 {
            self.project.deploy(&compose(version));
            orders.assert_none_failed(&format!("the update to version {version}"));
            until_udp_reaches(&version.to_string());
        }
        self.project.run("corediscover app rollback --yes");
        orders.assert_none_failed("the rollback");
        until_udp_reaches("3");
    }

    fn restart_and_upgrade_the_cluster(&self, orders: &Orders) {
        for machine in self.machines {
            machine.shell("systemctl restart corediscover-agent");
            machine.until(&["corediscover", "status"], |text| text.contains("3 voters, 1 may fail"));
            orders.assert_none_failed(&format!("the restart of the agent on {}", machine.name));
        }
        let proxies = self.machines.each_ref().map(|machine| main_pid(machine, PROXY));
        // The kernel ignores the additional byte, but `fleet up` sees another binary.
        self.project.run(&format!(
            "cp {} new; echo >>new; fleetctl up --apps --binary new --wait 4m",
            binary().display()
        ));
        for (machine, before) in self.machines.iter().zip(proxies) {
            eventually(TIMEOUT, "the proxy has restarted", || {
                main_pid(machine, PROXY).filter(|id| Some(id) != before.as_ref())
            });
            machine.shell_until(&format!("journalctl -u {PROXY} | sed -n '/still serves/,$p'"), &|log| {
                log.contains("HAProxy serves")
            });
            machine.shell("corediscover network status --wait 4m");
        }
        orders.assert_none_failed("the upgrade");
    }

    fn restart_and_drain_api(&self, orders: &Orders) {
        self.project.run("corediscover app restart api");
        orders.assert_none_failed("the restart of api");
        // The replica moves to the machine of nginx. It must be the one that scaling removes, because the other's machine is killed.
        let replicas = self.project.replicas("api");
        let drained = replicas[1]["machine"].as_str().unwrap();
        self.project.run(&format!("fleetctl drain {drained}"));
        self.project.until("api", |row| row["state"] == "healthy" && row["machine"] != drained);
        orders.assert_none_failed("the drain");
        self.project.run(&format!("fleetctl undrain {drained}"));
    }

    /// Sends the last order, with this number.
    fn site_outlives_the_machine_of_api(&self, number: usize) {
        let [_, home, _] = self.machines;
        let front = container_of(&self.project.replicas("front")[0]);
        let started = inspect(home, &front, "State.StartedAt");
        let victim = self.project.home("api", self.machines);
        assert_ne!(victim.name, home.name, "the scheduler prefers the machines with fewer units");
        victim.power_off();
        let url = |page: &str| format!("http://{}/cgi-bin/{page}", home.address);
        // This client's first packets go to the dead machine, and it never opens a second connection.
        home.run(&["docker", "exec", DATABASE, "wget", "-qO-", "http://api:8000/cgi-bin/headers"]);
        until_ok(TIMEOUT, || curl(&["--max-time", "3", &url("headers")]));
        assert_eq!(
            curl(&["--data-binary", &format!("{number}\n"), &url("order")]).unwrap(),
            "stored by version 3"
        );
        assert_eq!(inspect(home, &front, "State.StartedAt"), started, "nginx has kept running");
    }
}
