//! Runs the commands of docs/provision.md that need no blank machines, and the example of docs/spec.md.

use std::fs;
use std::path::Path;

use crate::manual::{lines, page};
use crate::support::etcd::Etcd;
use crate::support::machine::Machine;
use crate::support::{Running, TIMEOUT, decode_output, eventually, shell};

#[track_caller]
fn run(dir: &Path, line: &str) -> String {
    let (code, output, errors) = decode_output(&shell(dir, line).output().unwrap());
    assert_eq!(code, 0, "{line}: {output}{errors}");
    output
}

#[test]
fn generated_files_name_the_etcd_and_pass_the_linter() {
    let dir = tempfile::tempdir().unwrap();
    let [cloud_init, ignition, units, lint] = lines("Generating user-data and units");
    for line in [cloud_init, ignition, units, lint] {
        run(dir.path(), &line);
    }
    for file in ["user-data", "config.ign", "units/corediscover-agent.service"] {
        let content = fs::read_to_string(dir.path().join(file)).unwrap();
        assert!(content.contains("http://10.0.0.1:2379"), "{file}: {content}");
    }
}

#[test]
fn secured_user_data_contains_the_same_key_each_time() {
    let dir = tempfile::tempdir().unwrap();
    let read = |file: &str| fs::read_to_string(dir.path().join(file)).unwrap();
    let [generate] = lines("Secured machines");
    run(dir.path(), &generate);
    let first = read("user-data");
    assert!(first.contains(read("corediscover.key").trim()), "{first}");
    run(dir.path(), &generate);
    assert_eq!(read("user-data"), first);
}

#[test]
fn example_spec_file_takes_effect() {
    let dir = tempfile::tempdir().unwrap();
    let spec = page("spec");
    let example = spec.split_once("```yaml\n").unwrap().1.split_once("```").unwrap().0;
    let line = format!("cat >spec.yaml <<'EOF'\n{example}EOF\ncorediscover cloud-init --spec-file spec.yaml");
    let user_data = run(dir.path(), &line);
    assert!(user_data.contains("10.0.0.3") && user_data.contains("corediscover-tokens"), "{user_data}");
}

/// Runs one line on each of three machines, and waits until all of them are servers of one cluster.
fn assert_cluster_forms(commands: [&str; 3]) {
    let machines = ["a", "b", "c"].map(|name| Machine::agent(name, &[]));
    let _agents = [0, 1, 2].map(|number| {
        let machine = &machines[number];
        let (name, address) = (&machine.name, machine.address.to_string());
        run(machine.home(), &format!("echo {} >machine-id", name.repeat(32)));
        let line = commands[number]
            .replace(" 10.0.0.1", &format!(" {}", machines[0].address))
            .replace(" 10.0.0.2", &format!(" {address}"))
            .replace(" auto", &format!(" {address}"))
            .replace("/etc/machine-id", "machine-id")
            .replace("/var/lib/corediscover", &machine.data().display().to_string());
        let line = format!("exec {line} -node {name} -bind {address} -client {address} >log 2>&1");
        Running::start(name, &mut machine.shell(&line))
    });
    for machine in &machines {
        eventually(TIMEOUT, "three servers have a leader", || {
            let servers = machine.get("/v1/status/peers")?.as_array()?.len();
            machine.leader().filter(|_| servers == 3)
        });
    }
}

#[test]
fn agents_started_by_hand_form_a_cluster() {
    let [first, other, _] = lines("Manual setup");
    assert_cluster_forms([&first, &other, &other]);
}

#[test]
fn agents_started_by_hand_form_a_cluster_through_etcd() {
    let etcd = Etcd::start();
    let [_, _, bootstrap] = lines("Manual setup");
    let line = format!("{} --", bootstrap.replace("http://10.0.0.1:2379", &etcd.url()));
    assert_cluster_forms([&line, &line, &line]);
}
