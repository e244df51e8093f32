//! Tests `lock`, `watch` and watches in the agent's configuration, with real child processes.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sys::signal::Signal;

use crate::manual;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{Running, corediscover, eventually, loopback};

fn machine(flags: &[&str]) -> Machine {
    let machine = Machine::agent("m1", &[&["-server", "-bootstrap"][..], flags].concat()).started();
    formed(&[&machine], 1);
    machine
}

/// Builds a `lock` command with these arguments, without starting it.
fn lock(machine: &Machine, arguments: &[&str]) -> Command {
    let mut command = corediscover();
    command.arg("lock").args(arguments).env("CONSUL_HTTP_ADDR", machine.socket(8500).to_string());
    command.stderr(Stdio::null());
    command
}

fn lines(file: &Path) -> Vec<String> {
    fs::read_to_string(file).unwrap_or_default().lines().map(str::to_owned).collect()
}

fn session_of(machine: &Machine, key: &str) -> Option<String> {
    machine.get(&format!("/v1/kv/{key}"))?[0]["Session"].as_str().map(str::to_owned)
}

#[test]
fn lock_serializes_commands_and_issues_increasing_fencing_tokens() {
    let machine = machine(&[]);
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    // The test cannot see whether a contender is waiting, so each command sleeps. If the lock were broken,
    // another command would start meanwhile. A slow machine can hide such a bug, but cannot make the test
    // fail.
    let script = format!(
        "echo begin $COREDISCOVER_FENCING_TOKEN $CONSUL_LOCK_HELD >> '{0}'; sleep 0.3; echo end >> '{0}'",
        log.display()
    );
    let mut all: Vec<Running> =
        (0..4).map(|_| Running::start("lock", &mut lock(&machine, &["job", &script]))).collect();
    for one in &mut all {
        assert_eq!(one.exit_code(TIMEOUT), Some(0));
    }
    let lines = lines(&log);
    assert_eq!(lines.len(), 8, "{lines:?}");
    let mut last = 0;
    for pair in lines.chunks(2) {
        let words: Vec<&str> = pair[0].split(' ').collect();
        assert_eq!((words[0], words[2], pair[1].as_str()), ("begin", "true", "end"), "{lines:?}");
        let token: u64 = words[1].parse().unwrap();
        assert!(token > last, "{lines:?}");
        last = token;
    }
    assert_eq!(
        machine.request("GET", "/v1/kv/job/.lock", b"").unwrap().0,
        404,
        "the lock key must be removed"
    );
}

#[test]
fn lock_stops_its_command_on_session_loss_and_forwards_signals() {
    let machine = machine(&[]);
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let script = format!(
        "trap 'echo hup >> \"{0}\"' HUP; trap 'echo term >> \"{0}\"; exit 0' TERM; echo begin >> '{0}'; \
         while true; do sleep 0.1; done",
        log.display()
    );
    let has = |text: &str| lines(&log).iter().any(|line| line == text).then_some(());

    // Another client destroys the session.
    let mut first = Running::start("lock", &mut lock(&machine, &["a", &script]));
    eventually(TIMEOUT, "the command runs", || has("begin"));
    first.signal(Signal::SIGHUP);
    eventually(TIMEOUT, "the command receives the signal", || has("hup"));
    let session = session_of(&machine, "a/.lock").unwrap();
    let (code, _, errors) = machine.command(&["lock", "-try=300ms", "a", "true"]);
    assert_eq!((code, errors.as_str()), (1, "Shutdown triggered or timeout during lock acquisition\n"));
    assert!(machine.put(&format!("/v1/session/destroy/{session}"), ""));
    assert_eq!(first.exit_code(TIMEOUT), Some(1));
    assert!(has("term").is_some());

    // On SIGTERM, `lock` stops the command and then exits.
    fs::remove_file(&log).unwrap();
    let mut second = Running::start("lock", &mut lock(&machine, &["b", &script]));
    eventually(TIMEOUT, "the command runs", || has("begin"));
    second.signal(Signal::SIGTERM);
    assert_eq!(second.exit_code(TIMEOUT), Some(0));
    assert!(has("term").is_some());

    // A killed `lock` cannot renew its session, so its command must stop too.
    fs::remove_file(&log).unwrap();
    let mut third = Running::start("lock", &mut lock(&machine, &["c", &script]));
    eventually(TIMEOUT, "the command runs", || has("begin"));
    third.kill();
    eventually(TIMEOUT, "the command stops when `lock` is killed", || has("term"));
}

#[test]
fn lock_has_the_messages_of_consul_and_fails_with_its_command() {
    let machine = machine(&[]);
    assert!(machine.put("/v1/kv/taken/.lock", "mine"));
    let cases: [(&[&str], i32, &str); 10] = [
        (&["a"], 1, "Key prefix and child command must be specified\n"),
        (&["-n=0", "a", "true"], 1, "Lock holder limit must be positive\n"),
        (&["-try=-1s", "a", "true"], 1, "Timeout must be positive\n"),
        (&["a", "exit 3"], 2, "Error running handler: exit status 3\n"),
        (&["-child-exit-code=false", "a", "exit 3"], 0, "Error running handler: exit status 3\n"),
        (&["-child-exit-code", "a", "exit 3"], 2, "Error running handler: exit status 3\n"),
        (&["-shell=false", "a", "sh", "-c", "exit 0"], 0, ""),
        (&["-n", "2", "-child-exit-code", "several", "true"], 0, ""),
        (&["taken", "true"], 1, "Lock acquisition failed: Existing key does not match lock use\n"),
        (&["-n=2", "taken", "true"], 1, "Existing key does not match semaphore use\n"),
    ];
    for (arguments, code, message) in cases {
        let (found, output, errors) = machine.command(&[&["lock"][..], arguments].concat());
        assert_eq!((found, output.as_str()), (code, ""), "{arguments:?}: {errors}");
        assert!(
            errors.contains(message) && errors.is_empty() == message.is_empty(),
            "{arguments:?}: {errors}"
        );
    }
    let keys = machine.get("/v1/kv/?keys").unwrap();
    assert_eq!(keys, serde_json::json!(["taken/.lock"]), "every lock is removed");
    assert_eq!(machine.get("/v1/session/list").unwrap(), serde_json::json!([]));
}

#[test]
fn watch_started_without_a_leader_waits_for_one() {
    let flags = ["-server", "-bootstrap-expect", "2"];
    let first = Machine::agent("m1", &flags).started();
    eventually(TIMEOUT, "the agent responds", || first.get("/v1/status/leader"));
    let dir = tempfile::tempdir().unwrap();
    let (log, errors) = (dir.path().join("log"), dir.path().join("errors"));
    let mut watch = corediscover();
    watch.args(["watch", "-type=key", "-key=a", &format!("cat >> '{}'", log.display())]);
    watch.env("CONSUL_HTTP_ADDR", first.socket(8500).to_string()).stderr(fs::File::create(&errors).unwrap());
    let _running = Running::start("watch", &mut watch);
    eventually(TIMEOUT, "the watch reports that there is no leader", || {
        fs::read_to_string(&errors).unwrap().contains("No cluster leader").then_some(())
    });
    let join = first.address.to_string();
    let _second = Machine::agent("m2", &[&flags[..], &["-retry-join", &join]].concat()).started();
    eventually(TIMEOUT, "the handler runs for the missing key", || (lines(&log) == ["null"]).then_some(()));
}

#[test]
fn semaphore_runs_as_many_commands_at_once_as_its_limit() {
    let machine = machine(&[]);
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    // Each time the test creates this file, exactly one command removes it and exits.
    let permit = dir.path().join("permit");
    let script = format!(
        "echo begin >> '{0}'; until rm '{1}' 2>/dev/null; do sleep 0.05; done; echo end >> '{0}'",
        log.display(),
        permit.display()
    );
    let mut all: Vec<Running> =
        (0..5).map(|_| Running::start("lock", &mut lock(&machine, &["-n=2", "job", &script]))).collect();
    eventually(TIMEOUT, "all five contend for the lock", || {
        let keys = machine.get("/v1/kv/job/?recurse")?;
        (keys.as_array()?.iter().filter(|key| key["Session"].is_string()).count() == 5).then_some(())
    });
    let count = |word: &str| lines(&log).iter().filter(|line| *line == word).count();
    for ended in 0..5_usize {
        eventually(TIMEOUT, "every free slot is taken", || {
            (count("end") == ended && count("begin") >= (ended + 2).min(5)).then_some(())
        });
        fs::File::create(&permit).unwrap();
    }
    for one in &mut all {
        assert_eq!(one.exit_code(TIMEOUT), Some(0));
    }
    let (mut now, mut most) = (0_usize, 0);
    for line in lines(&log) {
        now = if line == "begin" { now + 1 } else { now - 1 };
        most = most.max(now);
    }
    assert_eq!((now, most), (0, 2), "{:?}", lines(&log));
}

#[test]
fn semaphore_fencing_tokens_are_unique_and_increasing() {
    let machine = machine(&[]);
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let script = format!("echo $COREDISCOVER_FENCING_TOKEN >> '{}'", log.display());
    let write_list = |sessions: &[String]| {
        let holders: BTreeMap<&String, bool> = sessions.iter().map(|session| (session, true)).collect();
        let list = serde_json::json!({ "Limit": 2, "Holders": holders });
        // Consul clients recognize a semaphore by this flags value.
        assert!(machine.put("/v1/kv/job/.lock?flags=16210313421097356768", &list.to_string()));
    };
    // Occupy both slots.
    let taken = [(); 2].map(|()| {
        let (_, _, created) = machine.request("PUT", "/v1/session/create", br#"{"NodeChecks":[]}"#).unwrap();
        let created: serde_json::Value = serde_json::from_slice(&created).unwrap();
        let session = created["ID"].as_str().unwrap().to_owned();
        assert!(machine.put(&format!("/v1/kv/job/{session}?acquire={session}"), ""));
        session
    });
    write_list(&taken);
    let mut all =
        [(); 2].map(|()| Running::start("lock", &mut lock(&machine, &["-n=2", "job", script.as_str()])));
    let waiting = eventually(TIMEOUT, "two contenders are waiting", || {
        let keys = machine.get("/v1/kv/job/?recurse")?;
        let sessions = keys.as_array()?.iter().filter_map(|key| key["Session"].as_str());
        let others: Vec<String> =
            sessions.map(str::to_owned).filter(|session| !taken.contains(session)).collect();
        (others.len() == 2).then_some(others)
    });
    // Admit both contenders in one write, before either of them reads the holder list again.
    write_list(&waiting);
    for one in &mut all {
        assert_eq!(one.exit_code(TIMEOUT), Some(0));
    }
    assert_eq!(machine.command(&["lock", "-n=2", "job", script.as_str()]).0, 0);
    let tokens: Vec<u64> = lines(&log).iter().map(|token| token.parse().unwrap()).collect();
    let [one, other, later] = tokens[..] else { panic!("{tokens:?}") };
    assert!(one != other && later > one.max(other), "{tokens:?}");
}

#[test]
fn machine_falsely_marked_failed_keeps_its_lock_until_the_command_exits() {
    let machine = machine(&[]);
    let session = |behavior: &str| {
        eventually(TIMEOUT, &format!("there is a session with behavior {behavior}"), || {
            let sessions = machine.get("/v1/session/list")?;
            sessions.as_array()?.iter().find(|session| session["Behavior"] == behavior).cloned()
        })
    };
    let _several = Running::start("lock", &mut lock(&machine, &["-n=2", "several", "sleep 1000"]));
    let _alone = Running::start("lock", &mut lock(&machine, &["alone", "sleep 1000"]));
    let (several, alone) = (session("delete"), session("release"));
    let dead = serde_json::json!({
        "Node": several["Node"], "Address": machine.socket(8500).ip(), "SkipNodeUpdate": true,
        "Check": { "CheckID": "serfHealth", "Name": "Serf Health Status", "Status": "critical" },
    });
    assert!(machine.put("/v1/catalog/register", &dead.to_string()));
    // The semaphore session must survive: otherwise its slot would be freed while the command still runs.
    let sessions = machine.get("/v1/session/list").unwrap();
    assert!(sessions.as_array().unwrap().iter().any(|session| session["ID"] == several["ID"]), "{sessions}");
    // The lock delay covers 15 s without a renewal, plus 5 s for a command that does not exit by itself.
    assert_eq!(alone["LockDelay"], 20_000_000_000_u64);
}

#[test]
fn configured_watches_run_their_handlers_and_are_updated_on_reload() {
    let dir = tempfile::tempdir().unwrap();
    let (file, log) = (dir.path().join("watches.json"), dir.path().join("log"));
    let configure = |key: &str| {
        let script = format!("echo $CONSUL_INDEX $(cat) >> '{}'", log.display());
        let text = serde_json::json!({ "watches": [{ "type": "key", "key": key, "handler": script }] });
        corediscover_host::files::write_atomic(&file, text.to_string().as_bytes(), 0o600).unwrap();
    };
    configure("a");
    let machine = machine(&["-config-file", file.to_str().unwrap()]);
    let has = |part: &str| lines(&log).iter().any(|line| line.contains(part)).then_some(());
    eventually(TIMEOUT, "the handler receives null for the missing key", || has(" null"));
    assert!(machine.put("/v1/kv/a", "one"));
    eventually(TIMEOUT, "the handler receives the KV entry", || has("\"Value\":\"b25l\""));
    configure("b");
    assert!(machine.put("/v1/agent/reload", ""));
    assert!(machine.put("/v1/kv/b", "two"));
    eventually(TIMEOUT, "the new watch runs", || has("\"Value\":\"dHdv\""));
    assert!(machine.put("/v1/kv/a", "three"));
    assert!(machine.put("/v1/kv/b", "four"));
    eventually(TIMEOUT, "the new watch keeps running", || has("\"Value\":\"Zm91cg==\""));
    assert!(has("\"Value\":\"dGhyZWU=\"").is_none(), "the old watch must have stopped");
}

/// Writes an executable script to the machine's home directory.
fn write_script(machine: &Machine, name: &str, text: &str) {
    let path = machine.home().join(name);
    corediscover_host::files::write_atomic(&path, text.as_bytes(), 0o700).unwrap();
}

#[test]
fn documented_lock_commands_run_under_their_locks() {
    let machine = machine(&[]);
    write_script(&machine, "backup.sh", "#!/bin/sh\necho backup >> runs\n");
    write_script(&machine, "convert.sh", "#!/bin/sh\necho convert >> runs\n");
    let [backup, patient, convert] = manual::lines("Locks");
    for line in [backup, patient, convert] {
        let (code, _, errors) = machine.types(&line.replace("sudo ", ""));
        assert_eq!(code, 0, "{line}: {errors}");
    }
    assert_eq!(lines(&machine.home().join("runs")), ["backup", "backup", "convert"]);
}

#[test]
fn documented_watches_send_changes_to_a_command_and_a_url() {
    let machine = machine(&[]);
    let [now, follow, hook] = manual::lines("Watches");
    assert!(machine.put("/v1/agent/service/register", r#"{"Name": "web", "Port": 8001}"#));
    eventually(TIMEOUT, "the service is shown", || {
        let (code, text, _) = machine.types(&now);
        (code == 0 && text.contains("8001")).then_some(())
    });
    write_script(&machine, "write-backends.sh", "#!/bin/sh\ncat >> backends\n");
    // Use `exec`, so that killing this process stops the watch.
    let watch = Running::start("watch", &mut machine.shell(&format!("exec {follow}")));
    let wait_for_port = |port: &str| {
        eventually(TIMEOUT, "the handler receives the service", || {
            let text = fs::read_to_string(machine.home().join("backends")).ok()?;
            text.contains(port).then_some(())
        });
    };
    wait_for_port("8001");
    assert!(machine.put("/v1/agent/service/register", r#"{"Name": "web", "Port": 8002}"#));
    wait_for_port("8002");
    drop(watch);

    assert!(machine.put("/v1/kv/app/mode", "one"));
    let server = TcpListener::bind((loopback(), 0)).unwrap();
    let hook = hook
        .replace("sudo ", "")
        .replace("https://hooks.example.com", &format!("http://{}", server.local_addr().unwrap()));
    let mut watch = Running::start("watch", &mut machine.shell(&format!("exec {hook}")));
    let (mut stream, _) = server.accept().unwrap();
    let mut request = String::new();
    while !request.contains("}\n") {
        let mut part = [0; 4096];
        let length = stream.read(&mut part).unwrap();
        assert!(length > 0, "{request}");
        request.push_str(std::str::from_utf8(&part[..length]).unwrap());
    }
    stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").unwrap();
    let lower = request.to_lowercase();
    assert!(request.starts_with("POST /mode ") && lower.contains("x-consul-index: "), "{request}");
    assert!(request.contains("\"Value\":\"b25l\""), "{request}");
    watch.signal(Signal::SIGTERM);
    assert_eq!(watch.exit_code(TIMEOUT), Some(0));
}

#[test]
fn cached_responses_have_cache_and_age_headers() {
    let machine = machine(&[]);
    for path in [
        "/v1/catalog/datacenters",
        "/v1/catalog/services",
        "/v1/catalog/service/consul",
        "/v1/health/service/consul",
    ] {
        let head = |query: &str| machine.request("GET", &format!("{path}{query}"), b"").unwrap().1;
        assert!(!head("").contains("x-cache"), "{path}");
        let cached = head("?cached");
        assert!(cached.contains("x-cache: hit") && cached.contains("\r\nage: 0"), "{path}: {cached}");
        let (status, _, text) = machine.request("GET", &format!("{path}?cached&consistent"), b"").unwrap();
        let message = "Cannot specify ?cached with ?consistent, conflicting semantics.";
        assert_eq!((status, String::from_utf8(text).unwrap().as_str()), (400, message), "{path}");
    }
}
