//! Tests `exec`, which runs a command on several machines.

use std::io::Write as _;
use std::process::Stdio;

use serde_json::json;

use crate::manual::lines;
use crate::support::decode_output;
use crate::support::machine::{Machine, formed};

/// The flags that enable remote execution on an agent.
const ENABLE_EXEC: [&str; 2] = ["-hcl", "disable_remote_exec = false"];
/// Gives a busy machine time to acknowledge a command. `exec` also waits this long after the last response.
const WAIT: &str = "-wait=15s";

#[test]
fn command_runs_only_on_machines_that_enable_remote_exec() {
    let server = Machine::agent("m1", &[&["-server", "-bootstrap"][..], &ENABLE_EXEC].concat()).started();
    let join = server.address.to_string();
    let client = Machine::agent("m2", &[&["-retry-join", &join][..], &ENABLE_EXEC].concat()).started();
    let closed = Machine::agent("m3", &["-retry-join", &join]).started();
    formed(&[&server, &client, &closed], 3);

    let (code, text, errors) = closed.command(&["exec", WAIT, "echo hello; echo bad >&2; exit 3"]);
    assert_eq!((code, errors.as_str()), (2, ""), "{text}");
    for name in ["m1", "m2"] {
        let written = format!("    {name}: hello\n    {name}: bad\n    {name}:\n");
        let ended = format!("==> {name}: finished with exit code 3\n");
        assert!(text.contains(&written) && text.contains(&ended), "{text}");
    }
    assert!(text.ends_with("\n2 / 2 node(s) completed / acknowledged\n") && !text.contains("m3"), "{text}");

    let (code, text, errors) = server.command(&["exec", "-wait=500ms", "-node=^m3$", "touch", "/never"]);
    assert_eq!((code, text.as_str()), (0, "0 / 0 node(s) completed / acknowledged\n"));
    assert!(errors.contains("disable_remote_exec = false"), "{errors}");

    // `exec` leaves no KV entries or events behind.
    assert_eq!(server.command(&["kv", "get", "-keys", "_rexec/"]).1, "");
    assert_eq!(server.get("/v1/event/list"), Some(json!([])));
}

#[test]
fn documented_exec_examples_run() {
    let machine = Machine::agent("db1", &[&["-dev"][..], &ENABLE_EXEC].concat()).started();
    formed(&[&machine], 1);
    assert!(machine.put("/v1/agent/service/register", r#"{"Name": "web"}"#));
    let [kernels, disks, script] = lines("Remote commands");
    let run = |line: &str, input: &str| {
        let line = line.replace("sudo ", "").replace("exec ", &format!("exec {WAIT} "));
        let mut shell = machine.shell(&line);
        shell.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut typed = shell.spawn().unwrap();
        typed.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let (code, text, errors) = decode_output(&typed.wait_with_output().unwrap());
        assert_eq!(code, 0, "{line}: {text}{errors}");
        text
    };
    assert!(run(&kernels, "").contains("    db1: "));
    assert!(run(&disks, "").contains("    db1: "));
    let text = run(&script.replace(" < collect.sh", ""), "#!/bin/sh\necho \"collected $0\"\n");
    assert!(text.starts_with("    db1: collected /"), "{text}");
}
