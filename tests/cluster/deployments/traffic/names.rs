//! The names that containers resolve, and the client addresses that they see.

use std::collections::BTreeSet;

use corediscover_catalog::network::OUTSIDE_CLIENT;

use super::orders::curl;
use super::{IMAGE, Shop};
use crate::deployments::assert_has;
use crate::deployments::project::{container_of, inspect};
use crate::host::Host as _;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::manual;
use crate::wait::until_ok;

/// The tests' shell belongs to root, and the sudo of Debian unstable does not search /usr/local/bin.
fn without_sudo(command: &str) -> &str {
    command.trim_start_matches("sudo ")
}

impl Shop<'_> {
    /// Returns the machine, the name and the address of each of a service's containers.
    fn containers(&self, service: &str) -> Vec<(&Machine, String, String)> {
        let describe = |row: &serde_json::Value| {
            let machine = self.machines.iter().find(|machine| row["machine"] == machine.name).unwrap();
            let name = container_of(row);
            let address = inspect(machine, &name, "NetworkSettings.Networks.shop_default.IPAddress");
            (machine, name, address)
        };
        self.project.replicas(service).iter().map(describe).collect()
    }

    pub(super) fn names_resolve_alike_on_every_machine(&self) {
        let [apis, databases] = ["api", "db"].map(|service| self.containers(service));
        let (home, database, real) = &databases[0];
        let resolve = |machine: &Machine, container: &str, name: &str| {
            let musl = machine.run(&["docker", "exec", container, "probe", "resolve", name]);
            let glibc = machine.run(&["docker", "exec", container, "getent", "ahostsv4", name]);
            let glibc: BTreeSet<&str> = glibc.lines().filter_map(|line| line.split(' ').next()).collect();
            assert_eq!(glibc, musl.lines().collect(), "{name} in {container}");
            glibc.into_iter().map(str::to_owned).collect::<Vec<_>>()
        };
        let stable = resolve(home, &self.containers("front")[0].1, "db");
        assert!(stable.len() == 1 && stable[0] != *real, "{stable:?}");
        assert_eq!(resolve(home, database, "db"), [real.as_str()]);
        assert_eq!(resolve(home, database, "api").len(), apis.len());
        for (machine, container, own) in &apis {
            for name in ["db", "db.shop_default", "store.internal", "keeper"] {
                assert_eq!(resolve(machine, container, name), stable, "{name}");
            }
            for name in ["tasks.db", "shop-db-1", "db.shop_default.app.consul"] {
                assert_eq!(resolve(machine, container, name), [real.as_str()], "{name}");
            }
            assert!(resolve(machine, container, "api").contains(own));
            // Go's resolver shows its result only in the error of a connection.
            let dial =
                "GODEBUG=netdns=go ETCDCTL_API=2 etcdctl --no-sync --endpoints http://db:1 ls 2>&1 || true";
            let wanted = format!("dial tcp {}:1", stable[0]);
            machine.shell_until(&format!("docker exec {container} sh -c '{dial}'"), &|output| {
                output.contains(&wanted)
            });
            assert_has(
                &machine.run(&["corediscover", "explain", &stable[0]]),
                &format!("leads to {database}"),
            );
        }
        curl(&[&format!("http://{}/resolved/", home.address)]).unwrap();
        assert_has(&home.shell("corediscover explain shop-db-1"), database);
        let commands: [String; 2] = manual::lines("Stable addresses");
        for command in commands {
            assert_has(&home.shell(without_sudo(&command)), &stable[0]);
        }
    }

    pub(super) fn clients_never_look_like_insiders(&self, network: &Network) {
        let (client, home) = (network.host(), self.project.home("front", self.machines));
        for machine in self.machines {
            let is_direct = machine.name == home.name && machine.shell("haproxy -vv").contains("+LINUX_CAP");
            let wanted = if is_direct { client.clone() } else { OUTSIDE_CLIENT.to_string() };
            until_ok(TIMEOUT, || match curl(&[&format!("http://{}:8081/", machine.address)]) {
                Ok(seen) if seen == wanted => Ok(()),
                other => Err(format!("nginx sees {other:?} through {}", machine.name)),
            });
            let url = format!("http://{}/cgi-bin/headers", machine.address);
            let headers = curl(&["-HX-Forwarded-For: 10.0.0.1", "-HX-Real-IP: 10.0.0.1", &url]);
            assert_eq!(headers.unwrap(), format!("{client}, {client}"));
            // Docker turns IPv6 off in the machine's container.
            machine.shell("sysctl net.ipv6.conf.lo.disable_ipv6=0");
            assert_eq!(machine.shell("curl -fsS http://[::1]:8081/"), OUTSIDE_CLIENT.to_string());
        }
    }

    pub(super) fn proxies_follow_the_documented_settings(&self, network: &Network) {
        let ([trust], [ipv6]) = (manual::lines("Client addresses"), manual::lines("IPv6"));
        let machine = &self.machines[0];
        let until_ipv6_status_is = |wanted: &str| {
            let request = "curl -s -o /dev/null -w '%{http_code}' http://[::1]:8081/ || true";
            machine.shell_until(request, &|status| status == wanted);
        };
        machine.shell("corediscover kv delete service/haproxy/ipv6");
        until_ipv6_status_is("000");
        machine.shell(without_sudo(&ipv6));
        until_ipv6_status_is("200");

        machine.shell(&without_sudo(&trust).replace("198.51.100.0/24", &network.host()));
        let url = format!("http://{}/cgi-bin/headers", machine.address);
        until_ok(TIMEOUT, || match curl(&["-HX-Forwarded-For: 192.0.2.1", &url]) {
            Ok(headers) if headers.ends_with(", 192.0.2.1") => Ok(()),
            other => Err(format!("the service gets {other:?}")),
        });
    }

    pub(super) fn hostname_is_stable_and_a_pending_healthcheck_delays_nothing(&self) {
        let file = format!(
            "name: wiki
x-base: &base {{image: {IMAGE}, init: true, deploy: {{placement: {{constraints: [node.hostname == host-2]}}}}}}
services:
  client: {{<<: *base, command: [sleep, 1d]}}
  pages:
    <<: *base
    command: [httpd, -f, -p, '80', -h, /www]
    hostname: primary
    ports: ['8082:80']
    healthcheck: {{test: [CMD, sh, -c, '! cat /tmp/sick'], interval: 2s, retries: 1000}}"
        );
        let home = &self.machines[1];
        self.project.workstation.write("wiki.yaml", &file);
        self.project.run("corediscover deploy -f wiki.yaml");
        let [client, pages] =
            ["client", "pages"].map(|service| home.shell(&format!("docker ps -qf name=app.wiki.{service}")));
        let resolve = |name| home.run(&["docker", "exec", &client, "probe", "resolve", name]);
        assert_eq!(resolve("primary"), resolve("pages"));
        assert_ne!(resolve("primary"), resolve("tasks.pages"));

        // The restarted container has no result of its healthcheck for a long time.
        home.shell(&format!("docker exec {pages} sh -c '>/tmp/sick' && docker kill {pages}"));
        until_ok(TIMEOUT, || curl(&[&format!("http://{}:8082/cgi-bin/headers", self.machines[0].address)]));
        assert_eq!(inspect(home, &pages, "State.Health.Status"), "starting");
        self.project.run("corediscover app rm wiki");
    }

    pub(super) fn other_application_neither_takes_a_name_nor_a_route(&self) {
        let file = format!(
            "name: blog
services:
  db: {{image: {IMAGE}, init: true, command: [httpd, -f, -p, '80'], x-routes: [blog.test], x-drain: 0s}}
networks: {{default: {{name: shop_default}}}}"
        );
        self.project.workstation.write("blog.yaml", &file);
        let output = self.project.run("corediscover deploy -f blog.yaml 2>&1");
        assert_has(&output, "blog shares the network shop_default with shop");
        assert_has(&output, "shop also has the name db");
        for (machine, container, _) in self.containers("api") {
            assert_eq!(
                machine.run(&["docker", "exec", &container, "probe", "resolve", "db"]).lines().count(),
                1
            );
            assert_eq!(machine.run(&["docker", "exec", &container, "redis-cli", "-h", "db", "ping"]), "PONG");
        }
        // `shop` has port 80, and would respond with 200.
        self.project.run("corediscover app -p blog scale db=0");
        let error =
            curl(&["-HHost: blog.test", &format!("http://{}/cgi-bin/headers", self.machines[0].address)]);
        assert_has(&error.unwrap_err(), "503");
        self.project.run("corediscover app rm blog");
    }
}
