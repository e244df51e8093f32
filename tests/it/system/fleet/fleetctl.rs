//! The flags and arguments that scripts for the original fleetctl use.

use corediscover_host::files::write_atomic;

use super::machine::{Machine, TIMEOUT, User};
use crate::support::machine::{Machine as Agent, formed};
use crate::support::{decode_output, eventually};

#[test]
fn login_flags_and_the_tunnel_apply_to_machines_from_the_environment() {
    let user = User::new();
    let [gate, inner] = ["gate", "inner"].map(|name| Machine::new(name).authorize(&user.key()).start());
    let tunnel = format!("--tunnel={}", gate.address);
    let mut command = user.command(&[&tunnel, "--strict-host-key-checking=false", "--ssh-username=root"]);
    command.env("USER", "nobody").env("COREDISCOVER_MACHINES", inner.address.to_string());
    let (code, stdout, stderr) = decode_output(&command.args(["ssh", "inner", "hostname"]).output().unwrap());
    assert_eq!((code, stdout.as_str()), (0, "inner\n"), "{stderr}");
    assert!(gate.sshd_log().contains("Accepted publickey for root"));
}

#[test]
fn unit_runs_on_the_named_host_and_commands_find_it_quietly() {
    let user = User::new();
    let machines = ["alpha", "bravo"].map(|name| Machine::new(name).authorize(&user.key()).start());
    let machines = machines.each_ref();
    let file = user.home.path().join("pin@.service");
    let text = "[Unit]\nDescription=A job\n[Service]\nExecStart=/bin/sleep 1000\nRestrat=always\n\
                [X-Fleet]\nMachineMetadata=hostname=%i\n";
    write_atomic(&file, text.as_bytes(), 0o644).unwrap();
    let (code, _, stderr) = user.on(&machines, &["submit", file.to_str().unwrap()]);
    assert!(code == 0 && stderr.contains("warning: pin@.service: line 5: "), "{stderr}");
    for (line, expected) in [
        ("start pin@bravo", "launched"),
        ("ssh pin@bravo hostname", "bravo\n"),
        ("ssh --machine alpha echo --verbose", "--verbose\n"),
        ("status --no-block pin@bravo", "active"),
        ("journal --sudo --output cat pin@bravo", "--output cat"),
        ("list-unit-files --fields desc", "DESC\nA job\n"),
    ] {
        let (code, stdout, stderr) = user.on(&machines, &line.split(' ').collect::<Vec<_>>());
        assert!(code == 0 && stdout.contains(expected) && stderr.is_empty(), "{line}: {stdout}{stderr}");
    }
}

#[test]
fn ssh_finds_a_machine_through_the_endpoint_without_a_list() {
    let user = User::new();
    let agent = Agent::agent("node-1", &["-dev"]).started();
    let machine = Machine::at("alpha", agent.socket(2222), Vec::new()).authorize(&user.key()).start();
    let id = machine.read("machine-id");
    formed(&[&agent], 1);
    eventually(TIMEOUT, "the leader accepts a heartbeat", || {
        agent
            .put("/v1/agent/scheduler", &serde_json::json!({"Report": {"MachineID": id.trim()}}).to_string());
        agent.get("/v1/scheduler/state").filter(|state| state["Machines"]["node-1"].is_object())
    });
    let endpoint = format!("--endpoint=http://{}", agent.socket(8500));
    let ssh = |name: &str| {
        user.fleet(&[
            &endpoint,
            "--strict-host-key-checking=false",
            "--ssh-port=2222",
            "ssh",
            name,
            "uname",
            "-n",
        ])
    };
    for name in [id.trim(), &id[..8], "node-1"] {
        let (code, stdout, stderr) = ssh(name);
        assert_eq!((code, stdout.as_str()), (0, "alpha\n"), "{name}: {stderr}");
    }
    let (code, _, stderr) = ssh("node-2");
    assert!(code == 1 && stderr.contains("no reachable machine is called `node-2`"), "{stderr}");
}
