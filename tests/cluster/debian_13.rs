//! Cluster setup and service discovery on Debian 13, whose glibc and NSS modules differ from those that the
//! binary was built with.

use std::fmt::Write as _;

use corediscover_host::files::write_atomic;

use crate::fleet::INSTALLED;
use crate::machines::{DEBIAN_13, Machine, Network, TIMEOUT};
use crate::over_ssh::vagrant_key;
use crate::released::binary;
use crate::story::{create_http_image, until_resolved};
use crate::wait::{eventually, print_panics_at_once};

const FLEET: &str = "/root/corediscover fleet --accept-new --user core --identity /root/key";
/// If OpenSSL read this configuration, it would load the `legacy.so` module and lose all ciphers that SSH
/// needs.
const OPENSSL_CONF: &str =
    "openssl_conf = init\n[init]\nproviders = list\n[list]\nlegacy = on\n[on]\nactivate = 1\n";

#[test]
fn fleet_up_and_health_checks_resolve_host_names() {
    print_panics_at_once();
    let network = Network::new(14);
    let machines = [1, 2, 3].map(|number| Machine::of_image(DEBIAN_13, &network, number));
    let [one, two, three] = &machines;
    // The first machine is also the operator's workstation.
    let files = tempfile::tempdir().unwrap();
    let home = files.path().join("root");
    std::fs::create_dir(&home).unwrap();
    std::fs::copy(binary(), home.join("corediscover")).unwrap();
    write_atomic(&home.join("key"), &vagrant_key(), 0o600).unwrap();
    write_atomic(&home.join("openssl.cnf"), OPENSSL_CONF.as_bytes(), 0o600).unwrap();
    one.copy_in(files.path());
    let mut hosts = String::new();
    for machine in &machines {
        machine.power_on();
        writeln!(hosts, "{} {}", machine.address, machine.name).unwrap();
    }
    for machine in &machines {
        machine.until_running();
        machine.run(&["grep", "-q", "^13[.]", "/etc/debian_version"]);
        machine.run(&["grep", "-q", "^hosts:.* resolve ", "/etc/nsswitch.conf"]);
    }
    // The machines have no DNS server, so host names resolve only through /etc/hosts.
    one.run(&["sh", "-c", &format!("printf '{hosts}' >>/etc/hosts")]);

    let table = one.run(&["sh", "-c", &format!("{FLEET} up host-1 host-2 host-3")]);
    assert_eq!(table.matches("  alive   server  ").count(), 3, "{table}");

    create_http_image(two, "web", 80);
    two.run(&["docker", "run", "-d", "-p", "8080:80", "web"]);
    until_resolved(three, "web.service.consul", &[&two.address]);

    let check = r#"{"Name": "by-name", "TCP": "web.service.consul:8080", "Interval": "1s"}"#;
    three.run(&["curl", "-fsS", "-X", "PUT", "-d", check, "http://127.0.0.1:8500/v1/agent/check/register"]);
    let restarts = ["systemctl", "show", "--property=NRestarts", "--value", "corediscover-agent"];
    eventually(TIMEOUT, "the check passes", || {
        assert_eq!(three.run(&restarts), "0", "the agent has crashed");
        let passing = one.try_output(&["curl", "-fsS", "http://127.0.0.1:8500/v1/health/state/passing"])?;
        passing.contains("by-name").then_some(())
    });
    assert!(three.run(&[INSTALLED, "members", "-http-addr", "localhost:8500"]).contains("host-1"));

    let list = format!("OPENSSL_CONF=/root/openssl.cnf {FLEET} --machines host-2 list-machines");
    one.run(&["sh", "-c", &list]);
}
