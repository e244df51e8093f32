//! A machine of a test cluster: an address, a data directory, and a process of the real binary.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::Value;

pub(crate) use super::TIMEOUT;
use super::{Running, bare_command, binary, built, corediscover, decode_output, eventually, loopback, shell};

/// Timeout of an HTTP request. It is shorter than [`TIMEOUT`], so that a hung request can be retried.
const REQUEST_WAIT: Duration = Duration::from_mins(1);

/// Lines of a machine's log that are shown when its test fails.
const LOG_LINES_SHOWN: usize = 80;

/// A machine that can be started, killed and restarted with the same data.
pub(crate) struct Machine {
    pub(crate) name: String,
    pub(crate) address: Ipv4Addr,
    arguments: Vec<String>,
    /// A command prefix, for machines that run in another namespace.
    launcher: Vec<String>,
    dir: tempfile::TempDir,
    process: Option<Running>,
}

impl Machine {
    /// A machine that runs `agent` with these flags on its own address.
    pub(crate) fn agent(name: &str, flags: &[&str]) -> Self {
        Self::agent_at(name, loopback(), Vec::new(), flags)
    }

    /// Like [`Machine::agent`], but at `address` and started through the command `launcher`.
    pub(crate) fn agent_at(name: &str, address: Ipv4Addr, launcher: Vec<String>, flags: &[&str]) -> Self {
        let mut machine = Self::new(name, address);
        machine.launcher = launcher;
        let data = machine.data();
        machine.arguments = words(&["agent", "-node", name, "-bind", &address.to_string()]);
        machine.arguments.extend(words(&[
            "-client",
            &address.to_string(),
            "-data-dir",
            &data.display().to_string(),
        ]));
        machine.arguments.extend(words(flags));
        machine
    }

    /// A machine that runs `bootstrap` with this etcd.
    pub(crate) fn bootstrap(name: &str, etcd: &str, expect: usize) -> Self {
        let address = loopback();
        let mut machine = Self::new(name, address);
        let data = machine.data().display().to_string();
        let (text, expect) = (address.to_string(), expect.to_string());
        machine.arguments = words(&["bootstrap", "--etcd", etcd, "--machine-id", name, "--advertise", &text]);
        machine.arguments.extend(words(&["--expect", &expect, "--data-dir", &data, "--"]));
        machine.arguments.extend(words(&["-node", name, "-bind", &text, "-client", &text]));
        machine
    }

    fn new(name: &str, address: Ipv4Addr) -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self {
            name: name.to_owned(),
            address,
            arguments: Vec::new(),
            launcher: Vec::new(),
            dir,
            process: None,
        }
    }

    /// Makes the machine start through the command `launcher`.
    pub(crate) fn launched_by(mut self, launcher: Vec<String>) -> Self {
        self.launcher = launcher;
        self
    }

    /// The data directory.
    pub(crate) fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// Starts the machine and returns it.
    pub(crate) fn started(mut self) -> Self {
        self.start();
        self
    }

    /// Starts the process, appending its output to the log.
    pub(crate) fn start(&mut self) {
        let log = File::options().append(true).create(true).open(self.log_path()).unwrap();
        let mut command = match self.launcher.split_first() {
            None => corediscover(),
            Some((program, words)) => {
                let mut command = bare_command(program);
                // `LD_PRELOAD` has no effect on the release binary, which is statically linked.
                let preloads = words.iter().any(|word| word.starts_with("LD_PRELOAD="));
                command.args(words).arg(if preloads { built() } else { binary() });
                command
            }
        };
        command.args(&self.arguments).stdout(log.try_clone().unwrap()).stderr(log);
        self.process = Some(Running::start(&self.name, &mut command));
    }

    /// Kills the process with SIGKILL.
    pub(crate) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill();
        }
    }

    /// Sends SIGTERM and waits until the process exits with status 0.
    pub(crate) fn stop(&mut self) {
        let mut process = self.process.take().unwrap();
        process.signal(Signal::SIGTERM);
        let code = process.exit_code(TIMEOUT);
        assert_eq!(code, Some(0), "{} did not exit cleanly:\n{}", self.name, self.log());
    }

    /// Waits until the process exits by itself, and returns its exit code.
    pub(crate) fn ended(&mut self) -> Option<i32> {
        let mut process = self.process.take().unwrap();
        process.exit_code(TIMEOUT)
    }

    /// Replaces an argument for the next start.
    pub(crate) fn replace_argument(&mut self, old: &str, new: &str) {
        let argument = self.arguments.iter_mut().find(|argument| *argument == old).unwrap();
        new.clone_into(argument);
    }

    /// Inserts flags directly after the subcommand, for the next start.
    pub(crate) fn insert_flags(&mut self, flags: &[&str]) {
        self.arguments.splice(1..1, words(flags));
    }

    /// Appends agent flags for the next start.
    pub(crate) fn append_flags(&mut self, flags: &[&str]) {
        self.arguments.extend(words(flags));
    }

    /// The address of `port` on this machine.
    pub(crate) fn socket(&self, port: u16) -> SocketAddr {
        SocketAddr::from((self.address, port))
    }

    /// The process id.
    pub(crate) fn id(&self) -> u32 {
        self.process.as_ref().unwrap().id()
    }

    /// Sends a signal.
    pub(crate) fn signal(&self, signal: Signal) {
        self.process.as_ref().unwrap().signal(signal);
    }

    /// Whether the process is running.
    pub(crate) fn is_alive(&mut self) -> bool {
        self.process.as_mut().is_some_and(Running::is_alive)
    }

    fn log_path(&self) -> PathBuf {
        self.dir.path().join("log")
    }

    /// The log of the process.
    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// Sends an HTTP request. Returns the status, lower-cased headers and body, or `None` if there is no
    /// response.
    pub(crate) fn request(&self, method: &str, path: &str, body: &[u8]) -> Option<(u16, String, Vec<u8>)> {
        request(SocketAddr::from((self.address, 8500)), method, path, body)
    }

    /// The JSON body of a GET, or `None` unless the status is 200.
    pub(crate) fn get(&self, path: &str) -> Option<Value> {
        let (status, _, body) = self.request("GET", path, b"")?;
        (status == 200).then(|| serde_json::from_slice(&body).unwrap())
    }

    /// Whether a PUT gets status 200. Retries on connection errors and 5xx responses, such as when there is
    /// no leader.
    pub(crate) fn put(&self, path: &str, body: &str) -> bool {
        self.served("PUT", path, body).0 == 200
    }

    /// Whether a single PUT gets status 200.
    pub(crate) fn put_once(&self, path: &str, body: &str) -> bool {
        self.request("PUT", path, body.as_bytes()).is_some_and(|(status, ..)| status == 200)
    }

    /// The status and body of a GET. Retries on connection errors and 5xx responses, such as when there is no
    /// leader.
    pub(crate) fn read(&self, path: &str) -> (u16, Vec<u8>) {
        self.served("GET", path, "")
    }

    fn served(&self, method: &str, path: &str, body: &str) -> (u16, Vec<u8>) {
        eventually(TIMEOUT, &format!("{} serves {method} {path}", self.name), || {
            let (status, _, body) = self.request(method, path, body.as_bytes())?;
            (status < 500).then_some((status, body))
        })
    }

    /// The leader's RPC address according to this machine.
    pub(crate) fn leader(&self) -> Option<String> {
        self.get("/v1/status/leader")?.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
    }

    /// The lines of `dig +short`, sorted.
    pub(crate) fn dig(&self, arguments: &[&str]) -> Vec<String> {
        let output = Command::new("dig")
            .args([&format!("@{}", self.address), "-p", "8600", "+short", "+tries=1", "+time=60"])
            .args(arguments)
            .output()
            .expect("dig is installed (dnsutils)");
        let mut lines: Vec<String> =
            String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect();
        lines.sort();
        lines
    }

    /// Runs a command of the binary against this machine; returns exit code, stdout and stderr.
    pub(crate) fn command(&self, arguments: &[&str]) -> (i32, String, String) {
        let mut command = corediscover();
        command.args(arguments).env("CONSUL_HTTP_ADDR", self.socket(8500).to_string());
        decode_output(&command.output().unwrap())
    }

    /// The working directory of shell commands on this machine.
    pub(crate) fn home(&self) -> &Path {
        self.dir.path()
    }

    /// Builds a shell command that runs a command line from the documentation on this machine.
    pub(crate) fn shell(&self, line: &str) -> Command {
        let mut command = shell(self.home(), line);
        command.env("CONSUL_HTTP_ADDR", self.socket(8500).to_string());
        command
    }

    /// Runs a command line from the documentation on this machine. Returns the exit code, stdout and stderr.
    pub(crate) fn types(&self, line: &str) -> (i32, String, String) {
        decode_output(&self.shell(line).output().unwrap())
    }
}

impl Drop for Machine {
    /// If the test fails, the end of the machine's log is shown.
    #[allow(clippy::print_stdout, reason = "`cargo test` captures it and shows it on failure")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let last = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
            println!("---- the last lines of {}:\n{}", self.name, last.join("\n"));
        }
    }
}

fn words(list: &[&str]) -> Vec<String> {
    list.iter().map(|word| (*word).to_owned()).collect()
}

/// Waits until all machines report the same leader and `nodes` passing nodes; returns the leader's address.
#[track_caller]
pub(crate) fn formed(machines: &[&Machine], nodes: usize) -> String {
    eventually(TIMEOUT, "all machines see one leader and all nodes", || {
        let leaders: Vec<Option<String>> = machines.iter().map(|machine| machine.leader()).collect();
        let first = leaders.first()?.clone()?;
        let all = leaders.iter().all(|leader| leader.as_ref() == Some(&first));
        let seen = machines.iter().all(|machine| passing_nodes(machine) == Some(nodes));
        (all && seen).then_some(first)
    })
}

/// All log lines that report a failed member. `under_stress::starvation` checks that real failures produce such
/// lines.
pub(crate) fn deaths(machines: &[Machine]) -> Vec<String> {
    let reported = machines.iter().flat_map(|machine| {
        let log = machine.log();
        let lines = log.lines().filter(|line| line.contains("member failed"));
        lines.map(|line| format!("{}: {line}", machine.name)).collect::<Vec<_>>()
    });
    reported.collect()
}

fn passing_nodes(machine: &Machine) -> Option<usize> {
    let checks = machine.get("/v1/health/state/passing?stale")?;
    Some(checks.as_array()?.iter().filter(|check| check["CheckID"] == "serfHealth").count())
}

/// Sends an HTTP/1.1 request on a new connection; returns status, headers in lower case, and body.
pub(crate) fn request(
    address: SocketAddr,
    method: &str,
    path: &str,
    body: &[u8],
) -> Option<(u16, String, Vec<u8>)> {
    let (status, head, body) = exchange(address, method, path, "", body, REQUEST_WAIT)?;
    Some((status, head.to_lowercase(), body))
}

/// Like [`request`], but takes a timeout and extra request headers, and preserves the case of the response
/// headers. Each line of `headers` must end with CRLF.
pub(crate) fn exchange(
    address: SocketAddr,
    method: &str,
    path: &str,
    headers: &str,
    body: &[u8],
    wait: Duration,
) -> Option<(u16, String, Vec<u8>)> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(wait)).ok()?;
    let length = body.len();
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n{headers}Content-Length: {length}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).ok()?;
    // The server may respond and close the connection before it has read a body that is too large.
    let _refused_early = stream.write_all(body).is_err();
    let mut answer = Vec::new();
    let _reset_after_answer = stream.read_to_end(&mut answer).is_err();
    let end = answer.windows(4).position(|window| window == b"\r\n\r\n")?;
    let head = String::from_utf8_lossy(&answer[..end]).into_owned();
    let status = head.split(' ').nth(1)?.parse().ok()?;
    let mut body = answer[end + 4..].to_vec();
    if head.to_lowercase().contains("transfer-encoding: chunked") {
        body = unchunk(&body);
    }
    Some((status, head, body))
}

fn unchunk(mut bytes: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    while let Some(end) = bytes.windows(2).position(|window| window == b"\r\n") {
        let Ok(length) = usize::from_str_radix(&String::from_utf8_lossy(&bytes[..end]), 16) else { break };
        let start = end + 2;
        if length == 0 || bytes.len() < start + length {
            break;
        }
        body.extend_from_slice(&bytes[start..start + length]);
        bytes = &bytes[(start + length + 2).min(bytes.len())..];
    }
    body
}
