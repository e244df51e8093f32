//! The lifecycle of a cluster from `fleet up --secure`, in which nobody handles a token.

use serde_json::Value;

use super::{
    AS_NOBODY, Operator, assert_template_follows, serve_container, serve_later_container,
    start_optional_units,
};
use crate::machines::{DEBIAN_13, Machine, Network, TIMEOUT};
use crate::manual;
use crate::story::{create_http_image, until_agreed};
use crate::wait::{eventually, print_panics_at_once};

/// Requests without a token: the request line, the body and the expected status.
const REQUESTS: [(&str, &str, &str); 15] = [
    ("GET /v1/catalog/service/web", "", "200"),
    ("GET /v1/kv/secret", "", "403"),
    ("PUT /v1/txn", r#"[{"KV": {"Verb": "get", "Key": "secret"}}]"#, "409"),
    ("GET /v1/snapshot", "", "403"),
    ("GET /v1/operator/keyring", "", "403"),
    ("PUT /v1/kv/secret", "changed", "403"),
    ("DELETE /v1/kv/secret", "", "403"),
    ("PUT /v1/agent/service/register", r#"{"Name": "web"}"#, "403"),
    ("PUT /v1/catalog/deregister", r#"{"Node": "host-1"}"#, "403"),
    ("PUT /v1/session/create", "{}", "403"),
    ("PUT /v1/event/fire/deploy", "", "403"),
    ("POST /v1/query", r#"{"Service": {"Service": "web"}}"#, "403"),
    ("PUT /v1/acl/bootstrap", "", "403"),
    ("PUT /v1/operator/security", r#"{"Mode": "off"}"#, "403"),
    ("PUT /v1/agent/leave", "", "403"),
];
/// Sends each pair of arguments to the machine's agent, and prints the status codes.
const SEND: &str = r#"while [ $# -gt 0 ]; do
  curl -sS -o /dev/null -w '%{http_code}\n' -X "${1% *}" --data-raw "$2" "http://127.0.0.1:8500${1#* }"; shift 2
done"#;
/// Prints the arguments that are readable files.
const READABLE: &str = r#"for file; do if cat "$file" >/dev/null 2>&1; then echo "$file"; fi; done"#;
const LIST_SECRETS: &str = "ls /etc/corediscover/cluster-key /run/corediscover-etcd/cluster-key \
    /var/lib/corediscover/keyring.json /var/lib/corediscover/tokens/* \
    /run/corediscover-tokens/registrator /run/corediscover-tokens/proxy /run/corediscover-tokens/template \
    /run/corediscover-tokens/reboot";
/// Moves state directories to a file system on which systemd 257 uses ID-mapped mounts, as it does on real machines.
const STATE_ON_VOLUME: &str = "install -d -m 0700 /.usr/own/state /var/lib/private
    echo '/.usr/own/state /var/lib/private none bind' >>/etc/fstab; systemctl daemon-reload; mount /var/lib/private";

#[test]
fn secured_cluster_grows_heals_and_serves_without_a_copied_token() {
    print_panics_at_once();
    let network = Network::new(15);
    let machines = [1, 2, 3, 4].map(|number| {
        if number == 4 {
            Machine::of_image(DEBIAN_13, &network, number)
        } else {
            Machine::blank(&network, number)
        }
    });
    machines.iter().for_each(Machine::power_on);
    machines.iter().for_each(Machine::until_running);
    let all = machines.each_ref();
    let [one, two, three, four] = all;
    four.run(&["sh", "-ec", STATE_ON_VOLUME]);
    let operator = Operator::new();
    operator.run_ok(&all[..3], &["up", "--secure", "--proxy"]);
    operator.run_ok(&all, &["up"]);
    assert_eq!(four.run(&["stat", "-c%U", "/var/lib/corediscover/tokens"]), "nobody");
    serve_container(four, &all);
    let report = four.run(&["sh", "-c", "corediscover doctor || true"]);
    assert!(report.contains("the proxy is public") && report.contains("no-proxy"), "{report}");
    start_optional_units(four);
    assert_template_follows(four, "first");
    assert_documented_template_service_renders(two, four);
    all.into_iter().for_each(assert_closed);

    three.power_off();
    let rest = [one, two, four];
    until_agreed(&rest, &rest);
    one.run(&["corediscover", "force-leave", "--prune", &three.name]);
    assert_eq!(four.run(&["corediscover", "kv", "get", "secret"]), "first");

    for unit in ["registrator", "proxy", "template", "reboot"] {
        delete_token(four, unit);
    }
    serve_later_container(four, &rest);
    assert_template_follows(four, "second");
    assert!(operator.run_ok(&rest, &["status"]).contains("\nlater "));
    assert_doctor_is_clean(&operator, &rest);

    // The reboot lock is not granted to a machine that has the only instance of a service.
    four.run(&["sh", "-ec", "docker rm -f $(docker ps -q); touch /run/reboot-required"]);
    eventually(TIMEOUT, "the reboot unit gets the lock and reboots", || four.is_off().then_some(()));
    four.power_on();
    four.until_running();
    until_agreed(&rest, &rest);
    assert_template_follows(four, "third");
    assert_closed(four);
}

/// Follows docs/templates.md on `machine`, while `host` runs the service `web`.
fn assert_documented_template_service_renders(machine: &Machine, host: &Machine) {
    for (file, content) in [
        ("/root/web.ctmpl", manual::block("Rendering a file", "text")),
        ("/root/web-template.hcl", manual::block("Running templates as a service", "hcl")),
    ] {
        machine.run(&["sh", "-ec", r#"printf %s "$2" >"$1""#, "sh", file, &content]);
    }
    let [put, _, _] = manual::lines("Rendering a file");
    let install: [String; 6] = manual::lines("Running templates as a service");
    let script = format!("cd /root; {put}; {}", install.join("; ")).replace("sudo ", "");
    let output = machine.run(&["sh", "-ec", &script]);
    assert!(output.contains(&format!("maxconn 200\nserver {} {}:", host.name, host.address)), "{output}");
}

/// Asserts that an unprivileged user, and root in a container on the host's network, can only discover services.
fn assert_closed(machine: &Machine) {
    create_http_image(machine, "tools", 80);
    // The container borrows the machine's curl.
    let container =
        "docker run --rm --network host -v /usr:/usr:ro -v /usr/lib:/lib:ro -v /usr/lib64:/lib64:ro tools";
    let container: Vec<&str> = container.split(' ').collect();
    let secrets = machine.until(&["sh", "-c", LIST_SECRETS], |_| true);
    let secrets: Vec<&str> = secrets.lines().collect();
    let requests: Vec<&str> = REQUESTS.iter().flat_map(|(line, body, _)| [*line, *body]).collect();
    for caller in [&AS_NOBODY[..], &container] {
        let codes = machine.run(&[caller, &["/bin/sh", "-c", SEND, "sh"], &requests].concat());
        let found: Vec<_> = REQUESTS.iter().map(|(line, ..)| *line).zip(codes.lines()).collect();
        assert_eq!(found, REQUESTS.map(|(line, _, code)| (line, code)), "{}: {caller:?}", machine.name);
        assert_eq!(machine.run(&[caller, &["/bin/sh", "-c", READABLE, "sh"], &secrets].concat()), "");
    }
    let export = machine.try_run(&[&AS_NOBODY[..], &["corediscover", "kv", "export"]].concat());
    assert!(!String::from_utf8_lossy(&export.stdout).contains("secret"));
}

/// Deletes a unit's token, and waits until its file has a new secret.
fn delete_token(machine: &Machine, unit: &str) {
    let file = format!("/run/corediscover-tokens/{unit}");
    let old = machine.run(&["cat", &file]);
    let token =
        machine.run(&["corediscover", "acl", "token", "read", "-self", "-format=json", "-token-file", &file]);
    let token: Value = serde_json::from_str(&token).unwrap();
    machine.run(&[
        "corediscover",
        "acl",
        "token",
        "delete",
        "-accessor-id",
        token["AccessorID"].as_str().unwrap(),
    ]);
    machine.until(&["cat", &file], |new| new != old);
}

fn assert_doctor_is_clean(operator: &Operator, machines: &[&Machine]) {
    let mut report = String::new();
    let waited = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        eventually(TIMEOUT, "`fleet doctor` finds no problem", || {
            report = operator.fleet(machines, &["doctor"]).1;
            report.lines().any(|line| line.starts_with("no problems found on ")).then_some(())
        });
    }));
    assert!(waited.is_ok(), "{report}");
}
