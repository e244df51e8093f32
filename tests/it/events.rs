//! Tests user events between real agents.

use serde_json::Value;

use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{Running, corediscover, eventually};

/// Names of the events that a machine lists.
fn listed(machine: &Machine) -> Option<Vec<String>> {
    let events = machine.get("/v1/event/list")?;
    let name = |event: &Value| event["Name"].as_str().unwrap_or_default().to_owned();
    Some(events.as_array()?.iter().map(name).collect())
}

#[test]
fn event_reaches_only_the_agents_that_match_its_filters() {
    let server = Machine::agent("m1", &["-server", "-bootstrap"]).started();
    let join = server.address.to_string();
    let client = Machine::agent("m2", &["-retry-join", &join]).started();
    formed(&[&server, &client], 2);
    assert!(server.put("/v1/agent/service/register", r#"{"Name": "web", "Tags": ["v1"]}"#));
    for (arguments, at_server, at_client) in [
        (&["-name=all", "payload"][..], true, true),
        (&["-name=node", "-node=^m2$"], false, true),
        (&["-name=service", "-service=web"], true, false),
        (&["-name=tag", "-service=web", "-tag=v2"], false, false),
        (&["-name=last"], true, true),
    ] {
        let (code, out, error) = client.command(&[&["event"][..], arguments].concat());
        assert_eq!((code, error.as_str()), (0, ""), "{arguments:?}");
        assert!(out.starts_with("Event ID: ") && out.len() == 47, "{out}");
        let name = arguments[0].trim_start_matches("-name=").to_owned();
        for (machine, wanted) in [(&server, at_server), (&client, at_client)] {
            if wanted {
                eventually(TIMEOUT, &format!("{} lists {name}", machine.name), || {
                    listed(machine)?.contains(&name).then_some(())
                });
            }
        }
    }
    let sorted = |machine| {
        let mut names = listed(machine).unwrap();
        names.sort();
        names
    };
    assert_eq!(sorted(&server), ["all", "last", "service"]);
    assert_eq!(sorted(&client), ["all", "last", "node"]);
}

#[test]
fn event_watch_passes_each_event_to_its_handler() {
    let machine = Machine::agent("m1", &["-server", "-bootstrap"]).started();
    formed(&[&machine], 1);
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let mut watch = corediscover();
    watch.args(["watch", "-type=event", "-name=deploy", &format!("cat >> '{}'", log.display())]);
    let _running = Running::start("watch", watch.env("CONSUL_HTTP_ADDR", machine.socket(8500).to_string()));
    let received =
        |text: &str| std::fs::read_to_string(&log).unwrap_or_default().contains(text).then_some(());
    eventually(TIMEOUT, "the handler receives an empty list", || received("[]\n"));
    for (arguments, payload) in [
        (["event", "-name=deploy", "v1"], "\"Payload\":\"djE=\""),
        (["event", "-name=other", "v3"], ""),
        (["event", "-name=deploy", "v2"], "\"Payload\":\"djI=\""),
    ] {
        assert_eq!(machine.command(&arguments).0, 0);
        eventually(TIMEOUT, "the handler receives the event", || received(payload));
    }
    assert!(received("\"other\"").is_none());
}

#[test]
fn invalid_event_arguments_exit_with_status_1() {
    let nobody = Machine::agent("m1", &[]);
    for (arguments, want) in [
        (&["event"][..], "Event name must be specified\n\n"),
        (&["event", "-name=a", "b", "c"], "Too many command line arguments.\n\n"),
        (&["event", "-name=a", "-tag=b"], "Cannot provide tag filter without service filter.\n"),
        (
            &["event", "-name=a", "-node=["],
            "Failed to compile node filter regexp: error parsing regexp: missing closing ]: `[`\n",
        ),
    ] {
        let (code, out, error) = nobody.command(arguments);
        assert_eq!((code, out.as_str()), (1, ""), "{arguments:?}");
        assert!(error.starts_with(want), "{error}");
    }
}
