//! Helpers shared by all tests: child processes that are killed when the test ends, unique addresses, and
//! polling with a timeout.

pub(crate) mod client;
pub(crate) mod compose;
pub(crate) mod concurrent;
pub(crate) mod docker;
pub(crate) mod etc;
pub(crate) mod etcd;
pub(crate) mod etcd_proxy;
pub(crate) mod ignition;
pub(crate) mod machine;
pub(crate) mod netns;
pub(crate) mod pebble;
pub(crate) mod random;
pub(crate) mod replay;
pub(crate) mod resolver;
pub(crate) mod soak;
pub(crate) mod target;
mod wait;
mod wire;

pub(crate) use wait::{TIMEOUT, eventually, print_panics_at_once};
pub(crate) use wire::Link;

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

/// The binary that Cargo built for these tests.
pub(crate) fn built() -> PathBuf {
    PathBuf::from(env!("CARGO_BIN_EXE_corediscover"))
}

/// The binary under test. Under `make test-all` this is a static binary.
pub(crate) fn binary() -> PathBuf {
    print_panics_at_once();
    let given = std::env::var_os("COREDISCOVER_PROGRAM");
    given.map_or_else(built, PathBuf::from)
}

/// Fails unless the current test is in a module named `system`. Without this check, a misplaced test would pass for
/// root, and fail `make test` for everyone else. The test harness names each thread after its test.
#[track_caller]
pub(crate) fn assert_system_test(need: &str) {
    let thread = std::thread::current();
    if let Some(test) = thread.name().filter(|name| name.contains("::")) {
        assert!(test.contains("system::"), "{test} needs {need}, so move it into a module named `system`");
    }
}

/// A command of the binary under test, with an environment that only has PATH.
pub(crate) fn corediscover() -> Command {
    bare_command(&binary().display().to_string())
}

/// A command with no stdin and an environment that only has PATH.
pub(crate) fn bare_command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default()).stdin(Stdio::null());
    command
}

/// A shell that runs a command line from the documentation in `dir`, with the binary under test on its PATH.
pub(crate) fn shell(dir: &Path, line: &str) -> Command {
    let programs = binary().parent().unwrap().display().to_string();
    let system = std::env::var("PATH").unwrap();
    let mut command = bare_command("sh");
    command.args(["-ec", line]).current_dir(dir).env("PATH", format!("{programs}:{system}"));
    command
}

/// Exit code, stdout and stderr.
pub(crate) fn decode_output(output: &Output) -> (i32, String, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code().unwrap_or(-1), text(&output.stdout), text(&output.stderr))
}

/// The path of libfaketime, which fakes a process's wall clock. It only works with the [`built`] binary,
/// because the release binary is statically linked.
pub(crate) fn faketime_library() -> PathBuf {
    let dirs = std::fs::read_dir("/usr/lib").unwrap().flatten().map(|entry| entry.path());
    dirs.map(|dir| dir.join("faketime/libfaketimeMT.so.1"))
        .find(|library| library.exists())
        .expect("libfaketime is installed (Debian package `faketime`)")
}

/// A loopback address that no other test of this run uses, so that each machine can use Consul's ports.
pub(crate) fn loopback() -> Ipv4Addr {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    let [high, low] = [number / 255, number % 255 + 1].map(|part| u8::try_from(part).unwrap());
    // 127.0.x.y is reserved for users; the process id separates concurrent runs.
    let run = 16 + (std::process::id() % 200) as u8;
    Ipv4Addr::new(127, run, high, low)
}

/// A process that is killed and reaped when the test ends.
pub(crate) struct Running {
    child: Child,
    name: String,
}

impl Running {
    /// Starts `command`; `name` is used in messages.
    pub(crate) fn start(name: &str, command: &mut Command) -> Self {
        let child = command.spawn().unwrap_or_else(|error| panic!("cannot start {name}: {error}"));
        Self::of(name, child)
    }

    /// Takes over a process that was already started.
    pub(crate) fn of(name: &str, child: Child) -> Self {
        Self { child, name: name.to_owned() }
    }

    /// The process id.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal.
    pub(crate) fn signal(&self, signal: nix::sys::signal::Signal) {
        let pid = nix::unistd::Pid::from_raw(i32::try_from(self.child.id()).unwrap());
        nix::sys::signal::kill(pid, signal)
            .unwrap_or_else(|error| panic!("cannot signal {}: {error}", self.name));
    }

    /// Kills the process (SIGKILL) and waits until it has exited.
    pub(crate) fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Waits until the process exits and returns its exit code. Panics after `deadline`.
    pub(crate) fn exit_code(&mut self, deadline: Duration) -> Option<i32> {
        let name = self.name.clone();
        eventually(deadline, &format!("{name} exits"), || {
            self.child.try_wait().unwrap().map(|status| status.code())
        })
    }

    /// Whether the process is still running.
    pub(crate) fn is_alive(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Both calls only fail if the process has already exited.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
