//! Tests logging: streaming over HTTP, log files, JSON output, and changing the level with a reload.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use serde_json::Value;

use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

/// Streams a machine's log. The result contains log lines and the framing lines of HTTP chunked encoding.
pub(crate) fn follow(machine: &Machine, parameters: &str) -> impl Iterator<Item = String> + use<> {
    let mut stream = TcpStream::connect(machine.socket(8500)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(stream, "GET /v1/agent/monitor?{parameters} HTTP/1.1\r\nHost: test\r\n\r\n").unwrap();
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    assert_eq!(lines.next().as_deref(), Some("HTTP/1.1 200 OK"));
    lines
}

#[test]
fn monitor_streams_the_log_at_any_level_until_the_agent_stops() {
    let mut machine = Machine::agent("followed", &["-server", "-bootstrap", "-log-level", "warn"]).started();
    formed(&[&machine], 1);
    let mut text = follow(&machine, "loglevel=info");
    let mut json = follow(&machine, "loglevel=info&logjson=true");
    assert_eq!(machine.command(&["reload"]).0, 0);
    let wanted = "configuration reloaded";
    assert!(text.any(|line| line.contains(" [INFO]  corediscover") && line.contains(wanted)));
    let line = json.find(|line| line.contains(wanted)).unwrap();
    let line: Value = serde_json::from_str(&line).unwrap();
    assert_eq!(line["@level"], "info");
    assert!(!machine.log().contains(wanted), "the agent's own log stays at level warn");
    machine.stop();
    assert!(text.last().is_some(), "the stream ends");
}

#[test]
fn log_file_is_json_and_reload_changes_the_level() {
    let dir = tempfile::tempdir().unwrap();
    let (settings, file) = (dir.path().join("agent.json"), dir.path().join("log/agent.log"));
    let write = |level: &str| {
        let text = serde_json::json!({
            "log_level": level, "log_json": true, "log_file": file, "log_rotate_bytes": 2000, "log_rotate_max_files": 1
        });
        write_atomic(&settings, text.to_string().as_bytes(), MODE_PRIVATE).unwrap();
    };
    write("warn");
    let flags = ["-server", "-bootstrap", "-config-file", &settings.display().to_string()];
    let machine = Machine::agent("logged", &flags).started();
    formed(&[&machine], 1);
    let read = || std::fs::read_to_string(&file).unwrap();
    assert!(!read().contains(r#""@level":"info""#), "{}", read());
    write("info");
    let reload = || assert_eq!(machine.command(&["reload"]).0, 0);
    reload();
    let line = read().lines().find(|line| line.contains("configuration reloaded")).map(str::to_owned);
    let line: Value = serde_json::from_str(&line.unwrap()).unwrap();
    assert_eq!(line["@level"], "info");
    eventually(TIMEOUT, "the log is rotated and one old file is kept", || {
        reload();
        (std::fs::read_dir(file.parent().unwrap()).unwrap().count() == 2).then_some(())
    });
}
