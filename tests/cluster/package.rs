//! Tests the Debian package: installing it starts nothing, an upgrade keeps the cluster, and removal keeps
//! the data.

use std::fs;

use crate::machines::{Machine, Network, TIMEOUT};
use crate::network::status::{Diagnostics, assert_removed, until_connected};
use crate::released::package;
use crate::story::cluster_ids;
use crate::wait::{eventually, print_panics_at_once};

/// Shell command that repacks the package with a higher version as `/root/later.deb`.
const MAKE_LATER: &str = "cd /root && dpkg-deb -R corediscover.deb later && \
    sed -i 's/^Version: .*/&+later/' later/DEBIAN/control && dpkg-deb -Znone -b later later.deb";
const UNPACKED_DOCS: &str = "/root/unpacked/usr/share/doc/corediscover";
const AGENT: &str = "corediscover-agent.service";
const REGISTRATOR: &str = "corediscover-registrator.service";
/// Shell command that installs a unit that declares a service.
const MAKE_SLEEPER: &str = "printf '[Service]\\nExecStart=/bin/sleep infinity\\nX-Corediscover-Service=sleeper:9999\\n' \
    >/etc/systemd/system/sleeper.service && systemctl daemon-reload";

/// Returns the output of a systemctl query about the agent, such as `is-active`, ignoring the exit code.
fn agent(machine: &Machine, question: &str) -> String {
    let output = machine.try_run(&["systemctl", question, AGENT]);
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// Asserts that a unit that declares a service is in the catalog while it runs.
#[track_caller]
fn registers_units(machine: &Machine) {
    let services = ["corediscover", "catalog", "services"];
    let has_sleeper = |names: &str| names.lines().any(|name| name == "sleeper");
    machine.run(&["sh", "-ec", MAKE_SLEEPER]);
    machine.run(&["systemctl", "start", "sleeper", REGISTRATOR]);
    machine.until(&services, has_sleeper);
    machine.run(&["systemctl", "stop", "sleeper"]);
    machine.until(&services, |names| !has_sleeper(names));
    machine.run(&["systemctl", "stop", REGISTRATOR]);
}

/// Asserts that the package lists the statically linked libraries, with their licences and source packages.
#[track_caller]
fn names_linked_libraries(machine: &Machine) {
    // The machine's dpkg is configured not to install documentation.
    machine.run(&["dpkg-deb", "--extract", "/root/corediscover.deb", "/root/unpacked"]);
    let copyright = machine.run(&["cat", &format!("{UNPACKED_DOCS}/copyright")]);
    assert!(copyright.starts_with("Format: "), "{copyright}");
    for (library, licence) in [
        ("glibc", "LGPL-2.1+"),
        ("libgcc", "GPL-3+ with GCC-Runtime-Library exception"),
        ("openssl", "Apache-2.0"),
        ("libssh2", "BSD-3-Clause"),
        ("zlib", "Zlib"),
    ] {
        let files = format!("Files: {library}/*\n");
        let field = format!("License: {licence}\n");
        let stanzas = || copyright.split("\n\n");
        assert!(stanzas().any(|stanza| stanza.starts_with(&files) && stanza.contains(&field)), "{library}");
        assert!(stanzas().any(|stanza| stanza.starts_with(&field)), "the text of {licence} is missing");
    }
    for word in copyright.split_whitespace().filter(|word| word.starts_with("/usr/share/common-licenses/")) {
        machine.run(&["test", "-f", word.trim_end_matches('.')]);
    }

    let notices = format!("{UNPACKED_DOCS}/third-party-notices.gz");
    for line in ["^imbl [0-9.]*: MPL-2.0", "^==> libssh2-sys .*/COPYING", "^==> .*libc6-dev"] {
        machine.run(&["zgrep", "-c", line, &notices]);
    }

    let field = |name: &str| machine.run(&["dpkg-deb", "--field", "/root/corediscover.deb", name]);
    let built_using = field("Built-Using");
    assert!(built_using.starts_with("glibc (= "), "{built_using}");
    let linked = field("Static-Built-Using");
    assert!(linked.contains(&built_using) && linked.contains("openssl (= "), "{linked}");
}

#[track_caller]
fn until_key_is_kept(machine: &Machine) {
    machine.until(&["corediscover", "kv", "get", "kept"], |value| value == "yes");
}

#[test]
fn debian_package_keeps_the_cluster_through_upgrade_and_removal() {
    print_panics_at_once();
    let network = Network::new(12);
    let machine = Machine::blank(&network, 1);
    let root = tempfile::tempdir().unwrap();
    fs::create_dir(root.path().join("root")).unwrap();
    fs::copy(package(), root.path().join("root/corediscover.deb")).unwrap();
    machine.copy_in(root.path());
    machine.power_on();
    machine.until_running();
    names_linked_libraries(&machine);

    let [install, enable] = crate::manual::lines("Debian package");
    let install = install.replace("corediscover_*.deb", "/root/corediscover.deb");
    let stdout = machine.run(&["sh", "-ec", &install]);
    assert!(
        stdout.contains("/etc/corediscover/agent.hcl"),
        "the installation must print the next step: {stdout}"
    );
    machine.run(&["systemctl", "preset", AGENT]);
    assert_eq!([agent(&machine, "is-enabled"), agent(&machine, "is-active")], ["disabled", "inactive"]);

    let settings = "printf 'server = true\\nbootstrap_expect = 1\\n' >>/etc/corediscover/agent.hcl";
    machine.run(&["sh", "-ec", settings]);
    machine.run(&["sh", "-ec", &enable]);
    eventually(TIMEOUT, "a KV write succeeds", || {
        machine.try_output(&["corediscover", "kv", "put", "kept", "yes"])
    });
    let cluster = cluster_ids(&machine);
    registers_units(&machine);
    assert_removed(&machine);
    let _diagnostics = Diagnostics(&[&machine]);
    machine.run(&["systemctl", "enable", "--now", "corediscover-network"]);
    until_connected(&[&machine]);

    machine.run(&["sh", "-ec", MAKE_LATER]);
    machine.run(&["dpkg", "-i", "/root/later.deb"]);
    assert!(machine.run(&["dpkg-query", "-W", "corediscover"]).ends_with("+later"));
    until_key_is_kept(&machine);
    assert_eq!(cluster_ids(&machine), cluster);
    let log = machine.run(&["journalctl", "-o", "cat", "-u", AGENT]);
    let stops = log.lines().filter(|line| line.starts_with("Stopping ")).count();
    assert_eq!(stops, 1, "the upgrade restarts the agent once: {log}");
    until_connected(&[&machine]);

    machine.run(&["dpkg", "-r", "corediscover"]);
    assert_eq!(agent(&machine, "is-active"), "inactive");
    assert_removed(&machine);
    machine.run(&["dpkg", "-i", "/root/later.deb"]);
    machine.run(&["systemctl", "start", AGENT]);
    until_key_is_kept(&machine);
    assert_eq!(cluster_ids(&machine), cluster);

    let stdout = machine.run(&["dpkg", "-P", "corediscover"]);
    assert!(stdout.contains("data are kept in /var/lib/corediscover"), "{stdout}");
    machine.run(&["sh", "-ec", "test ! -e /etc/corediscover && test -d /var/lib/corediscover/"]);
    machine.until_running();
}
