//! Templates that run for long: they follow services, survive the loss of the leader, and tell the program beside them.

use std::fs::{self, File};
use std::process::Stdio;
use std::time::Instant;

use nix::sys::signal::Signal;

use super::Desk;
use crate::support::machine::{Machine, PATIENCE, formed};
use crate::support::{Running, eventually};

const INSTANCES: &str = "{{ range service \"web\" }}{{ .Port }}\n{{ end }}";
/// A program that tells what it hears, and ends with 7 when it is asked to.
const PROGRAM: &str = "trap 'echo hup >> told' HUP; trap 'echo term >> told; exit 7' TERM; \
                       trap 'echo int >> told; exit 0' INT; echo begin $(cat out) >> told; \
                       while true; do sleep 0.05; done";

fn register(machine: &Machine, port: u16) {
    let service = format!(r#"{{"ID": "web-{port}", "Name": "web", "Port": {port}}}"#);
    assert!(machine.put("/v1/agent/service/register", &service));
}

#[test]
fn a_file_follows_a_service_and_its_command_runs_after_each_change() {
    let desk = Desk::new();
    desk.write("in.ctmpl", INSTANCES);
    register(&desk.machine, 8001);
    let mut running = desk.start(&["-template", "in.ctmpl:out:cat out >> seen; exit 1", "-pid-file", "pid"]);
    desk.becomes("out", "8001\n");
    assert_eq!(desk.read("pid").unwrap().trim(), running.id().to_string());
    register(&desk.machine, 8002);
    desk.becomes("out", "8001\n8002\n");
    // A command that fails ends nothing.
    desk.becomes("seen", "8001\n8001\n8002\n");
    assert!(desk.machine.put("/v1/agent/service/deregister/web-8001", ""));
    desk.becomes("out", "8002\n");

    // New templates are read when it is asked to, and a mistake in one changes nothing.
    desk.write("in.ctmpl", "{{ if }}");
    running.signal(Signal::SIGHUP);
    desk.has("log", "everything stays as it is");
    desk.write("in.ctmpl", "new {{ range service \"web\" }}{{ .Port }}{{ end }}");
    running.signal(Signal::SIGHUP);
    desk.becomes("out", "new 8002");
    running.signal(Signal::SIGINT);
    assert_eq!(running.exit_code(PATIENCE), Some(12));
    assert_eq!(desk.read("pid"), None);
}

#[test]
fn a_reload_that_is_refused_leaves_the_log_level() {
    let desk = Desk::new();
    let configure = |level: &str, contents: &str| {
        let template = format!("template {{\n contents = \"{contents}\"\n destination = \"out\"\n}}\n");
        desk.write("config.hcl", &format!("log_level = \"{level}\"\n{template}"));
    };
    configure("info", "text");
    let log = File::create(desk.path("log")).unwrap();
    let mut command = desk.command(&["-config", "config.hcl"]);
    let running = Running::start("template", command.stdout(Stdio::null()).stderr(log));
    desk.becomes("out", "text");
    configure("err", "{{ if }}");
    for round in 1..=2 {
        running.signal(Signal::SIGHUP);
        eventually(PATIENCE, "the reload is refused", || {
            (desk.read("log")?.matches("everything stays as it is").count() == round).then_some(())
        });
    }
    let log = desk.read("log").unwrap();
    assert_eq!(log.matches("reading the configuration again").count(), 2, "{log}");
}

#[test]
fn a_reload_can_choose_another_signal_to_stop() {
    let desk = Desk::new();
    let configure = |signal: &str, contents: &str| {
        let template = format!("template {{\n contents = \"{contents}\"\n destination = \"out\"\n}}\n");
        desk.write("config.hcl", &format!("kill_signal = \"{signal}\"\n{template}"));
    };
    configure("SIGINT", "one");
    let mut running = desk.start(&["-config", "config.hcl"]);
    desk.becomes("out", "one");
    // Nobody can catch this one.
    configure("SIGKILL", "two");
    running.signal(Signal::SIGHUP);
    desk.has("log", "everything stays as it is");
    configure("SIGPWR", "three");
    running.signal(Signal::SIGHUP);
    desk.becomes("out", "three");
    running.signal(Signal::SIGPWR);
    assert_eq!(running.exit_code(PATIENCE), Some(12));
}

#[test]
fn a_reload_lets_running_commands_come_to_their_end() {
    let desk = Desk::new();
    desk.write("in.ctmpl", "text");
    let template = "in.ctmpl:out:echo begin >> seen; until test -e go; do sleep 0.05; done; echo end >> seen";
    let running = desk.start(&["-template", template]);
    desk.becomes("seen", "begin\n");
    running.signal(Signal::SIGHUP);
    desk.has("log", "reading the configuration again");
    desk.write("go", "");
    desk.becomes("seen", "begin\nend\n");
}

#[test]
fn a_mistake_that_is_not_fatal_keeps_no_other_template_back() {
    let desk = Desk::new();
    desk.write("bad.ctmpl", "{{ if }}");
    desk.write("number.ctmpl", "{{ key \"number\" | parseInt }}");
    desk.write("good.ctmpl", "{{ key \"number\" }}");
    desk.put("number", "x");
    let templates = ["-template", "bad.ctmpl:a", "-template", "number.ctmpl:b", "-template", "good.ctmpl:c"];
    let mut running = desk.start(&[&["-template-error-fatal=false"][..], &templates].concat());
    desk.becomes("c", "x");
    desk.has("log", "bad.ctmpl:1:");
    desk.has("log", "error calling parseInt");
    desk.put("number", "7");
    desk.becomes("b", "7");
    assert!(running.is_alive());
    desk.write("bad.ctmpl", "good now");
    running.signal(Signal::SIGHUP);
    desk.becomes("a", "good now");
}

#[test]
fn a_version_that_is_refused_for_a_while_is_written_later() {
    let desk = Desk::new();
    let block = "template {\n contents = \"text\"\n destination = \"out\"\n check_command = \"test -e ready && test -e %s\"\n}\n";
    desk.write("config.hcl", block);
    let _running = desk.start(&["-config", "config.hcl"]);
    desk.has("log", "refuses the new version");
    assert_eq!(desk.read("out"), None);
    desk.write("ready", "");
    desk.becomes("out", "text");
}

#[test]
fn changes_are_collected_before_a_file_is_written() {
    let desk = Desk::new();
    desk.write("in.ctmpl", "{{ key \"number\" }}");
    desk.put("number", "0");
    let _running =
        desk.start(&["-wait", "1s:20s", "-template", "in.ctmpl:out:cat out >> seen; echo >> seen"]);
    desk.becomes("seen", "0\n");
    let began = Instant::now();
    for number in 1..=5 {
        desk.put("number", &number.to_string());
    }
    desk.becomes("out", "5");
    desk.has("seen", "5\n");
    // Each write follows a full second without changes. That allows one write, unless the test itself was slow.
    let seconds = usize::try_from(began.elapsed().as_secs()).unwrap();
    let seen = desk.read("seen").unwrap();
    assert!(seen.lines().skip(1).count() <= seconds, "too many writes in {seconds} s: {seen:?}");
}

#[test]
fn the_last_file_stays_while_there_is_no_leader() {
    let mut server = Machine::agent("m1", &["-server", "-bootstrap"]).started();
    let client = Machine::agent("m2", &["-retry-join", &server.address.to_string()]).started();
    formed(&[&server, &client], 2);
    register(&client, 8001);
    let mut desk = Desk::at(client);
    desk.write("in.ctmpl", INSTANCES);
    let mut running = desk.start(&["-consul-retry-max-backoff", "100ms", "-template", "in.ctmpl:out"]);
    desk.becomes("out", "8001\n");

    // Its own agent is gone too, and comes back without a leader.
    server.kill();
    desk.machine.kill();
    desk.has("log", "cannot reach the agent");
    desk.machine.start();
    eventually(PATIENCE, "the agent answers again", || desk.machine.get("/v1/agent/self"));
    assert!(running.is_alive());
    assert_eq!(desk.read("out").as_deref(), Some("8001\n"));

    server.start();
    formed(&[&server, &desk.machine], 2);
    register(&desk.machine, 8002);
    desk.becomes("out", "8001\n8002\n");
}

/// Starts the program beside a template of one key.
fn supervised(desk: &Desk, more: &[&str]) -> Running {
    desk.write("in.ctmpl", "{{ key \"mode\" }}");
    desk.put("mode", "one");
    let arguments = [&["-template", "in.ctmpl:out", "-exec", PROGRAM][..], more].concat();
    let running = desk.start(&arguments);
    desk.becomes("told", "begin one\n");
    running
}

#[test]
fn the_program_beside_it_is_started_anew_or_hears_a_signal() {
    let desk = Desk::new();
    let mut running = supervised(&desk, &[]);
    desk.put("mode", "two");
    desk.becomes("told", "begin one\nint\nbegin two\n");
    running.signal(Signal::SIGTERM);
    assert_eq!(running.exit_code(PATIENCE), Some(7), "its exit code is that of the program");
    desk.has("log", "child process exited with code 7");

    fs::remove_file(desk.path("told")).unwrap();
    let mut running = supervised(&desk, &["-exec-reload-signal", "SIGHUP", "-exec-kill-signal", "SIGTERM"]);
    desk.put("mode", "three");
    desk.becomes("told", "begin one\nhup\n");
    running.signal(Signal::SIGINT);
    assert_eq!(running.exit_code(PATIENCE), Some(12));
    assert_eq!(desk.read("told").as_deref(), Some("begin one\nhup\nterm\n"));
}

/// Waits until the process has handled the signals sent so far: none is pending, and all of its threads sleep again.
#[track_caller]
fn until_signals_are_handled(running: &Running) {
    eventually(PATIENCE, "the process has handled its signals", || {
        let is_idle = |thread: fs::DirEntry| {
            let status = fs::read_to_string(thread.path().join("status")).unwrap_or_default();
            status.contains("State:\tS") && status.contains("ShdPnd:\t0000000000000000")
        };
        fs::read_dir(format!("/proc/{}/task", running.id())).ok()?.flatten().all(is_idle).then_some(())
    });
}

#[test]
fn a_signal_to_stop_counts_while_the_program_is_started_anew() {
    let desk = Desk::new();
    desk.write("in.ctmpl", "{{ key \"mode\" }}");
    // After SIGINT, the program does not exit until the file `go` exists.
    let program = "trap 'echo asked >> told; until test -e go; do sleep 0.05; done; exit 0' INT; \
                   echo begin >> told; while true; do sleep 0.05; done";
    for (signal, code) in [(Signal::SIGINT, 12), (Signal::SIGTERM, 0)] {
        desk.write("told", "");
        desk.put("mode", "one");
        let mut running = desk.start(&["-template", "in.ctmpl:out", "-exec", program]);
        desk.becomes("told", "begin\n");
        desk.put("mode", "two");
        desk.becomes("told", "begin\nasked\n");
        running.signal(signal);
        until_signals_are_handled(&running);
        desk.write("go", "");
        assert_eq!(running.exit_code(PATIENCE), Some(code), "{signal}");
        assert_eq!(desk.read("told").as_deref(), Some("begin\nasked\n"), "{signal}: it does not begin again");
        fs::remove_file(desk.path("go")).unwrap();
    }
}

#[test]
fn after_a_reload_the_program_waits_for_all_files_again() {
    let desk = Desk::new();
    let program = "trap 'echo int >> told; exit 0' INT; echo begin $(cat late) >> told; while true; do sleep 0.05; done";
    let template = |contents: &str, destination: &str| {
        format!("template {{\n contents = \"{contents}\"\n destination = \"{destination}\"\n}}\n")
    };
    let configure = |templates: &str| {
        desk.write("config.hcl", &format!("exec {{\n command = \"{program}\"\n}}\n{templates}"));
    };
    configure(&template("one", "out"));
    let mut running = desk.start(&["-config", "config.hcl"]);
    desk.becomes("told", "begin\n");
    configure(&(template("two", "out") + &template("{{ key \\\"late\\\" }}", "late")));
    running.signal(Signal::SIGHUP);
    desk.becomes("out", "two");
    desk.put("late", "there");
    desk.becomes("told", "begin\nint\nbegin there\n");
    // Killing `template` would leave the program running.
    running.signal(Signal::SIGINT);
    assert_eq!(running.exit_code(PATIENCE), Some(12));
}

#[test]
fn with_once_each_command_runs_once_however_long_other_files_take() {
    let desk = Desk::new();
    desk.put("number", "1");
    desk.write("number.ctmpl", "{{ key \"number\" }}");
    desk.write("late.ctmpl", "{{ key \"late\" }}");
    let number = "number.ctmpl:number:cat number >> seen; echo >> seen";
    let mut running = desk.start(&["-once", "-template", number, "-template", "late.ctmpl:late"]);
    desk.becomes("seen", "1\n");
    desk.put("number", "2");
    desk.put("late", "there");
    assert_eq!(running.exit_code(PATIENCE), Some(0));
    assert_eq!(desk.read("seen").as_deref(), Some("1\n"));
}

#[test]
fn with_once_the_program_runs_to_its_end() {
    let desk = Desk::new();
    desk.put("mode", "one");
    desk.write("in.ctmpl", "{{ key \"mode\" }}");
    let (code, text, errors) = desk.run(&["-once", "-template", "in.ctmpl:out", "-exec", "cat out; exit 3"]);
    assert_eq!((code, text.as_str()), (3, "one"), "{errors}");
}
