//! Faults that `doctor` must detect on a single machine.

use super::{
    DOCTOR, INSTALLED, expect_finding, expect_finding_and_fix, expect_finding_with, run_doctor, run_fix, sh,
    until_healthy,
};
use crate::machines::Machine;
use crate::story::create_http_image;

const AGENT: &str = "corediscover-agent.service";
const REGISTRATOR: &str = "corediscover-registrator.service";

/// Writes a file on the machine.
pub(super) fn write(machine: &Machine, path: &str, text: &str) {
    machine.run(&["sh", "-ec", r#"mkdir -p "$(dirname "$1")"; printf %s "$2" >"$1""#, "write", path, text]);
}

/// Another program uses the agent's port.
pub(super) fn ports(machine: &Machine) {
    let unit = "[Service]\nExecStart=/usr/bin/python3 -m http.server 8500 --bind 127.0.0.1\n";
    write(machine, "/etc/systemd/system/squatter.service", unit);
    sh(
        machine,
        &format!("systemctl daemon-reload; systemctl stop {AGENT}; systemctl start squatter.service"),
    );
    machine.until(&["ss", "-Hltn", "sport = :8500"], |text| !text.is_empty());
    sh(machine, &format!("systemctl start --no-block {AGENT}"));
    expect_finding_and_fix(machine, "ports", "error", "port 8500/tcp (HTTP) is in use by python3 (pid ");
    sh(machine, "rm /etc/systemd/system/squatter.service; systemctl daemon-reload");

    // A process that belongs to no unit holds the gossip UDP port.
    sh(machine, &format!("systemctl stop {AGENT}"));
    let squat = "import socket,time; s=socket.socket(socket.AF_INET,socket.SOCK_DGRAM); s.bind(('0.0.0.0',8301)); time.sleep(9999)";
    machine.start(&["python3", "-c", squat]);
    machine.until(&["ss", "-Hlun", "sport = :8301"], |text| !text.is_empty());
    sh(machine, &format!("systemctl start --no-block {AGENT}"));
    expect_finding_and_fix(machine, "ports", "error", "port 8301/udp (gossip) is in use by python3 (pid ");
}

/// The machine-id is missing or empty.
pub(super) fn empty_machine_ids(machine: &Machine) {
    for (break_it, symptom) in [
        (": >/etc/machine-id", "/etc/machine-id is empty"),
        ("echo uninitialized >/etc/machine-id", "/etc/machine-id contains `uninitialized`"),
        ("rm /etc/machine-id", "/etc/machine-id is missing"),
    ] {
        sh(machine, break_it);
        expect_finding_and_fix(machine, "machine-id", "error", symptom);
    }
}

/// The machine is a clone of `other` and has the same machine-id.
pub(super) fn cloned_machine_id(machine: &Machine, other: &Machine) {
    let id = other.machine_id();
    sh(
        machine,
        &format!("systemctl stop {AGENT}; echo {id} >/etc/machine-id; systemctl start --no-block {AGENT}"),
    );
    let symptom = format!("machine-id {id} is used twice: {} ({}) has it too", other.name, other.address);
    expect_finding_and_fix(machine, "machine-id", "error", &symptom);
    until_healthy(other);
}

/// The advertised address does not exist, or differs from the one that the agent would choose now.
pub(super) fn addresses(machine: &Machine, second: &str) {
    let first = &machine.address;
    // Take the address from a file, as CoreOS does.
    let advertise = |from: &str, to: &str| {
        let change = format!("s/--advertise {from} /--advertise {to} /");
        sh(machine, &format!("sed -i '{change}' /etc/systemd/system/{AGENT}; systemctl daemon-reload"));
        sh(machine, &format!("systemctl restart {AGENT}"));
        until_healthy(machine);
    };
    write(machine, "/etc/environment", &format!("COREOS_PRIVATE_IPV4={first}\n"));
    advertise("auto", "private");
    let say = |address: &str| {
        sh(
            machine,
            &format!("sed -i 's/^COREOS_PRIVATE_IPV4=.*/COREOS_PRIVATE_IPV4={address}/' /etc/environment"),
        );
    };
    say("127.0.0.1");
    expect_finding_and_fix(machine, "address", "error", "will find no address to advertise (private)");
    say(second);
    let symptom =
        format!("at its next start the agent will advertise {second}, which other machines cannot use");
    expect_finding_and_fix(machine, "address", "error", &symptom);
    assert!(sh(machine, "cat /etc/environment").contains(&format!("COREOS_PRIVATE_IPV4={first}")));

    sh(machine, &format!("ip address add {second}/24 dev eth0"));
    say(second);
    let symptom = format!("the agent advertises {first}, but `corediscover address` now chooses {second}");
    expect_finding_and_fix(machine, "address", "error", &symptom);
    say(first);
    let symptom = format!("the agent advertises {second}, but `corediscover address` now chooses {first}");
    expect_finding_and_fix(machine, "address", "error", &symptom);
    sh(machine, &format!("ip address del {second}/24 dev eth0"));
    until_healthy(machine);
    sh(machine, "rm /etc/environment");
    advertise("private", "auto");
}

/// Name resolution fails because systemd-resolved is not configured, or because host programs or a container
/// bypass it.
pub(super) fn resolver(machine: &Machine) {
    // Restarting the agent also restarted the resolver unit, which may still be starting. Wait for it, so
    // that it cannot reapply the settings after they are removed.
    sh(machine, &format!("systemctl start corediscover-resolved.service; {INSTALLED} resolved remove"));
    let symptom = "programs on this machine cannot resolve consul.service.consul";
    expect_finding_and_fix(machine, "resolved", "error", symptom);

    sh(
        machine,
        "cp /etc/nsswitch.conf /root/nsswitch.conf; sed -i 's/^hosts:.*/hosts: files dns/' /etc/nsswitch.conf",
    );
    sh(machine, "rm /etc/resolv.conf; echo nameserver 127.0.0.1 >/etc/resolv.conf");
    expect_finding_and_fix(machine, "resolved", "error", symptom);
    sh(machine, "cp /root/nsswitch.conf /etc/nsswitch.conf");

    // A container that was started before Docker was configured.
    sh(
        machine,
        &format!(
            "docker rm -f early; {INSTALLED} resolved remove --docker; systemctl restart docker.service"
        ),
    );
    sh(machine, "docker run -d --name early web; systemctl restart corediscover-resolved.service");
    expect_finding_and_fix(
        machine,
        "resolved",
        "error",
        "the container early cannot resolve consul.service.consul",
    );

    sh(machine, "systemctl stop systemd-resolved.service");
    expect_finding_and_fix(machine, "resolved", "error", "systemd-resolved is not running");
}

/// A server's disk is full. All machines report this until space is freed.
pub(super) fn full_disk(machine: &Machine, other: &Machine) {
    let data = "/var/lib/private/corediscover";
    sh(
        machine,
        &format!(
            "systemctl stop {AGENT}; mv {data} {data}.aside; mkdir -m 0700 {data}; \
             mount -t tmpfs -o size=200m,mode=0700 tmpfs {data}; cp -a {data}.aside/. {data}; \
             chown --reference={data}.aside {data}; systemctl start {AGENT} corediscover-resolved.service"
        ),
    );
    until_healthy(machine);
    sh(machine, &format!("dd if=/dev/zero of={data}/filler bs=64k 2>&1 || df -h {data}"));
    // The Raft log preallocates space, so the server notices the full disk only when that is used up.
    sh(
        other,
        "head -c 400000 /dev/zero >/root/value; for count in $(seq 100); do \
         curl -sS -o /dev/null -X PUT --data-binary @/root/value http://127.0.0.1:8500/v1/kv/value; done; rm /root/value",
    );
    let symptom = format!("the disk of server {} is full", machine.name);
    for observer in [machine, other] {
        let fix = expect_finding(observer, "cluster", "error", &symptom);
        assert!(fix.ends_with(" # on that server"), "{fix}");
        let status = String::from_utf8(observer.try_run(&[INSTALLED, "status"]).stdout).unwrap();
        assert!(
            status.contains(" voters, 0 may fail\n"),
            "a server that cannot write counts as failed: {status}"
        );
        run_fix(machine, &fix);
    }
    sh(machine, &format!("rm {data}/filler"));
    until_healthy(machine);
    until_healthy(other);
    sh(
        machine,
        &format!(
            "systemctl stop {AGENT}; rm -r {data}.aside; cp -a {data} {data}.kept; umount {data}; rmdir {data}; \
             mv {data}.kept {data}; systemctl start {AGENT} corediscover-resolved.service"
        ),
    );
    until_healthy(machine);
}

/// Files and directories are world-writable.
pub(super) fn files(machine: &Machine) {
    write(machine, "/opt/bin/prepare", "#!/bin/sh\nexit 0\n");
    let drop_in = "[Service]\nExecStartPre=/bin/sh /opt/bin/prepare\n";
    write(machine, "/etc/systemd/system/corediscover-agent.service.d/10-prepare.conf", drop_in);
    sh(machine, &format!("systemctl daemon-reload; systemctl restart {AGENT}"));
    until_healthy(machine);
    let paths = [
        INSTALLED,
        "/opt/bin",
        "/opt/bin/prepare",
        "/etc/systemd/system/corediscover-registrator.service",
        "/etc/systemd/system/corediscover-agent.service.d",
        "/var/lib/private/corediscover",
        "/var/lib/corediscover/birth.json",
    ];
    sh(machine, &format!("chmod o+w {}", paths.join(" ")));
    let found = run_doctor(machine, DOCTOR).1;
    for path in paths {
        let symptom = format!("every user of this machine may write to {path}");
        let finding = found.iter().find(|(check, finding)| check == "files" && finding["symptom"] == symptom);
        let (_, finding) = finding.unwrap_or_else(|| panic!("{symptom}: {found:#?}"));
        let fix = finding["fix"].as_str().unwrap();
        assert_eq!(finding["level"], "error", "{symptom}");
        assert_eq!(fix, format!("chmod o-w {path}"));
        run_fix(machine, fix);
    }
    until_healthy(machine);
    sh(
        machine,
        "rm -r /etc/systemd/system/corediscover-agent.service.d /opt/bin/prepare; systemctl daemon-reload",
    );
    sh(machine, &format!("systemctl restart {AGENT}"));
    until_healthy(machine);
}

/// The etcd client key is world-readable.
pub(super) fn readable_key(machine: &Machine) {
    let key = "/etc/etcd-client.key";
    write(machine, key, "a key\n");
    sh(machine, &format!("chmod 0644 {key}"));
    let (etcd, certificate) = (format!("https://{}:2379", machine.address), "/etc/etcd-client.pem");
    let line = [
        &[INSTALLED, "doctor", "--json", "--etcd", &etcd, "--etcd-ca", certificate][..],
        &["--etcd-cert", certificate, "--etcd-key", key],
    ]
    .concat();
    let symptom = format!("every user of this machine may read {key}");
    let fix = expect_finding_with(machine, &line, "files", "error", &symptom);
    assert_eq!(fix, format!("chmod o-r {key}"));
    run_fix(machine, &fix);
    let left = run_doctor(machine, &line).1;
    assert!(!left.iter().any(|(check, _)| check == "files"), "{left:#?}");
    sh(machine, &format!("rm {key}"));
}

/// Units that are stopped, masked or failing.
pub(super) fn units(machine: &Machine) {
    sh(machine, &format!("systemctl stop {REGISTRATOR}"));
    expect_finding_and_fix(machine, "units", "error", &format!("{REGISTRATOR} is not running"));
    sh(machine, &format!("systemctl disable {REGISTRATOR}"));
    expect_finding_and_fix(machine, "units", "warning", &format!("{REGISTRATOR} is not enabled"));

    // `systemctl mask` works for units installed by the system, for example in a system extension.
    let (etc, usr) = ("/etc/systemd/system", "/usr/lib/systemd/system");
    sh(
        machine,
        &format!("mv {etc}/{REGISTRATOR} {usr}; systemctl daemon-reload; systemctl mask --now {REGISTRATOR}"),
    );
    expect_finding_and_fix(machine, "units", "error", &format!("{REGISTRATOR} is masked"));
    sh(
        machine,
        &format!("mv {usr}/{REGISTRATOR} {etc}; systemctl daemon-reload; systemctl reenable {REGISTRATOR}"),
    );
    until_healthy(machine);

    let drop_in = format!("/etc/systemd/system/{REGISTRATOR}.d/10-broken.conf");
    for (setting, state, symptom) in
        [("Restart=no\n", "failed", "has failed (exit-code)"), ("", "auto-restart", "keeps restarting")]
    {
        write(machine, &drop_in, &format!("[Service]\nExecStartPre=/bin/false\n{setting}"));
        // This restart is expected to fail.
        sh(machine, &format!("systemctl daemon-reload; systemctl restart {REGISTRATOR} || true"));
        machine.until(&["systemctl", "show", "-p", "SubState", "--value", REGISTRATOR], |now| now == state);
        let fix = expect_finding(machine, "units", "error", &format!("{REGISTRATOR} {symptom}"));
        // The suggested fix only restarts the unit; the user has to remove the drop-in that made it fail.
        sh(machine, &format!("rm {drop_in}; systemctl daemon-reload"));
        run_fix(machine, &fix);
        until_healthy(machine);
    }
    write(machine, &drop_in, "[Service]\nEnvironment=A=1\n");
    expect_finding_and_fix(
        machine,
        "units",
        "warning",
        &format!("{REGISTRATOR} is still running with the old version"),
    );
    sh(machine, &format!("rm -r {drop_in}; systemctl daemon-reload"));

    sh(
        machine,
        &format!("cp /etc/systemd/system/{REGISTRATOR} /root/; systemctl disable --now {REGISTRATOR}"),
    );
    sh(machine, &format!("rm /etc/systemd/system/{REGISTRATOR}; systemctl daemon-reload"));
    expect_finding_and_fix(machine, "units", "warning", &format!("{REGISTRATOR} is not installed"));
    assert_eq!(sh(machine, &format!("cmp /root/{REGISTRATOR} /etc/systemd/system/{REGISTRATOR}")), "");
    create_http_image(machine, "web", 80);
}
