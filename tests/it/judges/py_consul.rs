//! py-consul's own tests. Only its `conftest.py`, which starts Consul in containers, is ours.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::support::netns::beside;
use crate::support::{Running, bare_command, binary};

/// Processes that share the tests, most of whose time is waiting.
const PARTS: usize = 3;
/// Longest run of a part on a busy machine: dozens of tests, each with new agents.
const PART_TIME_MAX: Duration = Duration::from_mins(6);

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn fixture(name: &str) -> PathBuf {
    repository().join("tests/fixtures/py-consul").join(name)
}

/// One part of the tests, with a copy of py-consul.
struct Part {
    pytest: Running,
    folder: TempDir,
}

impl Part {
    fn start(servers: usize, number: usize) -> Self {
        let source = repository().join("target/py-consul");
        assert!(source.join("tests").is_dir(), "py-consul's source is missing: `make test-it` fetches it");
        let folder = tempfile::tempdir().unwrap();
        let suite = folder.path().join("suite");
        let copied = Command::new("cp").arg("-r").args([&source, &suite]).status().unwrap();
        assert!(copied.success());
        for name in ["conftest.py", "left-out.txt"] {
            fs::copy(fixture(name), suite.join(name)).unwrap();
        }
        let log = File::create(folder.path().join("log")).unwrap();
        // In a namespace of its own the agents can have Consul's ports at 127.0.0.1, which the tests take for granted.
        let mut command = bare_command("unshare");
        command
            .args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc"])
            .args(["sh", "-c", "ip link set lo up && exec \"$@\"", "sh"])
            // Debian's, for which the packages of `make test-tools` are.
            .args(["/usr/bin/python3", "-m", "pytest", "tests"])
            // As upstream runs them, because they give an agent as little as 40 ms.
            .arg("--reruns=3")
            // Without upstream's coverage; and Python 3.11 fails to show a long traceback in pytest's own way.
            .args(["--override-ini=addopts=", "--tb=native"])
            .env("COREDISCOVER_PROGRAM", binary())
            .env("SERVERS", servers.to_string())
            .env("PART", format!("{number}/{PARTS}"))
            .env("TMPDIR", folder.path())
            .current_dir(suite)
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        Self { pytest: Running::start("pytest", &mut command), folder }
    }

    #[track_caller]
    fn succeeds(mut self) {
        let code = self.pytest.exit_code(PART_TIME_MAX);
        let log = fs::read_to_string(self.folder.path().join("log")).unwrap();
        assert_eq!(code, Some(0), "{log}");
    }
}

#[track_caller]
fn judge(servers: usize) {
    assert!(
        nix::unistd::geteuid().is_root(),
        "only root may make a network namespace: run the tests as root"
    );
    let _turn = beside();
    let parts: Vec<Part> = (0..PARTS).map(|number| Part::start(servers, number)).collect();
    for part in parts {
        part.succeeds();
    }
}

#[test]
fn py_consuls_tests_pass_on_one_agent() {
    judge(1);
}

#[test]
fn py_consuls_tests_pass_on_three_servers() {
    judge(3);
}

#[test]
fn the_documentation_tells_which_of_py_consuls_tests_are_left_out_and_why() {
    let list = fs::read_to_string(fixture("left-out.txt")).unwrap();
    let documentation = fs::read_to_string(repository().join("docs/compatibility.md")).unwrap();
    let (_, table) =
        documentation.split_once("| skipped tests | reason |\n|---|---|\n").unwrap();
    let told: Vec<&str> = table.lines().take_while(|line| line.starts_with('|')).collect();
    let reasons = list.lines().filter(|line| !line.starts_with(' '));
    assert_eq!(told, reasons.map(|reason| format!("| {reason} |")).collect::<Vec<_>>());
}
