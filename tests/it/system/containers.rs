//! Tests with real containers and agents: a service started by a plain `docker run` is discoverable on every
//! machine, and the commands printed by `cmd:run` form a cluster of containers.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::process::Command;

use serde_json::Value;

use super::image::{dig, image, members, start};
use crate::support::docker::{Container, IMAGE, docker, unique_name};
use crate::support::etcd::Etcd;
use crate::support::machine::{Machine, TIMEOUT, formed, request};
use crate::support::{Running, corediscover, eventually};

/// The Docker engine's socket.
const DOCKER_HOST: &str = "unix:///var/run/docker.sock";

/// A unique name for the web image, so that its services belong to one test.
struct ImageName(String);

impl ImageName {
    fn new(word: &str) -> Self {
        let name = unique_name(word);
        docker(&["tag", crate::support::docker::image(), &format!("{name}:1")]);
        Self(name)
    }

    /// Runs `docker run -d -P` without any setting for service discovery.
    fn run(&self, options: &[&str]) -> Container {
        let name = unique_name("web");
        let image = format!("{}:1", self.0);
        let mut line = vec!["run", "-d", "-P", "--name", &name];
        line.extend(options);
        line.push(&image);
        let id = docker(&line);
        Container { name, id }
    }

    /// The service's DNS name.
    fn question(&self) -> String {
        format!("{}.service.consul", self.0)
    }
}

impl Drop for ImageName {
    fn drop(&mut self) {
        // This removes only the tag, because the image has other tags.
        drop(Command::new("docker").args(["rmi", &format!("{}:1", self.0)]).output());
    }
}

/// Three machines bootstrapped through etcd, and a registrator that registers the local containers with the
/// first machine.
struct Cluster {
    _etcd: Etcd,
    machines: Vec<Machine>,
    registrator: Option<Running>,
}

impl Cluster {
    fn start() -> Self {
        let etcd = Etcd::start();
        let names = ["machine-1", "machine-2", "machine-3"];
        let machines: Vec<Machine> =
            names.iter().map(|name| Machine::bootstrap(name, &etcd.url(), 3).started()).collect();
        formed(&machines.iter().collect::<Vec<_>>(), 3);
        let mut cluster = Self { _etcd: etcd, machines, registrator: None };
        cluster.start_registrator();
        cluster
    }

    fn start_registrator(&mut self) {
        let address = self.machines[0].address.to_string();
        let mut command = corediscover();
        command.env("DOCKER_HOST", DOCKER_HOST);
        command.args(["registrator", "-ip", &address, &format!("consul://{address}:8500")]);
        self.registrator = Some(Running::start("registrator", &mut command));
    }

    fn kill_registrator(&mut self) {
        self.registrator.take().unwrap().kill();
    }

    /// Waits until DNS and HTTP of every machine list exactly these containers as instances of the service.
    #[track_caller]
    fn wait_for(&self, image: &ImageName, containers: &[&Container]) {
        let wanted: BTreeSet<u16> = containers.iter().map(|web| web.published_port("80/tcp")).collect();
        let address = self.machines[0].address.to_string();
        let addresses = if wanted.is_empty() { Vec::new() } else { vec![address] };
        for machine in &self.machines {
            let what = format!("{} has {wanted:?} on {}", image.0, machine.name);
            eventually(TIMEOUT, &what, || {
                let a = machine.dig(&[&image.question()]);
                let srv = machine.dig(&[&image.question(), "SRV"]);
                let ports: BTreeSet<u16> =
                    srv.iter().filter_map(|line| line.split(' ').nth(2)?.parse().ok()).collect();
                let path = format!("/v1/health/service/{}?passing&stale", image.0);
                let found = machine.get(&path)?;
                let listed: Vec<u64> =
                    found.as_array()?.iter().filter_map(|row| row["Service"]["Port"].as_u64()).collect();
                let right = a == addresses
                    && ports == wanted
                    && srv.len() == wanted.len()
                    && listed.len() == wanted.len()
                    && listed.iter().all(|port| wanted.iter().any(|wanted| u64::from(*wanted) == *port));
                right.then_some(())
            });
        }
    }

    /// Returns the IDs of all instances, including unhealthy ones.
    fn ids(&self, image: &ImageName) -> Vec<String> {
        let rows = self.machines[2].get(&format!("/v1/catalog/service/{}?stale", image.0)).unwrap();
        rows.as_array().unwrap().iter().map(|row| row["ServiceID"].as_str().unwrap().to_owned()).collect()
    }
}

#[test]
fn plain_container_is_discoverable_on_every_machine_until_removed() {
    let cluster = Cluster::start();
    let image = ImageName::new("life");
    let web = image.run(&[]);
    cluster.wait_for(&image, &[&web]);
    let place = (cluster.machines[0].address, web.published_port("80/tcp")).into();
    let answer = eventually(TIMEOUT, "the address from DNS is reachable", || request(place, "GET", "/", b""));
    assert_eq!(answer.0, 404, "the httpd has no files to serve");

    web.command(&["stop", "-t", "0"]);
    cluster.wait_for(&image, &[]);
    web.command(&["start"]);
    cluster.wait_for(&image, &[&web]);
    web.command(&["kill"]);
    cluster.wait_for(&image, &[]);
    web.command(&["start"]);
    cluster.wait_for(&image, &[&web]);
    web.command(&["restart", "-t", "0"]);
    cluster.wait_for(&image, &[&web]);
    web.command(&["pause"]);
    cluster.wait_for(&image, &[]);
    assert_eq!(cluster.ids(&image).len(), 1, "the paused container stays in the catalog");
    web.command(&["unpause"]);
    cluster.wait_for(&image, &[&web]);

    let second = image.run(&[]);
    cluster.wait_for(&image, &[&web, &second]);
    web.command(&["rm", "-f"]);
    cluster.wait_for(&image, &[&second]);
    assert_eq!(cluster.ids(&image).len(), 1);
}

#[test]
fn container_with_a_failing_healthcheck_is_hidden_on_every_machine() {
    let cluster = Cluster::start();
    let image = ImageName::new("ill");
    let probe = ["--health-cmd", "test ! -f /ill", "--health-interval", "200ms", "--health-retries", "1"];
    let [web, other] = [image.run(&probe), image.run(&[])];
    cluster.wait_for(&image, &[&web, &other]);
    web.execute(&["touch", "/ill"]);
    cluster.wait_for(&image, &[&other]);
    assert_eq!(cluster.ids(&image).len(), 2, "the unhealthy container stays in the catalog");
    web.execute(&["rm", "/ill"]);
    cluster.wait_for(&image, &[&web, &other]);
}

#[test]
fn restarted_registrator_reconciles_the_changes_it_missed() {
    let mut cluster = Cluster::start();
    let image = ImageName::new("missed");
    let [removed, stopped, restarted, paused] = [(); 4].map(|()| image.run(&[]));
    cluster.wait_for(&image, &[&removed, &stopped, &restarted, &paused]);
    cluster.kill_registrator();
    removed.command(&["rm", "-f"]);
    stopped.command(&["stop", "-t", "0"]);
    restarted.command(&["restart", "-t", "0"]);
    paused.command(&["pause"]);
    let new = image.run(&[]);
    cluster.start_registrator();
    cluster.wait_for(&image, &[&restarted, &new]);
    let ids = cluster.ids(&image);
    assert_eq!(ids.len(), 3, "expected no stale or duplicate instances: {ids:?}");
    paused.command(&["unpause"]);
    cluster.wait_for(&image, &[&restarted, &new, &paused]);

    // Kill the registrator immediately after a change, twice.
    let last = image.run(&[]);
    cluster.kill_registrator();
    cluster.start_registrator();
    new.command(&["kill"]);
    cluster.kill_registrator();
    cluster.start_registrator();
    cluster.wait_for(&image, &[&restarted, &paused, &last]);
    assert_eq!(cluster.ids(&image).len(), 3);
}

/// Addresses of this host on Docker's bridge, which containers can reach; removed when the test ends.
struct HostAddresses(Vec<Ipv4Addr>);

impl HostAddresses {
    /// Adds `count` addresses from an unused network. Adding the first one reserves the network.
    fn take(count: u8) -> Self {
        let mut addresses = Self(Vec::new());
        let first = std::process::id().to_le_bytes()[0];
        for network in (0..=u8::MAX).map(|step| first.wrapping_add(step)) {
            if !addresses.add(Ipv4Addr::new(10, 213, network, 1)) {
                continue;
            }
            for host in 2..=count {
                assert!(addresses.add(Ipv4Addr::new(10, 213, network, host)));
            }
            return addresses;
        }
        panic!("all of 10.213.0.0/16 is in use");
    }

    fn add(&mut self, address: Ipv4Addr) -> bool {
        let added = ip(&["addr", "add", &format!("{address}/32"), "dev", "docker0"]);
        if added {
            self.0.push(address);
        }
        added
    }
}

impl Drop for HostAddresses {
    fn drop(&mut self) {
        for address in &self.0 {
            let _removed = ip(&["addr", "del", &format!("{address}/32"), "dev", "docker0"]);
        }
    }
}

fn ip(arguments: &[&str]) -> bool {
    Command::new("ip").args(arguments).output().expect("ip is installed (iproute2)").status.success()
}

/// A machine set up as in the progrium/consul blog post, with a host address, a Docker bridge address and a
/// container.
struct DockerMachine {
    address: String,
    bridge: String,
    container: Container,
    _data: tempfile::TempDir,
}

impl DockerMachine {
    /// Runs the command that a user would type:
    /// `eval "$(docker run --rm corediscover cmd:run … ADDRESS[:JOIN] -d -v DIRECTORY:/data)"`.
    fn start(number: usize, address: &str, bridge: &str, join: &str) -> Self {
        let (name, data) = (unique_name("consul"), tempfile::tempdir().unwrap());
        let [first, other] = crate::manual::lines("Agents in containers");
        let (line, example) =
            if join.is_empty() { (first, "10.0.0.1") } else { (other, "10.0.0.2:10.0.0.1") };
        assert!(line.contains(&format!("corediscover cmd:run {example} ")), "{line}");
        // The instructions of progrium/consul have two colons, and a bare `$(…)`.
        let line = if join.starts_with("::") {
            line.strip_prefix("eval ").unwrap().trim_matches('"')
        } else {
            &line
        };
        let line = line
            .replace(example, &format!("--name {name} --bridge-ip {bridge} {address}{join}"))
            .replace("corediscover cmd:run", &format!("{} cmd:run", image()))
            .replace("corediscover:/data", &format!("{}:/data", data.path().display()));
        // Create the guard first, because the container may exist even if the command fails.
        let mut container = Container { name, id: String::new() };
        let output =
            Command::new("sh").args(["-c", &line]).env("HOSTNAME", format!("node{number}")).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().clone_into(&mut container.id);
        Self { address: address.to_owned(), bridge: bridge.to_owned(), container, _data: data }
    }

    fn request(&self, method: &str, path: &str, body: &str) -> Option<Value> {
        let place = format!("{}:8500", self.address).parse().unwrap();
        let (status, _, body) = request(place, method, path, body.as_bytes())?;
        if status != 200 {
            return None;
        }
        Some(if body.is_empty() { Value::Null } else { serde_json::from_slice(&body).unwrap() })
    }

    /// The rows of `consul members` in its container.
    fn members(&self) -> BTreeSet<[String; 4]> {
        members(&self.container.name).into_iter().collect()
    }
}

impl Drop for DockerMachine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // Bypasses the test's output capture, because the agents' logs explain the failure.
            drop(writeln!(std::io::stderr(), "{}:\n{}", self.container.name, log(&self.container)));
        }
    }
}

fn log(container: &Container) -> String {
    let output = Command::new("docker").args(["logs", "--tail", "40", &container.name]).output().unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

fn start_with_cmd_run(addresses: &HostAddresses) -> Vec<DockerMachine> {
    let text: Vec<String> = addresses.0.iter().map(ToString::to_string).collect();
    let (own, bridges) = text.split_at(3);
    vec![
        DockerMachine::start(1, &own[0], &bridges[0], ""),
        DockerMachine::start(2, &own[1], &bridges[1], &format!(":{}", own[0])),
        DockerMachine::start(3, &own[2], &bridges[2], &format!("::{}", own[0])),
    ]
}

#[track_caller]
fn wait_for_one_cluster(machines: &[DockerMachine]) {
    let servers: BTreeSet<[String; 4]> = machines
        .iter()
        .enumerate()
        .map(|(index, machine)| {
            let (name, address) = (format!("node{}", index + 1), format!("{}:8301", machine.address));
            [name, address, "alive".to_owned(), "server".to_owned()]
        })
        .collect();
    let mut addresses: Vec<String> = machines.iter().map(|machine| machine.address.clone()).collect();
    addresses.sort();
    let peers: BTreeSet<String> = addresses.iter().map(|address| format!("{address}:8300")).collect();
    eventually(TIMEOUT, "the containers are one cluster of three servers", || {
        let leaders: BTreeSet<String> = machines
            .iter()
            .map(|machine| Some(machine.request("GET", "/v1/status/leader", "")?.as_str()?.to_owned()))
            .collect::<Option<_>>()?;
        let voters = machines[0].request("GET", "/v1/status/peers", "")?;
        let voters: BTreeSet<String> =
            voters.as_array()?.iter().filter_map(|peer| Some(peer.as_str()?.to_owned())).collect();
        let right = leaders.len() == 1
            && peers.is_superset(&leaders)
            && voters == peers
            && machines.iter().all(|machine| machine.members() == servers)
            && machines.iter().all(|machine| dig(&machine.bridge, &["consul.service.consul"]) == addresses);
        right.then_some(())
    });
}

#[test]
fn commands_printed_by_cmd_run_form_a_cluster_of_three_containers() {
    let addresses = HostAddresses::take(6);
    let machines = start_with_cmd_run(&addresses);
    wait_for_one_cluster(&machines);

    let body = r#"{"Name": "web", "Port": 8080}"#;
    machines[1].request("PUT", "/v1/agent/service/register", body).unwrap();
    for machine in &machines {
        eventually(TIMEOUT, "every machine finds the service", || {
            let asked = [&["web.service.consul"][..], &["+tcp", "web.service.consul"]];
            let found =
                asked.iter().all(|question| dig(&machine.bridge, question) == [machines[1].address.as_str()]);
            let rows = machine.request("GET", "/v1/catalog/service/web", "")?;
            (found && rows[0]["Address"] == machines[1].address.as_str()).then_some(())
        });
    }

    // Whether or not this server is the leader, the others continue without it, and it rejoins with the same
    // name and addresses.
    let lost = &machines[0];
    lost.container.command(&["kill"]);
    eventually(TIMEOUT, "the lost machine leaves DNS", || {
        let answers: Vec<Vec<String>> =
            machines[1..].iter().map(|machine| dig(&machine.bridge, &["consul.service.consul"])).collect();
        answers.iter().all(|answer| answer.len() == 2 && !answer.contains(&lost.address)).then_some(())
    });
    eventually(TIMEOUT, "writes succeed again", || machines[2].request("PUT", "/v1/kv/key", "value"));
    lost.container.command(&["start"]);
    wait_for_one_cluster(&machines);
    eventually(TIMEOUT, "the restarted server has caught up", || {
        let pairs = lost.request("GET", "/v1/kv/key?stale", "")?;
        (pairs[0]["Value"] == "dmFsdWU=").then_some(())
    });

    // Stop all containers at once, as a host shutdown does. The last ones to stop have lost quorum.
    let names = machines.iter().map(|machine| machine.container.name.as_str());
    docker(&["stop", "-t", "60"].into_iter().chain(names.clone()).collect::<Vec<_>>());
    for machine in &machines {
        let code = docker(&["inspect", "-f", "{{.State.ExitCode}}", &machine.container.name]);
        assert_eq!(code, "0", "{}: {}", machine.container.name, log(&machine.container));
    }
    docker(&["start"].into_iter().chain(names).collect::<Vec<_>>());
    wait_for_one_cluster(&machines);
    eventually(TIMEOUT, "the service survives the restart", || {
        let found = dig(&machines[2].bridge, &["web.service.consul"]);
        (found == [machines[1].address.as_str()]).then_some(())
    });
}

#[test]
fn machine_that_lost_its_disk_rejoins_with_the_same_command() {
    let addresses = HostAddresses::take(6);
    let mut machines = start_with_cmd_run(&addresses);
    wait_for_one_cluster(&machines);
    eventually(TIMEOUT, "a KV write succeeds", || machines[1].request("PUT", "/v1/kv/key", "value"));
    // Replace the first machine, whose command has no join address.
    let lost = machines.remove(0);
    let (address, bridge) = (lost.address.clone(), lost.bridge.clone());
    drop(lost);
    machines.insert(0, DockerMachine::start(1, &address, &bridge, ""));
    wait_for_one_cluster(&machines);
    eventually(TIMEOUT, "the replaced machine serves the KV entry", || {
        let pairs = machines[0].request("GET", "/v1/kv/key?stale", "")?;
        (pairs[0]["Value"] == "dmFsdWU=").then_some(())
    });
}

#[test]
fn container_resolves_another_container_by_service_name() {
    let addresses = HostAddresses::take(6);
    let machines = start_with_cmd_run(&addresses);
    wait_for_one_cluster(&machines);
    let uri = format!("consul://{}:8500", machines[0].address);
    let socket = ["-v", "/var/run/docker.sock:/tmp/docker.sock"];
    let _registrator = start("registrator", &socket, &["registrator", &uri]);
    let name = ImageName::new("micro-service");
    let web = name.run(&[]);
    let port = web.published_port("80/tcp");
    for machine in &machines {
        eventually(TIMEOUT, "every machine resolves the service", || {
            let found = dig(&machine.bridge, &[&name.question()]) == [machines[0].address.as_str()];
            let srv = dig(&machine.bridge, &["SRV", &name.question()]);
            (found && srv.len() == 1 && srv[0].split(' ').nth(2) == Some(&port.to_string())).then_some(())
        });
    }
    let (resolver, uri) = (&machines[2].bridge, format!("http://{}:{port}/", name.0));
    let options = ["--rm", "--dns", resolver, "--dns-search", "service.consul", IMAGE];
    let inside = |command: &[&str]| {
        let output = Command::new("docker").arg("run").args(options).args(command).output().unwrap();
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    let text = inside(&["/bin/nslookup", &name.question()]);
    assert!(text.contains(&format!("Address: {}", machines[0].address)), "{text}");
    let text = inside(&["/bin/wget", "-O-", &uri]);
    assert!(text.contains(&format!("({}:{port})", machines[0].address)), "the search domain is used: {text}");
    assert!(text.contains("404"), "the other container responds: {text}");
    web.command(&["stop", "-t", "0"]);
    eventually(TIMEOUT, "the service disappears from DNS", || {
        inside(&["/bin/nslookup", &name.question()]).contains("NXDOMAIN").then_some(())
    });
}
