//! Runs the aarch64 binary under qemu-user, in one cluster with x86-64 agents.

use std::path::Path;

use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

const BINARY: &str = "target/aarch64-unknown-linux-gnu/release/corediscover";
const KEY: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";

/// Makes the machine run the aarch64 binary from its next start.
fn on_aarch64(machine: Machine) -> Machine {
    let binary = Path::new(env!("CARGO_MANIFEST_DIR")).join(BINARY);
    assert!(binary.exists(), "{BINARY} is missing: `make release ARCH=aarch64` builds it");
    // A launcher's first argument is the native binary, which `shift` drops.
    let words = ["sh", "-c", r#"shift; exec qemu-aarch64-static "$0" "$@""#, binary.to_str().unwrap()];
    machine.launched_by(words.map(str::to_owned).to_vec())
}

/// Makes the machine run the native binary from its next start.
fn on_x86_64(machine: Machine) -> Machine {
    machine.launched_by(Vec::new())
}

fn is_emulated(machine: &Machine) -> bool {
    // Since Debian 13, `qemu-aarch64-static` is a symbolic link to `qemu-aarch64`.
    let program = std::fs::read_link(format!("/proc/{}/exe", machine.id())).unwrap();
    program.ends_with("qemu-aarch64-static") || program.ends_with("qemu-aarch64")
}

/// Writes a KV entry and registers a service through each machine, and waits until all machines serve them.
#[track_caller]
fn write_through_each(machines: &[&Machine], round: &str) {
    for machine in machines {
        let name = format!("{round}-{}", machine.name);
        assert!(machine.put(&format!("/v1/kv/{name}?flags={}", u64::MAX), &name.repeat(1000)));
        assert!(machine.put("/v1/agent/service/register", &format!(r#"{{"Name": "{name}", "Port": 80}}"#)));
    }
    assert_served(machines, round);
}

#[track_caller]
fn assert_served(machines: &[&Machine], round: &str) {
    for writer in machines {
        let name = format!("{round}-{}", writer.name);
        for reader in machines {
            assert_eq!(reader.read(&format!("/v1/kv/{name}?raw")), (200, name.repeat(1000).into_bytes()));
            assert_eq!(reader.get(&format!("/v1/kv/{name}")).unwrap()[0]["Flags"], u64::MAX);
            eventually(TIMEOUT, &format!("{} resolves {name}", reader.name), || {
                (reader.dig(&[&format!("{name}.service.consul")]) == [writer.address.to_string()])
                    .then_some(())
            });
        }
    }
}

#[test]
fn both_architectures_serve_in_one_cluster_and_open_the_data_of_the_other() {
    let first = Machine::agent("m1", &["-server", "-bootstrap-expect", "3", "-encrypt", KEY]).started();
    let join = first.address.to_string();
    let client = ["-encrypt", KEY, "-retry-join", &join];
    let server = [&client[..], &["-server", "-bootstrap-expect", "3"]].concat();
    let mut machines = [
        first,
        on_aarch64(Machine::agent("m2", &server)).started(),
        on_aarch64(Machine::agent("m3", &server)).started(),
        on_aarch64(Machine::agent("m4", &client)).started(),
        Machine::agent("m5", &client).started(),
    ];
    formed(&machines.each_ref(), machines.len());
    assert_eq!(machines.each_ref().map(is_emulated), [false, true, true, true, false]);
    write_through_each(&machines.each_ref(), "before");

    // Restoring a snapshot makes each server write one, so that the data directories have more than a log.
    let (status, snapshot) = machines[1].read("/v1/snapshot");
    assert_eq!(status, 200);
    assert_eq!(machines[0].request("PUT", "/v1/snapshot", &snapshot).unwrap().0, 200);
    write_through_each(&machines.each_ref(), "restored");

    // All machines are down at once, so the data can only come from the directories.
    let was_emulated = machines.each_ref().map(is_emulated);
    machines.iter_mut().for_each(Machine::kill);
    let swapped: Vec<Machine> = (machines.into_iter().zip(was_emulated))
        .map(|(machine, emulated)| if emulated { on_x86_64(machine) } else { on_aarch64(machine) }.started())
        .collect();
    let swapped: Vec<&Machine> = swapped.iter().collect();
    formed(&swapped, swapped.len());
    assert!(swapped.iter().zip(was_emulated).all(|(machine, was)| is_emulated(machine) != was));
    assert_served(&swapped, "before");
    assert_served(&swapped, "restored");
    write_through_each(&swapped, "after");
}
