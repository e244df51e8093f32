//! Tests `fleet up`: forming a cluster from machines that only have sshd, repeating the command, and adding
//! machines.

use std::os::unix::fs::MetadataExt as _;

use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use serde_json::Value;

use super::machine::{Machine, User};
use crate::support::machine::TIMEOUT;
use crate::support::netns::Network;
use crate::support::{decode_output, eventually};

/// The default is too short while other tests upload and sync their binaries.
const SSH_TIMEOUT: &str = "1m";

/// A network with machines.
pub(super) struct Site {
    network: Network,
    user: User,
    pub(super) machines: Vec<Machine>,
}

impl Site {
    pub(super) fn new(count: usize) -> Self {
        let network = Network::new(count, 1);
        let user = User::new();
        let machine = |number: usize| {
            let (address, launcher) = (network.address(number), network.launcher(number));
            Machine::at(&format!("{number}-host"), (address, 22).into(), launcher)
                .authorize(&user.key())
                .start()
        };
        let machines = (0..count).map(machine).collect();
        Self { network, user, machines }
    }

    pub(super) fn up(&self, count: usize, more: &[&str]) -> (i32, String, String) {
        self.up_these(&(0..count).collect::<Vec<_>>(), more)
    }

    fn up_these(&self, numbers: &[usize], more: &[&str]) -> (i32, String, String) {
        self.fleet(&[&["up", "--accept-new"], more].concat(), numbers)
    }

    /// Runs `fleet` with `words`, followed by the addresses of the machines with these indexes.
    pub(super) fn fleet(&self, words: &[&str], numbers: &[usize]) -> (i32, String, String) {
        let _inside = self.network.enter();
        let names: Vec<String> =
            numbers.iter().map(|number| self.machines[*number].address.ip().to_string()).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let mut command = self.user.command(&[words, &names[..]].concat());
        if !words.contains(&"--timeout") {
            command.env("FLEETCTL_SSH_TIMEOUT", SSH_TIMEOUT);
        }
        decode_output(&command.output().unwrap())
    }

    /// Gives the machines these names in the user's SSH configuration.
    pub(super) fn set_ssh_aliases(&self, names: &[&str]) {
        let host = |(name, machine): (&&str, &Machine)| {
            format!("Host {name}\n  HostName {}\n", machine.address.ip())
        };
        let hosts: String = names.iter().zip(&self.machines).map(host).collect();
        self.put(".ssh/config", &format!("{hosts}Host *\n  StrictHostKeyChecking accept-new\n"));
    }

    /// Writes a file in the user's home directory.
    pub(super) fn put(&self, name: &str, text: &str) {
        write_atomic(&self.user.home.path().join(name), text.as_bytes(), MODE_PRIVATE).unwrap();
    }

    /// Runs a shell command line locally. Returns the exit code, stdout and stderr.
    pub(super) fn run_shell(&self, line: &str) -> (i32, String, String) {
        let _inside = self.network.enter();
        self.user.run_shell(&format!("export FLEETCTL_SSH_TIMEOUT={SSH_TIMEOUT}\n{line}"))
    }

    /// Runs a shell command line on a machine. Returns the exit code, stdout and stderr.
    pub(super) fn run_shell_on(&self, number: usize, line: &str) -> (i32, String, String) {
        let name = self.machines[number].address.ip().to_string();
        self.fleet(&["--accept-new", "--machines", &name, "ssh", &name, line], &[])
    }

    /// Runs a program on a machine; returns its output.
    #[track_caller]
    pub(super) fn ssh(&self, number: usize, words: &[&str]) -> String {
        let _inside = self.network.enter();
        let name = self.machines[number].address.ip().to_string();
        let (code, stdout, stderr) =
            self.user.fleet(&[&["--accept-new", "--machines", &name, "ssh", &name], words].concat());
        assert_eq!(code, 0, "{stderr}");
        stdout
    }

    /// The output of `status --json` on a machine.
    pub(super) fn status(&self, number: usize) -> Value {
        serde_json::from_str(&self.ssh(number, &["/opt/bin/corediscover", "status", "--json"])).unwrap()
    }
}

/// The message about a member whose agent was down.
const AGENT_STARTED: &str = ": started its agent, which was down; its units and data were kept\n";

/// Whether a call of systemctl changes something.
fn is_change(call: &&str) -> bool {
    !["is-active", "list-jobs", "show", "--version"].iter().any(|question| call.starts_with(question))
}

#[test]
fn plain_machines_form_a_cluster_and_another_joins_as_client() {
    let site = Site::new(4);
    let (code, stdout, stderr) = site.up(3, &[]);
    assert_eq!(code, 0, "{stdout}{stderr}{}", site.machines[0].read("lib/agent.log"));
    assert!(stderr.contains("10.77.0.1: installed the binary and 1 unit\n"), "{stderr}");
    assert_eq!(stdout.matches("  alive   server  ").count(), 3, "{stdout}");
    let unit = site.machines[1].read("system/corediscover-agent.service");
    let line = "agent \\\n  -server \\\n  -bootstrap-expect 3 \\\n  -join 10.77.0.1 \\\n  -join 10.77.0.2 \\\n  -join 10.77.0.3 \\\n  \
                -advertise 10.77.0.2 \\\n";
    assert!(unit.contains(line), "{unit}");
    let hint = stderr.split_once("next: `").unwrap().1.split('`').next().unwrap();
    let (code, overview, errors) = site.run_shell(hint);
    assert!(code == 0 && overview.contains("2-host"), "{hint}: {overview}{errors}");
    let log = site.machines[0].read("lib/systemctl.log");
    let (code, again, stderr) = site.up(3, &[]);
    assert_eq!((code, again), (0, stdout), "{stderr}");
    assert_eq!(stderr.matches(": nothing to change\n").count(), 3, "{stderr}");
    let now = site.machines[0].read("lib/systemctl.log");
    let changes = is_change;
    assert_eq!(now[log.len()..].lines().filter(changes).count(), 0, "{now}");
    let (code, stdout, stderr) = site.up(4, &[]);
    assert_eq!(code, 0, "{stdout}{stderr}{}", site.machines[3].read("lib/agent.log"));
    assert_eq!(stderr.matches(": nothing to change\n").count(), 3, "{stderr}");
    assert!(stdout.contains("3-host  10.77.0.4:8301  alive   client  "), "{stdout}");
    assert_eq!(site.status(3)["voters"].as_array().unwrap().len(), 3);
    // With all agents stopped, the cluster is recognised from the data on disk. The machines keep their roles
    // although they are listed in a different order.
    let unit = |number: usize| site.machines[number].read("system/corediscover-agent.service");
    let before = [0, 1, 2, 3].map(unit);
    for number in 0..4 {
        site.ssh(number, &["systemctl", "stop", "corediscover-agent.service"]);
    }
    let (code, stdout, stderr) = site.up_these(&[3, 2, 1, 0], &[]);
    assert_eq!(code, 0, "{stdout}{stderr}{}", site.machines[3].read("lib/agent.log"));
    assert_eq!(stderr.matches(AGENT_STARTED).count(), 4, "{stderr}");
    assert_eq!([0, 1, 2, 3].map(unit), before);
    assert!(!unit(3).contains("-server"), "{}", unit(3));
    // Simulate a new machine on which an earlier run was interrupted after writing the agent's unit.
    site.ssh(3, &["systemctl", "stop", "corediscover-agent.service"]);
    site.ssh(3, &["rm", "-r", "/var/lib/private/corediscover"]);
    let log = site.machines[3].read("lib/systemctl.log").len();
    let (code, stdout, stderr) = site.up(4, &[]);
    assert_eq!(code, 0, "{stdout}{stderr}{}", site.machines[3].read("lib/agent.log"));
    let done = site.machines[3].read("lib/systemctl.log")[log..].to_owned();
    assert!(done.contains("enable --quiet -- corediscover-agent.service\n"), "{done}");
    // A machine with data but without a unit must not count as new.
    site.ssh(2, &["systemctl", "stop", "corediscover-agent.service"]);
    site.ssh(2, &["rm", "/etc/systemd/system/corediscover-agent.service"]);
    let (code, _, stderr) = site.up(4, &[]);
    assert!(code == 1 && stderr.contains("10.77.0.3 has data from cluster "), "{stderr}");
}

#[test]
fn third_machine_gives_the_cluster_three_servers() {
    let site = Site::new(3);
    for count in [2, 3] {
        let (code, stdout, stderr) = site.up(count, &[]);
        assert_eq!((code, stderr.contains("become servers")), (0, count == 3), "{stdout}{stderr}");
    }
    eventually(TIMEOUT, "all machines vote", || {
        let script = "/opt/bin/corediscover status --json || true";
        let status: Value = serde_json::from_str(&site.ssh(0, &["sh", "-c", script])).ok()?;
        (status["voters"].as_array()?.len() == 3).then_some(())
    });
}

#[test]
fn purge_of_the_last_server_saves_a_snapshot() {
    let site = Site::new(1);
    assert_eq!(site.up(1, &[]).0, 0);
    site.ssh(0, &["cp", "/opt/bin/corediscover", "/var/lib/inspector"]);
    site.ssh(0, &["/opt/bin/corediscover", "uninstall", "--purge", "--snapshot-dir", "/var/lib"]);
    site.ssh(0, &["sh", "-c", "/var/lib/inspector snapshot inspect /var/lib/corediscover-2*.snap"]);
}

/// The file in which `fleet up` installs the cluster's encryption key.
const KEY_FILE: &str = "etc/corediscover/cluster-key";

#[test]
fn cluster_key_is_generated_and_copied_to_joining_machines() {
    let site = Site::new(4);
    let (code, stdout, stderr) = site.up(2, &[]);
    assert_eq!(code, 0, "{stdout}{stderr}{}", site.machines[0].read("lib/agent.log"));
    let key = site.machines[0].read(KEY_FILE);
    assert!(key.len() > 40 && !stderr.contains(key.trim()), "{stderr}");
    let (code, stdout, stderr) = site.up(3, &[]);
    assert_eq!(code, 0, "{stdout}{stderr}{}", site.machines[2].read("lib/agent.log"));
    for number in 0..3 {
        assert_eq!(site.machines[number].read(KEY_FILE), key);
        assert_eq!(site.ssh(number, &["/opt/bin/corediscover", "keyring", "-print"]), key);
    }
    // A separate cluster has its own key. The command that moves its machine needs the main cluster's key.
    let (code, stdout, stderr) = site.up_these(&[3], &[]);
    assert_eq!(code, 0, "{stdout}{stderr}{}", site.machines[3].read("lib/agent.log"));
    assert_ne!(site.machines[3].read(KEY_FILE), key);
    eventually(TIMEOUT, "the command that moves the machine is printed", || {
        let (code, _, stderr) = site.up(4, &[]);
        assert!(code == 1 && !stderr.contains(key.trim()), "{stderr}");
        stderr.contains(" --encrypt @/run/corediscover-next-key; systemctl start ").then_some(())
    });
    assert_eq!(site.ssh(3, &["cat", "/run/corediscover-next-key"]), key);
    assert_eq!(site.ssh(3, &["stat", "-c", "%a", "/run/corediscover-next-key"]), "600\n");
}

#[test]
fn unencrypted_cluster_stays_unencrypted_when_it_grows() {
    let site = Site::new(2);
    let (code, stdout, stderr) = site.up(1, &["--no-encrypt"]);
    assert_eq!(code, 0, "{stdout}{stderr}{}", site.machines[0].read("lib/agent.log"));
    let (code, stdout, stderr) = site.up(2, &[]);
    assert_eq!(code, 0, "{stdout}{stderr}{}", site.machines[1].read("lib/agent.log"));
    assert_eq!([0, 1].map(|number| site.machines[number].read(KEY_FILE)), ["", ""]);
    assert_eq!(stdout.matches("  alive   ").count(), 2, "{stdout}");
}

#[test]
fn members_keep_their_settings_and_new_machines_inherit_them() {
    let site = Site::new(3);
    let (code, stdout, stderr) = site.up(1, &["--datacenter", "east", "--dns-port", "8601"]);
    assert_eq!(code, 0, "{stdout}{stderr}{}", site.machines[0].read("lib/agent.log"));
    let log = |number: usize| {
        let log = site.machines[number].read("lib/systemctl.log");
        let changes = is_change;
        log.lines().filter(changes).map(str::to_owned).collect::<Vec<_>>()
    };
    let before = log(0);
    for (flags, expected) in [
        (["--datacenter", "west"], "with --datacenter east instead of west"),
        (["--domain", "corp.example"], "with --domain consul instead of corp.example"),
        (["--servers", "3"], "with --servers 1 instead of 3"),
    ] {
        let (code, stdout, stderr) = site.up(3, &flags);
        assert_eq!((code, stdout.as_str()), (1, ""), "{stderr}");
        assert!(stderr.contains(&format!("error: 10.77.0.1 is already a member, {expected}: ")), "{stderr}");
        assert!(stderr.contains("Omit the flag") && stderr.contains("hint: nothing was changed"), "{stderr}");
        assert!(!site.machines[1].path("opt/bin").exists());
    }
    // Members' ports cannot be changed, but a new machine can use another one.
    let (code, _, stderr) = site.up(1, &["--dns-port", "8600"]);
    assert!(code == 1 && stderr.contains("with --dns-port 8601 instead of 8600"), "{stderr}");
    assert_eq!(log(0), before);
    let (code, stdout, stderr) = site.up(2, &["--dns-port", "8602"]);
    assert_eq!(code, 0, "{stdout}{stderr}{}", site.machines[1].read("lib/agent.log"));
    let note = "--dns-port 8602 is only used for new machines; members keep theirs (10.77.0.1: 8601)\n";
    assert!(stderr.contains(note) && stderr.contains("10.77.0.1: nothing to change\n"), "{stderr}");
    let unit = |number: usize| site.machines[number].read("system/corediscover-agent.service");
    let file = |number: usize| site.machines[number].read("etc/corediscover/corediscover.yaml");
    assert!(
        !unit(1).contains("-dns-port"),
        "settings belong in the settings file, not the unit: {}",
        unit(1)
    );
    assert!(file(1).contains("dns_port: \"8602\"\n"), "{}", file(1));
    let (code, stdout, stderr) = site.up_these(&[0, 2], &["--servers", "1"]);
    assert_eq!(code, 0, "{stdout}{stderr}{}", site.machines[2].read("lib/agent.log"));
    assert!(file(2).contains("dns_port: \"8601\"\n"), "{}", file(2));
    let more = "\nwarning: 1 server for 3 machines: ";
    assert!(
        stderr.contains(more) && stderr.contains("`corediscover operator servers set --cluster default 3`"),
        "{stderr}"
    );
}

#[test]
fn adds_units_for_software_installed_later_and_keeps_existing_ones() {
    let site = Site::new(2);
    let (code, stdout, stderr) = site.up(2, &["--domain", "corp.example", "--dns-port", "8601"]);
    assert_eq!(code, 0, "{stdout}{stderr}{}", site.machines[0].read("lib/agent.log"));
    let lacks = ["Docker is missing, so ", "systemd-resolved is not running, so "];
    for (address, lack) in ["10.77.0.1", "10.77.0.2"].iter().flat_map(|one| lacks.map(|lack| (one, lack))) {
        let line = stderr.lines().find(|line| line.starts_with(&format!("{address}: {lack}")));
        assert!(line.is_some_and(|line| line.ends_with(" and run this again")), "{stderr}");
    }
    let member = &site.machines[1];
    let unit = |name: &str| member.read(&format!("system/corediscover-{name}.service"));
    let agent = unit("agent");
    let come = "mkdir -p /var/lib/state; echo active >/var/lib/state/systemd-resolved.service; \
                ln -s /bin/true /usr/local/bin/getent; \
                python3 -c 'import socket; socket.socket(socket.AF_UNIX).bind(\"/run/docker.sock\")'";
    site.ssh(1, &["sh", "-c", come]);
    let log = member.read("lib/systemctl.log").len();
    let (code, stdout, stderr) = site.up(2, &[]);
    assert_eq!(code, 0, "{stdout}{stderr}");
    assert!(stderr.contains("10.77.0.1: nothing to change\n"), "{stderr}");
    assert!(stderr.contains("10.77.0.2: installed 3 units\n"), "{stderr}");
    assert!(lacks.iter().all(|lack| !stderr.contains(&format!("10.77.0.2: {lack}"))), "{stderr}");
    assert_eq!(unit("agent"), agent);
    // The domain and port are in the settings file, which a drop-in refers to.
    assert!(
        unit("resolved").contains("ExecStart=/opt/bin/corediscover resolved apply\n"),
        "{}",
        unit("resolved")
    );
    let drop_in = member.read("system/corediscover-resolved.service.d/corediscover-settings.conf");
    assert!(drop_in.contains("=/etc/corediscover/corediscover.yaml\n"), "{drop_in}");
    let settings = member.read("etc/corediscover/corediscover.yaml");
    assert!(settings.contains("domain: \"corp.example\"\ndns_port: \"8601\"\n"), "{settings}");
    let log = member.read("lib/systemctl.log")[log..].to_owned();
    let changes: Vec<&str> = log.lines().filter(is_change).collect();
    let new =
        "corediscover-registrator.service corediscover-containers.service corediscover-resolved.service";
    assert_eq!(
        changes,
        ["daemon-reload", &format!("enable --quiet -- {new}"), &format!("--no-block start -- {new}")]
    );
    let (code, _, stderr) = site.up(2, &[]);
    assert_eq!((code, stderr.matches(": nothing to change\n").count()), (0, 2), "{stderr}");
    // A value that was edited by hand and cannot be parsed is reported, not guessed.
    let path = "/etc/systemd/system/corediscover-";
    site.ssh(1, &["sed", "-i", "s/-datacenter dc1/& -dns-port ${PORT}/", &format!("{path}agent.service")]);
    site.ssh(1, &["rm", &format!("{path}registrator.service")]);
    let (code, _, stderr) = site.up(2, &[]);
    assert_eq!(code, 0, "{stderr}");
    let expected = "10.77.0.2: `fleet up` cannot parse `-dns-port ${PORT}` in corediscover-agent.service, \
                so it did not install corediscover-registrator.service. ";
    assert!(stderr.contains(expected) && stderr.contains("10.77.0.2: nothing to change\n"), "{stderr}");
    assert_eq!(unit("registrator"), "");
}

#[test]
fn a_stopped_agent_is_started_with_its_existing_units_and_data() {
    let site = Site::new(2);
    let (code, stdout, stderr) = site.up(2, &["--datacenter", "east"]);
    assert_eq!(code, 0, "{stdout}{stderr}{}", site.machines[1].read("lib/agent.log"));
    let risk = "\n0-host is the only server: without it, writes fail and the KV entries are unavailable. ";
    assert!(stderr.contains(risk) && stderr.contains("operator recover"), "{stderr}");
    let client = &site.machines[1];
    // Add a second corediscover unit, as on machines with Docker.
    client.put("system/corediscover-registrator.service", "[Service]\nExecStart=/bin/sleep 1000\n", 0o644);
    site.ssh(1, &["systemctl", "enable", "corediscover-registrator.service"]);
    site.ssh(1, &["systemctl", "stop", "corediscover-agent.service", "corediscover-registrator.service"]);
    client.put("lib/private/corediscover/mark", "", 0o600);
    let file = |name: &str| {
        let meta = std::fs::metadata(client.path(name)).unwrap();
        (meta.ino(), meta.mtime_nsec())
    };
    let files =
        ["system/corediscover-agent.service", "opt/bin/corediscover", "lib/private/corediscover/mark"];
    let (before, log) = (files.map(file), client.read("lib/systemctl.log").len());
    let (code, stdout, stderr) = site.up(2, &[]);
    assert_eq!(code, 0, "{stdout}{stderr}{}", client.read("lib/agent.log"));
    assert!(stderr.contains(&format!("10.77.0.2{AGENT_STARTED}")), "{stderr}");
    assert!(stderr.contains("10.77.0.1: nothing to change\n"), "{stderr}");
    assert_eq!(files.map(file), before);
    let log = client.read("lib/systemctl.log")[log..].to_owned();
    let changes: Vec<&str> = log.lines().filter(is_change).collect();
    let start = "--no-block start -- corediscover-agent.service corediscover-registrator.service";
    assert_eq!(changes, [start], "{log}");
    // A machine with data from another cluster is rejected.
    site.ssh(1, &["systemctl", "stop", "corediscover-agent.service"]);
    let peers = r#"{"data":["10.99.0.1:8301"],"format":1}"#;
    client.put("lib/private/corediscover/peers.json", peers, 0o600);
    let (code, stdout, stderr) = site.up(2, &[]);
    assert_eq!((code, stdout.as_str()), (1, ""), "{stderr}");
    let expected =
        "10.77.0.2 has data from a cluster with other machines (10.99.0.1), none of which is in the list";
    assert!(stderr.contains(expected) && stderr.contains("hint: nothing was changed"), "{stderr}");
}

#[test]
fn unit_that_never_starts_fails_the_command_and_shows_its_log() {
    let site = Site::new(1);
    let (code, stdout, stderr) = site.up(1, &[]);
    assert_eq!(code, 0, "{stdout}{stderr}{}", site.machines[0].read("lib/agent.log"));
    let unit = "corediscover-registrator.service";
    site.machines[0].put(&format!("system/{unit}"), "[Service]\nExecStart=/bin/sleep 1000\n", 0o644);
    site.ssh(0, &["systemctl", "enable", unit]);
    // A directory in place of the mock's state file keeps the unit from ever becoming active.
    site.ssh(0, &["mkdir", &format!("/var/lib/state/{unit}")]);
    let (code, table, stderr) = site.up(1, &[]);
    assert_eq!((code, table), (1, stdout), "{stderr}");
    assert!(stderr.contains(&format!("10.77.0.1: started {unit}, which had stopped\n")), "{stderr}");
    let error = format!("error: 10.77.0.1: {unit} is not running; its log ends with:\njournal: ");
    assert!(stderr.contains(&error) && !stderr.contains("nothing to change"), "{stderr}");
}

#[test]
fn new_binary_is_installed_everywhere_and_agents_restart_sequentially() {
    let site = Site::new(3);
    let (code, stdout, stderr) = site.up(3, &[]);
    assert_eq!(code, 0, "{stdout}{stderr}");
    let process = |number: usize| site.machines[number].read("lib/state/corediscover-agent.service.pid");
    let before = [0, 1, 2].map(process);
    // Appending bytes changes the binary's hash but not its behaviour.
    let other = site.user.home.path().join("other");
    let mut bytes = std::fs::read(crate::support::binary()).unwrap();
    bytes.extend_from_slice(b"other");
    corediscover_host::files::write_atomic(&other, &bytes, 0o755).unwrap();
    let other = other.display().to_string();
    // A binary that does not run on the machines is not installed.
    let cut = site.user.home.path().join("cut");
    corediscover_host::files::write_atomic(&cut, &bytes[..64], 0o755).unwrap();
    let (code, _, stderr) = site.up(3, &["--binary", &cut.display().to_string()]);
    assert!(code == 1 && stderr.contains("the new binary does not run there"), "{stderr}");
    for machine in &site.machines {
        assert_eq!(std::fs::read_dir(machine.path("opt/bin")).unwrap().count(), 1);
        assert!(machine.path("opt/bin/corediscover").metadata().unwrap().len() > 64);
    }
    assert_eq!([0, 1, 2].map(process), before);
    // If a machine does not come back, the remaining restarts are cancelled, so the others keep the cluster running.
    site.machines[0].put("lib/refuses", "", 0o644);
    let (code, _, stderr) = site.up(3, &["--binary", &other]);
    assert_eq!(code, 1, "{stderr}");
    assert_eq!(stderr.matches(": installed the binary\n").count(), 3, "{stderr}");
    let left = "the remaining restarts were cancelled; still running the old binary: 10.77.0.2, 10.77.0.3\n";
    assert!(stderr.contains(left) && !stderr.contains(": restarted\n"), "{stderr}");
    assert_eq!([0, 1, 2].map(process), before);
    std::fs::remove_file(site.machines[0].path("lib/refuses")).unwrap();
    // Simulate two more running corediscover units on the first machine by giving each a PID file.
    let others = ["corediscover-proxy.service", "corediscover-reboot.service"];
    for unit in others {
        site.machines[0].put(&format!("system/{unit}"), "[Service]\nExecStart=/bin/sleep 1000\n", 0o644);
        site.machines[0].put(&format!("lib/state/{unit}.pid"), "1\n", 0o644);
    }
    // The proxy of a machine that release 0.4 set up depends on this drop-in.
    let (drop_in, settings) =
        ("system/corediscover-proxy.service.d/corediscover-upgrade.conf", "[Service]\nKillMode=process\n");
    site.machines[0].put(drop_in, settings, 0o644);
    // The next run resumes the interrupted upgrade.
    let (code, again, stderr) = site.up(3, &["--binary", &other]);
    assert_eq!((code, again), (0, stdout), "{stderr}");
    assert_eq!(stderr.matches(": nothing to change\n").count(), 3, "{stderr}");
    assert_eq!(site.machines[0].read(drop_in), settings);
    let restarted: Vec<&str> = stderr.lines().filter(|line| line.ends_with(": restarted")).collect();
    assert_eq!(restarted, ["10.77.0.1: restarted", "10.77.0.2: restarted", "10.77.0.3: restarted"]);
    let log = site.machines[0].read("lib/systemctl.log");
    let (_, after) = log.rsplit_once("\ntry-restart -- corediscover-agent.service\n").unwrap();
    let line = format!("\n--no-block try-restart -- {}\n", others.join(" "));
    assert!(after.contains(&line), "the other units must restart after the agent: {after}");
    for (number, before) in before.iter().enumerate() {
        assert_ne!(process(number), *before);
        assert_eq!(
            std::fs::read(site.machines[number].path("opt/bin/corediscover")).unwrap().len(),
            bytes.len()
        );
    }
}

#[test]
fn if_one_machine_cannot_be_set_up_nothing_is_changed() {
    let mut site = Site::new(2);
    let changed = |site: &Site| site.machines[0].path("opt/bin").exists();
    let (code, _, stderr) = site.up(2, &["--servers", "3"]);
    assert!(code == 1 && stderr.contains("2 machines are not enough for 3 servers"), "{stderr}");
    site.machines[1].put("system/corediscover-agent.service", "[Service]\nExecStart=/x\n", 0o644);
    let (code, _, stderr) = site.up(2, &[]);
    assert!(
        code == 1 && stderr.contains("10.77.0.2 has an agent that `fleet up` did not set up"),
        "{stderr}"
    );
    site.machines[1].power_off();
    let (code, _, stderr) = site.up(2, &["--timeout", "10s"]);
    assert!(code == 1 && stderr.contains("nothing was changed: 10.77.0.2 cannot be set up"), "{stderr}");
    assert!(!changed(&site));
    let (code, _, stderr) = site.up(1, &["--binary", "/etc/hostname"]);
    assert!(code == 1 && stderr.contains("cannot use /etc/hostname as the binary"), "{stderr}");
}

#[test]
fn warns_until_dockerd_is_restarted_with_the_new_dns_setting() {
    let site = Site::new(1);
    // The state that the resolver's unit leaves if a container is running. The mock systemctl has no start ids.
    let busy = r#"set -e
        mkdir -p /var/lib/state /etc/docker /run/systemd/resolved.conf.d
        for unit in systemd-resolved docker; do echo active >/var/lib/state/$unit.service; done
        python3 -c 'import socket; socket.socket(socket.AF_UNIX).bind("/run/docker.sock")'
        for program in resolvectl docker getent; do ln -s /bin/true /usr/local/bin/$program; done
        printf '#!/bin/sh\n[ "$1" = --version ] && echo systemd 252 || exec /usr/bin/systemctl "$@"\n' >/usr/local/bin/systemctl
        chmod +x /usr/local/bin/systemctl
        ip address add 169.254.53.1/32 dev lo
        echo '{"dns": ["169.254.53.1"]}' >/etc/docker/daemon.json
        cd /run/systemd/resolved.conf.d
        echo DNSStubListenerExtra=169.254.53.1 >01-consul-containers.conf
        touch 01-consul-containers.dockerd"#;
    site.ssh(0, &["sh", "-c", busy]);
    let warning = "10.77.0.1: warning: containers cannot resolve names in the domain consul: dockerd has not been \
                   restarted since its DNS setting changed. Run there as root: systemctl restart docker #";
    let (code, _, stderr) = site.up(1, &[]);
    assert!(code == 0 && stderr.contains(warning), "{stderr}");
    site.ssh(0, &["sh", "-c", "echo earlier >/run/systemd/resolved.conf.d/01-consul-containers.dockerd"]);
    let (code, _, stderr) = site.up(1, &[]);
    // Only the query itself fails now, because nothing listens in place of systemd-resolved.
    assert!(code == 1 && stderr.contains("no answer from 169.254.53.1:53"), "{stderr}");
    assert!(!stderr.contains("dockerd has not been restarted"), "{stderr}");
}
