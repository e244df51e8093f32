//! Secure mode on whole machines: a cluster that is secured from the start, and one that is secured while it serves.

mod from_the_start;
mod while_running;

use crate::machines::Machine;
use crate::operator::Operator;
use crate::story::{create_http_image, until_resolved};

const NAME: &str = "web.service.consul";
/// A request to the container through the machine's proxy.
const PROXIED: [&str; 5] = ["curl", "-fsSI", "-H", "Host: web", "http://127.0.0.1/bin/httpd"];
const API: &str = "http://127.0.0.1:8500/v1";
const AS_NOBODY: [&str; 4] = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"];

/// Starts a container on `host`, and waits until all `machines` resolve it and reach it through their proxies.
fn serve_container(host: &Machine, machines: &[&Machine]) {
    create_http_image(host, "web", 80);
    host.run(&["docker", "run", "-dP", "web"]);
    for machine in machines {
        until_resolved(machine, NAME, &[&host.address]);
        machine.until(&PROXIED, |_| true);
    }
}

/// Starts another service on `host`, which shows that the registrator and the proxies still follow changes.
fn serve_later_container(host: &Machine, machines: &[&Machine]) {
    host.run(&["docker", "run", "-dP", "-e", "SERVICE_NAME=later", "web"]);
    for machine in machines {
        machine.until(&["curl", "-fsSI", "-H", "Host: later", "http://127.0.0.1/bin/httpd"], |_| true);
    }
}

/// Installs and starts the template unit, which renders the KV entry `secret` to `/root/rendered`, and the reboot unit.
fn start_optional_units(machine: &Machine) {
    let script = r#"mkdir -p /etc/corediscover/templates
        echo '{{ key "secret" }}' >/root/template
        echo '{"template": [{"source": "/root/template", "destination": "/root/rendered"}]}' >/etc/corediscover/templates/a.json
        for unit in corediscover-template.service corediscover-reboot.service; do
          corediscover units --only $unit --out /etc/systemd/system
          systemctl enable --now --no-block $unit
        done"#;
    machine.run(&["sh", "-ec", script]);
}

#[track_caller]
fn assert_template_follows(machine: &Machine, value: &str) {
    machine.run(&["corediscover", "kv", "put", "secret", value]);
    machine.until(&["cat", "/root/rendered"], |text| text == value);
}
