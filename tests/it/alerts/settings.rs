//! The commands, the formats, and the protection of the URLs.

use serde_json::{Value, json};

use super::receiver::{Receiver, SECRET};
use super::{QUICK, run, server, set, set_health, turn_on};
use crate::acl::{MANAGEMENT, manage};
use crate::manual::{block, lines};
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{eventually, loopback};

#[test]
fn documented_commands_work_on_a_client_and_never_show_the_urls() {
    let server = server(&["-log-level", "trace"]);
    let client =
        Machine::agent("m2", &["-retry-join", &server.address.to_string(), "-log-level", "trace"]).started();
    formed(&[&server, &client], 2);
    let receiver = Receiver::start();
    assert!(run(&client, 0, "corediscover status").contains("Alerts are off"));
    assert!(run(&client, 1, "corediscover alerts test").contains("has no webhook"));
    run(
        &client,
        0,
        &format!("echo {} >webhook.url; echo {} >heartbeat.url", receiver.url("hook"), receiver.url("beat")),
    );
    let [turn_on, status, test] = lines("Setting up alerts");
    let [heartbeat] = lines("The heartbeat");
    let [tune, off] = lines("The problems that are reported");
    let mut shown = [turn_on, test, heartbeat, tune, status].map(|line| run(&client, 0, &line)).concat();
    assert_eq!(receiver.requests().len(), 4, "each change sends one test");
    assert!(receiver.heartbeats() > 0 && receiver.requests()[3].body.contains("corediscover shop: test"));

    for (url, flags, code, cause) in [
        (receiver.url("typo"), "", 1, "status 404"),
        (receiver.url("moved"), "", 1, "redirects are not followed"),
        (format!("http://{}:1/{SECRET}", loopback()), "", 1, "Connection refused"),
        (format!("ftp://localhost/{SECRET}"), "", 1, "https://HOST/PATH"),
        (receiver.url("hook"), "--heartbeat-file webhook.url", 1, "the heartbeat: "),
        (receiver.url("hook"), "--delay 2h", 2, "from 1s to 1h"),
        (receiver.url("hook"), "--name 'a b'", 2, "ASCII letters"),
    ] {
        let output = set(&client, code, &url, flags);
        assert!(output.contains(cause), "{output}");
        shown += &output;
    }
    shown += &run(&client, 1, &format!("corediscover alerts set --webhook-file {}", receiver.url("hook")));
    assert_eq!(receiver.requests().len(), 4);
    shown +=
        &run(&client, 0, "corediscover alerts test && corediscover status && corediscover status --json");
    assert!(shown.contains("(json) after 5m0s; disks count from 80%; the heartbeat is on"), "{shown}");
    shown += &run(&server, 0, "corediscover alerts status --json");
    for text in [shown, server.log(), client.log()] {
        assert!(!text.contains(SECRET), "{text}");
    }
    run(&client, 0, &off);
    assert!(run(&client, 0, "corediscover alerts status").contains("Alerts are off"));
}

/// The paths of all fields.
fn fields(value: &Value) -> Vec<String> {
    match value {
        Value::Object(map) => {
            let below = |(key, value)| fields(value).into_iter().map(move |path| format!("{key}.{path}"));
            map.iter().flat_map(below).collect()
        }
        Value::Array(items) => fields(&items[0]),
        _ => vec![String::new()],
    }
}

#[test]
fn each_format_carries_the_output_of_a_check_as_text() {
    let server = server(&[]);
    let receiver = turn_on(&server, QUICK);
    let [json, slack, ntfy] = ["json", "slack", "ntfy"].map(|format| {
        run(&server, 0, &format!("corediscover alerts set --format {format}"));
        let service = format!("web-{format}");
        set_health(&server, &service, "critical", "<!channel> & grüße\r\nX-Click: https://a.test/");
        eventually(TIMEOUT, "the alert arrives", || {
            receiver.requests().into_iter().find(|one| one.body.contains(&service))
        })
    });
    let documented: Value = serde_json::from_str(&block("The JSON format", "json")).unwrap();
    assert_eq!(fields(&serde_json::from_str(&json.body).unwrap()), fields(&documented));
    assert!(slack.body.contains("&lt;!channel&gt; &amp; grüße") && !slack.body.contains('<'), "{slack:?}");
    assert!(ntfy.body.starts_with("Problem: the service web-ntfy is failing on m1\n"), "{ntfy:?}");
    assert!(ntfy.head.contains(&"x-title: corediscover dc1: 1 new problem".to_owned()), "{ntfy:?}");
    assert!(!format!("{ntfy:?}").contains("a.test"), "{ntfy:?}");
}

#[test]
fn restored_copy_sends_nothing_until_it_is_resumed() {
    let original = server(&[]);
    let receiver = turn_on(&original, QUICK);
    let copy = server(&[]);
    let file = copy.home().join("saved.snap").display().to_string();
    run(&original, 0, &format!("corediscover snapshot save {file}"));
    drop(original);
    run(&copy, 0, &format!("corediscover snapshot restore {file}"));
    assert!(run(&copy, 0, "corediscover status").contains("warning: alerts are paused"));
    assert!(run(&copy, 1, "corediscover alerts test").contains("paused"));
    assert_eq!(receiver.requests().len(), 1);
    let [resume] = lines("Alerts after a restore");
    assert!(run(&copy, 0, &resume).contains("the heartbeat is on"));
    assert_eq!(receiver.requests().len(), 2);
}

#[test]
fn operator_token_can_neither_redirect_alerts_nor_read_hidden_services() {
    const OPERATOR: &str = "22222222-2222-4222-8222-222222222222";
    let acl = format!(
        "acl {{ enabled = true\n default_policy = \"deny\"\n tokens {{ initial_management = \"{MANAGEMENT}\" }} }}"
    );
    let server = Machine::agent("m1", &["-server", "-bootstrap", "-hcl", &acl]).started();
    for (path, body) in [
        ("acl/policy", json!({"Name": "operator", "Rules": r#"operator = "write""#})),
        ("acl/token", json!({"SecretID": OPERATOR, "Policies": [{"Name": "operator"}]})),
        ("agent/service/register", json!({"Name": "payroll", "Check": {"TTL": "1h"}})),
    ] {
        manage(&server, "PUT", &format!("/v1/{path}"), &body);
    }
    let receiver = Receiver::start();
    set(&server, 0, &receiver.url("hook"), &format!("{QUICK} --token {MANAGEMENT}"));
    receiver.wait_for("started service/payroll/m1");
    assert!(set(&server, 1, &receiver.url("hook"), &format!("--token {OPERATOR}")).contains("acl:write"));
    run(&server, 1, &format!("corediscover alerts off --token {OPERATOR}"));
    run(&server, 1, "corediscover alerts status");
    let shows_service = |token| {
        run(&server, 0, &format!("corediscover alerts status --json --token {token}")).contains("payroll")
    };
    assert_eq!([OPERATOR, MANAGEMENT].map(shows_service), [false, true]);
}
