//! Runs py-consul's test suite. Only its `conftest.py`, which starts Consul in containers, is replaced.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::support::netns::beside;
use crate::support::{Running, bare_command, binary};

/// The number of processes that the suite is split across. The tests mostly wait.
const PARTS: usize = 3;
/// Timeout for one part on a busy machine. A part has dozens of tests, each of which starts new agents.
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
    dir: TempDir,
}

impl Part {
    fn start(servers: usize, number: usize) -> Self {
        let source = repository().join("target/py-consul");
        assert!(source.join("tests").is_dir(), "py-consul's source is missing: `make test-all` fetches it");
        let dir = tempfile::tempdir().unwrap();
        let suite = dir.path().join("suite");
        let copied = Command::new("cp").arg("-r").args([&source, &suite]).status().unwrap();
        assert!(copied.success());
        for name in ["conftest.py", "left-out.txt"] {
            fs::copy(fixture(name), suite.join(name)).unwrap();
        }
        let log = File::create(dir.path().join("log")).unwrap();
        // The tests assume Consul's default ports on 127.0.0.1, so each part gets its own network namespace.
        let mut command = bare_command("unshare");
        command
            .args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc"])
            .args(["sh", "-c", "ip link set lo up && exec \"$@\"", "sh"])
            // Use Debian's Python, for which `make test-all` installs the packages.
            .args(["/usr/bin/python3", "-m", "pytest", "tests"])
            // Upstream also reruns failed tests, because some give an agent as little as 40 ms.
            .arg("--reruns=3")
            // Disable upstream's coverage options. Python 3.11 cannot print a long traceback in pytest's
            // format.
            .args(["--override-ini=addopts=", "--tb=native"])
            .env("COREDISCOVER_PROGRAM", binary())
            .env("SERVERS", servers.to_string())
            .env("PART", format!("{number}/{PARTS}"))
            .env("TMPDIR", dir.path())
            .current_dir(suite)
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        Self { pytest: Running::start("pytest", &mut command), dir }
    }

    #[track_caller]
    fn succeeds(mut self) {
        let code = self.pytest.exit_code(PART_TIME_MAX);
        let log = fs::read_to_string(self.dir.path().join("log")).unwrap();
        assert_eq!(code, Some(0), "{log}");
    }
}

#[track_caller]
fn run_suite(servers: usize) {
    assert!(
        nix::unistd::geteuid().is_root(),
        "creating a network namespace requires root: run the tests as root"
    );
    let _turn = beside();
    let parts: Vec<Part> = (0..PARTS).map(|number| Part::start(servers, number)).collect();
    for part in parts {
        part.succeeds();
    }
}

#[test]
fn py_consuls_tests_pass_on_one_agent() {
    run_suite(1);
}

#[test]
fn py_consuls_tests_pass_on_three_servers() {
    run_suite(3);
}
