//! The lifecycle of a cluster whose machines all boot with the same user-data, and helpers shared with other
//! tests.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;
use std::time::Instant;

use serde_json::Value;

use crate::machines::{BRIDGE, Machine, Network, TIMEOUT, daemon_json};
use crate::released::{ProvisionServer, corediscover};
use crate::soak;
use crate::wait::{eventually, print_panics_at_once};

/// The path of the binary in the user-data.
const INSTALLED: &str = "/opt/bin/corediscover";

/// Waits until the resolver unit is in this state. The unit stops and restarts with the agent, but
/// `systemctl` does not wait for it.
#[track_caller]
pub(crate) fn until_resolver_is(machine: &Machine, wanted: &str) {
    let state = ["systemctl", "show", "--property=ActiveState", "--value", "corediscover-resolved.service"];
    machine.until(&state, |state| state == wanted);
}

/// Creates an image that serves HTTP with busybox and exposes `port`. Docker is ready to run it when this
/// returns.
pub(crate) fn create_http_image(machine: &Machine, name: &str, port: u16) {
    // The resolver unit restarts dockerd if no container is running, so wait for it first.
    until_resolver_is(machine, "active");
    let command = format!(r#"CMD ["/bin/httpd","-f","-p","{port}"]"#);
    import_busybox(machine, name, &[&format!("EXPOSE {port}"), &command]);
}

/// Creates an image from the host's busybox. `changes` are Dockerfile instructions.
pub(crate) fn import_busybox(machine: &Machine, name: &str, changes: &[&str]) {
    let root = tempfile::tempdir().unwrap();
    let programs = root.path().join("bin");
    fs::create_dir(&programs).unwrap();
    fs::copy("/bin/busybox", programs.join("busybox"))
        .expect("the Debian package busybox-static is installed");
    for program in ["sh", "httpd", "nslookup", "ping", "sleep", "mkdir", "wget", "hostname"] {
        symlink("busybox", programs.join(program)).unwrap();
    }
    // All machines get the same image.
    let tar = Command::new("tar")
        .arg("-C")
        .arg(root.path())
        .args(["-c", "--mtime=@0", "--sort=name", "."])
        .output()
        .unwrap();
    machine.image(name, &tar.stdout, changes);
}

/// Resolves `name` with the machine's system resolver.
fn resolved(machine: &Machine, name: &str) -> BTreeSet<String> {
    let text = machine.try_output(&["getent", "ahostsv4", name]).unwrap_or_default();
    text.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect()
}

/// Waits until the machine's own resolver returns exactly these addresses for a name.
#[track_caller]
pub(crate) fn until_resolved(machine: &Machine, name: &str, addresses: &[&str]) {
    let wanted: BTreeSet<String> = addresses.iter().map(|address| (*address).to_owned()).collect();
    let mut last = BTreeSet::new();
    let found = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        eventually(TIMEOUT, &format!("{} resolves {name} to {wanted:?}", machine.name), || {
            last = resolved(machine, name);
            (last == wanted).then_some(())
        });
    }));
    assert!(found.is_ok(), "{} resolves {name} to {last:?}, not {wanted:?}", machine.name);
}

/// The output of `status --json` on the machine.
fn status(machine: &Machine) -> Option<Value> {
    serde_json::from_str(&machine.try_output(&[INSTALLED, "status", "--json"])?).ok()
}

/// The cluster ids that the members announce, as the machine sees them.
pub(crate) fn cluster_ids(machine: &Machine) -> BTreeSet<String> {
    let text = machine.run(&["curl", "-sS", "http://127.0.0.1:8500/v1/agent/members"]);
    let members: Vec<Value> = serde_json::from_str(&text).unwrap();
    members
        .iter()
        .filter(|member| member["Status"] == 1)
        .map(|member| member["Tags"]["cluster"].to_string())
        .collect()
}

/// Waits until each of `machines` has a leader, lists exactly `voters` as voters, and sees exactly `machines`
/// as alive.
#[track_caller]
pub(crate) fn until_agreed(machines: &[&Machine], voters: &[&Machine]) {
    let addresses = |machines: &[&Machine], port: &str| -> BTreeSet<String> {
        machines.iter().map(|machine| format!("{}{port}", machine.address)).collect()
    };
    let (wanted, alive) = (addresses(voters, ":8300"), addresses(machines, ""));
    let texts = |value: &Value| -> BTreeSet<String> {
        value.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
    };
    for machine in machines {
        eventually(TIMEOUT, &format!("{} reports the voters {wanted:?}", machine.name), || {
            let status = status(machine)?;
            let members = status["members"].as_array()?.iter();
            let up = members.filter(|member| member["status"] == "alive");
            let up: BTreeSet<String> =
                up.filter_map(|member| Some(member["address"].as_str()?.to_owned())).collect();
            let agreed = texts(&status["voters"]) == wanted && up == alive && status["leader"] != "";
            agreed.then_some(())
        });
    }
}

/// Repeats a DNS lookup or KV write on a machine in the background, and counts the failures.
pub(crate) struct RequestLoop<'a> {
    machine: &'a Machine,
    /// Path of the file on the machine that holds the counts.
    place: &'static str,
}

impl<'a> RequestLoop<'a> {
    /// Runs the command about 50 times per second.
    const SCRIPT: &'static str = r#"
        trap 'exit 0' TERM; asked=0; failed=0; echo $$ >"$0.pid"
        while :; do
          "$@" >/dev/null 2>&1 || { failed=$((failed + 1)); date +%T.%N >>"$0.failed"; }
          asked=$((asked + 1)); echo "$asked $failed" >"$0.new"; mv "$0.new" "$0"
          sleep 0.02
        done"#;
    /// Retries the write, because it may have to wait for a new leader.
    const WRITE: &'static str = "until /opt/bin/corediscover kv put written again; do sleep 0.1; done";
    /// Seconds within which a write must succeed in a soak run.
    const WRITE_SECONDS_MAX: u64 = 10;

    pub(crate) fn start(machine: &'a Machine, name: &str) -> Self {
        Self::repeat(machine, "/run/asking", &["getent", "ahostsv4", name])
    }

    /// Starts repeating a KV write.
    pub(crate) fn start_writes(machine: &'a Machine) -> Self {
        let seconds = if soak::is_on() { Self::WRITE_SECONDS_MAX } else { TIMEOUT.as_secs() };
        Self::repeat(machine, "/run/writing", &["timeout", &seconds.to_string(), "sh", "-c", Self::WRITE])
    }

    /// Starts repeating any command. `place` is a path that no other loop on this machine uses.
    pub(crate) fn repeat(machine: &'a Machine, place: &'static str, command: &[&str]) -> Self {
        machine.start(&[&["sh", "-c", Self::SCRIPT, place], command].concat());
        machine.until(&["cat", place], |text| text.contains(' '));
        Self { machine, place }
    }

    /// Returns the total number of requests so far, and the number that failed.
    fn counts(&self) -> (u64, u64) {
        let text = self.machine.until(&["cat", self.place], |text| text.contains(' '));
        let (asked, failed) = text.split_once(' ').unwrap();
        (asked.parse().unwrap(), failed.parse().unwrap())
    }

    /// Stops the loop and asserts that at least one request ran and none failed.
    #[track_caller]
    pub(crate) fn assert_no_failures(self) {
        // Wait for the request in flight, because it may be stuck.
        let (before, _) = self.counts();
        let (asked, failed) = eventually(TIMEOUT, "the current request finishes", || {
            let (asked, failed) = self.counts();
            (asked > before).then_some((asked, failed))
        });
        let when = self.machine.try_output(&["cat", &format!("{}.failed", self.place)]).unwrap_or_default();
        self.machine.run(&["sh", "-c", r#"kill $(cat "$0.pid"); rm -f "$0" "$0.failed""#, self.place]);
        assert_eq!(failed, 0, "{}: {failed} of {asked} requests failed, at {when}", self.machine.name);
    }
}

#[allow(clippy::print_stdout, reason = "the durations are useful output")]
fn print_elapsed(what: &str, since: Instant) {
    println!("{what}: {:.1} s", since.elapsed().as_secs_f64());
}

#[test]
fn cluster_from_shared_user_data_survives_reboots_and_failures() {
    print_panics_at_once();
    let network = Network::new(1);
    let machines: Vec<Machine> = (1..=3).map(|number| Machine::blank(&network, number)).collect();
    let [one, two, three] = &machines[..] else { panic!("three machines") };
    let all_machines = [one, two, three];
    let etcd: Vec<String> =
        all_machines.iter().map(|machine| format!("http://{}:2379", machine.address)).collect();
    let etcd = etcd.join(",");
    let server = ProvisionServer::start(&network.host(), &["--etcd", &etcd, "--proxy"]);
    let user_data = server.get("cloud-init/user-data");
    let digest = server.get("corediscover.sha512");
    let digest = digest.split(' ').next().unwrap();
    let how =
        format!("arch={},url={}corediscover/{digest},sha512={digest}", std::env::consts::ARCH, server.url());
    assert_eq!(user_data, corediscover(&["cloud-init", "--etcd", &etcd, "--proxy", "--binary", &how]));

    for machine in all_machines {
        machine.etcd(&all_machines);
        machine.user_data(&user_data);
    }
    let power_on = Instant::now();
    for machine in all_machines {
        machine.power_on();
    }
    until_resolved(one, "consul.service.consul", &[&one.address, &two.address, &three.address]);
    print_elapsed("power-on to the first DNS answer", power_on);
    for machine in all_machines {
        machine.until_running();
    }
    until_agreed(&all_machines, &all_machines);
    assert!(one.run(&["corediscover", "version"]).contains("corediscover"), "the binary is on the PATH");
    let ids = cluster_ids(one);
    assert_eq!(ids.len(), 1, "{ids:?}");
    let machine_ids: BTreeSet<String> = all_machines.iter().map(|machine| machine.machine_id()).collect();
    assert_eq!(machine_ids.len(), 3, "each machine has its own id: {machine_ids:?}");
    print_elapsed("power-on to a complete cluster", power_on);

    container_is_discoverable(all_machines);
    resolver_changes_are_reverted(three);
    reboots(&all_machines, &ids);

    let four = Machine::blank(&network, 4);
    four.user_data(&user_data);
    three.power_off();
    let lost = Instant::now();
    four.power_on();
    let all_machines = [one, two, &four];
    until_agreed(&all_machines, &all_machines);
    print_elapsed("permanent loss of a server to three voters", lost);
    assert_eq!(cluster_ids(&four), ids);

    for machine in [one, &four] {
        create_http_image(machine, "redis", 6379);
    }
    for machine in all_machines {
        machine.run(&["docker", "run", "-dP", "--name", "cache", "redis"]);
    }
    for machine in all_machines {
        until_resolved(machine, "redis.service.consul", &[&one.address, &two.address, &four.address]);
    }
    partition_and_heal(all_machines);
    etcd_is_lost(all_machines);
    agents_are_restarted(all_machines);
    assert_eq!(cluster_ids(one), ids);
}

/// A container started with `docker run -dP` on the second machine is discoverable from all machines until it
/// stops.
fn container_is_discoverable([one, two, three]: [&Machine; 3]) {
    create_http_image(two, "redis", 6379);
    let begin = Instant::now();
    two.run(&["docker", "run", "-dP", "--name", "cache", "redis"]);
    for machine in [one, two, three] {
        until_resolved(machine, "redis.service.consul", &[&two.address]);
    }
    print_elapsed("docker run to a DNS answer on every machine", begin);
    for machine in [one, three] {
        machine.run(&["ping", "-c", "1", "-W", "60", "redis.service.consul"]);
    }
    // The container serves HTTP. The proxy on every machine routes to it, regardless of the domain.
    for (machine, host) in [(one, "redis-6379.one.example"), (two, "Redis.two.example"), (three, "redis")] {
        let (header, url) = (format!("Host: {host}"), "http://127.0.0.1/bin/httpd");
        let line = ["curl", "-sS", "-o", "/dev/null", "-w", "%{http_code}", "-H", &header, url];
        machine.until(&line, |code| code == "200");
    }
    containers_resolve_the_service(three, &two.address);
    let port = two.run(&["docker", "port", "cache", "6379/tcp"]);
    let port = port.lines().next().and_then(|line| line.rsplit(':').next()).unwrap();
    let srv = one.run(&["resolvectl", "query", "--type=SRV", "redis.service.consul"]);
    assert!(srv.contains(&format!("IN SRV 1 1 {port} ")), "{srv}");
    let name = one.run(&["dig", "@127.0.0.1", "-p", "8600", "+short", "-x", &two.address]);
    assert_eq!(name, format!("{}.node.dc1.consul.", two.name));

    two.run(&["docker", "stop", "--time", "1", "cache"]);
    for machine in [one, three] {
        until_resolved(machine, "redis.service.consul", &[]);
    }
    two.run(&["docker", "rm", "cache"]);
}

/// Containers resolve the service both without options and with the options that are common on CoreOS. The
/// agent does not answer queries for other domains.
fn containers_resolve_the_service(machine: &Machine, address: &str) {
    create_http_image(machine, "tools", 80);
    let name = "redis.service.consul";
    let asks = |options: &[&str], name: &str| {
        let line = [&["docker", "run", "--rm"], options, &["tools", "/bin/nslookup", name]].concat();
        machine.try_run(&line)
    };
    for options in [&[][..], &["--dns", BRIDGE, "--dns-search", "service.consul"]] {
        eventually(TIMEOUT, &format!("a container with {options:?} resolves {name}"), || {
            let printed = asks(options, name);
            String::from_utf8_lossy(&printed.stdout).contains(address).then_some(())
        });
    }
    let foreign = asks(&[], "www.example.org");
    assert!(
        !foreign.status.success(),
        "this network has no DNS server for other names: {}",
        String::from_utf8_lossy(&foreign.stdout)
    );
    machine.run(&["docker", "run", "--rm", "tools", "/bin/ping", "-c", "1", "-W", "60", address]);
}

/// `systemctl stop` reverts the host's resolver configuration. The configuration for containers is removed
/// only on request.
fn resolver_changes_are_reverted(machine: &Machine) {
    machine.run(&["systemctl", "stop", "corediscover-agent.service"]);
    // `resolvectl status` queries the links one at a time, so during a change it shows a mixture of both
    // states.
    until_resolver_is(machine, "inactive");
    let state = machine.run(&["resolvectl", "status"]);
    assert!(!state.contains("consul") && !state.contains("8600"), "{state}");
    machine.run(&[INSTALLED, "resolved", "remove", "--docker"]);
    assert_eq!(machine.run(&["cat", "/etc/docker/daemon.json"]), daemon_json(), "daemon.json is restored");
    // Docker keeps the old DNS address until it restarts, so the resolver keeps answering there.
    machine.run(&["systemctl", "restart", "docker.service"]);
    machine.run(&[INSTALLED, "resolved", "remove", "--docker"]);
    let left = machine.run(&[
        "sh",
        "-c",
        "ls /run/systemd/resolved.conf.d /run/systemd/network 2>/dev/null; ip -br link",
    ]);
    assert!(!left.contains("consul") && !left.contains("cdns0"), "{left}");
    machine.run(&["systemctl", "start", "corediscover-agent.service", "corediscover-resolved.service"]);
    machine.until(&["resolvectl", "status"], |text| text.contains("consul"));
    assert_eq!(machine.run(&["systemctl", "is-active", "docker.service"]), "active");
}

/// Reboots one machine, then all at once.
fn reboots(machines: &[&Machine], ids: &BTreeSet<String>) {
    let [.., last] = machines else { panic!("a machine") };
    last.shut_down();
    last.power_on();
    last.until_running();
    until_agreed(machines, machines);
    for machine in machines {
        machine.shut_down();
    }
    let power_on = Instant::now();
    for machine in machines {
        machine.power_on();
    }
    for machine in machines {
        machine.until_running();
    }
    until_agreed(machines, machines);
    print_elapsed("power-on of all machines to a complete cluster", power_on);
    assert_eq!(cluster_ids(machines[0]), *ids);
}

/// Partitions the last machine from the others. Both sides keep working, and converge after the partition
/// heals.
fn partition_and_heal([one, two, cut]: [&Machine; 3]) {
    let rules = |action: &str| {
        for other in [one, two] {
            cut.run(&["iptables", "-w", action, "INPUT", "-s", &other.address, "-j", "DROP"]);
            cut.run(&["iptables", "-w", action, "OUTPUT", "-d", &other.address, "-j", "DROP"]);
        }
    };
    rules("-I");
    for machine in [one, two] {
        until_resolved(machine, "redis.service.consul", &[&one.address, &two.address]);
    }
    until_resolved(cut, "redis.service.consul", &[&cut.address]);
    one.until(&[INSTALLED, "kv", "put", "while-cut", "yes"], |_| true);
    rules("-D");
    let healed = Instant::now();
    until_agreed(&[one, two, cut], &[one, two, cut]);
    for machine in [one, two, cut] {
        until_resolved(machine, "redis.service.consul", &[&one.address, &two.address, &cut.address]);
    }
    print_elapsed("end of the partition to a complete cluster", healed);
    assert_eq!(cut.run(&[INSTALLED, "kv", "get", "while-cut"]), "yes");
}

/// The cluster needs etcd only for bootstrap.
fn etcd_is_lost([one, two, three]: [&Machine; 3]) {
    for machine in [one, two] {
        machine.run(&["systemctl", "disable", "--now", "etcd.service"]);
        machine.run(&["sh", "-c", "rm -rf /var/lib/etcd/*"]);
    }
    two.run(&["docker", "run", "-dP", "--name", "later", "-e", "SERVICE_NAME=later", "redis"]);
    until_resolved(three, "later.service.consul", &[&two.address]);
    three.run(&["systemctl", "restart", "corediscover-agent.service"]);
    until_agreed(&[one, two, three], &[one, two, three]);
    until_resolved(three, "later.service.consul", &[&two.address]);
}

/// Restarts the agents one at a time, as in an upgrade. No DNS query may fail on the other machines.
fn agents_are_restarted(machines: [&Machine; 3]) {
    for (turn, restarted) in machines.iter().enumerate() {
        let others = machines.iter().enumerate().filter(|(number, _)| *number != turn);
        let asking: Vec<RequestLoop<'_>> =
            others.map(|(_, machine)| RequestLoop::start(machine, "redis.service.consul")).collect();
        restarted.run(&["systemctl", "restart", "corediscover-agent.service"]);
        until_resolver_is(restarted, "active");
        until_agreed(&machines, &machines);
        for machine in machines {
            let all: Vec<&str> = machines.iter().map(|machine| machine.address.as_str()).collect();
            until_resolved(machine, "redis.service.consul", &all);
        }
        for asking in asking {
            asking.assert_no_failures();
        }
    }
}
