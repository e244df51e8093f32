//! Tests the last step of a migration, in which the spare servers leave a cluster that verifies server certificates.

use std::collections::BTreeSet;

use crate::replacement::voters;
use crate::rpc_tls::Authority;
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::token_passing::KEY;

const ACL: &str = r#"acl { enabled = true, default_policy = "deny", tokens { initial_management = "secret", default = "secret" } }"#;
const ALLOW_TLS: [&str; 2] = ["-hcl", "auto_encrypt { allow_tls = true }"];

fn agent(name: &str, flags: &[&str], join: Option<&Machine>) -> Machine {
    let mut machine = Machine::agent(name, &[&["-encrypt", KEY, "-hcl", ACL], flags].concat());
    if let Some(member) = join {
        machine.append_flags(&["-retry-join", &member.address.to_string()]);
    }
    machine.started()
}

fn server(name: &str, ca: &Authority, expect: &str, join: Option<&Machine>) -> Machine {
    let file = ca.configuration(&ca.sign("-server"));
    agent(
        name,
        &[&["-server", "-bootstrap-expect", expect, "-config-file", &file], &ALLOW_TLS[..]].concat(),
        join,
    )
}

fn automatic_client(name: &str, ca: &Authority, join: &Machine) -> Machine {
    let file = ca.path("consul-agent-ca.pem").display().to_string();
    let tls = format!(r#"ca_file = "{file}", verify_server_hostname = true, auto_encrypt {{ tls = true }}"#);
    agent(name, &["-hcl", &tls], Some(join))
}

/// Checks that the counter has the value `count`, and increments both.
fn increment(machine: &Machine, count: &mut u32) {
    let expected = if *count == 0 { (404, Vec::new()) } else { (200, count.to_string().into_bytes()) };
    assert_eq!(machine.read("/v1/kv/counter?raw&consistent"), expected);
    *count += 1;
    assert!(machine.put("/v1/kv/counter", &count.to_string()));
}

#[test]
fn configured_servers_take_over_from_the_spares_without_a_lost_write() {
    let ca = Authority::new();
    let mut spares = vec![server("spare1", &ca, "3", None)];
    for name in ["spare2", "spare3"] {
        spares.push(server(name, &ca, "3", spares.first()));
    }
    let [client_file, server_file] = ["-client", "-server"].map(|kind| ca.configuration(&ca.sign(kind)));
    let clients = [
        automatic_client("automatic", &ca, &spares[0]),
        agent("with-client-certificate", &["-config-file", &client_file], spares.first()),
        agent("able-to-serve", &[["-config-file", &server_file], ALLOW_TLS].concat(), spares.first()),
    ];
    formed(&spares.iter().chain(&clients).collect::<Vec<_>>(), 6);
    let servers = ["s1", "s2", "s3"].map(|name| server(name, &ca, "3", spares.first()));
    formed(&servers.iter().collect::<Vec<_>>(), 9);

    let mut count = 0;
    for spare in &mut spares {
        increment(&clients[0], &mut count);
        assert_eq!(spare.command(&["leave"]), (0, "Graceful leave complete\n".to_owned(), String::new()));
        assert_eq!(spare.ended(), Some(0));
        increment(&clients[1], &mut count);
    }
    let wanted: BTreeSet<String> = servers.iter().map(|server| server.address.to_string()).collect();
    eventually(TIMEOUT, "the configured servers are the voters", || {
        voters(&clients[0]).filter(|found| *found == wanted)
    });
    for client in &clients {
        assert!(!client.log().contains("was nominated"), "{}", client.log());
    }
    let late = automatic_client("late", &ca, &servers[0]);
    formed(&[&late], 7);
    increment(&late, &mut count);
    eventually(TIMEOUT, "DNS lists the new servers", || {
        (BTreeSet::from_iter(late.dig(&["consul.service.consul"])) == wanted).then_some(())
    });
}

#[test]
fn last_server_stays_until_a_client_has_a_server_certificate() {
    let ca = Authority::new();
    let mut spare = server("spare", &ca, "1", None);
    let files = ca.sign("-client");
    let client = agent("web", &["-config-file", &ca.configuration(&files)], Some(&spare));
    formed(&[&spare, &client], 2);
    let mut count = 0;
    increment(&client, &mut count);

    let reason = "web: it has no valid server certificate";
    let (code, _, errors) = spare.command(&["leave"]);
    assert!(code == 1 && errors.contains("the last server") && errors.contains(reason), "{errors}");
    assert_eq!(spare.request("PUT", "/v1/agent/leave/prepare", b"").unwrap().0, 409);
    assert!(spare.command(&["operator", "servers"]).1.contains(reason));
    increment(&client, &mut count);

    for (from, to) in ca.sign("-server").iter().zip(&files) {
        std::fs::rename(from, to).unwrap();
    }
    assert_eq!(client.command(&["reload"]).0, 0);
    eventually(TIMEOUT, "the client could replace the server", || {
        spare.get("/v1/operator/servers").filter(|report| report["NoReplacement"].is_null())
    });
    assert_eq!(spare.command(&["leave"]), (0, "Graceful leave complete\n".to_owned(), String::new()));
    assert_eq!(spare.ended(), Some(0));
    increment(&client, &mut count);
}

#[test]
fn forced_leave_of_the_last_server_warns_and_keeps_its_data() {
    let ca = Authority::new();
    let mut spare = server("spare", &ca, "1", None);
    let client = automatic_client("web", &ca, &spare);
    formed(&[&spare, &client], 2);
    let mut count = 0;
    increment(&client, &mut count);
    let (code, _, errors) = spare.command(&["leave", "-force"]);
    assert!(code == 0 && errors.starts_with("warning: this is the last server"), "{errors}");
    assert_eq!(spare.ended(), Some(0));
    spare.start();
    formed(&[&spare, &client], 2);
    increment(&client, &mut count);
}
