//! Tests that signals, shutdowns and crashes reach every process of the commands that `lock`, `template` and
//! `watch` run.

use std::fs;
use std::io::Write as _;
use std::process::{Command, Stdio};

use corediscover_host::files::write_atomic;
use nix::sys::signal::Signal;

use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{Running, bare_command, binary, decode_output, eventually};

/// A script that logs the signals it receives. After a stop signal it keeps running until the file `may-exit`
/// exists, so a test can verify that it gets time to shut down. It also exits when the test's directory is
/// removed.
const APP: &str = r#"#!/bin/sh
stop() { echo "$1" >> log; until [ -e may-exit ] || [ ! -e app ]; do sleep 0.02; done; echo done >> log; exit 7; }
trap 'stop term' TERM
trap 'stop quit' QUIT
trap 'trap "" INT; stop int' INT
trap 'echo hup >> log' HUP
echo $$ > pid
echo started >> log
while [ -e app ]; do sleep 0.02; done
"#;

/// Waits until the main thread of a process blocks.
fn until_asleep(pid: &str) {
    eventually(TIMEOUT, "the process sleeps", || {
        fs::read_to_string(format!("/proc/{pid}/stat")).ok()?.contains(") S ").then_some(())
    });
}

/// An agent, and a directory with `./app`.
struct Fixture {
    machine: Machine,
    directory: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let machine = Machine::agent("m1", &["-server", "-bootstrap"]).started();
        formed(&[&machine], 1);
        let fixture = Self { machine, directory: tempfile::tempdir().unwrap() };
        fixture.write("app", APP);
        fixture.write("no-shebang", APP.strip_prefix("#!/bin/sh\n").unwrap());
        fixture.write("wrapper", "#!/bin/sh\n./app\necho next >> log\n");
        fixture.write("in.ctmpl", "{{ keyOrDefault \"mode\" \"\" }}");
        fixture
    }

    fn write(&self, name: &str, content: &str) {
        write_atomic(&self.directory.path().join(name), content.as_bytes(), 0o700).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.directory.path().join(name)).unwrap_or_default()
    }

    fn command(&self, program: &str, arguments: &[&str]) -> Command {
        // The test runner may have inherited ignored signals, which a shell cannot trap, so reset them.
        let mut command = bare_command("env");
        command.args(["--default-signal=HUP,INT,QUIT,TERM", program]).args(arguments);
        command.env("SHELL", "/bin/sh").env("CONSUL_HTTP_ADDR", self.machine.socket(8500).to_string());
        command.current_dir(self.directory.path()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    }

    fn reset(&self) {
        for name in ["log", "pid", "may-exit"] {
            drop(fs::remove_file(self.directory.path().join(name)));
        }
    }

    /// Starts corediscover, and waits until the app runs.
    fn start(&self, arguments: &[&str]) -> Running {
        self.reset();
        let running = Running::start(arguments[0], &mut self.command(binary().to_str().unwrap(), arguments));
        self.logs("started\n");
        // The app may run before its parent has finished starting it.
        until_asleep(&running.id().to_string());
        running
    }

    #[track_caller]
    fn logs(&self, wanted: &str) {
        eventually(TIMEOUT, &format!("the log is {wanted:?}"), || (self.read("log") == wanted).then_some(()));
    }

    fn app_runs(&self) -> bool {
        // Reading the link also fails for a zombie process.
        fs::read_link(format!("/proc/{}/exe", self.read("pid").trim())).is_ok()
    }

    /// Waits until the app has logged `before`, lets it finish, and returns the exit code of `running`.
    #[track_caller]
    fn shuts_down(&self, running: &mut Running, before: &str) -> Option<i32> {
        self.logs(before);
        self.write("may-exit", "");
        let code = running.exit_code(TIMEOUT);
        assert!(!self.app_runs(), "the app has outlived its parent");
        assert_eq!(self.read("log"), format!("{before}done\n"));
        code
    }
}

#[test]
fn lock_forwards_signals_and_waits_for_the_child_to_shut_down() {
    let fixture = Fixture::new();
    for script in ["./app", "./no-shebang", "A=b ./app 'c d'", "./app; echo next >> log", "true | ./app"] {
        for (signal, name) in [(Signal::SIGTERM, "term"), (Signal::SIGQUIT, "quit")] {
            let mut lock = fixture.start(&["lock", "job", script]);
            lock.signal(Signal::SIGHUP);
            fixture.logs("started\nhup\n");
            lock.signal(signal);
            assert_eq!(
                fixture.shuts_down(&mut lock, &format!("started\nhup\n{name}\n")),
                Some(0),
                "{script}"
            );
        }
    }
    // Either signal kills the wrapper immediately, but `lock` holds the lock until the app has exited too.
    let mut lock = fixture.start(&["lock", "job", "./wrapper"]);
    lock.signal(Signal::SIGTERM);
    fixture.shuts_down(&mut lock, "started\nterm\n");
    let mut lock = fixture.start(&["lock", "job", "echo $$ > shell; ./app & wait"]);
    until_asleep(fixture.read("shell").trim());
    lock.signal(Signal::SIGHUP);
    eventually(TIMEOUT, "the app is stopped", || fixture.read("log").contains("term\n").then_some(()));
    fixture.write("may-exit", "");
    lock.exit_code(TIMEOUT);
    assert!(!fixture.app_runs());
}

#[test]
fn all_child_processes_exit_when_lock_is_killed() {
    let fixture = Fixture::new();
    let scripts = ["./app", "./app; echo next >> log", "./app | cat", "./wrapper", "./app & wait"];
    for (number, script) in scripts.into_iter().enumerate() {
        fixture.start(&["lock", &format!("job-{number}"), script]).kill();
        fixture.logs("started\nterm\n");
        // The last app does not exit by itself, and is killed.
        let exits = number + 1 < scripts.len();
        if exits {
            fixture.write("may-exit", "");
        }
        eventually(TIMEOUT, &format!("`{script}` exits"), || (!fixture.app_runs()).then_some(()));
        assert_eq!(fixture.read("log"), if exits { "started\nterm\ndone\n" } else { "started\nterm\n" });
    }
}

#[test]
fn child_gets_sigterm_when_lock_and_its_guard_are_both_killed() {
    let fixture = Fixture::new();
    let mut lock = fixture.start(&["lock", "job", "./app"]);
    let threads = fs::read_dir(format!("/proc/{}/task", lock.id())).unwrap().count();
    assert_eq!(threads, 1, "the app would get SIGTERM once for each thread");
    let children = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", lock.id())).unwrap();
    let is_guard =
        |pid: &&str| std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap().contains("--guard");
    let guard = children.split_whitespace().find(is_guard).unwrap();
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(guard.parse().unwrap()), Signal::SIGKILL).unwrap();
    lock.kill();
    fixture.logs("started\nterm\n");
    fixture.write("may-exit", "");
    eventually(TIMEOUT, "the app exits", || (!fixture.app_runs()).then_some(()));
}

#[test]
fn child_on_a_terminal_reads_input_and_exits_on_ctrl_c_or_with_lock() {
    let fixture = Fixture::new();
    for is_killed in [false, true] {
        fixture.reset();
        // The outer shell keeps the terminal open, so that a hangup cannot terminate the app.
        let line = format!(
            "trap : INT; '{}' lock -pass-stdin job 'echo $PPID > lock; read a; echo $a > input; ./wrapper'; \
             echo $? > code; read a",
            binary().display()
        );
        let mut script = fixture.command("script", &["--quiet", "--command", &line, "/dev/null"]);
        let mut script = script.stdin(Stdio::piped()).spawn().unwrap();
        let mut keyboard = script.stdin.take().unwrap();
        let _terminal = Running::of("script", script);
        keyboard.write_all(b"hello\n").unwrap();
        fixture.logs("started\n");
        assert_eq!(fixture.read("input"), "hello\n");
        let signal = if is_killed {
            let lock = nix::unistd::Pid::from_raw(fixture.read("lock").trim().parse().unwrap());
            nix::sys::signal::kill(lock, Signal::SIGKILL).unwrap();
            "started\nterm\n"
        } else {
            keyboard.write_all(b"\x03").unwrap();
            "started\nint\n"
        };
        eventually(TIMEOUT, signal, || fixture.read("log").starts_with(signal).then_some(()));
        fixture.write("may-exit", "");
        let code = if is_killed { "137\n" } else { "0\n" };
        eventually(TIMEOUT, "`lock` and the app exit", || {
            (fixture.read("code") == code && !fixture.app_runs()).then_some(())
        });
        assert!(fixture.read("log").ends_with("done\n"), "{}", fixture.read("log"));
    }
}

#[test]
fn template_sends_reload_and_kill_signals_to_the_program_behind_the_shell() {
    let fixture = Fixture::new();
    let commands = [r#"["./app"]"#, r#""./no-shebang -v""#, r#""cd . && A=b ./app; echo next >> log""#];
    for (number, command) in commands.into_iter().enumerate() {
        fixture.write("config.hcl", &format!("exec {{\n command = {command}\n}}\n"));
        let signals = ["-exec-reload-signal", "SIGHUP", "-exec-kill-signal", "SIGTERM"];
        let flags = ["template", "-template", "in.ctmpl:out", "-config", "config.hcl"];
        for (signal, code) in [(Signal::SIGINT, 12), (Signal::SIGTERM, 7)] {
            let mut template = fixture.start(&[&flags[..], &signals].concat());
            assert!(fixture.machine.put("/v1/kv/mode", &format!("{number} {signal}")));
            fixture.logs("started\nhup\n");
            template.signal(signal);
            assert_eq!(fixture.shuts_down(&mut template, "started\nhup\nterm\n"), Some(code), "{command}");
        }
    }
    let mut template = fixture.start(&["template", "-template", "in.ctmpl:out", "-exec", "./wrapper"]);
    template.signal(Signal::SIGTERM);
    assert_eq!(fixture.shuts_down(&mut template, "started\nterm\n"), Some(143));
}

#[test]
fn watch_waits_for_all_handler_processes_to_shut_down() {
    let fixture = Fixture::new();
    let mut watch = fixture.start(&["watch", "-type=key", "-key=a", "./app; echo next >> log"]);
    watch.signal(Signal::SIGTERM);
    assert_eq!(fixture.shuts_down(&mut watch, "started\nterm\n"), Some(0));
}

mod system {
    use super::*;

    #[test]
    fn commands_without_shell_syntax_run_on_a_system_without_a_shell() {
        let fixture = Fixture::new();
        // Hide /usr/bin, and /bin unless it is a symlink, so that only the copy of busybox is available.
        fs::copy("/usr/bin/busybox", fixture.directory.path().join("busybox")).unwrap();
        let hide = r#"mount -t tmpfs none /usr/bin && { [ -L /bin ] || ./busybox mount -t tmpfs none /bin; } && exec "$@""#;
        let program = binary().display().to_string();
        for arguments in [
            &["lock", "job", "./busybox echo ran"][..],
            &["template", "-once", "-template", "in.ctmpl:one", "-exec", "./busybox echo ran"],
            &["template", "-once", "-template", "in.ctmpl:two:./busybox echo ran"],
        ] {
            let mut command = fixture.command("unshare", &["--mount", "sh", "-c", hide, "sh", &program]);
            let output =
                command.args(arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap();
            let (code, stdout, stderr) = decode_output(&output);
            assert_eq!((code, stdout.as_str()), (0, "ran\n"), "{arguments:?}: {stderr}");
        }
    }
}
