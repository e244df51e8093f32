//! Blank machines in Docker containers: systemd as process 1, each with its own machine-id, etcd, Docker, resolver
//! and address. They and their network are removed when the test ends.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use corediscover::host::files::{MODE_PUBLIC, write_atomic};

use crate::docker::docker;
use crate::shell::Shells;
use crate::wait::eventually;

/// The images built by `make node-image`.
const DEBIAN_12: &str = "corediscover-node";
pub(crate) const DEBIAN_13: &str = "corediscover-node-trixie";
/// The address of the machine's own Docker bridge, as on CoreOS; old user-data contains it.
pub(crate) const BRIDGE: &str = "172.17.42.1";
/// The settings of each machine's own Docker.
pub(crate) fn daemon_json() -> String {
    format!("{{\"bip\": \"{BRIDGE}/16\"}}")
}

/// Keeps other tests from removing containers and networks until it is dropped. `vagrant up` lists everything in the
/// engine and then inspects each item, which fails if one has been removed.
pub(crate) fn nobody_goes() -> MutexGuard<'static, ()> {
    static GOING: Mutex<()> = Mutex::new(());
    GOING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Docker options for running systemd and Docker inside a container. Kernel settings and clock belong to the host and
/// cannot be changed.
const RIGHTS: &[&str] = &[
    "--cap-add=ALL",
    "--cap-drop=SYS_RESOURCE",
    "--cap-drop=SYS_TIME",
    "--cap-drop=SYS_MODULE",
    "--cap-drop=SYS_RAWIO",
    "--security-opt=seccomp=unconfined",
    "--security-opt=systempaths=unconfined",
    "--cgroupns=private",
    "--tmpfs=/run",
    "--tmpfs=/run/lock",
    "--tmpfs=/tmp:exec",
];
/// Timeout of a step on a busy host.
pub(crate) const PATIENCE: Duration = Duration::from_mins(4);
/// Journal lines of a machine that are shown when a test fails.
const JOURNAL_LINES_SHOWN: &str = "40";

/// A network of machines without access to the outside.
pub(crate) struct Network {
    name: String,
    /// The first three numbers of its addresses.
    prefix: String,
}

impl Network {
    /// Creates the network; `third` distinguishes the networks of one run.
    pub(crate) fn new(third: u8) -> Self {
        // The process id distinguishes concurrent runs.
        let second = 64 + std::process::id() % 64;
        Self::made(format!("10.{second}.{third}"), &third.to_string())
    }

    /// The network used in docs/provision.md, which RFC 5737 reserves for documentation.
    pub(crate) fn of_documents() -> Self {
        let prefix = "198.51.100";
        let own = Command::new("ip").args(["-4", "route"]).output().unwrap();
        let own = String::from_utf8(own.stdout).unwrap();
        assert!(
            !own.contains(&format!("{prefix}.")),
            "this host is in the network of docs/provision.md itself:\n{own}"
        );
        Self::made(prefix.to_owned(), "documents")
    }

    fn made(prefix: String, word: &str) -> Self {
        let name = format!("cd-cluster-{}-{word}", std::process::id());
        docker(&["network", "create", "--internal", "--subnet", &format!("{prefix}.0/24"), &name]);
        Self { name, prefix }
    }

    /// The host's address in the network, at which machines reach servers on the host.
    pub(crate) fn host(&self) -> String {
        format!("{}.1", self.prefix)
    }

    /// The address of machine `number`, counted from 1. As in the clusters that corediscover replaces, host-1 has .3.
    pub(crate) fn address(&self, number: u8) -> String {
        format!("{}.{}", self.prefix, number + 2)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let _going = nobody_goes();
        // Only fails if a machine is left, which has already been reported.
        drop(Command::new("docker").args(["network", "rm", &self.name]).output());
    }
}

/// A machine.
pub(crate) struct Machine {
    /// Its host name.
    pub(crate) name: String,
    /// Its address in the network.
    pub(crate) address: String,
    container: String,
    shells: Shells,
}

impl Machine {
    /// Creates a blank machine that is off.
    pub(crate) fn blank(network: &Network, number: u8) -> Self {
        Self::of_image(DEBIAN_12, network, number)
    }

    /// Like [`Machine::blank`], from the given image.
    pub(crate) fn of_image(image: &str, network: &Network, number: u8) -> Self {
        let name = format!("host-{number}");
        let container = format!("{}-{name}", network.name);
        let address = network.address(number);
        let mut line = vec!["create", "--name", &container, "--hostname", &name, "--network", &network.name];
        line.extend(["--ip", &address]);
        line.extend(RIGHTS);
        // The machine's `/usr` is a copy that all machines share, and a volume for its own changes. See `node/init`.
        let shared = format!("--volume={image}-usr:/.usr/shared:ro");
        line.extend([&shared, "--volume=/.usr/own", image]);
        docker(&line);
        let machine = Self { name, address, container, shells: Shells::default() };
        let root = tempfile::tempdir().unwrap();
        put(root.path(), "etc/docker/daemon.json", &format!("{}\n", daemon_json()));
        machine.bring(root.path());
        machine
    }

    /// Gives the stopped machine user-data as clouds without a metadata service do (`NoCloud`).
    pub(crate) fn user_data(&self, text: &str) {
        let root = tempfile::tempdir().unwrap();
        let folder = "var/lib/cloud/seed/nocloud";
        put(root.path(), &format!("{folder}/user-data"), text);
        let meta_data = format!("instance-id: {0}\nlocal-hostname: {0}\n", self.name);
        put(root.path(), &format!("{folder}/meta-data"), &meta_data);
        self.bring(root.path());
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
        self.bring(root.path());
    }

    /// Copies a folder tree onto the machine, owned by root.
    pub(crate) fn bring(&self, root: &Path) {
        let tar = Command::new("tar")
            .args(["--owner=0", "--group=0", "-c", "-C"])
            .arg(root)
            .args(fs::read_dir(root).unwrap().map(|entry| entry.unwrap().file_name()))
            .output()
            .unwrap();
        assert!(tar.status.success());
        let target = format!("{}:/", self.container);
        feed(Command::new("docker").args(["cp", "-", &target]), &tar.stdout).expect("docker copies a folder");
    }

    /// A folder of the machine as a tar archive.
    pub(crate) fn folder(&self, path: &str) -> Vec<u8> {
        let source = format!("{}:{path}", self.container);
        let output = Command::new("docker").args(["cp", "-a", &source, "-"]).output().unwrap();
        assert!(output.status.success(), "{source}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    /// Extracts such an archive on the machine.
    pub(crate) fn lay(&self, path: &str, tar: &[u8]) {
        let target = format!("{}:{path}", self.container);
        feed(Command::new("docker").args(["cp", "-a", "-", &target]), tar).expect("docker copies files");
    }

    /// Starts the machine.
    pub(crate) fn power_on(&self) {
        docker(&["start", &self.container]);
    }

    /// Cuts its power.
    pub(crate) fn power_off(&self) {
        docker(&["kill", &self.container]);
    }

    /// Runs `systemctl reboot` and waits until the machine is off; [`Machine::power_on`] starts it again.
    pub(crate) fn shut_down(&self) {
        // The connection ends with the machine, so the result does not matter.
        drop(self.try_run(&["systemctl", "--no-block", "reboot"]));
        eventually(PATIENCE, &format!("{} is off", self.name), || self.is_off().then_some(()));
    }

    /// Whether it is off.
    pub(crate) fn is_off(&self) -> bool {
        docker(&["inspect", "-f", "{{.State.Running}}", &self.container]) == "false"
    }

    /// Waits until systemd has started all units without a failure.
    #[track_caller]
    pub(crate) fn until_running(&self) {
        eventually(PATIENCE, &format!("{} runs", self.name), || {
            let state = self.try_run(&["systemctl", "is-system-running"]);
            let state = String::from_utf8_lossy(&state.stdout).trim().to_owned();
            assert_ne!(state, "degraded", "{}: {}", self.name, self.run(&["systemctl", "--failed"]));
            (state == "running").then_some(())
        });
    }

    /// Runs a program on the machine; it may fail.
    pub(crate) fn try_run(&self, words: &[&str]) -> Output {
        self.shells.run(&self.container, words)
    }

    /// Runs a program on the machine; returns its output.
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

    /// The output of a program, or `None` if it fails.
    pub(crate) fn answer(&self, words: &[&str]) -> Option<String> {
        let output = self.try_run(words);
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
    }

    /// Runs a program repeatedly until `wanted` accepts its output; returns the output.
    #[track_caller]
    pub(crate) fn until(&self, words: &[&str], wanted: impl Fn(&str) -> bool) -> String {
        let what = format!("{}: {}", self.name, words.join(" "));
        eventually(PATIENCE, &what, || self.answer(words).filter(|text| wanted(text)))
    }

    /// Starts a program in the background.
    pub(crate) fn start(&self, words: &[&str]) {
        let mut line = vec!["exec", "--detach", &self.container];
        line.extend(words);
        docker(&line);
    }

    /// Creates an image in the machine's Docker from a tar archive and settings. A Docker that starts anew, with its DNS
    /// settings, refuses it for a moment.
    #[track_caller]
    pub(crate) fn image(&self, name: &str, tar: &[u8], changes: &[&str]) {
        let mut command = Command::new("docker");
        command.args(["exec", "-i", &self.container, "docker", "import"]);
        for change in changes {
            command.args(["--change", change]);
        }
        command.args(["-", name]);
        eventually(PATIENCE, &format!("{}: {command:?}", self.name), || feed(&mut command, tar));
    }

    /// The machine's own id.
    pub(crate) fn machine_id(&self) -> String {
        self.run(&["cat", "/etc/machine-id"])
    }

    /// Prints information that helps to understand a failure.
    fn tell(&self) {
        for words in [
            &["systemctl", "--failed", "--no-legend"][..],
            &["systemctl", "--no-pager", "status", "corediscover-*"],
            &[
                "journalctl",
                "--no-pager",
                "-o",
                "short-monotonic",
                "-u",
                "corediscover-*",
                "-n",
                JOURNAL_LINES_SHOWN,
            ],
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
            self.tell();
        }
        let _going = nobody_goes();
        // Only fails if the engine itself is gone.
        drop(Command::new("docker").args(["rm", "-f", "-v", &self.container]).output());
    }
}

fn put(root: &Path, path: &str, text: &str) {
    let path = root.join(path);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    write_atomic(&path, text.as_bytes(), MODE_PUBLIC).unwrap();
}

/// Runs a command with this input; `None` if it fails.
fn feed(command: &mut Command, input: &[u8]) -> Option<()> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    let written = child.stdin.take().unwrap().write_all(input);
    (child.wait().unwrap().success() && written.is_ok()).then_some(())
}
