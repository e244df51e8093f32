//! Tests for long-running `template` processes: tracking services, reloading, surviving the loss of the
//! leader, and supervising a child process.

use std::fs::{self, File};
use std::process::Stdio;
use std::time::Instant;

use nix::sys::signal::Signal;

use super::Fixture;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{Running, eventually};

const INSTANCES: &str = "{{ range service \"web\" }}{{ .Port }}\n{{ end }}";
/// A child process that logs its start and each signal to the file `events`. It exits with status 7 on SIGTERM.
const PROGRAM: &str = "trap 'echo hup >> events' HUP; trap 'echo term >> events; exit 7' TERM; \
                       trap 'echo int >> events; exit 0' INT; echo begin $(cat out) >> events; \
                       while true; do sleep 0.05; done";

fn register(machine: &Machine, port: u16) {
    let service = format!(r#"{{"ID": "web-{port}", "Name": "web", "Port": {port}}}"#);
    assert!(machine.put("/v1/agent/service/register", &service));
}

#[test]
fn rerenders_and_runs_command_on_each_service_change() {
    let fixture = Fixture::new();
    fixture.write("in.ctmpl", INSTANCES);
    register(&fixture.machine, 8001);
    let mut running =
        fixture.start(&["-template", "in.ctmpl:out:cat out >> seen; exit 1", "-pid-file", "pid"]);
    fixture.wait_for_content("out", "8001\n");
    assert_eq!(fixture.read("pid").unwrap().trim(), running.id().to_string());
    register(&fixture.machine, 8002);
    fixture.wait_for_content("out", "8001\n8002\n");
    // A failing command does not stop the process.
    fixture.wait_for_content("seen", "8001\n8001\n8002\n");
    assert!(fixture.machine.put("/v1/agent/service/deregister/web-8001", ""));
    fixture.wait_for_content("out", "8002\n");

    // SIGHUP reloads the templates. If one is invalid, the current configuration is kept.
    fixture.write("in.ctmpl", "{{ if }}");
    running.signal(Signal::SIGHUP);
    fixture.wait_for_substring("log", "keeping the current configuration");
    fixture.write("in.ctmpl", "new {{ range service \"web\" }}{{ .Port }}{{ end }}");
    running.signal(Signal::SIGHUP);
    fixture.wait_for_content("out", "new 8002");
    running.signal(Signal::SIGINT);
    assert_eq!(running.exit_code(TIMEOUT), Some(12));
    assert_eq!(fixture.read("pid"), None);
}

#[test]
fn rejected_reload_keeps_the_log_level() {
    let fixture = Fixture::new();
    let configure = |level: &str, contents: &str| {
        let template = format!("template {{\n contents = \"{contents}\"\n destination = \"out\"\n}}\n");
        fixture.write("config.hcl", &format!("log_level = \"{level}\"\n{template}"));
    };
    configure("info", "text");
    let log = File::create(fixture.path("log")).unwrap();
    let mut command = fixture.command(&["-config", "config.hcl"]);
    let running = Running::start("template", command.stdout(Stdio::null()).stderr(log));
    fixture.wait_for_content("out", "text");
    configure("err", "{{ if }}");
    for round in 1..=2 {
        running.signal(Signal::SIGHUP);
        eventually(TIMEOUT, "the reload is rejected", || {
            (fixture.read("log")?.matches("keeping the current configuration").count() == round).then_some(())
        });
    }
    let log = fixture.read("log").unwrap();
    assert_eq!(log.matches("reloading the configuration").count(), 2, "{log}");
}

#[test]
fn reload_can_change_the_kill_signal() {
    let fixture = Fixture::new();
    let configure = |signal: &str, contents: &str| {
        let template = format!("template {{\n contents = \"{contents}\"\n destination = \"out\"\n}}\n");
        fixture.write("config.hcl", &format!("kill_signal = \"{signal}\"\n{template}"));
    };
    configure("SIGINT", "one");
    let mut running = fixture.start(&["-config", "config.hcl"]);
    fixture.wait_for_content("out", "one");
    // SIGKILL cannot be caught, so this reload is rejected.
    configure("SIGKILL", "two");
    running.signal(Signal::SIGHUP);
    fixture.wait_for_substring("log", "keeping the current configuration");
    configure("SIGPWR", "three");
    running.signal(Signal::SIGHUP);
    fixture.wait_for_content("out", "three");
    running.signal(Signal::SIGPWR);
    assert_eq!(running.exit_code(TIMEOUT), Some(12));
}

#[test]
fn reload_lets_running_commands_finish() {
    let fixture = Fixture::new();
    fixture.write("in.ctmpl", "text");
    let template = "in.ctmpl:out:echo begin >> seen; until test -e go; do sleep 0.05; done; echo end >> seen";
    let running = fixture.start(&["-template", template]);
    fixture.wait_for_content("seen", "begin\n");
    running.signal(Signal::SIGHUP);
    fixture.wait_for_substring("log", "reloading the configuration");
    fixture.write("go", "");
    fixture.wait_for_content("seen", "begin\nend\n");
}

#[test]
fn non_fatal_error_does_not_block_other_templates() {
    let fixture = Fixture::new();
    fixture.write("bad.ctmpl", "{{ if }}");
    fixture.write("number.ctmpl", "{{ key \"number\" | parseInt }}");
    fixture.write("good.ctmpl", "{{ key \"number\" }}");
    fixture.put("number", "x");
    let templates = ["-template", "bad.ctmpl:a", "-template", "number.ctmpl:b", "-template", "good.ctmpl:c"];
    let mut running = fixture.start(&[&["-template-error-fatal=false"][..], &templates].concat());
    fixture.wait_for_content("c", "x");
    fixture.wait_for_substring("log", "bad.ctmpl:1:");
    fixture.wait_for_substring("log", "error calling parseInt");
    fixture.put("number", "7");
    fixture.wait_for_content("b", "7");
    assert!(running.is_alive());
    fixture.write("bad.ctmpl", "good now");
    running.signal(Signal::SIGHUP);
    fixture.wait_for_content("a", "good now");
}

#[test]
fn rejected_file_is_written_once_its_check_passes() {
    let fixture = Fixture::new();
    let block = "template {\n contents = \"text\"\n destination = \"out\"\n check_command = \"test -e ready && test -e %s\"\n}\n";
    fixture.write("config.hcl", block);
    let _running = fixture.start(&["-config", "config.hcl"]);
    fixture.wait_for_substring("log", "rejected the new version");
    assert_eq!(fixture.read("out"), None);
    fixture.write("ready", "");
    fixture.wait_for_content("out", "text");
}

#[test]
fn wait_batches_changes_before_writing() {
    let fixture = Fixture::new();
    fixture.write("in.ctmpl", "{{ key \"number\" }}");
    fixture.put("number", "0");
    let _running =
        fixture.start(&["-wait", "1s:20s", "-template", "in.ctmpl:out:cat out >> seen; echo >> seen"]);
    fixture.wait_for_content("seen", "0\n");
    let began = Instant::now();
    for number in 1..=5 {
        fixture.put("number", &number.to_string());
    }
    fixture.wait_for_content("out", "5");
    fixture.wait_for_substring("seen", "5\n");
    // Each write follows a full second without changes. That allows one write, unless the test itself was slow.
    let seconds = usize::try_from(began.elapsed().as_secs()).unwrap();
    let seen = fixture.read("seen").unwrap();
    assert!(seen.lines().skip(1).count() <= seconds, "too many writes in {seconds} s: {seen:?}");
}

#[test]
fn keeps_last_rendered_file_while_there_is_no_leader() {
    let mut server = Machine::agent("m1", &["-server", "-bootstrap"]).started();
    let client = Machine::agent("m2", &["-retry-join", &server.address.to_string()]).started();
    formed(&[&server, &client], 2);
    register(&client, 8001);
    let mut fixture = Fixture::at(client);
    fixture.write("in.ctmpl", INSTANCES);
    let mut running = fixture.start(&["-consul-retry-max-backoff", "100ms", "-template", "in.ctmpl:out"]);
    fixture.wait_for_content("out", "8001\n");

    // Kill the local agent as well, and restart it while there is no leader.
    server.kill();
    fixture.machine.kill();
    fixture.wait_for_substring("log", "cannot reach the agent");
    fixture.machine.start();
    eventually(TIMEOUT, "the agent responds again", || fixture.machine.get("/v1/agent/self"));
    assert!(running.is_alive());
    assert_eq!(fixture.read("out").as_deref(), Some("8001\n"));

    server.start();
    formed(&[&server, &fixture.machine], 2);
    register(&fixture.machine, 8002);
    fixture.wait_for_content("out", "8001\n8002\n");
}

/// Starts `template` with [`PROGRAM`] as its child process and a template that reads one KV entry.
fn supervised(fixture: &Fixture, more: &[&str]) -> Running {
    fixture.write("in.ctmpl", "{{ key \"mode\" }}");
    fixture.put("mode", "one");
    let arguments = [&["-template", "in.ctmpl:out", "-exec", PROGRAM][..], more].concat();
    let running = fixture.start(&arguments);
    fixture.wait_for_content("events", "begin one\n");
    running
}

#[test]
fn child_is_restarted_or_signalled_on_change() {
    let fixture = Fixture::new();
    let mut running = supervised(&fixture, &[]);
    fixture.put("mode", "two");
    fixture.wait_for_content("events", "begin one\nint\nbegin two\n");
    running.signal(Signal::SIGTERM);
    assert_eq!(running.exit_code(TIMEOUT), Some(7), "the child's exit code is propagated");
    fixture.wait_for_substring("log", "child process exited with code 7");

    fs::remove_file(fixture.path("events")).unwrap();
    let mut running =
        supervised(&fixture, &["-exec-reload-signal", "SIGHUP", "-exec-kill-signal", "SIGTERM"]);
    fixture.put("mode", "three");
    fixture.wait_for_content("events", "begin one\nhup\n");
    running.signal(Signal::SIGINT);
    assert_eq!(running.exit_code(TIMEOUT), Some(12));
    assert_eq!(fixture.read("events").as_deref(), Some("begin one\nhup\nterm\n"));
}

/// Waits until the process has handled all signals sent so far: none is pending, and all of its threads are
/// sleeping.
#[track_caller]
fn until_signals_are_handled(running: &Running) {
    eventually(TIMEOUT, "the process has handled its signals", || {
        let is_idle = |thread: fs::DirEntry| {
            let status = fs::read_to_string(thread.path().join("status")).unwrap_or_default();
            status.contains("State:\tS") && status.contains("ShdPnd:\t0000000000000000")
        };
        fs::read_dir(format!("/proc/{}/task", running.id())).ok()?.flatten().all(is_idle).then_some(())
    });
}

#[test]
fn stop_signal_is_honoured_during_child_restart() {
    let fixture = Fixture::new();
    fixture.write("in.ctmpl", "{{ key \"mode\" }}");
    // After SIGINT, the child does not exit until the file `go` exists.
    let program = "trap 'echo asked >> events; until test -e go; do sleep 0.05; done; exit 0' INT; \
                   echo begin >> events; while true; do sleep 0.05; done";
    for (signal, code) in [(Signal::SIGINT, 12), (Signal::SIGTERM, 0)] {
        fixture.write("events", "");
        fixture.put("mode", "one");
        let mut running = fixture.start(&["-template", "in.ctmpl:out", "-exec", program]);
        fixture.wait_for_content("events", "begin\n");
        fixture.put("mode", "two");
        fixture.wait_for_content("events", "begin\nasked\n");
        running.signal(signal);
        until_signals_are_handled(&running);
        fixture.write("go", "");
        assert_eq!(running.exit_code(TIMEOUT), Some(code), "{signal}");
        assert_eq!(
            fixture.read("events").as_deref(),
            Some("begin\nasked\n"),
            "{signal}: the child is not restarted"
        );
        fs::remove_file(fixture.path("go")).unwrap();
    }
}

#[test]
fn after_reload_child_restarts_only_once_all_files_are_rendered() {
    let fixture = Fixture::new();
    let program = "trap 'echo int >> events; exit 0' INT; echo begin $(cat late) >> events; while true; do sleep 0.05; done";
    let template = |contents: &str, destination: &str| {
        format!("template {{\n contents = \"{contents}\"\n destination = \"{destination}\"\n}}\n")
    };
    let configure = |templates: &str| {
        fixture.write("config.hcl", &format!("exec {{\n command = \"{program}\"\n}}\n{templates}"));
    };
    configure(&template("one", "out"));
    let mut running = fixture.start(&["-config", "config.hcl"]);
    fixture.wait_for_content("events", "begin\n");
    configure(&(template("two", "out") + &template("{{ key \\\"late\\\" }}", "late")));
    running.signal(Signal::SIGHUP);
    fixture.wait_for_content("out", "two");
    fixture.put("late", "there");
    fixture.wait_for_content("events", "begin\nint\nbegin there\n");
    // Stop gracefully, because killing `template` would leave the child running.
    running.signal(Signal::SIGINT);
    assert_eq!(running.exit_code(TIMEOUT), Some(12));
}

#[test]
fn once_mode_runs_each_command_once_while_other_templates_wait() {
    let fixture = Fixture::new();
    fixture.put("number", "1");
    fixture.write("number.ctmpl", "{{ key \"number\" }}");
    fixture.write("late.ctmpl", "{{ key \"late\" }}");
    let number = "number.ctmpl:number:cat number >> seen; echo >> seen";
    let mut running = fixture.start(&["-once", "-template", number, "-template", "late.ctmpl:late"]);
    fixture.wait_for_content("seen", "1\n");
    fixture.put("number", "2");
    fixture.put("late", "there");
    assert_eq!(running.exit_code(TIMEOUT), Some(0));
    assert_eq!(fixture.read("seen").as_deref(), Some("1\n"));
}

#[test]
fn once_mode_waits_for_child_to_exit() {
    let fixture = Fixture::new();
    fixture.put("mode", "one");
    fixture.write("in.ctmpl", "{{ key \"mode\" }}");
    let (code, text, errors) =
        fixture.run(&["-once", "-template", "in.ctmpl:out", "-exec", "cat out; exit 3"]);
    assert_eq!((code, text.as_str()), (3, "one"), "{errors}");
}
