//! Tests the CLI against a real agent: output, exit codes, flags, and the names under which the binary can be
//! invoked.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::manual::lines;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{binary, corediscover, eventually, loopback};

/// The commands listed by `--help`, including subcommands. They are listed once, because that starts a process for each.
pub(crate) fn commands() -> Vec<Vec<String>> {
    static COMMANDS: LazyLock<Vec<Vec<String>>> = LazyLock::new(|| {
        let mut found = Vec::new();
        let mut open = vec![Vec::new()];
        while let Some(command) = open.pop() {
            let words: Vec<&str> = command.iter().map(String::as_str).collect();
            for part in listed(&words) {
                let whole: Vec<String> = command.iter().cloned().chain([part]).collect();
                open.push(whole.clone());
                found.push(whole);
            }
        }
        found
    });
    COMMANDS.clone()
}

/// The output of `COMMAND --help`. It is cached, because several tests read the help of every command.
#[track_caller]
pub(crate) fn help(command: &[&str]) -> String {
    static CACHE: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());
    let key = command.join(" ");
    if let Some(text) = CACHE.lock().get(&key) {
        return text.clone();
    }
    let output = corediscover().args(command).arg("--help").output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{command:?} --help");
    assert!(output.stderr.is_empty(), "{command:?} --help writes to stderr");
    let text = String::from_utf8(output.stdout).unwrap();
    CACHE.lock().insert(key, text.clone());
    text
}

/// Returns the subcommands in a command's help. They are listed between the usage and the options, under one
/// or more headings.
fn listed(command: &[&str]) -> Vec<String> {
    let text = help(command);
    let lines = text.lines().skip_while(|line| !line.starts_with("Usage:"));
    lines
        .take_while(|line| !matches!(*line, "Arguments:" | "Options:"))
        .filter(|line| line.starts_with("  ") && !line.starts_with("   "))
        .filter_map(|line| line.split_whitespace().next())
        .filter(|name| *name != "help")
        .map(str::to_owned)
        .collect()
}

#[track_caller]
fn assert_prints(machine: &Machine, arguments: &[&str], printed: &str) {
    let (code, text, errors) = machine.command(arguments);
    assert_eq!((code, text.as_str(), errors.as_str()), (0, printed, ""), "{arguments:?}");
}

#[track_caller]
fn assert_fails(machine: &Machine, arguments: &[&str], code: i32, errors: &str) {
    let (found, text, stderr) = machine.command(arguments);
    assert_eq!((found, text.as_str()), (code, ""), "{arguments:?}: {stderr}");
    assert!(stderr.contains(errors), "{arguments:?}: `{errors}` is not in: {stderr}");
}

fn rows(text: &str) -> Vec<Vec<&str>> {
    text.lines().map(|line| line.split_whitespace().collect()).collect()
}

#[test]
fn every_command_has_help_and_rejects_unknown_flags() {
    let commands = commands();
    assert!(commands.len() > 15, "{commands:?}");
    for command in &commands {
        let words: Vec<&str> = command.iter().map(String::as_str).collect();
        let text = help(&words);
        assert!(text.contains("Usage: ") && text.contains("--help"), "{text}");
        let output = corediscover().args(&words).arg("--no-such-flag=1").output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        // consul-template exits with status 13 on a flag error.
        let code = if words == ["template"] { 13 } else { 2 };
        assert_eq!(output.status.code(), Some(code), "{words:?}: {errors}");
        assert!(output.stdout.is_empty() && errors.contains("--no-such-flag"), "{words:?}: {errors}");
    }
    for wrong in [&["no-such-command"][..], &["kv", "no-such-part"], &["kv"], &[]] {
        let output = corediscover().args(wrong).output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{wrong:?}");
        assert!(output.stdout.is_empty() && errors.contains("Usage: "), "{wrong:?}: {errors}");
    }
}

#[test]
fn commands_exit_quietly_on_a_broken_pipe() {
    let unread = || {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        writer
    };
    let cases: [&[&str]; 4] = [&["keygen"], &["completions", "bash"], &["--help"], &["members", "--help"]];
    for arguments in cases {
        let output = corediscover().args(arguments).stdout(unread()).output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        // Shells report status 141 for programs that SIGPIPE terminates.
        assert_eq!((output.status.code(), errors.as_str()), (Some(141), ""), "{arguments:?}");
    }
    // A broken pipe on stderr does not change the exit status.
    let cases: [(&[&str], i32); 2] = [(&["lock"], 1), (&["no-such-command"], 2)];
    for (arguments, code) in cases {
        let status = corediscover().args(arguments).stderr(unread()).status().unwrap();
        assert_eq!(status.code(), Some(code), "{arguments:?}");
    }
}

#[test]
fn without_an_agent_every_command_prints_the_address_and_a_hint() {
    let address = format!("{}:8500", loopback());
    let commands: &[&[&str]] = &[
        &["members"],
        &["info"],
        &["status"],
        &["leave"],
        &["force-leave", "x"],
        &["kv", "get", "a"],
        &["kv", "put", "a", "b"],
        &["kv", "delete", "a"],
        &["kv", "export"],
        &["kv", "import", r#"[{"key": "a", "flags": 0, "value": ""}]"#],
        &["catalog", "nodes"],
        &["catalog", "services"],
        &["catalog", "datacenters"],
        &["explain", "web"],
        &["watch", "-type=nodes"],
        &["maint"],
        &["monitor"],
        &["services", "register", "-name=web"],
        &["services", "deregister", "-id=web"],
        &["config", "list", "-kind=service-defaults"],
        &["debug"],
    ];
    for command in commands {
        let output = corediscover().args(*command).arg("-http-addr").arg(&address).output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{command:?}: {errors}");
        assert!(output.stdout.is_empty(), "{command:?}");
        assert!(errors.contains(&address) && errors.contains("onnection refused"), "{command:?}: {errors}");
        assert!(errors.contains("\nhint: ") && errors.contains("CONSUL_HTTP_ADDR"), "{command:?}: {errors}");
    }
    let output = corediscover().args(["members", "-http-addr=ftp://a"]).output().unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(errors.contains("ftp://a") && errors.contains("hint: "), "{errors}");
}

#[test]
fn empty_environment_variables_are_treated_as_unset() {
    let files = ["CONSUL_CACERT", "CONSUL_CAPATH", "CONSUL_CLIENT_CERT", "CONSUL_CLIENT_KEY"];
    let empty = files.into_iter().chain(["CONSUL_HTTP_TOKEN_FILE"]).map(|name| (name, ""));
    let address = format!("{}:8500", loopback());
    let mut members = corediscover();
    members.args(["members", "-http-addr", &address]).envs(empty);
    let errors = String::from_utf8(members.output().unwrap().stderr).unwrap();
    assert!(errors.contains("onnection refused"), "{errors}");
}

#[test]
fn consul_http_auth_is_sent_as_basic_authentication() {
    let proxy = TcpListener::bind((loopback(), 0)).unwrap();
    let address = proxy.local_addr().unwrap().to_string();
    let asked = std::thread::spawn(move || {
        let (mut client, _) = proxy.accept().unwrap();
        let lines = BufReader::new(&client).lines().map(Result::unwrap);
        let request: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        client.write_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n").unwrap();
        request
    });
    let mut get = corediscover();
    get.args(["kv", "get", "a"]).env("CONSUL_HTTP_ADDR", address).env("CONSUL_HTTP_AUTH", "me:secret");
    let errors = String::from_utf8(get.output().unwrap().stderr).unwrap();
    assert_eq!(errors, "Error! No key exists at: a\n");
    let request = asked.join().unwrap();
    assert!(request.iter().any(|line| line.ends_with(": Basic bWU6c2VjcmV0")), "{request:?}");
}

#[test]
fn binary_behaves_according_to_the_name_it_is_invoked_as() {
    let dir = tempfile::tempdir().unwrap();
    let called = |name: &str, arguments: &[&str]| {
        let path = dir.path().join(name);
        if !path.exists() {
            symlink(binary(), &path).unwrap();
        }
        let output = Command::new(path).args(arguments).stdin(Stdio::null()).env_clear().output().unwrap();
        (output.status.code(), String::from_utf8(output.stdout).unwrap())
    };
    let protocol = "Protocol 2 spoken by default, understands 2 to 3 (agent will automatically use protocol >2 when \
                    speaking to compatible agents)\n\n";
    for arguments in [&["version"][..], &["-v"], &["--version"]] {
        let (code, text) = called("consul", arguments);
        assert_eq!(code, Some(0), "{arguments:?}");
        let lines: Vec<&str> = text.splitn(3, '\n').collect();
        assert!(lines[0].starts_with("Consul v1.") && lines[1].starts_with("Revision "), "{text}");
        assert_eq!(lines[2], protocol, "{arguments:?}");
    }
    let (_, text) = called("consul", &["version", "-format=json"]);
    let version: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(version["RPC"], json!({ "Default": 2, "Min": 2, "Max": 3 }));
    assert!(text.starts_with("{\n   \"Version\": \"1."), "{text}");
    let (code, text) = called("corediscover", &["version"]);
    assert!(code == Some(0) && text.starts_with("corediscover "), "{text}");
    let (code, text) = called("registrator", &["--help"]);
    assert!(code == Some(0) && text.contains("-resync") && text.contains("-ttl-refresh"), "{text}");
}

#[test]
fn kv_commands_print_consuls_messages() {
    let machine = Machine::agent("m1", &["-server", "-bootstrap"]).started();
    formed(&[&machine], 1);
    assert_prints(&machine, &["kv", "put", "a/b", "one"], "Success! Data written to: a/b\n");
    assert_prints(&machine, &["kv", "put", "-flags=42", "/a/c", "two"], "Success! Data written to: a/c\n");
    assert_prints(&machine, &["kv", "put", "-base64", "d", "AAECgA=="], "Success! Data written to: d\n");
    assert_prints(&machine, &["kv", "put", "empty"], "Success! Data written to: empty\n");
    assert_prints(&machine, &["kv", "get", "a/b"], "one\n");
    assert_prints(&machine, &["kv", "get", "--base64", "d"], "AAECgA==\n");
    assert_prints(&machine, &["kv", "get", "empty"], "\n");
    assert_prints(&machine, &["kv", "get", "-recurse", "a/"], "a/b:one\na/c:two\n");
    assert_prints(&machine, &["kv", "get", "-keys", ""], "a/\nd\nempty\n");
    assert_prints(&machine, &["kv", "get", "-keys", "-separator=", "a"], "a/b\na/c\n");
    assert_prints(&machine, &["kv", "get", "-keys", "none/"], "");
    assert_fails(&machine, &["kv", "get", "nokey"], 1, "Error! No key exists at: nokey\n");
    assert_fails(&machine, &["kv", "get"], 1, "Error! Missing KEY argument\n");
    assert_fails(&machine, &["kv", "put"], 1, "Error! Missing KEY argument\n");

    let (_, text, _) = machine.command(&["kv", "get", "-detailed", "a/c"]);
    let names: Vec<&str> = rows(&text).iter().map(|row| row[0]).collect();
    assert_eq!(names, ["CreateIndex", "Flags", "Key", "LockIndex", "ModifyIndex", "Session", "Value"]);
    assert!(text.lines().all(|line| line.as_bytes()[16] == b' ' && line.as_bytes()[17] != b' '), "{text}");
    assert!(text.contains("Flags            42\n") && text.contains("Session          -\n"), "{text}");
    let index = rows(&text)[4][1].to_owned();

    assert_fails(
        &machine,
        &["kv", "put", "-cas", "-modify-index=1", "a/c", "x"],
        1,
        "Error! Did not write to a/c: CAS failed\n",
    );
    let exists = "Error! Did not write to a/c: CAS performed with index=0 and key already exists.\n";
    assert_fails(&machine, &["kv", "put", "-cas", "a/c", "x"], 1, exists);
    let alone = "Cannot specify -modify-index without -cas!\n";
    assert_fails(&machine, &["kv", "delete", "-modify-index=1", "a/c"], 1, alone);
    let missing = "Error! Missing -session (required with -acquire and -release)\n";
    assert_fails(&machine, &["kv", "put", "-acquire", "a/c", "x"], 1, missing);
    let right = format!("-modify-index={index}");
    assert_prints(
        &machine,
        &["kv", "put", "-cas", &right, "a/c", "three"],
        "Success! Data written to: a/c\n",
    );
    assert_fails(
        &machine,
        &["kv", "delete", "-cas", &right, "a/c"],
        1,
        "Error! Did not delete key a/c: CAS failed\n",
    );
    assert_fails(&machine, &["kv", "put", "x", "@/no/such/file"], 1, "/no/such/file");
    assert_fails(&machine, &["kv", "put", "-base64", "x", "%"], 1, "Error! Cannot base 64 decode data");

    let exported = "[\n\t{\n\t\t\"key\": \"a/b\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"b25l\"\n\t},\n\t{\n\t\t\"key\": \
                    \"a/c\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"dGhyZWU=\"\n\t}\n]\n";
    assert_prints(&machine, &["kv", "export", "a/"], exported);
    assert_prints(&machine, &["kv", "delete", "-recurse", "a"], "Success! Deleted keys with prefix: a\n");
    assert_prints(&machine, &["kv", "delete", "d"], "Success! Deleted key: d\n");
    assert_prints(&machine, &["kv", "delete", "never"], "Success! Deleted key: never\n");
    assert_prints(&machine, &["kv", "get", "-recurse", "a"], "");
    assert_prints(&machine, &["kv", "export", "a/"], "[]\n");
    assert_prints(&machine, &["kv", "import", exported], "Imported: a/b\nImported: a/c\n");
    assert_prints(&machine, &["kv", "get", "a/c"], "three\n");
    assert_fails(&machine, &["kv", "import", "{"], 1, "Error! Cannot unmarshal data");
    assert_fails(
        &machine,
        &[
            "kv",
            "import",
            r#"[{"key": "e", "flags": 0, "value": "YQ=="}, {"key": "f", "flags": 0, "value": "%"}]"#,
        ],
        1,
        "the value of f is not base64",
    );
    assert_fails(&machine, &["kv", "get", "e"], 1, "Error! No key exists at: e\n");

    // Values can come from a file or from standard input, and may be binary.
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("value");
    corediscover_host::files::write_atomic(&file, &[0, 1, 255], 0o600).unwrap();
    assert_prints(
        &machine,
        &["kv", "put", "file", &format!("@{}", file.display())],
        "Success! Data written to: file\n",
    );
    assert_prints(&machine, &["kv", "get", "-base64", "file"], "AAH/\n");
    let mut child = corediscover()
        .args(["kv", "put", "-http-addr", &machine.socket(8500).to_string(), "piped", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(b"from a pipe").unwrap();
    assert!(child.wait().unwrap().success());
    assert_prints(&machine, &["kv", "get", "piped"], "from a pipe\n");
}

#[test]
fn members_and_catalog_output_matches_consul() {
    let mut first = Machine::agent("m1", &["-server", "-bootstrap"]).started();
    let mut second = Machine::agent("m2", &["-node-meta", "rack:r1"]).started();
    let address = second.address.to_string();
    for machine in [&first, &second] {
        eventually(TIMEOUT, "both agents respond", || machine.get("/v1/agent/self"));
    }
    assert_prints(&first, &["join", &address], "Successfully joined cluster by contacting 1 nodes.\n");
    formed(&[&first, &second], 2);

    let (code, text, _) = second.command(&["members"]);
    let ports = [&first, &second].map(|machine| machine.socket(8301).to_string());
    let head =
        ["Node", "Address", "Status", "Type", "Build", "Protocol", "DC", "Partition", "Segment", "Version"];
    let table = rows(&text);
    assert_eq!((code, &table[0][..]), (0, &head[..]));
    let (build, version) = (table[1][4], env!("CARGO_PKG_VERSION"));
    assert!(build.starts_with("1.") && !build.contains(':'));
    assert_eq!(
        table[1],
        ["m1", &ports[0], "alive", "server", build, "2", "dc1", "default", "<all>", version]
    );
    assert_eq!(
        table[2],
        ["m2", &ports[1], "alive", "client", build, "2", "dc1", "default", "<default>", version]
    );
    assert_eq!(text.lines().next().unwrap().find("Status"), text.lines().nth(1).unwrap().find("alive"));
    for two_spellings in ["-detailed", "--detailed"] {
        let (_, text, _) = first.command(&["members", two_spellings]);
        let table = rows(&text);
        assert_eq!(table[0], ["Node", "Address", "Status", "Tags"]);
        let tags: Vec<&str> = table[1][3].split(',').collect();
        assert!(tags.is_sorted() && tags.contains(&"role=consul") && tags.contains(&"dc=dc1"), "{tags:?}");
    }
    assert_fails(&first, &["members", "-status=failed"], 2, "");
    assert_fails(&first, &["members", "-status=("], 1, "Failed to compile status regexp: ");
    let (_, text, _) = first.command(&["members", "-json"]);
    let members: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(members.as_array().unwrap().len(), 2);

    assert!(second.put("/v1/agent/service/register", r#"{"Name": "web", "Tags": ["b", "a"], "Port": 80}"#));
    eventually(TIMEOUT, "web is in the catalog", || {
        (first.command(&["catalog", "services"]).1 == "consul\nweb\n").then_some(())
    });
    assert_prints(&first, &["catalog", "datacenters"], "dc1\n");
    assert_prints(&first, &["catalog", "services", "-tags"], "consul      \nweb         a,b\n");
    assert_prints(&first, &["catalog", "services", "-node=m2"], "web\n");
    assert_prints(&first, &["catalog", "services", "-node-meta=rack=r1"], "web\n");
    let (_, text, _) = first.command(&["catalog", "nodes"]);
    let table = rows(&text);
    assert_eq!(table[0], ["Node", "ID", "Address", "DC"]);
    assert_eq!((table[1][0], table[1][1].len(), table[1][3]), ("m1", 8, "dc1"));
    assert_eq!((table[2][0], table[2][2]), ("m2", address.as_str()));
    let (_, text, _) = first.command(&["catalog", "nodes", "-service=web"]);
    assert_eq!(rows(&text).iter().map(|row| row[0]).collect::<Vec<_>>(), ["Node", "m2"]);
    let (_, text, _) = first.command(&["catalog", "nodes", "-detailed"]);
    assert!(text.contains("rack=r1") && text.contains("lan="), "{text}");

    let (code, text, _) = second.command(&["info"]);
    assert_eq!(code, 0);
    let sections: Vec<&str> = text.lines().filter(|line| !line.starts_with('\t')).collect();
    assert!(
        sections.is_sorted()
            && ["agent:", "consul:", "runtime:", "serf_lan:"].iter().all(|name| sections.contains(name)),
        "{text}"
    );
    assert!(text.contains("\tserver = false\n") && text.contains("\tknown_servers = 1\n"), "{text}");
    assert!(first.command(&["info"]).1.contains("\tleader = true\n"));

    let (code, text, _) = second.command(&["status", "--json"]);
    let status: Value = serde_json::from_str(&text).unwrap();
    assert_eq!((code, &status["leader"]), (0, &json!(first.socket(8300).to_string())));
    assert_eq!((&status["members"][1]["role"], &status["services"]["web"]), (&json!("client"), &json!(1)));
    let (_, text, _) = second.command(&["status"]);
    assert!(text.starts_with(&format!("Leader {}, 1 voter, 0 may fail\n", first.socket(8300))), "{text}");

    // The error messages match Consul's.
    let nobody = loopback().to_string();
    let text = format!("Error joining address '{nobody}': Unexpected response code: 500 (");
    assert_fails(&first, &["join", &nobody], 1, &text);
    assert_fails(&first, &["join", &nobody], 1, "Failed to join any nodes.\n");
    assert_fails(&first, &["join"], 2, "Usage: ");
    let text = "Error force leaving: Unexpected response code: 500 (agent: No node found with name 'nobody')";
    assert_fails(&first, &["force-leave", "nobody"], 1, text);

    // A machine that dies is shown as failed until `force-leave`.
    second.kill();
    eventually(TIMEOUT, "m2 is failed", || {
        (first.command(&["members", "-status=failed"]).0 == 0).then_some(())
    });
    let [_, _, leave, force] = lines("Servers");
    assert_eq!(first.types(&force.replace("web-3", "m2")), (0, String::new(), String::new()));
    eventually(TIMEOUT, "m2 has left", || (first.command(&["members", "-status=left"]).0 == 0).then_some(()));
    assert_eq!(first.types(&leave).1, "Graceful leave complete\n");
    assert_eq!(first.ended(), Some(0), "{}", first.log());
}
