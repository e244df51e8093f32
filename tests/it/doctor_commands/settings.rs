//! Tests the fixes that write this machine's settings or free a port that the agent needs.

use std::fs;
use std::os::unix::fs::symlink;

use corediscover_base::address::{Facts as Addresses, Flags, InterfaceAddress};
use corediscover_base::host_facts::{Holder, Listener, Protocol, Socket};
use corediscover_doctor::model::missing_units::UnitSettings;
use corediscover_doctor::model::resolver::{self, Answer};
use corediscover_doctor::model::{Check, address, docker, ports, units};
use corediscover_host::files::{MODE_PUBLIC, write_atomic};

use super::{AGENT, assert_fixes_run, docker_facts, names, printed, run, socket, stubs, systemctl};

/// Like [`assert_fixes_run`], for a fix that writes to `/etc`, which is redirected to a temporary directory.
/// `grep`, `mkdir` and `sed` are the real programs. `before` and `after` are each a path under `/etc` and its
/// content.
#[track_caller]
fn assert_fix_writes(check: Check, before: (&str, &str), after: (&str, &str), want: &str) {
    for fix in printed(check) {
        let dir = stubs();
        for program in ["grep", "mkdir", "sed"] {
            symlink(format!("/usr/bin/{program}"), dir.path().join(program)).unwrap();
        }
        let etc = dir.path().join("etc");
        let path = etc.join(before.0);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        write_atomic(&path, before.1.as_bytes(), MODE_PUBLIC).unwrap();
        let line = fix.replace("/etc/", &format!("{}/", etc.display()));
        assert_eq!(run(dir.path(), &line), want, "{fix}");
        assert_eq!(fs::read_to_string(etc.join(after.0)).unwrap(), after.1, "{fix}");
    }
}

#[test]
fn fixes_write_the_expected_configuration_files() {
    assert_fix_writes(
        resolver::judge(&resolver::Facts { runs: false, installed: false, unit: true, ..names() }),
        ("resolv.conf", "nameserver 10.0.2.3\n"),
        ("systemd/resolved.conf.d/50-kept.conf", "[Resolve]\nDNS=10.0.2.3\n"),
        "apt-get <update>\napt-get <install> <-y> <systemd-resolved> <libnss-resolve>\n\
         systemctl <restart> <corediscover-resolved.service>\n",
    );

    let podman = Socket { podman: true, ..socket(0o660) };
    assert_fix_writes(
        docker::judge(&docker::Facts { socket: Some(podman), has_group: false, ..docker_facts() }),
        ("group", ""),
        (
            "systemd/system/podman.socket.d/10-group.conf",
            "[Socket]\nSocketGroup=docker\nExecStartPost=/bin/chmod 0711 /run/podman\n",
        ),
        "groupadd <--system> <docker>\nsystemctl <daemon-reload>\nsystemctl <stop> <podman.service>\n\
         systemctl <restart> <podman.socket>\n",
    );

    let own = InterfaceAddress {
        interface: "eth0".to_owned(),
        address: [10, 0, 0, 1].into(),
        prefix: 24,
        flags: Flags { up: true, ..Flags::default() },
    };
    let gone = [10, 9, 0, 1].into();
    let unit = format!("systemd/system/{AGENT}");
    assert_fix_writes(
        address::judge(&address::Facts {
            advertise: address::Advertise::Fixed(gone),
            advertised: Ok(gone),
            machine: Addresses { addresses: vec![own], ..Addresses::default() },
            unit: Some(format!("/etc/{unit}")),
            show: "corediscover address".to_owned(),
        }),
        (unit.as_str(), "ExecStart=/opt/bin/corediscover agent -advertise 10.9.0.1 -server\n"),
        (unit.as_str(), "ExecStart=/opt/bin/corediscover agent -advertise 10.0.0.1 -server\n"),
        &("systemctl <daemon-reload>\n".to_owned() + &systemctl("<restart>")),
    );
}

#[test]
fn fixes_for_missing_units_and_container_ports_run() {
    let silent = Answer::Silent("no answer".to_owned());
    let (protocol, address, port) = (Protocol::Tcp, [127, 0, 0, 1].into(), 8500);
    let proxy = Holder { pid: 1, name: "docker-proxy".to_owned(), program: None, unit: None };
    let needed = ports::RequiredPort { what: "HTTP", protocol, address, port };
    let listener = Listener { protocol, address, port, holder: Some(proxy) };
    let known = UnitSettings {
        program: "corediscover".to_owned(),
        domain: "consul".to_owned(),
        meet: vec![("--etcd", "http://10.0.0.1:2379".to_owned())],
        ..UnitSettings::default()
    };
    assert_fixes_run([
        (
            resolver::judge(&resolver::Facts { for_containers: Some(silent), ..names() }),
            "corediscover <resolved> <apply> <--docker>\n".to_owned(),
        ),
        (
            ports::judge(&[needed], &[listener], false),
            // The output of the command substitution becomes arguments of the outer command.
            "docker <stop> <docker> <<ps>> <<-q>> <<--filter>> <<publish=8500>>\n".to_owned(),
        ),
        (
            units::judge(&units::Facts { wanted: vec![AGENT], known, ..units::Facts::default() }),
            format!(
                "corediscover <units> <--systemd> <--only> <{AGENT}> <--etcd> <http://10.0.0.1:2379> <--out> \
                 </etc/systemd/system>\nsystemctl <daemon-reload>\nsystemctl <enable> <--now> <{AGENT}>\n"
            ),
        ),
    ]);
}
