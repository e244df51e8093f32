//! Boots machines with the output of `cloud-init --secure`, and an etcd without authentication.

use corediscover_host::files::{MODE_PRIVATE, write_atomic};

use super::job::{start_container, uninstall, until_formed};
use crate::host::Host;
use crate::machines::{Machine, Network};
use crate::released::{ProvisionServer, corediscover};
use crate::wait::print_panics_at_once;

const AS_NOBODY: &str = "setpriv --reuid nobody --regid nogroup --clear-groups";
/// Adds the units for templates and reboots. `$FLAGS` selects the version of systemd.
const OPTIONAL_UNITS: &str = r#"set -e; mkdir /etc/corediscover/templates
    echo 'template { contents = "{{ key `greeting` }}", destination = "/root/out" }' >/etc/corediscover/templates/a.hcl
    corediscover units $FLAGS --only corediscover-template.service --only corediscover-reboot.service --out /etc/systemd/system
    systemctl enable --now --no-block corediscover-template corediscover-reboot"#;

#[test]
fn secure_user_data_secures_first_and_later_machines() {
    print_panics_at_once();
    let network = Network::new(91);
    let [first, later, old] = [1, 2, 3].map(|number| Machine::blank(&network, number));
    let server = ProvisionServer::start(&network.host(), &[]);
    let digest = server.get("corediscover.sha512");
    let binary = format!("url={}corediscover,sha512={}", server.url(), digest.split(' ').next().unwrap());
    let etcd = format!("http://{}:2379", first.address);
    let dir = tempfile::tempdir().unwrap();
    let spec = dir.path().join("spec.yaml");
    let settings = format!("secure: true\nproxy: true\nservers: 1\netcd: {etcd}\nbinary: {binary}\n");
    write_atomic(&spec, settings.as_bytes(), MODE_PRIVATE).unwrap();
    let generate = |systemd: &str| {
        corediscover(&["cloud-init", "--spec-file", spec.to_str().unwrap(), "--oldest-systemd", systemd])
    };

    let user_data = generate("246");
    first.etcd(&[&first]);
    first.user_data(&user_data);
    first.power_on();
    first.shell_until("corediscover kv put greeting hello", &|_| true);
    later.user_data(&user_data);
    old.user_data(&generate("219"));
    later.power_on();
    old.power_on();
    until_formed(&[&first, &later, &old]);
    // The body selects all keys.
    let stored = first.shell(&format!(
        r#"curl -fsS {etcd}/v3/kv/range -d '{{"key":"AA==","range_end":"AA=="}}' |
            grep -o '"value":"[^"]*' | cut -d'"' -f4 | base64 -d"#
    ));
    assert!(stored.contains("cluster_id") && !stored.contains("key_ring"), "{stored}");

    for (machine, flags) in [(&later, ""), (&old, "--oldest-systemd=219")] {
        machine.until_running();
        machine.shell(&format!("FLAGS={flags}; {OPTIONAL_UNITS}"));
        start_container(machine);
        units_work(machine);
        other_users_have_no_token(machine);
        // The restart replaces the directory of the copies, after the other units' sandboxes were set up.
        machine.shell("systemctl restart corediscover-tokens");
        replace_tokens(machine);
        machine.shell("docker run -dP --rm --name second -e SERVICE_NAME=second web");
        until_proxied(machine, "second");
        machine.shell("docker kill second");
    }
    later.shell("rm /root/out");
    later.reboot();
    units_work(&later);
    uninstall(&later);
    later.shell("test ! -e /run/corediscover-tokens");
}

fn until_proxied(machine: &Machine, service: &str) {
    machine.shell_until(&format!("curl -fsS -H 'Host: {service}.example' http://127.0.0.1/"), &|name| {
        name == machine.name
    });
}

fn units_work(machine: &Machine) {
    until_proxied(machine, "web");
    machine.shell_until("cat /root/out", &|content| content == "hello");
    let files =
        "agent-uid 644 root\nproxy 600 root\nreboot 600 root\nregistrator 640 docker\ntemplate 600 root";
    machine.shell_until("cd /run/corediscover-tokens && stat -c '%n %a %G' *", &|found| found == files);
}

pub(super) fn other_users_have_no_token(machine: &Machine) {
    for command in ["kv get greeting", "kv put greeting changed", "ui-token", "acl local-token"] {
        let errors = machine.shell(&format!("! {AS_NOBODY} corediscover {command} 2>&1"));
        assert!(errors.contains("sudo"), "{command}: {errors}");
    }
    machine.shell(&format!("{AS_NOBODY} test ! -r /etc/corediscover/cluster-key"));
    machine.shell_until(&format!("{AS_NOBODY} getent hosts web.service.consul"), &|_| true);
}

/// Deletes the tokens of the sandboxed units, so that the agent issues new ones.
fn replace_tokens(machine: &Machine) {
    for unit in ["registrator", "proxy"] {
        let read = format!(
            "corediscover acl token read -self -format json -token-file /run/corediscover-tokens/{unit}"
        );
        let token: serde_json::Value = serde_json::from_str(&machine.shell_until(&read, &|_| true)).unwrap();
        machine.shell(&format!("corediscover acl token delete -accessor-id {}", token["AccessorID"]));
    }
}
