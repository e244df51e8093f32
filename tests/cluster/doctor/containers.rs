//! Containers cannot use the machine's resolver, although the machine itself resolves names.

use super::breakages::write;
use super::{INSTALLED, expect_finding, expect_finding_and_fix, run_fix, sh, until_healthy};
use crate::machines::Machine;

const UNIT: &str = "corediscover-resolved.service";

/// dockerd is started with `--dns`, so our DNS server cannot be configured. The resolver unit continues
/// without serving containers.
pub(super) fn conflicting_dns_flag(machine: &Machine) {
    sh(machine, &format!("docker rm -f early; systemctl start {UNIT}"));
    // The first run removes Docker's setting. The second removes the address, which is kept until Docker
    // restarts.
    for _ in 0..2 {
        sh(machine, &format!("{INSTALLED} resolved remove --docker; systemctl restart docker.service"));
    }
    write(machine, "/etc/default/docker", "DOCKER_OPTS=\"--dns 198.51.100.53\"\n");
    sh(machine, &format!("systemctl restart docker.service; systemctl restart {UNIT}"));
    let symptom = "containers cannot resolve consul.service.consul: systemd-resolved does not serve them";
    let fix = expect_finding(machine, "resolved", "error", symptom);
    let printed = machine.try_run(&[INSTALLED, "doctor"]);
    let printed = String::from_utf8(printed.stdout).unwrap();
    assert!(
        printed.contains("dockerd runs with --dns"),
        "the cause must quote the unit's message: {printed}"
    );
    assert!(fix.ends_with(" # after solving the cause above"), "{fix}");
    sh(machine, "rm /etc/default/docker; systemctl restart docker.service");
    run_fix(machine, &fix);
    until_healthy(machine);
    sh(machine, "docker run -d --name early web");
    until_healthy(machine);
}

/// Docker's settings are overwritten: existing containers still use our resolver, new ones do not.
pub(super) fn overwritten_docker_settings(machine: &Machine) {
    let forget = "import json; path = '/etc/docker/daemon.json'; daemon = json.load(open(path)); daemon.pop('dns'); \
                  json.dump(daemon, open(path, 'w'))";
    machine.run(&["python3", "-c", forget]);
    expect_finding_and_fix(
        machine,
        "resolved",
        "error",
        "new containers cannot resolve consul.service.consul",
    );
    sh(machine, "docker start early");
    until_healthy(machine);
}

/// A firewall blocks queries from containers, but not from the machine itself.
pub(super) fn firewall_on_default_bridge(machine: &Machine) {
    sh(machine, "iptables -w -I INPUT -i docker0 -j DROP");
    let symptom = "the container early cannot resolve consul.service.consul";
    let fix = expect_finding(machine, "resolved", "error", symptom);
    assert!(fix.starts_with("iptables -I INPUT -i docker0 -d 169.254.53.1 "), "{fix}");
    run_fix(machine, &fix);
    until_healthy(machine);
    sh(machine, "iptables -w -D INPUT -i docker0 -j DROP");
    sh(machine, &fix.replace(" -I ", " -D "));
    until_healthy(machine);
    firewall_on_user_defined_network(machine);
}

/// A firewall blocks queries from a user-defined network, such as Docker Compose creates. Its containers use
/// Docker's embedded DNS server, which responds with an error.
fn firewall_on_user_defined_network(machine: &Machine) {
    sh(machine, "docker network create shop; docker run -d --name late --network shop web");
    until_healthy(machine);
    sh(machine, "iptables -w -I INPUT -i br-+ -j DROP");
    let symptom = "the container late cannot resolve consul.service.consul";
    let fix = expect_finding(machine, "resolved", "error", symptom);
    assert!(fix.contains("iptables -I INPUT -i br-+ -d 169.254.53.1 "), "{fix}");
    let apply = machine.try_run(&[INSTALLED, "resolved", "apply", "--docker"]);
    let printed = String::from_utf8_lossy(&apply.stderr);
    assert!(!apply.status.success() && printed.contains("traffic that arrives on br-…"), "{printed}");
    run_fix(machine, &fix);
    until_healthy(machine);
    sh(machine, "iptables -w -D INPUT -i br-+ -j DROP");
    sh(machine, &fix.replace(" -I ", " -D "));
    sh(machine, "docker rm -f late; docker network rm shop");
    until_healthy(machine);
}
