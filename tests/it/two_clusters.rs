//! Tests that an agent cannot join a second cluster, and that a single-machine cluster can move to a larger
//! one without losing data.

use std::path::Path;
use std::process::Output;

use serde_json::{Value, json};

use crate::manual::lines;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{corediscover, eventually};

/// The encryption keys of two clusters.
const KEY: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
const OTHER_KEY: &str = "AgICAgICAgICAgICAgICAg==";

/// Starts a cluster of three servers.
fn trio() -> Vec<Machine> {
    let mut machines: Vec<Machine> = Vec::new();
    for name in ["a1", "a2", "a3"] {
        let join = machines.first().map(|first| first.address.to_string());
        let mut flags = vec!["-server", "-bootstrap-expect", "3"];
        flags.extend(join.iter().flat_map(|join| ["-join", join]));
        machines.push(Machine::agent(name, &flags).started());
    }
    formed(&machines.iter().collect::<Vec<_>>(), 3);
    machines
}

fn run(machine: &Machine, words: &[&str]) -> Output {
    let address = format!("{}:8500", machine.address);
    corediscover().args(words).env("CONSUL_HTTP_ADDR", address).output().unwrap()
}

fn printed(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The names of all members that this machine lists, including dead ones.
fn members(machine: &Machine) -> Vec<String> {
    let members = machine.get("/v1/agent/members").unwrap();
    members.as_array().unwrap().iter().map(|member| member["Name"].as_str().unwrap().to_owned()).collect()
}

/// Runs a `join` that would merge two clusters, asserts that it fails, and returns the error.
#[track_caller]
fn refused(machine: &Machine, other: &Machine) -> String {
    let output = run(machine, &["join", &other.address.to_string()]);
    let text = printed(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(
        text.contains("it is in another cluster") && text.contains("Clusters cannot be merged"),
        "{text}"
    );
    assert!(!text.contains("rm "), "{text}");
    text
}

#[test]
fn clusters_never_merge_but_a_lone_machine_can_move_with_its_data() {
    let trio = trio();
    let there = &trio[0];
    let mut lone = Machine::agent("lone", &["-server", "-bootstrap-expect", "1"]).started();
    formed(&[&lone], 1);
    assert!(lone.put("/v1/kv/app/port", "6379") && lone.put("/v1/kv/both", "lone"));
    assert!(there.put("/v1/kv/both", "trio"));
    let external =
        json!({ "Node": "printer", "Address": "10.9.9.9", "Service": { "Service": "ipp", "Port": 631 } });
    assert!(lone.put("/v1/catalog/register", &external.to_string()));
    assert!(lone.put("/v1/agent/service/register", r#"{"Name": "web", "Port": 80}"#));

    // The `join` command fails in both directions.
    let text = refused(&lone, there);
    for cluster in ["(3 members, 1 key, 0 services, created ", "(1 member, 2 keys, 2 services, created "] {
        assert!(text.contains(cluster), "{text}");
    }
    assert!(
        text.contains("hint: to export this machine's KV entries and services to a file and move it"),
        "{text}"
    );
    let text = refused(there, &lone);
    assert!(!text.contains("operator reset"), "a larger cluster must not get the hint to move: {text}");

    // `-retry-join` fails too, even right after a restart, before the agent has read its Raft log.
    lone.stop();
    lone.append_flags(&["-retry-join", &there.address.to_string()]);
    lone.start();
    let found =
        eventually(TIMEOUT, "the agent reports that it is configured to join another cluster", || {
            lone.get("/v1/agent/other-clusters").filter(|found| found != &json!([]))
        });
    assert_eq!(found[0]["Address"], format!("{}:8301", there.address));
    assert_eq!(found[0]["Members"], 3);
    let status = run(&lone, &["status"]);
    assert!(printed(&status.stdout).contains("warning: this agent is configured to join"), "{status:?}");
    assert_eq!(members(&lone), ["lone"]);
    for machine in &trio {
        assert_eq!(members(machine), ["a1", "a2", "a3"]);
        assert!(
            !machine.log().contains("member joined member=\"lone\""),
            "the lone machine must never be admitted:\n{}",
            machine.log()
        );
    }

    move_to_other_cluster(&mut lone, there);
}

#[test]
fn join_error_suggests_no_reset_if_other_members_are_down() {
    let pair = |names: [&str; 2]| {
        let first = Machine::agent(names[0], &["-server", "-bootstrap-expect", "2"]).started();
        let join = first.address.to_string();
        let second =
            Machine::agent(names[1], &["-server", "-bootstrap-expect", "2", "-join", &join]).started();
        formed(&[&first, &second], 2);
        [first, second]
    };
    let ([mut left, mut down], [there, _other]) = (pair(["a1", "a2"]), pair(["b1", "b2"]));
    down.kill();
    left.kill();
    // After a restart, the gossip member list contains no other members.
    left.start();
    eventually(TIMEOUT, "the agent responds", || left.get("/v1/agent/self"));
    let text = refused(&left, &there);
    assert!(text.contains("(2 members") && !text.contains("operator reset"), "{text}");
}

/// Runs `join`, then follows the hint in each error. The machine must end up in the other cluster, with that
/// cluster's key. The test performs the ssh and systemctl steps itself.
#[test]
fn machine_with_another_key_moves_by_following_the_hints() {
    let there = Machine::agent("there", &["-server", "-bootstrap", "-encrypt", KEY]).started();
    let join = there.address.to_string();
    let fellow = Machine::agent("fellow", &["-encrypt", KEY, "-retry-join", &join]).started();
    formed(&[&there, &fellow], 2);
    let flags = ["-server", "-bootstrap-expect", "1", "-encrypt", OTHER_KEY];
    let mut lone = Machine::agent("lone", &flags).started();
    formed(&[&lone], 1);

    let output = run(&lone, &["join", &join]);
    let text = printed(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{text}");
    let cause = "whose key this machine does not have; this agent's cluster is ";
    assert!(text.contains(cause), "{text}");
    assert!(text.contains(" (1 member, 0 keys, ") && text.contains(&format!(": ssh {join} ")), "{text}");
    for words in [" keyring --print | ", " keyring --install - && ", &format!(" join {join}:8301")] {
        assert!(text.contains(words), "{words}: {text}");
    }
    assert_eq!(there.command(&["keyring", "-print"]), (0, format!("{KEY}\n"), String::new()));
    let (code, _, error) = lone.command(&["keyring", "-install", KEY]);
    assert_eq!(code, 0, "{error}");

    let text = refused(&lone, &there);
    let (_, key) = text.split_once(" --encrypt ").unwrap_or_else(|| panic!("{text}"));
    let key: String = key.chars().take_while(char::is_ascii_hexdigit).collect();
    lone.stop();
    let data = lone.data().display().to_string();
    let reset =
        ["operator", "reset", "--data-dir", &data, "--keep-services", "--join", &join, "--encrypt", &key];
    let (code, _, error) = lone.command(&reset);
    assert_eq!(code, 0, "{error}");
    // The machine's flags still contain the key of its old cluster.
    lone.start();
    formed(&[&there, &fellow, &lone], 3);
    eventually(TIMEOUT, "all machines have the cluster's key and none has the old key", || {
        let (_, list, _) = there.command(&["keyring", "-list"]);
        (list.contains(&format!("{KEY} [3/3]")) && !list.contains(OTHER_KEY)).then_some(())
    });
}

#[test]
fn a_machine_with_a_key_can_move_to_a_cluster_without_one() {
    let there = Machine::agent("there", &["-server", "-bootstrap"]).started();
    let join = there.address.to_string();
    let fellow = Machine::agent("fellow", &["-retry-join", &join]).started();
    formed(&[&there, &fellow], 2);
    let flags = ["-server", "-bootstrap-expect", "1", "-encrypt", OTHER_KEY];
    let mut lone = Machine::agent("lone", &flags).started();
    formed(&[&lone], 1);
    let output = run(&lone, &["join", &join]);
    let text = printed(&output.stderr);
    assert!(text.contains("which has no key; this agent's cluster is "), "{text}");
    assert!(text.contains(" keyring --plain-text allow && "), "{text}");
    let (code, _, error) = lone.command(&["keyring", "-plain-text", "allow"]);
    assert_eq!(code, 0, "{error}");
    assert!(refused(&lone, &there).contains(" --encrypt none"));
    lone.stop();
    let data = lone.data().display().to_string();
    let (code, _, error) =
        lone.command(&["operator", "reset", "--data-dir", &data, "--join", &join, "--encrypt", "none"]);
    assert_eq!(code, 0, "{error}");
    lone.start();
    formed(&[&there, &fellow, &lone], 3);
    let (code, text, _) = lone.command(&["keyring", "-list"]);
    assert_eq!(code, 1, "the cluster still has no key: {text}");
}

/// Never regenerate the fixture: users may still have exports in this format.
#[test]
fn an_export_in_format_1_can_be_imported() {
    let machine = Machine::agent("new", &["-server", "-bootstrap-expect", "1"]).started();
    formed(&[&machine], 1);
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/export-1/cluster.json");
    let import = run(&machine, &["operator", "import", file]);
    assert_eq!(
        printed(&import.stdout),
        "3 keys written, 0 kept; registered 1 node without an agent\n",
        "{import:?}"
    );
    let entry = machine.get("/v1/kv/app/name%20with%20blank").unwrap();
    assert_eq!((&entry[0]["Value"], &entry[0]["Flags"]), (&json!("w6k="), &json!(42)));
    assert_eq!(machine.read("/v1/kv/empty?raw"), (200, Vec::new()));
    let printer = machine.get("/v1/health/service/ipp").unwrap();
    assert_eq!(
        (&printer[0]["Node"]["Meta"]["room"], &printer[0]["Service"]["Tags"]),
        (&json!("7"), &json!(["laser"]))
    );
    assert_eq!(printer[0]["Checks"][0]["Status"], "warning");
}

/// Moves `lone` to the other cluster with the commands in the docs. The test performs the systemctl steps
/// itself.
fn move_to_other_cluster(lone: &mut Machine, there: &Machine) {
    let [export, stop, reset, start, import] = lines("Two clusters");
    assert_eq!(
        [stop, start],
        ["stop", "start"].map(|verb| format!("systemctl {verb} corediscover-agent.service"))
    );
    let (_, text, error) = lone.types(&export);
    assert!(text.starts_with("Exported 2 keys and 2 services to "), "{text}{error}");
    assert_eq!(lone.types(&export).0, 1, "an existing export must not be overwritten");
    let reset = reset.replace("/var/lib/corediscover", &lone.data().display().to_string());
    let reset = reset.replace("10.0.0.1", &there.address.to_string());
    let (_, _, early) = lone.types(&reset);
    assert!(early.contains("in use by another process"), "{early}");
    lone.stop();
    let (_, done, error) = lone.types(&reset);
    let (_, aside) = done.split_once(" is in ").unwrap_or_else(|| panic!("{done}{error}"));
    let (aside, _) = aside.split_once("; ").unwrap();
    assert!(Path::new(aside).join("raft/log").is_dir(), "the old Raft log must be kept: {aside}");
    lone.start();
    eventually(TIMEOUT, "the machine is in the larger cluster, with its service", || {
        let web = there.get("/v1/catalog/service/web")?;
        (web.as_array()?.iter().map(|row| &row["Node"]).collect::<Vec<&Value>>() == ["lone"]).then_some(())
    });
    assert_eq!(there.read("/v1/kv/both?raw"), (200, b"trio".to_vec()));

    let (_, text, error) = lone.types(&import);
    assert_eq!(text, "1 key written, 1 kept; registered 1 node without an agent\n", "{error}");
    assert_eq!(there.read("/v1/kv/app/port?raw"), (200, b"6379".to_vec()));
    assert_eq!(there.read("/v1/kv/both?raw"), (200, b"trio".to_vec()), "existing keys are kept");
    let printer = there.get("/v1/catalog/service/ipp").unwrap();
    assert_eq!((&printer[0]["Node"], &printer[0]["ServicePort"]), (&json!("printer"), &json!(631)));
}
