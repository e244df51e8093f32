//! Runs the units generated for systemd 219 on a current systemd, which still supports their directives.

use std::fs;
use std::path::Path;

use super::machine::Machine;
use crate::support::machine::TIMEOUT;
use crate::support::{corediscover, eventually};

const UNIT: &str = "corediscover-agent.service";
const PROGRAM: &str = "/opt/bin/corediscover";

/// Installs the agent's unit with these flags, and restarts the agent. There is a single server without etcd.
fn install(machine: &Machine, flags: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    let written = corediscover()
        .args([
            "units",
            "--systemd",
            "--join",
            "10.98.0.1",
            "--servers",
            "1",
            "--advertise",
            "interface:eth9",
        ])
        .args(flags)
        .arg("--out")
        .arg(dir.path())
        .output()
        .unwrap();
    assert!(written.status.success(), "{}", String::from_utf8_lossy(&written.stderr));
    fs::copy(dir.path().join(UNIT), machine.path("/etc/systemd/system").join(UNIT)).unwrap();
    machine.run(&["systemctl", "daemon-reload"]);
    machine.run(&["systemctl", "--no-block", "restart", UNIT]);
}

/// Retries a `kv` command until it succeeds and its output contains `wanted`.
#[track_caller]
fn until_key(machine: &Machine, words: &[&str], wanted: &str) {
    let journal = || machine.run(&["journalctl", "--no-pager", "-u", UNIT]);
    let mut all = vec![PROGRAM, "kv"];
    all.extend(words);
    let found = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        eventually(TIMEOUT, "the kv command succeeds", || {
            let output = machine.output(&all);
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            (output.status.success() && text.contains(wanted)).then_some(())
        });
    }));
    assert!(found.is_ok(), "{words:?}: {}", journal());
}

#[test]
fn old_units_run_as_a_dedicated_user_and_keep_existing_data() {
    let (machine, _elsewhere) = Machine::boot();
    machine.run(&["ip", "link", "add", "eth9", "type", "veth", "peer", "name", "eth8"]);
    machine.run(&["ip", "address", "add", "10.98.0.1/24", "dev", "eth9"]);
    machine.run(&["ip", "link", "set", "eth9", "up"]);

    // Start with the default units, like a machine that an earlier release provisioned.
    install(&machine, &[]);
    until_key(&machine, &["put", "greeting", "hello"], "");
    assert!(machine.path("/var/lib/private/corediscover").is_dir());

    install(&machine, &["--oldest-systemd", "219"]);
    until_key(&machine, &["get", "greeting"], "hello");
    assert_eq!(
        machine.run(&["stat", "-c", "%F %a %U", "/var/lib/corediscover"]),
        "directory 700 corediscover"
    );
    assert!(!Path::exists(&machine.path("/var/lib/private/corediscover")));
    let process = machine.run(&["systemctl", "show", "--property=MainPID", "--value", UNIT]);
    assert_eq!(machine.run(&["stat", "-c", "%U", &format!("/proc/{process}")]), "corediscover");
    let status = machine.run(&["cat", &format!("/proc/{process}/status")]);
    // The only capability is CAP_NET_BIND_SERVICE, for DNS on port 53.
    for line in ["CapPrm:\t0000000000000400", "CapEff:\t0000000000000400", "NoNewPrivs:\t1", "Seccomp:\t2"] {
        assert!(status.contains(line), "{line}: {status}");
    }
    let answer = machine.run(&["dig", "+short", "@127.0.0.1", "0a010203.addr.consul"]);
    assert_eq!(answer, "10.1.2.3");

    // A restart reuses the user and the directory, and switching back to the default units keeps the data.
    machine.run(&["systemctl", "restart", UNIT]);
    until_key(&machine, &["get", "greeting"], "hello");
    install(&machine, &[]);
    until_key(&machine, &["get", "greeting"], "hello");
}
