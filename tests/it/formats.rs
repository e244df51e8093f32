//! Tests that files from the first release (`tests/fixtures/format-1`) can be read, and that files in a newer
//! format are rejected.
#![allow(clippy::disallowed_methods, reason = "test files do not need crash-safe writes")]

use std::fs;
use std::path::Path;

use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

/// The fixture directory. The fixtures must never be regenerated.
///
/// `survivor` comes from the second of five servers after three were killed; it had just promised to let the
/// first server recover the cluster. `former` comes from a server that was replaced while it was offline.
/// `copy` is what remains of a data directory that was copied from a running machine.
const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/format-1");
/// The cluster ID of `survivor`, the server that received its promise, and its previous address.
const LOST_CLUSTER: &str = "169062a5-e0f3-49a7-8b77-39d164ec7858";
const RECOVERING_SERVER: &str = "m1";
const SURVIVOR_WAS_AT: &str = "127.77.9.2:8301";
/// A file that a later release might write.
const NEWER_FORMAT: &[u8] = br#"{"format": 2, "data": {"everything": "is different"}}"#;
/// Enables ACLs with a default policy of deny and token persistence.
const ACLS: &str = "acl {\n enabled = true\n default_policy = \"deny\"\n enable_token_persistence = true\n}";
/// The archived Raft directory of a server's first generation.
const ARCHIVE: &str = "raft.retired-0";

/// How a file records its format version.
#[derive(Debug, PartialEq)]
enum Kind {
    /// JSON with a field `format`.
    Json,
    /// These magic bytes, followed by the version.
    Binary(&'static [u8; 8]),
    /// Unversioned: a single line with a fixed meaning, or an empty lock file.
    Plain,
}

/// All files that an agent stores, as paths in the data directory, where `*` matches any name. Archived Raft
/// directories contain the same files as `raft`.
const FILES: [(&str, Kind); 23] = [
    ("agent.lock", Kind::Plain),
    ("protection", Kind::Plain),
    ("acl.json", Kind::Json),
    ("acl-policy.json", Kind::Json),
    ("machine-tokens.json", Kind::Json),
    ("tokens/*", Kind::Plain),
    ("incarnation", Kind::Plain),
    ("node-name", Kind::Plain),
    ("node-name-owner", Kind::Plain),
    ("address.json", Kind::Json),
    ("gossip-birth.json", Kind::Json),
    ("keyring.json", Kind::Json),
    ("peers.json", Kind::Json),
    ("raft-life.json", Kind::Json),
    ("succession.json", Kind::Json),
    ("services/*.json", Kind::Json),
    ("checks/*.json", Kind::Json),
    ("checks/state/*.json", Kind::Json),
    ("replica/discovery.snapshot", Kind::Binary(b"CDREPLIC")),
    ("raft/lock", Kind::Plain),
    ("raft/owner.json", Kind::Json),
    ("raft/log/*.log", Kind::Binary(b"CDRAFTLG")),
    ("raft/snapshots/*.snapshot", Kind::Binary(b"CDSNAPSH")),
];

/// Returns the relative paths of all files under a directory.
fn files(dir: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap().to_owned();
        if path.is_dir() {
            found.extend(files(&path).into_iter().map(|below| format!("{name}/{below}")));
        } else {
            found.push(name);
        }
    }
    found
}

/// Whether a path matches the pattern.
fn matches_pattern(path: &str, pattern: &str) -> bool {
    let archived = path.strip_prefix(ARCHIVE).map(|below| format!("raft{below}"));
    let path = archived.as_deref().unwrap_or(path);
    let Some((before, behind)) = pattern.split_once('*') else { return path == pattern };
    let name = path.strip_prefix(before).and_then(|rest| rest.strip_suffix(behind));
    name.is_some_and(|name| !name.contains('/'))
}

/// Fails if the data directory has a file that is not in [`FILES`] or is not in the listed format.
/// Stop the agent first, because a running agent creates temporary files for atomic writes.
#[track_caller]
fn assert_all_known(machine: &Machine) {
    for path in files(&machine.data()) {
        let known = FILES.iter().find(|(pattern, _)| matches_pattern(&path, pattern));
        let Some((_, kind)) = known else {
            panic!("{path} has no known format: add a format version, a fixture and an entry in FILES")
        };
        let bytes = fs::read(machine.data().join(&path)).unwrap();
        match kind {
            Kind::Json => {
                let value: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
                assert_eq!(value["format"], 1, "{path}");
            }
            Kind::Binary(magic) => assert!(bytes.starts_with(&[&magic[..], &[1, 0]].concat()), "{path}"),
            Kind::Plain => assert!(bytes.split(|byte| *byte == b'\n').count() <= 2, "{path}"),
        }
    }
}

pub(crate) fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let (path, to) = (entry.path(), to.join(entry.file_name()));
        if path.is_dir() {
            copy(&path, &to);
        } else {
            fs::copy(&path, &to).unwrap();
        }
    }
}

/// A machine with a data directory from the first release.
fn machine(name: &str, flags: &[&str], fixture: &str) -> Machine {
    let machine = Machine::agent(name, flags);
    copy(&Path::new(FIXTURES).join(fixture), &machine.data());
    machine
}

#[test]
fn release_0_1_server_starts_with_its_data() {
    let mut machine = machine("fixture", &["-server", "-bootstrap"], "server");
    machine.start();
    formed(&[&machine], 1);
    let value = |path: &str| machine.request("GET", path, b"").unwrap();
    assert_eq!(value("/v1/kv/config/answer?raw").2, b"42");
    assert_eq!(value("/v1/kv/empty?raw").0, 200);
    assert_eq!(value("/v1/kv/gone").0, 404);
    let services = machine.get("/v1/agent/services").unwrap();
    let web = &services["web-1"];
    assert_eq!(
        (&web["Port"], &web["Tags"][0], &web["Meta"]["team"]),
        (&8080.into(), &"v1".into(), &"a".into())
    );
    let checks = machine.get("/v1/agent/checks").unwrap();
    assert_eq!(checks["service:web-1"]["Notes"], "a note");
    assert_eq!(checks["disk"]["Name"], "Disk");
    assert_eq!(checks["_node_maintenance"]["Notes"], "fixture");
    let tags = &machine.get("/v1/agent/self").unwrap()["Member"]["Tags"];
    assert_eq!(tags["cluster"], "6ee2ac94-10db-410c-ba51-608a2924ba01", "the cluster ID is unchanged");
    assert!(machine.put("/v1/kv/new", "value"), "the server accepts writes");
    assert!(!machine.log().contains("set aside"), "{}", machine.log());
}

#[test]
fn machine_on_which_release_0_1_ignored_acls_starts_only_once_the_operator_enforces_them() {
    let mut old = machine("fixture", &["-server", "-bootstrap", "-hcl", ACLS], "server").started();
    assert_eq!(old.ended(), Some(1), "{}", old.log());
    let file = old.data().join("protection");
    let fix = format!("echo required > {}", file.display());
    assert!(old.log().contains("release 0.1") && old.log().contains(&fix), "{}", old.log());
    assert_eq!(old.types(&fix).0, 0);
    old.start();
    eventually(TIMEOUT, "ACLs are enforced", || {
        old.request("GET", "/v1/agent/self", b"").filter(|(status, ..)| *status == 403)
    });
    eventually(TIMEOUT, "the first token is created", || {
        (old.command(&["acl", "bootstrap"]).0 == 0).then_some(())
    });
}

#[test]
fn persisted_token_permissions_apply_after_a_restart_without_servers() {
    let flags = ["-hcl", ACLS];
    let (mut knows, mut knows_not) = (machine("a", &flags, "client"), machine("b", &flags, "client"));
    for machine in [&knows, &knows_not] {
        copy(&Path::new(FIXTURES).join("acl"), &machine.data());
    }
    fs::remove_file(knows_not.data().join("acl.json")).unwrap();
    knows.start();
    knows_not.start();
    eventually(TIMEOUT, "DNS answers from the replica", || {
        (knows.dig(&["redis.service.consul"]) == ["127.77.7.2"]).then_some(())
    });
    eventually(TIMEOUT, "the agent without acl.json responds", || {
        knows_not.request("GET", "/v1/status/leader", b"")
    });
    std::assert_matches!(knows_not.dig(&["redis.service.consul"])[..], []);
    knows.stop();
    assert_all_known(&knows);
}

#[test]
fn persisted_cluster_acl_policy_is_enforced_without_servers() {
    let mut machine = machine("client", &[], "client");
    copy(&Path::new(FIXTURES).join("acl-policy"), &machine.data());
    machine.start();
    let (status, ..) =
        eventually(TIMEOUT, "the agent responds", || machine.request("GET", "/v1/agent/self", b""));
    assert_eq!(status, 403);
    std::assert_matches!(machine.dig(&["redis.service.consul"])[..], []);
}

#[test]
fn persisted_security_mode_and_machine_tokens_apply_without_servers() {
    let mut machine =
        machine("fixture", &["-node-id", "3e023c99-3996-4022-b106-6158fae11484"], "secured").started();
    let stored = fs::read(Path::new(FIXTURES).join("secured/machine-tokens.json")).unwrap();
    let stored: serde_json::Value = serde_json::from_slice(&stored).unwrap();
    for (name, wanted) in [("root", 200), ("template", 200), ("proxy", 403)] {
        let secret = stored["secrets"]["tokens"][name]["secret"].as_str().unwrap();
        let path = format!("/v1/agent/self?token={secret}");
        assert_eq!(machine.read(&path).0, wanted, "{name}");
        assert_eq!(fs::read_to_string(machine.data().join("tokens").join(name)).unwrap(), secret);
    }
    machine.stop();
    assert_all_known(&machine);
}

#[test]
fn release_0_1_client_serves_its_replica_without_servers() {
    let mut machine = machine("client", &[], "client");
    machine.start();
    eventually(TIMEOUT, "DNS answers from the replica", || {
        (machine.dig(&["redis.service.consul"]) == ["127.77.7.2"]).then_some(())
    });
    assert!(
        !machine.log().contains("discarding the saved local catalog") && !machine.log().contains("damaged"),
        "{}",
        machine.log()
    );
}

/// Runs `operator recover` on the server, and returns the exit code and stderr.
fn recover(survivor: &Machine, more: &[&str]) -> (i32, String) {
    let order = [&["operator", "recover", "-cluster", LOST_CLUSTER], more].concat();
    let (code, _, error) = survivor.command(&order);
    (code, error)
}

fn survivor() -> Machine {
    let machine = machine("m2", &["-server", "-bootstrap-expect", "5"], "survivor").started();
    eventually(TIMEOUT, "the agent responds", || machine.get("/v1/agent/self"));
    machine
}

#[test]
fn release_0_1_recovery_promise_holds_until_overridden() {
    let mut machine = survivor();
    assert!(
        machine.log().contains(&format!("previous address address={SURVIVOR_WAS_AT}")),
        "{}",
        machine.log()
    );
    let (code, error) = recover(&machine, &[]);
    assert_eq!(code, 1);
    assert!(
        error.contains(&format!("m2 has promised that {RECOVERING_SERVER} may recover the cluster")),
        "{error}"
    );
    assert_eq!(recover(&machine, &["-force"]), (0, String::new()));
    assert_eq!(machine.read("/v1/kv/config/answer?raw"), (200, b"42".to_vec()));
    machine.stop();
    assert!(machine.data().join(ARCHIVE).is_dir());
    let written = fs::read_to_string(machine.data().join("address.json")).unwrap();
    assert!(
        written.contains(&format!("\"{}:8301\"", machine.address)),
        "the current address is missing: {written}"
    );
    assert_all_known(&machine);
}

#[test]
fn recovery_promise_in_a_newer_format_is_rejected_with_its_path() {
    let machine = survivor();
    let path = machine.data().join("succession.json");
    fs::write(&path, NEWER_FORMAT).unwrap();
    for more in [&[][..], &["-force"]] {
        let (code, error) = recover(&machine, more);
        assert_eq!(code, 1);
        assert!(error.contains(&*path.display().to_string()) && error.contains("format 2"), "{error}");
    }
    assert_eq!(fs::read(&path).unwrap(), NEWER_FORMAT, "the file is unchanged");
}

#[test]
fn replaced_release_0_1_server_starts_as_a_client() {
    let flags = ["-server", "-bootstrap-expect", "3"];
    // The second case is a server that was killed before its log was archived.
    for (fixture, log) in [("former", false), ("survivor", true)] {
        let mut machine = machine("m2", &flags, fixture);
        let life = "raft-life.json";
        fs::copy(Path::new(FIXTURES).join("former").join(life), machine.data().join(life)).unwrap();
        machine.start();
        let own = eventually(TIMEOUT, "the agent responds", || machine.get("/v1/agent/self"));
        assert_eq!(own["Config"]["Server"], false, "{fixture}: {own}");
        assert_eq!(own["Member"]["Tags"]["role"], "node", "{fixture}: {own}");
        machine.stop();
        assert!(!machine.data().join("raft").exists(), "{fixture}");
        assert_eq!(machine.data().join(ARCHIVE).join("owner.json").exists(), log, "{fixture}");
        assert_all_known(&machine);
    }
}

#[test]
fn copied_data_directory_detected_by_release_0_1_is_still_rejected() {
    let mut machine = machine("copy", &[], "copy");
    machine.start();
    assert_eq!(machine.ended(), Some(1), "{}", machine.log());
    let text = "is a copy of the data directory of the machine at 127.77.11.1:8301";
    assert!(machine.log().contains(text), "{}", machine.log());
}

#[test]
fn encryption_keys_are_read_from_the_keyring_file() {
    let mut machine = machine("keyed", &["-server", "-bootstrap"], "keyed").started();
    formed(&[&machine], 1);
    let (code, text, error) = machine.command(&["keyring", "-list-primary"]);
    assert!(
        code == 0 && text.contains("AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE= [1/1]"),
        "{text}{error}"
    );
    machine.stop();
    assert_all_known(&machine);
}

#[test]
fn every_stored_file_has_a_known_format_and_a_fixture() {
    let mut server = Machine::agent("server", &["-server", "-bootstrap"]).started();
    let mut client = Machine::agent("client", &["-retry-join", &server.address.to_string()]).started();
    formed(&[&server, &client], 2);
    for machine in [&server, &client] {
        let service = r#"{"Name": "web", "Port": 80, "Check": {"TTL": "10m"}}"#;
        assert!(machine.put("/v1/agent/service/register", service));
        assert!(machine.put("/v1/agent/check/register", r#"{"Name": "disk", "TTL": "10m"}"#));
        assert!(machine.put("/v1/agent/check/pass/disk", ""));
        assert!(machine.put("/v1/agent/maintenance?enable=true", ""));
        assert!(machine.put("/v1/kv/k", "v"));
    }
    for machine in [&mut client, &mut server] {
        machine.stop();
        assert_all_known(machine);
        for file in ["address.json", "services/web.json", "checks/disk.json", "checks/state/all.json"] {
            assert!(machine.data().join(file).exists(), "{}: {file}", machine.name);
        }
    }
    assert!(client.data().join("replica/discovery.snapshot").exists());
    let fixtures = files(Path::new(FIXTURES));
    for (pattern, _) in FILES.iter().filter(|(_, kind)| *kind != Kind::Plain) {
        let is_one = |path: &String| {
            matches_pattern(path, pattern)
                || path.split_once('/').is_some_and(|(_, below)| matches_pattern(below, pattern))
        };
        assert!(fixtures.iter().any(is_one), "there is no fixture for {pattern}");
    }
}

#[test]
fn data_file_in_a_newer_format_is_rejected_with_its_path() {
    for (fixture, flags, file) in [
        ("server", &["-server", "-bootstrap"][..], "gossip-birth.json"),
        ("server", &["-server", "-bootstrap"], "raft/owner.json"),
        ("server", &["-server", "-bootstrap"], "services/web-1.json"),
        ("server", &["-server", "-bootstrap"], "checks/disk.json"),
        ("server", &["-server", "-bootstrap"], "checks/state/all.json"),
        ("client", &[], "peers.json"),
        ("client", &[], "acl-policy.json"),
        ("secured", &[], "machine-tokens.json"),
        ("keyed", &[], "keyring.json"),
        ("client", &[], "address.json"),
        ("client", &["-hcl", ACLS], "acl.json"),
        ("former", &["-server", "-bootstrap-expect", "3"], "address.json"),
        ("former", &["-server", "-bootstrap-expect", "3"], "raft-life.json"),
    ] {
        let mut machine = machine("fixture", flags, fixture);
        // Without this file, an agent with ACLs would refuse the data of release 0.1 for another reason.
        fs::write(machine.data().join("protection"), "required\n").unwrap();
        let path = machine.data().join(file);
        fs::write(&path, NEWER_FORMAT).unwrap();
        machine.start();
        assert_eq!(machine.ended(), Some(1), "{file}: {}", machine.log());
        let log = machine.log();
        for word in [&*path.display().to_string(), "format 2", "\nhint: ", "newer version"] {
            assert!(log.contains(word), "{file}: `{word}` is not in: {log}");
        }
        assert_eq!(fs::read(&path).unwrap(), NEWER_FORMAT, "{file} must be unchanged");
    }

    // The replica is only a copy: if it cannot be read, it is fetched again.
    let mut machine = machine("client", &[], "client");
    let path = machine.data().join("replica/discovery.snapshot");
    let mut bytes = fs::read(&path).unwrap();
    bytes[8] = 2;
    fs::write(&path, &bytes).unwrap();
    machine.start();
    eventually(TIMEOUT, "the agent discards the replica and starts", || {
        let log = machine.log();
        (log.contains("discarding the saved local catalog")
            && log.contains("format 2")
            && log.contains("agent running"))
        .then_some(())
    });
}
