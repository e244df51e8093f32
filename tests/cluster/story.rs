//! The life of a cluster from the first boot, with the same user-data on every machine.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;
use std::time::Instant;

use serde_json::Value;

use crate::machines::{BRIDGE, Machine, Network, PATIENCE, daemon_json};
use crate::released::{ProvisionServer, corediscover};
use crate::soak;
use crate::wait::{eventually, tell_failures_at_once};

/// The path of the binary in the user-data.
const INSTALLED: &str = "/opt/bin/corediscover";

/// Waits until the resolver's unit is in this state. It stops and restarts with the agent, but `systemctl` does not wait for it.
#[track_caller]
pub(crate) fn until_resolver_is(machine: &Machine, wanted: &str) {
    let state = ["systemctl", "show", "--property=ActiveState", "--value", "corediscover-resolved.service"];
    machine.until(&state, |state| state == wanted);
}

/// Creates an image with this name that serves HTTP with busybox and exposes `port`; a container of it can be started at once.
pub(crate) fn give_image(machine: &Machine, name: &str, port: u16) {
    // This unit restarts dockerd while no container is running.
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
    let tar = Command::new("tar").arg("-C").arg(root.path()).args(["-c", "."]).output().unwrap();
    machine.image(name, &tar.stdout, changes);
}

/// The addresses of a name according to the machine's own resolver.
fn resolved(machine: &Machine, name: &str) -> BTreeSet<String> {
    let text = machine.answer(&["getent", "ahostsv4", name]).unwrap_or_default();
    text.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect()
}

/// Waits until the machine's own resolver returns exactly these addresses for a name.
#[track_caller]
pub(crate) fn until_resolved(machine: &Machine, name: &str, addresses: &[&str]) {
    let wanted: BTreeSet<String> = addresses.iter().map(|address| (*address).to_owned()).collect();
    let mut last = BTreeSet::new();
    let found = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        eventually(PATIENCE, &format!("{} finds {wanted:?} for {name}", machine.name), || {
            last = resolved(machine, name);
            (last == wanted).then_some(())
        });
    }));
    assert!(found.is_ok(), "{} finds {last:?} for {name}, not {wanted:?}", machine.name);
}

/// The output of `status --json` on the machine.
fn status(machine: &Machine) -> Option<Value> {
    serde_json::from_str(&machine.answer(&[INSTALLED, "status", "--json"])?).ok()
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

/// Waits until these machines agree on one leader, these voters, and that no other member is alive.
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
        eventually(PATIENCE, &format!("{} agrees that {wanted:?} vote", machine.name), || {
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

/// Repeats a command on a machine, such as the lookup of a name with its own resolver, and counts failures.
pub(crate) struct Asking<'a> {
    machine: &'a Machine,
    /// Where the counts are.
    place: &'static str,
}

impl<'a> Asking<'a> {
    /// Runs the command about 50 times per second.
    const SCRIPT: &'static str = r#"
        trap 'exit 0' TERM; asked=0; failed=0; echo $$ >"$0.pid"
        while :; do
          "$@" >/dev/null 2>&1 || { failed=$((failed + 1)); date +%T.%N >>"$0.failed"; }
          asked=$((asked + 1)); echo "$asked $failed" >"$0.new"; mv "$0.new" "$0"
          sleep 0.02
        done"#;
    /// A write is repeated because it may have to wait for a new leader.
    const WRITE: &'static str = "until /opt/bin/corediscover kv put written again; do sleep 0.1; done";
    /// Seconds within which a write must succeed in a soak run.
    const WRITE_SECONDS_MAX: u64 = 10;

    pub(crate) fn start(machine: &'a Machine, name: &str) -> Self {
        Self::repeat(machine, "/run/asking", &["getent", "ahostsv4", name])
    }

    /// Writes a key instead.
    pub(crate) fn to_write(machine: &'a Machine) -> Self {
        let seconds = if soak::is_on() { Self::WRITE_SECONDS_MAX } else { PATIENCE.as_secs() };
        Self::repeat(machine, "/run/writing", &["timeout", &seconds.to_string(), "sh", "-c", Self::WRITE])
    }

    fn repeat(machine: &'a Machine, place: &'static str, command: &[&str]) -> Self {
        machine.start(&[&["sh", "-c", Self::SCRIPT, place], command].concat());
        machine.until(&["cat", place], |text| text.contains(' '));
        Self { machine, place }
    }

    /// The number of queries so far, and of those without an answer.
    fn counts(&self) -> (u64, u64) {
        let text = self.machine.until(&["cat", self.place], |text| text.contains(' '));
        let (asked, failed) = text.split_once(' ').unwrap();
        (asked.parse().unwrap(), failed.parse().unwrap())
    }

    /// Stops; there must have been queries, and all must have been answered.
    #[track_caller]
    pub(crate) fn all_were_answered(self) {
        // The command that is running now counts too: it may be stuck.
        let (before, _) = self.counts();
        let (asked, failed) = eventually(PATIENCE, "the current request finishes", || {
            let (asked, failed) = self.counts();
            (asked > before).then_some((asked, failed))
        });
        let when = self.machine.answer(&["cat", &format!("{}.failed", self.place)]).unwrap_or_default();
        self.machine.run(&["sh", "-c", r#"kill $(cat "$0.pid"); rm -f "$0" "$0.failed""#, self.place]);
        assert_eq!(
            failed, 0,
            "{}: {failed} of {asked} questions had no answer, at {when}",
            self.machine.name
        );
    }
}

#[allow(clippy::print_stdout, reason = "the durations are useful output")]
fn told(what: &str, since: Instant) {
    println!("{what}: {:.1} s", since.elapsed().as_secs_f64());
}

#[test]
fn one_user_data_makes_a_cluster_that_survives_reboots_and_failures() {
    tell_failures_at_once();
    let network = Network::new(1);
    let machines: Vec<Machine> = (1..=3).map(|number| Machine::blank(&network, number)).collect();
    let [one, two, three] = &machines[..] else { panic!("three machines") };
    let everybody = [one, two, three];
    let etcd: Vec<String> =
        everybody.iter().map(|machine| format!("http://{}:2379", machine.address)).collect();
    let etcd = etcd.join(",");
    let server = ProvisionServer::start(&network.host(), &["--etcd", &etcd, "--proxy"]);
    let user_data = server.get("cloud-init/user-data");
    let digest = server.get("corediscover.sha512");
    let digest = digest.split(' ').next().unwrap();
    let how = format!("url={}corediscover/{digest},sha512={digest}", server.url());
    assert_eq!(user_data, corediscover(&["cloud-init", "--etcd", &etcd, "--proxy", "--binary", &how]));

    for machine in everybody {
        machine.etcd(&everybody);
        machine.user_data(&user_data);
    }
    let power_on = Instant::now();
    for machine in everybody {
        machine.power_on();
    }
    until_resolved(one, "consul.service.consul", &[&one.address, &two.address, &three.address]);
    told("power-on to the first answer", power_on);
    for machine in everybody {
        machine.until_running();
    }
    until_agreed(&everybody, &everybody);
    assert!(one.run(&["corediscover", "version"]).contains("corediscover"), "it is on the PATH");
    let ids = cluster_ids(one);
    assert_eq!(ids.len(), 1, "{ids:?}");
    let machine_ids: BTreeSet<String> = everybody.iter().map(|machine| machine.machine_id()).collect();
    assert_eq!(machine_ids.len(), 3, "each machine has its own id: {machine_ids:?}");
    told("power-on to a whole cluster", power_on);

    container_is_found_everywhere(everybody);
    resolver_is_left_as_it_was(three);
    reboots(&everybody, &ids);

    let four = Machine::blank(&network, 4);
    four.user_data(&user_data);
    three.power_off();
    let lost = Instant::now();
    four.power_on();
    let everybody = [one, two, &four];
    until_agreed(&everybody, &everybody);
    told("a machine lost for good to three voters again", lost);
    assert_eq!(cluster_ids(&four), ids);

    for machine in [one, &four] {
        give_image(machine, "redis", 6379);
    }
    for machine in everybody {
        machine.run(&["docker", "run", "-dP", "--name", "cache", "redis"]);
    }
    for machine in everybody {
        until_resolved(machine, "redis.service.consul", &[&one.address, &two.address, &four.address]);
    }
    cut_off_and_healed(everybody);
    etcd_is_lost(everybody);
    agents_are_restarted(everybody);
    assert_eq!(cluster_ids(one), ids);
}

/// Runs `docker run -dP` on the second machine.
fn container_is_found_everywhere([one, two, three]: [&Machine; 3]) {
    give_image(two, "redis", 6379);
    let begin = Instant::now();
    two.run(&["docker", "run", "-dP", "--name", "cache", "redis"]);
    for machine in [one, two, three] {
        until_resolved(machine, "redis.service.consul", &[&two.address]);
    }
    told("docker run to the answer on every machine", begin);
    for machine in [one, three] {
        machine.run(&["ping", "-c", "1", "-W", "60", "redis.service.consul"]);
    }
    // The image's program answers HTTP. Every machine's proxy leads there, whatever the domain.
    for (machine, host) in [(one, "redis-6379.one.example"), (two, "Redis.two.example"), (three, "redis")] {
        let (header, url) = (format!("Host: {host}"), "http://127.0.0.1/bin/httpd");
        let line = ["curl", "-sS", "-o", "/dev/null", "-w", "%{http_code}", "-H", &header, url];
        machine.until(&line, |code| code == "200");
    }
    containers_find_it(three, &two.address);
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

/// Containers find the service without options, and with the options common on CoreOS. Other names are not answered
/// by the agent.
fn containers_find_it(machine: &Machine, address: &str) {
    give_image(machine, "tools", 80);
    let name = "redis.service.consul";
    let asks = |options: &[&str], name: &str| {
        let line = [&["docker", "run", "--rm"], options, &["tools", "/bin/nslookup", name]].concat();
        machine.try_run(&line)
    };
    for options in [&[][..], &["--dns", BRIDGE, "--dns-search", "service.consul"]] {
        eventually(PATIENCE, &format!("a container with {options:?} finds {name}"), || {
            let told = asks(options, name);
            String::from_utf8_lossy(&told.stdout).contains(address).then_some(())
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

/// `systemctl stop` undoes the resolver's configuration for the machine; that for containers is only removed on
/// request.
fn resolver_is_left_as_it_was(machine: &Machine) {
    machine.run(&["systemctl", "stop", "corediscover-agent.service"]);
    // `resolvectl status` asks for one link after the other: during a change it shows a mixture of both states.
    until_resolver_is(machine, "inactive");
    let state = machine.run(&["resolvectl", "status"]);
    assert!(!state.contains("consul") && !state.contains("8600"), "{state}");
    machine.run(&[INSTALLED, "resolved", "remove", "--docker"]);
    assert_eq!(machine.run(&["cat", "/etc/docker/daemon.json"]), daemon_json(), "as it was before");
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
    told("power-on of all to a whole cluster again", power_on);
    assert_eq!(cluster_ids(machines[0]), *ids);
}

/// The last machine is isolated. Both sides continue to work, and reunite afterwards.
fn cut_off_and_healed([one, two, cut]: [&Machine; 3]) {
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
    told("a healed cut to one cluster again", healed);
    assert_eq!(cut.run(&[INSTALLED, "kv", "get", "while-cut"]), "yes");
}

/// The cluster only needs etcd when it is founded.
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

/// Restarts one agent after the other, as in an update; on the other machines every query must be answered.
fn agents_are_restarted(machines: [&Machine; 3]) {
    for (turn, restarted) in machines.iter().enumerate() {
        let others = machines.iter().enumerate().filter(|(number, _)| *number != turn);
        let asking: Vec<Asking<'_>> =
            others.map(|(_, machine)| Asking::start(machine, "redis.service.consul")).collect();
        restarted.run(&["systemctl", "restart", "corediscover-agent.service"]);
        until_resolver_is(restarted, "active");
        until_agreed(&machines, &machines);
        for machine in machines {
            let all: Vec<&str> = machines.iter().map(|machine| machine.address.as_str()).collect();
            until_resolved(machine, "redis.service.consul", &all);
        }
        for asking in asking {
            asking.all_were_answered();
        }
    }
}
