//! Runs the commands of docs/security.md that configure ACLs by hand.

use serde_json::json;

use crate::acl::ask;
use crate::manual::{block, lines};
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

/// Runs a command line that prints a token, and returns the token's secret.
#[track_caller]
fn secret_from(machine: &Machine, line: &str) -> String {
    let (code, stdout, stderr) = machine.types(line);
    assert_eq!(code, 0, "{line}: {stderr}");
    stdout.lines().find_map(|line| line.strip_prefix("SecretID:")).unwrap().trim().to_owned()
}

#[test]
fn registration_and_dns_work_after_the_switch_to_default_deny() {
    let [bootstrap, export, policy, token, anonymous] = lines("Switching ACLs on");
    let config = block("Switching ACLs on", "hcl");
    let mut server = Machine::agent("s1", &["-server", "-bootstrap", "-hcl", &config]).started();
    formed(&[&server], 1);
    let export = export.replace("SECRET", &secret_from(&server, &bootstrap));
    let registrator = secret_from(&server, &format!("{export}; {policy}; {token}; {anonymous}"));

    server.stop();
    server.replace_argument(&config, &config.replace("allow", "deny"));
    server.start();
    for (secret, expected) in [(registrator.as_str(), 200), ("", 403)] {
        eventually(TIMEOUT, &format!("a registration gets status {expected}"), || {
            ask(&server, secret, "PUT", "/v1/agent/service/register", &json!({"Name": "web"}))
                .filter(|(status, _)| *status == expected)
        });
    }
    eventually(TIMEOUT, "the service resolves", || {
        (server.dig(&["web.service.consul"]) == [server.address.to_string()]).then_some(())
    });
}
