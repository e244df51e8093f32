//! A test machine in Linux namespaces that runs the real systemd as PID 1 and the real systemd-resolved.
//!
//! It shares only binaries with the host, whose resolver is not affected. See `machine.sh`.

use std::fs::File;
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, setns};

use crate::support::docker::unique_name;
use crate::support::machine::TIMEOUT;
use crate::support::{Running, bare_command, binary, eventually};

/// Debian packages that the machine needs. They are not installed on the host, because they would take over
/// /etc/resolv.conf.
const PACKAGES: &[&str] = &["systemd-resolved", "libnss-resolve"];
/// Locations of control groups: the unified hierarchy, or two parts of the hybrid one.
const CONTROL_GROUPS: &[&str] = &["/sys/fs/cgroup", "/sys/fs/cgroup/systemd", "/sys/fs/cgroup/unified"];
/// The address of the upstream DNS server, on the machine's network.
pub(super) const UPSTREAM: &str = "10.99.0.53";
/// The upstream server's answer for every name outside the `consul` domain.
pub(super) const ELSEWHERE: &str = "192.0.2.1";

/// A machine that is stopped when the test ends.
pub(super) struct Machine {
    booted: Running,
    /// The name of its control group.
    group: String,
    /// The PID of its init process, as seen from the host.
    init: u32,
    agent: Mutex<Option<Running>>,
    _folder: tempfile::TempDir,
}

impl Machine {
    /// Boots a machine and starts an upstream DNS server on its network. Returns the machine and that
    /// server's query log.
    pub(super) fn boot() -> (Self, QueryLog) {
        assert!(
            nix::unistd::geteuid().is_root(),
            "this test boots systemd in namespaces, which requires root: run the tests as root"
        );
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        std::fs::create_dir(&root).unwrap();
        let log = File::create(dir.path().join("log")).unwrap();
        let group = unique_name("machine");
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/system/resolved/machine.sh");
        let mut command = bare_command("unshare");
        command
            .args(["-m", "-n", "-p", "-u", "-i", "-f", "--kill-child", "sh"])
            .args([&script, &root, packages(), binary().parent().unwrap()])
            .arg(&group)
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        let mut booted = Running::start("unshare (util-linux)", &mut command);
        let init = eventually(TIMEOUT, "the machine's init process starts", || child_of(booted.id()));
        let release = format!("/proc/{init}/root/etc/os-release");
        eventually(TIMEOUT, "the machine switches to its own root", || {
            let printed = std::fs::read_to_string(dir.path().join("log")).unwrap();
            assert!(booted.is_alive(), "the machine failed to boot: {printed}");
            (std::fs::read_to_string(&release).ok()? == "ID=test\n").then_some(())
        });
        let machine = Self { booted, group, init, agent: Mutex::new(None), _folder: dir };
        eventually(TIMEOUT, "systemd-resolved runs", || {
            machine.output(&["systemctl", "is-active", "systemd-resolved"]).status.success().then_some(())
        });
        let asked = machine.listen(&format!("{UPSTREAM}:53"), answer_as_upstream);
        machine.run(&["resolvectl", "dns", "up0", UPSTREAM]);
        (machine, asked)
    }

    /// Starts an agent with the service `web` at 10.1.2.3. Returns the log of the queries that the resolver
    /// sends to it.
    pub(super) fn start_agent(&self) -> QueryLog {
        let configuration = self.path("/tmp/agent.json");
        let service = r#"{"services": [{"name": "web", "address": "10.1.2.3", "port": 80}]}"#;
        File::create(configuration)
            .and_then(|mut file| std::io::Write::write_all(&mut file, service.as_bytes()))
            .unwrap();
        // The agent is a child of nsenter and must exit with it.
        let mut command = self.command(&["setpriv", "--pdeathsig", "KILL"]);
        command.args(["corediscover", "agent", "-dev", "-node", "m1", "-dns-port", "8601"]);
        command.args(["-config-file", "/tmp/agent.json"]).stdout(Stdio::null()).stderr(Stdio::null());
        *self.agent.lock().unwrap() = Some(Running::start("the agent", &mut command));
        eventually(TIMEOUT, "the agent resolves its service", || {
            let answer = self.output(&["dig", "+short", "-p", "8601", "@127.0.0.1", "web.service.consul"]);
            (answer.stdout == b"10.1.2.3\n").then_some(())
        });
        self.listen("127.0.0.1:8600", forward_to_agent)
    }

    /// Kills the agent. The recording proxy in front of it then stops answering.
    pub(super) fn kill_agent(&self) {
        *self.agent.lock().unwrap() = None;
        eventually(TIMEOUT, "the agent has stopped", || {
            (!self.output(&["corediscover", "members"]).status.success()).then_some(())
        });
    }

    /// Translates a path on the machine to a path on the host.
    pub(super) fn path(&self, path: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{path}", self.init))
    }

    /// Reads a file on the machine.
    pub(super) fn text(&self, path: &str) -> Option<String> {
        std::fs::read_to_string(self.path(path)).ok()
    }

    /// A command to run on the machine.
    pub(super) fn command(&self, words: &[&str]) -> Command {
        let mut command = bare_command("nsenter");
        command.args(["-t", &self.init.to_string(), "-m", "-n", "-p", "-u", "-i", "-C", "-r", "-w", "env"]);
        command.arg("PATH=/opt/bin:/usr/sbin:/usr/bin").args(words);
        command
    }

    /// Runs a command.
    pub(super) fn output(&self, words: &[&str]) -> Output {
        self.command(words).output().expect("nsenter (util-linux) is installed")
    }

    /// Runs a command that must succeed; returns its output.
    #[track_caller]
    pub(super) fn run(&self, words: &[&str]) -> String {
        let output = self.output(words);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{words:?}: {errors}{}", String::from_utf8_lossy(&output.stdout));
        String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
    }

    /// Runs `corediscover resolved`.
    #[track_caller]
    pub(super) fn resolved(&self, words: &[&str]) -> String {
        let mut all = vec!["corediscover", "resolved"];
        all.extend(words);
        self.run(&all)
    }

    /// The resolver's process id, which changes with each restart.
    pub(super) fn resolver(&self) -> String {
        self.run(&["systemctl", "show", "--property=MainPID", "--value", "systemd-resolved"])
    }

    /// The resolver's global and per-link settings and the entries of `/run/systemd`, for comparison before
    /// and after a change.
    pub(super) fn settings(&self) -> String {
        let mut words = Vec::new();
        for verb in ["dns", "domain", "default-route", "llmnr", "mdns", "dnssec", "dnsovertls"] {
            words.push(self.run(&["resolvectl", verb]));
        }
        words.push(self.run(&["ls", "/run/systemd"]));
        words.join("\n")
    }

    /// Opens a UDP socket on the machine that records the queries and answers them.
    fn listen(&self, at: &str, answer: fn(&[u8], &str) -> Option<Vec<u8>>) -> QueryLog {
        let asked = QueryLog::default();
        let (names, at) = (asked.names.clone(), at.parse::<SocketAddr>().unwrap());
        let network = File::open(format!("/proc/{}/ns/net", self.init)).unwrap();
        let (ready, started) = std::sync::mpsc::channel();
        // The thread ends with the test process.
        std::thread::spawn(move || {
            setns(network, CloneFlags::CLONE_NEWNET).expect("cannot enter the machine's network namespace");
            let socket = UdpSocket::bind(at).unwrap();
            ready.send(()).unwrap();
            let mut buffer = [0; 2048];
            while let Ok((length, from)) = socket.recv_from(&mut buffer) {
                let name = name_in(&buffer[..length]);
                names.lock().unwrap().push(name.clone());
                if let Some(answer) = answer(&buffer[..length], &name) {
                    // The resolver may have stopped waiting.
                    drop(socket.send_to(&answer, from));
                }
            }
        });
        started.recv_timeout(TIMEOUT).expect("the DNS socket is bound on the machine");
        asked
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.booted.kill();
        for tree in CONTROL_GROUPS {
            let path = Path::new(tree).join(&self.group);
            let end = Instant::now() + TIMEOUT;
            // The killed processes may need a moment to exit.
            while path.exists() && Instant::now() < end {
                remove_group(&path);
                std::thread::park_timeout(Duration::from_millis(20));
            }
        }
    }
}

/// Removes a control group and its children, if they are empty.
fn remove_group(path: &Path) {
    for entry in std::fs::read_dir(path).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            remove_group(&entry.path());
        }
    }
    // Fails while a process is left.
    drop(std::fs::remove_dir(path));
}

/// The names that a DNS server was queried for.
#[derive(Default)]
pub(super) struct QueryLog {
    names: Arc<Mutex<Vec<String>>>,
}

impl QueryLog {
    /// Clears the log, and returns the names in the `consul` domain and all other names.
    pub(super) fn take(&self) -> (Vec<String>, Vec<String>) {
        let names = std::mem::take(&mut *self.names.lock().unwrap());
        names.into_iter().partition(|name| name == "consul" || name.ends_with(".consul"))
    }
}

/// The directory with the unpacked packages, which are downloaded once and cached in the build directory.
fn packages() -> &'static Path {
    static FOLDER: OnceLock<PathBuf> = OnceLock::new();
    FOLDER.get_or_init(|| {
        // The programs use this machine's libraries, so an upgrade of the system needs a new download.
        let release = std::fs::read_to_string("/etc/debian_version").expect("the system tests run on Debian");
        let name = format!("{}-{}", PACKAGES.join("+"), release.trim().replace('/', "-"));
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        if !dir.join("lib/systemd/systemd-resolved").exists() {
            let new = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
            shell(new.path(), "apt-get", &["-qq", "update"]);
            for package in PACKAGES {
                shell(new.path(), "apt-get", &["-qq", "download", package]);
            }
            for entry in std::fs::read_dir(new.path()).unwrap() {
                shell(new.path(), "dpkg-deb", &["-x", entry.unwrap().path().to_str().unwrap(), "root"]);
            }
            // Older packages have files in /lib; move them to /usr, as on merged systems.
            if new.path().join("root/lib").exists() {
                shell(new.path(), "cp", &["-a", "root/lib", "root/usr/"]);
            }
            // Another test process may have been faster.
            drop(std::fs::rename(new.path().join("root/usr"), &dir));
        }
        dir
    })
}

#[track_caller]
fn shell(dir: &Path, program: &str, arguments: &[&str]) {
    let output = Command::new(program).args(arguments).current_dir(dir).output();
    let output = output.unwrap_or_else(|error| panic!("{program}: {error}"));
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {}: {errors}", arguments.join(" "));
}

fn child_of(parent: u32) -> Option<u32> {
    let text = std::fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).ok()?;
    text.split_whitespace().next()?.parse().ok()
}

/// The name in a query, in lower case.
fn name_in(question: &[u8]) -> String {
    let (mut labels, mut at) = (Vec::new(), 12);
    while let Some(length) = question.get(at).filter(|length| **length > 0) {
        let end = at + 1 + usize::from(*length);
        labels.push(String::from_utf8_lossy(question.get(at + 1..end).unwrap_or_default()).to_lowercase());
        at = end;
    }
    labels.join(".")
}

/// The upstream server: answers NXDOMAIN for the `consul` domain, and [`ELSEWHERE`] for every other name.
fn answer_as_upstream(question: &[u8], name: &str) -> Option<Vec<u8>> {
    let end = 12 + name.len() + 2 + 4;
    let mut answer = question.get(..end)?.to_vec();
    let is_address = answer[end - 3] == 1;
    let ours = name == "consul" || name.ends_with(".consul");
    // The flags of a recursive answer; NXDOMAIN for our domain.
    answer[2] = 0x81;
    answer[3] = if ours { 0x83 } else { 0x80 };
    answer[6..12].copy_from_slice(&[0, u8::from(is_address && !ours), 0, 0, 0, 0]);
    if is_address && !ours {
        answer.extend_from_slice(&[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 192, 0, 2, 1]);
    }
    Some(answer)
}

/// Forwards the query to the agent in the machine's network.
fn forward_to_agent(question: &[u8], _name: &str) -> Option<Vec<u8>> {
    let socket = UdpSocket::bind("127.0.0.1:0").ok()?;
    socket.set_read_timeout(Some(Duration::from_secs(5))).ok()?;
    socket.connect("127.0.0.1:8601").ok()?;
    socket.send(question).ok()?;
    let mut answer = [0; 4096];
    let length = socket.recv(&mut answer).ok()?;
    Some(answer[..length].to_vec())
}
