//! Tests which address a machine advertises, given test interfaces, Docker-like bridges, cloud metadata
//! files, or no default route.

use std::process::{Command, Output};
use std::time::Duration;

use corediscover_host::files::{MODE_PUBLIC, write_atomic};
use serde_json::Value;

use crate::support::machine::request;
use crate::support::netns::{Network, address_v6};
use crate::support::{Running, binary, corediscover, eventually};

/// A script that mounts the address files from the directory `$1` and runs its remaining arguments. The
/// mounts are visible only to that process.
const WITH_FILES: &str = "set -e; touch /etc/environment
mount --bind \"$1/environment\" /etc/environment
mount -t tmpfs none /run; mkdir /run/metadata; cp \"$1\"/metadata/* /run/metadata/ 2>/dev/null || true
shift; exec \"$@\"";
/// How long a process may take to write a log line on a busy machine.
const DEADLINE: Duration = Duration::from_mins(1);

/// One machine of `network` with 10.77.0.1/24 on `wire0`, plus the interfaces that the test adds.
struct Machine<'a> {
    network: &'a Network,
    files: tempfile::TempDir,
}

impl<'a> Machine<'a> {
    fn new(network: &'a Network) -> Self {
        let files = tempfile::tempdir().unwrap();
        std::fs::create_dir(files.path().join("metadata")).unwrap();
        let machine = Self { network, files };
        machine.file("environment", "");
        machine
    }

    fn file(&self, name: &str, text: &str) {
        write_atomic(&self.files.path().join(name), text.as_bytes(), MODE_PUBLIC).unwrap();
    }

    fn command(&self, words: &[&str]) -> Command {
        let launcher = self.network.launcher(0);
        let mut command = Command::new(&launcher[0]);
        command.args(&launcher[1..]).args(["sh", "-c", WITH_FILES, "sh"]).arg(self.files.path()).args(words);
        command
    }

    #[track_caller]
    fn ip(&self, words: &str) {
        let words: Vec<&str> = std::iter::once("ip").chain(words.split(' ')).collect();
        let output = self.command(&words).output().unwrap();
        assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    }

    fn bridge(&self, name: &str, address: &str) {
        self.ip(&format!("link add {name} type bridge"));
        self.ip(&format!("address add {address} dev {name}"));
        self.ip(&format!("link set {name} up"));
    }

    fn ask(&self, words: &[&str]) -> Output {
        let program = binary();
        let words: Vec<&str> =
            [program.to_str().unwrap(), "address"].into_iter().chain(words.iter().copied()).collect();
        self.command(&words).output().unwrap()
    }

    #[track_caller]
    fn chosen(&self, source: &str) -> String {
        let output = self.ask(&[source]);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{source}: {stderr}");
        String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
    }

    #[track_caller]
    fn refused(&self, source: &str) -> String {
        let output = self.ask(&[source]);
        assert_eq!(output.status.code(), Some(1), "{source}: {}", String::from_utf8_lossy(&output.stdout));
        std::assert_matches!(output.stdout[..], []);
        String::from_utf8(output.stderr).unwrap()
    }
}

#[test]
fn auto_skips_container_networks_and_reports_why() {
    let network = Network::new(1, 1);
    let machine = Machine::new(&network);
    machine.bridge("docker0", "172.17.0.1/16");
    machine.bridge("br-0123456789ab", "172.18.0.1/16");
    // A container network with an unusual name: its bridge only has veth ports.
    machine.bridge("apps", "192.168.200.1/24");
    // Without a default route, the only usable address is chosen.
    assert_eq!(machine.chosen("auto"), "10.77.0.1");
    let output = machine.ask(&["auto", "--json"]);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["address"], "10.77.0.1");
    let of = |address: &str| {
        let candidates = report["candidates"].as_array().unwrap();
        candidates.iter().find(|candidate| candidate["address"] == address).unwrap().clone()
    };
    assert_eq!(of("10.77.0.1")["verdict"], "chosen");
    for (address, interface) in
        [("172.17.0.1", "docker0"), ("172.18.0.1", "br-0123456789ab"), ("192.168.200.1", "apps")]
    {
        let candidate = of(address);
        assert_eq!((&candidate["origin"], &candidate["verdict"]), (&interface.into(), &"refused".into()));
        assert!(candidate["objection"].as_str().unwrap().contains("container network"), "{candidate}");
    }
    assert_eq!(of("127.0.0.1")["objection"], "loopback: other machines would reach themselves");

    // With a second network, the default route decides.
    machine.bridge("br-ex", "10.78.0.1/24");
    machine.ip("link add lan0 type veth peer name lan1");
    machine.ip("link set lan0 master br-ex");
    let refusal = machine.refused("auto");
    assert!(refusal.contains("10.77.0.1 (") && refusal.contains("10.78.0.1 (br-ex): usable"), "{refusal}");
    assert!(refusal.contains("172.17.0.1 (docker0): docker0 is a container network"), "{refusal}");
    assert!(refusal.lines().last().unwrap().starts_with("hint: specify an interface"), "{refusal}");
    machine.ip("route add default via 10.78.0.2");
    assert_eq!(machine.chosen("auto"), "10.78.0.1");
    assert_eq!(machine.chosen("{{ GetPrivateIP }}"), "10.78.0.1");
    assert_eq!(
        machine.chosen(r#"{{ GetDefaultInterfaces | include "type" "ipv4" | attr "address" }}"#),
        "10.78.0.1"
    );
    let by_network = r#"{{ GetPrivateInterfaces | include "network" "10.77.0.0/16" | attr "address" }}"#;
    assert_eq!(machine.chosen(by_network), "10.77.0.1");
    assert_eq!(machine.chosen("interface:br-ex"), "10.78.0.1");
    let refusal = machine.refused(r#"{{ GetInterfaceIP "docker0" }}"#);
    assert!(refusal.contains("172.17.0.1 (docker0)"), "{refusal}");
}

#[test]
fn address_files_are_read_in_priority_order_and_invalid_values_are_reported() {
    let network = Network::new(1, 2);
    let machine = Machine::new(&network);
    machine.ip("address add 10.77.0.99/24 dev lo");
    let refusal = machine.refused("private");
    assert!(refusal.contains("no usable private address is set in /etc/environment, "), "{refusal}");
    assert!(refusal.contains("/run/metadata/flatcar (missing)"), "{refusal}");

    machine.file("metadata/flatcar", "COREOS_EC2_IPV4_LOCAL=10.77.0.99\nCOREOS_EC2_IPV4_PUBLIC=54.1.2.3\n");
    assert_eq!(machine.chosen("private"), "10.77.0.99");
    assert_eq!(machine.chosen("auto"), "10.77.0.99");
    assert_eq!(machine.chosen("public"), "54.1.2.3");

    machine.file("environment", "COREOS_PRIVATE_IPV4=\"10.77.0.1\"\n");
    assert_eq!(machine.chosen("private"), "10.77.0.1");

    machine.file("environment", "COREOS_PRIVATE_IPV4=127.0.0.1\n");
    assert_eq!(machine.chosen("private"), "10.77.0.99");
    let report = String::from_utf8(machine.ask(&["private"]).stderr).unwrap();
    assert!(report.contains("127.0.0.1 (COREOS_PRIVATE_IPV4 in /etc/environment): loopback"), "{report}");
}

#[test]
fn ipv6_only_machine_advertises_its_ipv6_address() {
    let network = Network::new(1, 3);
    let machine = Machine::new(&network);
    machine.ip("link add six0 type veth peer name six1");
    machine.ip("link set six0 up");
    machine.ip("link set six1 up");
    machine.ip("address add fd77::1/64 dev six0 nodad");
    machine.ip("address flush scope global dev eth0");
    machine.ip("-6 route add default via fd77::2 dev six0");
    assert_eq!(machine.chosen("auto"), "fd77::1");
    assert_eq!(machine.chosen("interface:six0"), "fd77::1");
}

#[test]
fn ipv6_only_machines_form_one_cluster() {
    let network = Network::of_ipv6(3, 5);
    let dir = tempfile::tempdir().unwrap();
    let start = |number: usize| {
        let launcher = network.launcher(number);
        let (name, data) = (format!("six{number}"), dir.path().join(number.to_string()));
        let log = std::fs::File::create(dir.path().join(format!("{name}.log"))).unwrap();
        let mut command = Command::new(&launcher[0]);
        command.args(&launcher[1..]).arg(binary()).args(["bootstrap", "--embedded"]);
        command.arg(dir.path().join("store")).args(["--machine-id", &name, "--expect", "3"]);
        command.args(["--advertise", "auto", "--data-dir"]).arg(data).args(["--", "-node", &name]);
        Running::start(&name, command.stdout(log.try_clone().unwrap()).stderr(log))
    };
    let _running: Vec<Running> = (0..3).map(start).collect();
    let addresses: Vec<Value> = (0..3).map(|number| address_v6(number).to_string().into()).collect();
    for number in 0..3 {
        let _inside = network.enter_machine(number);
        eventually(DEADLINE, &format!("six{number} sees all nodes as healthy"), || {
            let path = "/v1/health/state/passing";
            let (_, _, body) = request(([127, 0, 0, 1], 8500).into(), "GET", path, b"")?;
            let checks: Value = serde_json::from_slice(&body).ok()?;
            let passing = checks.as_array()?.iter().filter(|check| check["CheckID"] == "serfHealth");
            (passing.count() == 3).then_some(())
        });
        let (_, _, body) = request(([127, 0, 0, 1], 8500).into(), "GET", "/v1/catalog/nodes", b"").unwrap();
        let nodes: Vec<Value> = serde_json::from_slice(&body).unwrap();
        let found: Vec<&Value> = nodes.iter().map(|node| &node["Address"]).collect();
        assert_eq!(found, addresses.iter().collect::<Vec<_>>());
    }
}

/// Runs a command until it logs a line that contains `text`, and returns that line.
#[track_caller]
fn logs(mut command: Command, text: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let log = std::fs::File::create(&path).unwrap();
    let mut child = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
    let found = eventually(DEADLINE, &format!("the log contains `{text}`"), || {
        let log = std::fs::read_to_string(&path).unwrap();
        let line = log.lines().find(|line| line.contains(text)).map(str::to_owned);
        let ended = child.try_wait().unwrap();
        assert!(line.is_some() || ended.is_none(), "the process exited: {log}");
        line
    });
    drop(child.kill());
    drop(child.wait());
    found
}

#[test]
fn agent_and_bootstrap_log_the_chosen_address() {
    let network = Network::new(1, 4);
    let machine = Machine::new(&network);
    machine.bridge("docker0", "172.17.0.1/16");
    machine.file("environment", "COREOS_PRIVATE_IPV4=10.77.0.1\n");
    let data = tempfile::tempdir().unwrap();
    let (program, path) = (binary(), data.path().to_str().unwrap());
    let program = program.to_str().unwrap();
    let client = r#"127.0.0.1 {{ GetInterfaceIP "docker0" }}"#;
    let template = r#"{{ GetInterfaceIP "^(eth|wire|tun)0$" }}"#;
    let agent = machine.command(&[program, "agent", "-data-dir", path, "-bind", template, "-client", client]);
    logs(agent, "172.17.0.1:8500");
    let agent = machine.command(&[program, "agent", "-data-dir", path, "-advertise", "private"]);
    logs(agent, "advertising the address 10.77.0.1: COREOS_PRIVATE_IPV4 in /etc/environment");

    let file = data.path().join("store");
    let mut words = vec![
        program,
        "bootstrap",
        "--embedded",
        file.to_str().unwrap(),
        "--machine-id",
        "0123456789abcdef0123456789abcdef",
    ];
    words.extend(["--expect", "1", "--data-dir", path, "--advertise", "auto"]);
    logs(machine.command(&words), "advertising the address 10.77.0.1: COREOS_PRIVATE_IPV4");
}

#[test]
fn invalid_address_source_is_a_usage_error_that_explains_the_problem() {
    for (words, part) in [
        (&["address", "eth0"][..], "interface:NAME"),
        (&["address", "{{ GetMyIP }}"], "no function `GetMyIP`"),
        (&["address", "--interface", "a/b"], "is not a valid interface name"),
        (&["address", "auto", "--interface", "eth0"], "cannot be used with"),
        (&["cloud-init", "--advertise", "eth0"], "interface:NAME"),
        (&["cloud-init", "--advertise", "{{ GetInterfaceIP }}"], "GetInterfaceIP: expected "),
    ] {
        let output = corediscover().args(words).output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{words:?}: {stderr}");
        assert!(stderr.starts_with("error: ") && stderr.contains(part), "{words:?}: {stderr}");
    }
}
