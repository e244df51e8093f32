//! Tests `corediscover up` as a process: starting a cluster, reporting problems, and cleaning up.

use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};

use nix::sys::signal::Signal;
use serde_json::Value;

use crate::support::etcd::Etcd;
use crate::support::machine::{TIMEOUT, request};
use crate::support::{Running, bare_command, binary, corediscover, eventually};

/// Runs `up` on its own loopback network, with its own temporary directory.
struct Up {
    base: Ipv4Addr,
    scratch: tempfile::TempDir,
}

impl Up {
    fn new() -> Self {
        static NEXT: AtomicU8 = AtomicU8::new(0);
        // `support::loopback` counts up from 127.x.0.1 and never reaches this range. A second datacenter uses the
        // next network.
        let network = 200 + NEXT.fetch_add(2, Ordering::Relaxed);
        let run = 16 + (std::process::id() % 200) as u8;
        let scratch = tempfile::Builder::new().prefix("corediscover-test-up-").tempdir().unwrap();
        Self { base: Ipv4Addr::new(127, run, network, 1), scratch }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = corediscover();
        command
            .args(["up", "--base", &self.base.to_string()])
            .args(arguments)
            .env("TMPDIR", self.scratch.path());
        command
    }

    /// Runs the command to completion and returns its exit status, stdout and stderr.
    fn run(&self, arguments: &[&str]) -> (Option<i32>, String, String) {
        let output = self.command(arguments).output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (output.status.code(), text(&output.stdout), text(&output.stderr))
    }

    /// Starts the command in the background with its output in a file.
    fn start(&self, arguments: &[&str]) -> Running {
        let log = File::create(self.log()).unwrap();
        let mut command = self.command(arguments);
        command.stdout(log.try_clone().unwrap()).stderr(log).stdin(Stdio::null());
        Running::start("up", &mut command)
    }

    fn log(&self) -> std::path::PathBuf {
        self.scratch.path().join("output")
    }

    fn captured_output(&self) -> String {
        std::fs::read_to_string(self.log()).unwrap()
    }

    /// The processes that this run has started and that are still running.
    fn processes(&self) -> Vec<u32> {
        let mark = format!("TMPDIR={}\0", self.scratch.path().display());
        let mut found = Vec::new();
        for entry in std::fs::read_dir("/proc").unwrap().flatten() {
            let Some(id) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
            // The process may have exited in the meantime.
            let environment = std::fs::read(entry.path().join("environ")).unwrap_or_default();
            if String::from_utf8_lossy(&environment).contains(&mark) {
                found.push(id);
            }
        }
        found
    }

    #[track_caller]
    fn assert_cleaned_up(&self) {
        assert_eq!(self.processes(), Vec::<u32>::new());
        let files: Vec<_> = list(self.scratch.path()).into_iter().filter(|name| name != "output").collect();
        assert!(files.is_empty(), "{files:?}");
    }

    fn last_address(&self) -> Ipv4Addr {
        let [a, b, c, d] = self.base.octets();
        Ipv4Addr::new(a, b, c, d + 2)
    }
}

fn list(dir: &Path) -> Vec<String> {
    std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[test]
fn check_prints_a_summary_and_cleans_up() {
    let up = Up::new();
    let (code, text, errors) = up.run(&["--check", "--json", "--no-docker"]);
    assert_eq!(code, Some(0), "{text}{errors}");
    let report: Value = serde_json::from_str(&text).unwrap();
    assert_eq!((&report["ok"], &report["machines"]), (&Value::from(true), &Value::from(3)));
    assert_eq!(report["voters"].as_array().unwrap().len(), 3);
    assert!(report["leader"].as_str().unwrap().ends_with(":8300"));
    assert!(report["ready_seconds"].as_f64().unwrap() > 0.0);
    up.assert_cleaned_up();
    // The addresses are free again. Without --json the summary is a sentence.
    let (code, text, errors) = up.run(&["--check", "--no-docker", "--machines", "1"]);
    assert_eq!(code, Some(0), "{text}{errors}");
    assert!(text.starts_with("ok: 1 machine, 1 server, leader "), "{text}");
    up.assert_cleaned_up();
}

#[test]
fn documented_commands_use_one_local_datacenter_from_another() {
    let [start, register, dig, put, report] = crate::manual::lines("Two datacenters on one machine");
    let up = Up::new();
    let mut process = up.start(&start.split(' ').skip(2).collect::<Vec<_>>());
    eventually(TIMEOUT, "up is ready", || up.captured_output().contains("Ctrl-C stops").then_some(()));
    let second = Ipv4Addr::from_bits(up.base.to_bits() + 256).to_string();
    let home = tempfile::tempdir().unwrap();
    for (line, expected) in [(register, "Registered"), (dig, &second), (put, "Success"), (report, "dc2")] {
        let line = line.replace("127.0.1.1", &up.base.to_string()).replace("127.0.2.1", &second);
        eventually(TIMEOUT, &line, || {
            let (code, text, _) =
                crate::support::decode_output(&crate::support::shell(home.path(), &line).output().unwrap());
            (code == 0 && text.contains(expected)).then_some(())
        });
    }
    process.signal(Signal::SIGINT);
    assert_eq!(process.exit_code(TIMEOUT), Some(0), "{}", up.captured_output());
}

#[test]
fn check_finds_a_service_from_a_second_datacenter() {
    let up = Up::new();
    let (code, text, errors) = up.run(&["--check", "--no-docker", "--datacenters", "2"]);
    assert_eq!(code, Some(0), "{text}{errors}");
    assert!(text.contains("ok: dc2 found that service of dc1 "), "{text}");
    up.assert_cleaned_up();
}

#[test]
fn a_failed_check_names_the_problem_and_cleans_up() {
    let up = Up::new();
    let occupied = TcpListener::bind((up.last_address(), 8500)).unwrap();
    let address = occupied.local_addr().unwrap().to_string();
    let (code, text, errors) = up.run(&["--check", "--json", "--no-docker"]);
    assert_eq!(code, Some(1), "{text}{errors}");
    let report: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(report["ok"], false);
    let missing = report["missing"].as_str().unwrap();
    assert!(missing.contains("machine-3") && missing.contains(&address), "{missing}");
    assert!(errors.contains(&address) && errors.contains("in use"), "{errors}");
    assert!(errors.contains("hint: ") && errors.contains("--base"), "{errors}");
    up.assert_cleaned_up();
    // The same error is reported without --check.
    let (code, _, errors) = up.run(&["--no-docker"]);
    assert_eq!(code, Some(1));
    assert!(errors.contains(&address) && errors.contains("hint: "), "{errors}");
    up.assert_cleaned_up();

    for (arguments, text) in [
        (&["--machines", "0"][..], "--machines 0"),
        (&["--machines", "51"], "--machines 51"),
        (&["--base", "10.0.0.1"], "--base"),
        (&["--base", "127.0.1.254"], "--base"),
        (&["--base", "x"], "--base"),
    ] {
        let output =
            corediscover().arg("up").args(arguments).env("TMPDIR", up.scratch.path()).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(2), "{arguments:?}: {errors}");
        assert!(errors.contains(text), "{arguments:?}: {errors}");
        assert!(errors.contains("hint: ") || errors.contains("try '--help'"), "{arguments:?}: {errors}");
    }
    let (code, _, errors) = up.run(&["--data-dir", "/proc/no/directory"]);
    assert_eq!(code, Some(1));
    assert!(errors.contains("/proc/no/directory") && errors.contains("hint: "), "{errors}");
    up.assert_cleaned_up();
}

#[test]
fn interrupted_check_fails() {
    let up = Up::new();
    // No etcd listens there, so the check cannot succeed before the signal arrives.
    let nobody = format!("http://{}:1", up.base);
    let mut process = up.start(&["--check", "--no-docker", "--etcd", &nobody]);
    eventually(TIMEOUT, "the machines start", || (up.processes().len() == 4).then_some(()));
    process.signal(Signal::SIGINT);
    assert_eq!(process.exit_code(TIMEOUT), Some(1), "{}", up.captured_output());
    assert!(
        up.captured_output().contains("interrupted before the check finished"),
        "{}",
        up.captured_output()
    );
    up.assert_cleaned_up();
}

#[test]
fn reports_why_the_cluster_does_not_form() {
    let up = Up::new();
    let nobody = format!("http://{}:1", up.base);
    let mut process = up.start(&["--no-docker", "--etcd", &nobody]);
    eventually(TIMEOUT, "the reason is shown", || {
        up.captured_output().contains("cannot be used").then_some(())
    });
    process.signal(Signal::SIGINT);
    assert_eq!(process.exit_code(TIMEOUT), Some(0), "{}", up.captured_output());
    up.assert_cleaned_up();
}

#[test]
fn cluster_stops_when_its_terminal_is_closed() {
    let up = Up::new();
    let line = format!("{} up --no-docker --base {}", binary().display(), up.base);
    // The test runner may ignore signals, unlike a shell on a terminal, so restore the default handlers.
    let mut command = bare_command("env");
    command.args([
        "--default-signal=HUP,INT,QUIT,TERM",
        "script",
        "--quiet",
        "--command",
        &line,
        "/dev/null",
    ]);
    command.env("SHELL", "/bin/sh").env("TMPDIR", up.scratch.path());
    // Keep stdin open, as it would be on a real terminal.
    command.stdin(Stdio::piped()).stdout(File::create(up.log()).unwrap());
    let mut terminal = Running::start("script", &mut command);
    eventually(TIMEOUT, "up is ready", || up.captured_output().contains("Ready after ").then_some(()));
    terminal.kill();
    eventually(TIMEOUT, "the machines exit", || up.processes().is_empty().then_some(()));
    up.assert_cleaned_up();
}

#[test]
fn up_works_with_a_real_etcd_and_stops_on_interrupt() {
    let etcd = Etcd::start();
    let up = Up::new();
    // This also runs the registrator if Docker is available.
    let mut process = up.start(&["--etcd", &etcd.url()]);
    eventually(TIMEOUT, "up is ready", || {
        up.captured_output().contains("Ctrl-C stops the cluster.").then_some(())
    });
    assert_eq!(etcd.pairs("/consul.io/bootstrap/machines").len(), 3);
    let printed = up.captured_output();
    let last = up.last_address();
    assert!(printed.contains("Ready after ") && printed.contains("machine-3"), "{printed}");
    let page = printed.split_whitespace().find(|word| word.ends_with("/ui/"));
    assert_eq!(page, Some(format!("http://{}:8500/ui/", up.base).as_str()), "{printed}");
    assert_eq!(request((up.base, 8500).into(), "GET", "/ui/", b"").unwrap().0, 200);

    // The suggested commands work unchanged.
    let commands: Vec<&str> =
        printed.lines().map(str::trim).filter(|line| line.contains(&last.to_string())).collect();
    for word in ["members", "status"] {
        let line = commands.iter().find(|line| line.contains(&format!(" {word} "))).unwrap();
        let output = Command::new("sh").args(["-c", line]).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        assert!(String::from_utf8_lossy(&output.stdout).contains("machine-2"), "{line}");
    }
    let body = br#"{"Name": "web", "Port": 80}"#;
    let response = request((up.base, 8500).into(), "PUT", "/v1/agent/service/register", body);
    assert_eq!(response.unwrap().0, 200);
    eventually(TIMEOUT, "the service is in the table", || {
        up.captured_output()
            .lines()
            .any(|line| line.starts_with("web ") && line.ends_with(" 1"))
            .then_some(())
    });

    process.signal(Signal::SIGINT);
    assert_eq!(process.exit_code(TIMEOUT), Some(0), "{}", up.captured_output());
    up.assert_cleaned_up();
    assert_eq!(etcd.pairs("/consul.io/bootstrap/machines").len(), 0, "the claims must be released");
}

#[test]
fn machines_stop_when_up_is_killed_and_their_data_can_be_reused() {
    let up = Up::new();
    let data = tempfile::tempdir().unwrap();
    let dir = data.path().join("kept").display().to_string();
    let arguments = ["--no-docker", "--data-dir", &dir];
    let mut process = up.start(&arguments);
    eventually(TIMEOUT, "up is ready", || up.captured_output().contains("Ready after ").then_some(()));
    let printed = up.captured_output();
    let first_leader = printed.lines().find(|line| line.starts_with("Leader ")).unwrap();
    assert!(
        !first_leader.starts_with("Leader none") || printed.starts_with("The cluster is not ready"),
        "{printed}"
    );
    let running = up.processes();
    assert!(running.len() == 4 && running.contains(&process.id()), "up and three machines: {running:?}");
    let put = request((up.base, 8500).into(), "PUT", "/v1/kv/kept", b"value").unwrap();
    assert_eq!((put.0, put.2.as_slice()), (200, &b"true"[..]));
    process.kill();
    eventually(TIMEOUT, "the machines exit", || up.processes().is_empty().then_some(()));

    let mut process = up.start(&arguments);
    eventually(TIMEOUT, "up is ready again", || up.captured_output().contains("Ready after ").then_some(()));
    let got = request((up.last_address(), 8500).into(), "GET", "/v1/kv/kept?raw", b"").unwrap();
    assert_eq!((got.0, got.2.as_slice()), (200, &b"value"[..]));
    process.signal(Signal::SIGTERM);
    assert_eq!(process.exit_code(TIMEOUT), Some(0), "{}", up.captured_output());
    up.assert_cleaned_up();
    assert!(Path::new(&dir).join("machine-1").is_dir(), "an explicit --data-dir must be kept");
}
