//! Simulates blank machines with Docker containers. Each runs systemd as PID 1 and has its own machine-id,
//! etcd, Docker, resolver and address. The containers and their network are removed when the test ends.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use corediscover_host::files::{MODE_PUBLIC, write_atomic};

use crate::docker::docker;
use crate::shell::Shells;
use crate::wait::eventually;

/// The images that `tests/prepare` builds.
const DEBIAN_12: &str = "corediscover-node";
pub(crate) const DEBIAN_13: &str = "corediscover-node-trixie";
/// Debian 12 with needrestart, which `make test-all` builds.
pub(crate) const WITH_NEEDRESTART: &str = "corediscover-node-needrestart";
/// An image built by `make test-all`.
pub(crate) const UNSTABLE: &str = "corediscover-node-sid";
/// The address of each machine's Docker bridge. It is the same as on CoreOS, because legacy user-data
/// hard-codes it.
pub(crate) const BRIDGE: &str = "172.17.42.1";
/// Returns the `daemon.json` for the Docker daemon inside each machine.
pub(crate) fn daemon_json() -> String {
    format!("{{\"bip\": \"{BRIDGE}/16\"}}")
}

/// Prevents other tests from removing containers and networks until the guard is dropped. `vagrant up` lists
/// everything in the engine and then inspects each item, which fails if one has been removed.
pub(crate) fn block_removals() -> MutexGuard<'static, ()> {
    static REMOVAL: Mutex<()> = Mutex::new(());
    REMOVAL.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Docker options for running systemd and Docker inside a container. Kernel settings and clock belong to the host and
/// cannot be changed.
const PRIVILEGES: &[&str] = &[
    "--cap-add=ALL",
    "--cap-drop=SYS_RESOURCE",
    "--cap-drop=SYS_TIME",
    "--cap-drop=SYS_MODULE",
    "--cap-drop=SYS_RAWIO",
    "--security-opt=seccomp=unconfined",
    "--security-opt=systempaths=unconfined",
    "--cgroupns=private",
    "--device=/dev/net/tun",
    "--tmpfs=/run",
    "--tmpfs=/run/lock",
    "--tmpfs=/tmp:exec",
];
/// Timeout of a step on a busy host.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(4);
/// Number of journal lines printed for each machine when a test fails.
const JOURNAL_LINES_SHOWN: &str = "40";

/// An isolated Docker network for machines.
pub(crate) struct Network {
    name: String,
    /// The first three octets of its addresses.
    prefix: String,
}

impl Network {
    /// Creates the network. `third` is the third octet, which must be unique among the tests of one run.
    pub(crate) fn new(third: u8) -> Self {
        // The process id distinguishes concurrent runs.
        let second = 64 + std::process::id() % 64;
        Self::create(format!("10.{second}.{third}"), &third.to_string())
    }

    /// The network used in docs/provision.md, which RFC 5737 reserves for documentation.
    pub(crate) fn for_documentation() -> Self {
        let prefix = "198.51.100";
        let own = Command::new("ip").args(["-4", "route"]).output().unwrap();
        let own = String::from_utf8(own.stdout).unwrap();
        assert!(
            !own.contains(&format!("{prefix}.")),
            "this host already has a route to the example network of docs/provision.md:\n{own}"
        );
        Self::create(prefix.to_owned(), "documents")
    }

    fn create(prefix: String, word: &str) -> Self {
        let name = format!("cd-cluster-{}-{word}", std::process::id());
        docker(&["network", "create", "--internal", "--subnet", &format!("{prefix}.0/24"), &name]);
        Self { name, prefix }
    }

    /// The host's address in the network, at which machines reach servers on the host.
    pub(crate) fn host(&self) -> String {
        format!("{}.1", self.prefix)
    }

    /// Returns the address of machine `number`, counted from 1. As in the clusters that corediscover
    /// replaces, host-1 has the address ending in .3.
    pub(crate) fn address(&self, number: u8) -> String {
        format!("{}.{}", self.prefix, number + 2)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let _guard = block_removals();
        // Only fails if a machine is left, which has already been reported.
        drop(Command::new("docker").args(["network", "rm", &self.name]).output());
    }
}

/// A container that simulates a machine.
pub(crate) struct Machine {
    /// Its host name.
    pub(crate) name: String,
    /// Its address in the network.
    pub(crate) address: String,
    /// The name of its container on this computer.
    pub(crate) container: String,
    shells: Shells,
}

impl Machine {
    /// Creates a blank machine that is powered off.
    pub(crate) fn blank(network: &Network, number: u8) -> Self {
        Self::of_image(DEBIAN_12, network, number)
    }

    /// Like [`Machine::blank`], from the given image.
    pub(crate) fn of_image(image: &str, network: &Network, number: u8) -> Self {
        let name = format!("host-{number}");
        let container = format!("{}-{name}", network.name);
        let address = network.address(number);
        let mut line = vec!["create", "--name", &container, "--hostname", &name, "--network", &network.name];
        line.extend(["--ip", &address, "--pull=never"]);
        line.extend(PRIVILEGES);
        // With a FUSE storage driver, the binary and the journal would cost much CPU time.
        line.extend(["--volume=/opt", "--volume=/var/log"]);
        // `/usr` is an overlay of a volume shared by all machines and a volume for this machine's changes.
        // See `node/init`.
        let shared = format!("--volume={image}-usr:/.usr/shared:ro");
        line.extend([&shared, "--volume=/.usr/own", image]);
        docker(&line);
        let machine = Self { name, address, container, shells: Shells::default() };
        let root = tempfile::tempdir().unwrap();
        put(root.path(), "etc/docker/daemon.json", &format!("{}\n", daemon_json()));
        machine.copy_in(root.path());
        machine
    }

    /// Supplies user-data to the stopped machine through cloud-init's `NoCloud` data source.
    pub(crate) fn user_data(&self, text: &str) {
        let root = tempfile::tempdir().unwrap();
        let dir = "var/lib/cloud/seed/nocloud";
        put(root.path(), &format!("{dir}/user-data"), text);
        let meta_data = format!("instance-id: {0}\nlocal-hostname: {0}\n", self.name);
        put(root.path(), &format!("{dir}/meta-data"), &meta_data);
        self.copy_in(root.path());
    }

    /// Configures the stopped machine as a member of the etcd cluster `members`.
    pub(crate) fn etcd(&self, members: &[&Self]) {
        let cluster: Vec<String> =
            members.iter().map(|member| format!("{}=http://{}:2380", member.name, member.address)).collect();
        let (name, address, cluster) = (&self.name, &self.address, cluster.join(","));
        let root = tempfile::tempdir().unwrap();
        put(
            root.path(),
            "etc/default/etcd",
            &format!(
                "ETCD_NAME={name}\nETCD_ENABLE_V2=true\nETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379\n\
                 ETCD_ADVERTISE_CLIENT_URLS=http://{address}:2379\nETCD_LISTEN_PEER_URLS=http://{address}:2380\n\
                 ETCD_INITIAL_ADVERTISE_PEER_URLS=http://{address}:2380\nETCD_INITIAL_CLUSTER={cluster}\n\
                 ETCD_INITIAL_CLUSTER_STATE=new\n"
            ),
        );
        let wants = root.path().join("etc/systemd/system/multi-user.target.wants");
        fs::create_dir_all(&wants).unwrap();
        symlink("/lib/systemd/system/etcd.service", wants.join("etcd.service")).unwrap();
        self.copy_in(root.path());
    }

    /// Copies a directory tree onto the machine, owned by root.
    pub(crate) fn copy_in(&self, root: &Path) {
        let tar = Command::new("tar")
            .args(["--owner=0", "--group=0", "-c", "-C"])
            .arg(root)
            .args(fs::read_dir(root).unwrap().map(|entry| entry.unwrap().file_name()))
            .output()
            .unwrap();
        assert!(tar.status.success());
        let target = format!("{}:/", self.container);
        feed(Command::new("docker").args(["cp", "-", &target]), &tar.stdout)
            .expect("`docker cp` copies the directory");
    }

    /// Returns a directory on the machine as a tar archive.
    pub(crate) fn dir(&self, path: &str) -> Vec<u8> {
        let source = format!("{}:{path}", self.container);
        let output = Command::new("docker").args(["cp", "-a", &source, "-"]).output().unwrap();
        assert!(output.status.success(), "{source}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    /// Extracts a tar archive into `path` on the machine.
    pub(crate) fn lay(&self, path: &str, tar: &[u8]) {
        let target = format!("{}:{path}", self.container);
        feed(Command::new("docker").args(["cp", "-a", "-", &target]), tar).expect("docker copies files");
    }

    /// Starts the machine.
    pub(crate) fn power_on(&self) {
        docker(&["start", &self.container]);
    }

    /// Kills the machine without shutting it down.
    pub(crate) fn power_off(&self) {
        docker(&["kill", &self.container]);
    }

    /// Suspends or resumes all processes of the machine.
    pub(crate) fn set_frozen(&self, is_frozen: bool) {
        docker(&[if is_frozen { "pause" } else { "unpause" }, &self.container]);
    }

    /// Runs `systemctl reboot` and waits until the machine is off; [`Machine::power_on`] starts it again.
    pub(crate) fn shut_down(&self) {
        // The connection ends with the machine, so the result does not matter.
        drop(self.try_run(&["systemctl", "--no-block", "reboot"]));
        eventually(TIMEOUT, &format!("{} is off", self.name), || self.is_off().then_some(()));
    }

    /// Whether the machine is powered off.
    pub(crate) fn is_off(&self) -> bool {
        docker(&["inspect", "-f", "{{.State.Running}}", &self.container]) == "false"
    }

    /// Waits until systemd has started all units without a failure.
    #[track_caller]
    pub(crate) fn until_running(&self) {
        eventually(TIMEOUT, &format!("{} finishes booting", self.name), || {
            let state = self.try_run(&["systemctl", "is-system-running"]);
            let state = String::from_utf8_lossy(&state.stdout).trim().to_owned();
            assert_ne!(state, "degraded", "{}: {}", self.name, self.run(&["systemctl", "--failed"]));
            (state == "running").then_some(())
        });
    }

    /// Runs a program on the machine without checking its exit status.
    pub(crate) fn try_run(&self, words: &[&str]) -> Output {
        self.shells.run(&self.container, words)
    }

    /// Runs a program on the machine, asserts that it succeeds, and returns its stdout.
    #[track_caller]
    pub(crate) fn run(&self, words: &[&str]) -> String {
        let output = self.try_run(words);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success(),
            "{}: {}: {errors}{}",
            self.name,
            words.join(" "),
            String::from_utf8_lossy(&output.stdout)
        );
        String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
    }

    /// Runs a program and returns its stdout, or `None` if it fails.
    pub(crate) fn try_output(&self, words: &[&str]) -> Option<String> {
        let output = self.try_run(words);
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
    }

    /// Runs a program repeatedly until `wanted` accepts its output; returns the output.
    #[track_caller]
    pub(crate) fn until(&self, words: &[&str], wanted: impl Fn(&str) -> bool) -> String {
        let what = format!("{}: {}", self.name, words.join(" "));
        eventually(TIMEOUT, &what, || self.try_output(words).filter(|text| wanted(text)))
    }

    /// Starts a program in the background.
    pub(crate) fn start(&self, words: &[&str]) {
        let mut line = vec!["exec", "--detach", &self.container];
        line.extend(words);
        docker(&line);
    }

    /// Imports a tar archive as an image into the machine's Docker; `changes` are Dockerfile instructions.
    /// Retries, because Docker is briefly unavailable when it restarts with new DNS settings.
    #[track_caller]
    pub(crate) fn image(&self, name: &str, tar: &[u8], changes: &[&str]) {
        let mut command = Command::new("docker");
        command.args(["exec", "-i", &self.container, "docker", "import"]);
        for change in changes {
            command.args(["--change", change]);
        }
        command.args(["-", name]);
        eventually(TIMEOUT, &format!("{}: {command:?}", self.name), || feed(&mut command, tar));
    }

    /// Disconnects the running machine from `network`, and returns the id of a process in its network namespace.
    pub(crate) fn unplug(&self, network: &Network) -> String {
        docker(&["network", "disconnect", &network.name, &self.container]);
        docker(&["inspect", "-f", "{{.State.Pid}}", &self.container])
    }

    pub(crate) fn machine_id(&self) -> String {
        self.run(&["cat", "/etc/machine-id"])
    }

    /// Prints unit states and logs, to help diagnose a failure.
    fn print_diagnostics(&self) {
        let journal = |units| {
            ["journalctl", "--no-pager", "-o", "short-monotonic", "-u", units, "-n", JOURNAL_LINES_SHOWN]
        };
        for words in [
            &["systemctl", "--failed", "--no-legend"][..],
            &["systemctl", "--no-pager", "status", "corediscover-*"],
            &journal("corediscover-*"),
            &journal("app.*"),
            &journal("docker.service"),
        ] {
            let output = self.try_run(words);
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            // There is no other place to report that this failed.
            drop(writeln!(std::io::stderr().lock(), "--- {}: {}\n{text}", self.name, words.join(" ")));
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_diagnostics();
        }
        let _guard = block_removals();
        // Only fails if the engine itself is gone.
        drop(Command::new("docker").args(["rm", "-f", "-v", &self.container]).output());
    }
}

fn put(root: &Path, path: &str, text: &str) {
    let path = root.join(path);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    write_atomic(&path, text.as_bytes(), MODE_PUBLIC).unwrap();
}

/// Runs a command with `input` on stdin. Returns `None` if it fails.
fn feed(command: &mut Command, input: &[u8]) -> Option<()> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    let written = child.stdin.take().unwrap().write_all(input);
    (child.wait().unwrap().success() && written.is_ok()).then_some(())
}
