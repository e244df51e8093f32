//! Tests the views of the whole cluster: the overview and the machines.

use serde_json::{Value, json};

use super::{MAIN, page_of, started};
use crate::replacement::{SOON, cluster, follower};
use crate::support::machine::{Machine, TIMEOUT};
use crate::support::netns::isolate;
use crate::support::{eventually, loopback};

/// Builds the registration of an instance with one check. The ID `web-1` belongs to the service `web`.
fn registration(node: &str, id: &str, status: &str, output: &str) -> String {
    let service = json!({ "ID": id, "Service": id.split('-').next(), "Port": 80 });
    let check =
        json!({ "CheckID": id, "Name": "ready", "ServiceID": id, "Status": status, "Output": output });
    json!({ "Node": node, "Address": "192.0.2.1", "Service": service, "Check": check }).to_string()
}

#[test]
fn counts_agree_and_failing_checks_have_their_output_in_every_view() {
    let _network = isolate();
    let machine = started(&["-dev"]);
    let register = |body: &str| assert!(machine.put("/v1/catalog/register", body));
    register(&registration("a", "web-1", "passing", ""));
    register(&registration("a", "web-2", "critical", ""));
    register(&registration("b", "db-1", "passing", ""));
    let disk = json!({ "CheckID": "disk", "Name": "disk", "Status": "critical", "Output": "no space left" });
    register(&json!({ "Node": "b", "Address": "192.0.2.1", "Check": disk }).to_string());
    let mut page = page_of(&machine, "");
    page.shows(&["Overview", "2 failing checks", "web on a: ready This check has no output yet"]);
    // The agent records change history only after it has heard from the leader.
    eventually(TIMEOUT, "the first output of a failing check is recorded", || {
        let history = machine.get("/v1/agent/history")?.to_string();
        register(&registration("a", "web-2", "critical", ""));
        register(&registration("a", "web-2", "critical", "404 Not Found"));
        history.contains("404 Not Found").then_some(())
    });
    page.shows(&[
        "Services 1 of 3 healthy 1 down 1 degraded",
        "Instances 2 of 4 healthy 2 critical",
        "Machines 1 of 3 healthy 1 critical 1 degraded",
        "Servers 1 of 1 up Leader m1",
        "b: disk no space left",
        "web on a: ready 404 Not Found",
    ]);
    for (view, item, texts) in [
        (
            "machines",
            None,
            &["1 of 3 machines healthy", "a degraded no agent 1 of 2", "web: 404 Not Found"][..],
        ),
        (
            "machines?show=unhealthy",
            None,
            &["Unhealthy 2", "b critical no agent 0 of 1", "disk: no space left"],
        ),
        ("machine", Some("A"), &["State degraded", "1 of 2 instances healthy", "404 Not Found"]),
        ("machine", Some("b"), &["State critical", "0 of 1 instance healthy", "no space left"]),
        ("services", None, &["web 1 of 2 a 404 Not Found", "db 0 of 1 b no space left"]),
        ("service", Some("web"), &["1 of 2 instances healthy", "404 Not Found"]),
        ("service", Some("db"), &["0 of 1 instance healthy", "no space left"]),
        ("dns", None, &["2 of 4 instances", "404 Not Found", "no space left"]),
        ("changes", None, &["ready of web on a is still critical 404 Not Found"]),
        ("machines", None, &["1 of 3 machines healthy"]),
        ("machine", Some("m1"), &["Role leader", "Gossip alive at", "1 of 1 instance healthy"]),
        ("machines", None, &["1 of 1 member alive", "Round trip Protocol"]),
        ("machines?show=servers", None, &["1 of 1 desired", "Term", "m1 up leader 0"]),
    ] {
        page.view(view, item, "");
        page.shows(texts);
    }

    // Long lists start short, and their counts are still complete.
    let nodes = (0..100).map(|number| {
        let node = json!({ "Node": format!("n{number}"), "Address": "192.0.2.1" });
        let check = json!({ "Node": node["Node"], "CheckID": "load", "Name": "load", "Status": "warning" });
        (
            json!({ "Node": { "Verb": "set", "Node": node } }),
            json!({ "Check": { "Verb": "set", "Check": check } }),
        )
    });
    let (nodes, checks): (Vec<Value>, Vec<Value>) = nodes.unzip();
    for operations in [nodes, checks] {
        assert!(machine.put("/v1/txn", &json!(operations).to_string()));
    }
    page.view("overview", None, "102 failing checks");
    page.until("document.querySelectorAll('#failing li').length === 8");
    page.value("document.querySelector('#failing button').click()").unwrap();
    page.until("document.querySelectorAll('#failing li').length === 102");
    page.view("machines?find=n99", None, "1 of 103 machines healthy");
    page.until("document.querySelectorAll('tbody a').length === 1");
    assert_eq!(page.troubles, [""; 0]);
}

#[test]
fn views_do_not_call_a_cluster_healthy_or_empty_if_acls_hide_it() {
    const MANAGEMENT: &str = "11111111-1111-4111-8111-111111111111";
    const PARTIAL: &str = "22222222-2222-4222-8222-222222222222";
    let _network = isolate();
    let acl = format!(
        "acl {{\n enabled = true\n default_policy = \"deny\"\n tokens {{ initial_management = \"{MANAGEMENT}\" }}\n}}"
    );
    let machine = Machine::agent("m1", &["-dev", "-hcl", &acl]).started();
    eventually(TIMEOUT, "a server is visible with the token", || {
        machine.get(&format!("/v1/catalog/service/consul?token={MANAGEMENT}"))?.get(0).map(drop)
    });
    let rules = "node \"a\" { policy = \"read\" }\nservice \"web\" { policy = \"read\" }";
    for (path, body) in [
        ("catalog/register", registration("a", "web-1", "passing", "")),
        ("catalog/register", registration("a", "db-1", "critical", "hidden")),
        ("acl/policy", json!({ "Name": "web", "Rules": rules }).to_string()),
        ("acl/token", json!({ "SecretID": PARTIAL, "Policies": [{ "Name": "web" }] }).to_string()),
    ] {
        assert!(machine.put(&format!("/v1/{path}?token={MANAGEMENT}"), &body), "{path}");
    }
    let no_checks = "no failing checks that you have permission to see";
    let mut page = page_of(&machine, "");
    page.shows(&["Services – none visible", "Machines – none visible", "Servers – state unknown", no_checks]);
    assert_eq!(page.value("!document.querySelector('.beginning')"), Ok(json!(true)));
    page.view("machines", None, "no machines that you have permission to see");

    page.enter_token("#trouble button", PARTIAL);
    page.shows(&[
        "1 of 1 machine healthy, as far as you have permission to see",
        "a healthy no agent 1 of 1",
    ]);
    page.view("machines?show=servers", None, "need a token with operator:read");
    page.view("machine", Some("m1"), "that you have permission to see");
    page.view("service", Some("db"), "that you have permission to see");
    page.view("overview", None, no_checks);
    page.shows(&["Instances 1 of 1 healthy", "Changes need a token with agent:read"]);
    page.until("document.querySelector('#part').textContent.includes('ACLs hide some results')");
    assert_eq!(page.troubles, [""; 0]);
}

#[test]
fn shows_a_dead_server_and_its_replacement_and_then_the_loss_of_the_leader() {
    let _network = isolate();
    let mut machines = cluster(3, 1, &SOON);
    let mut dead = machines.remove(follower(&machines, 3));
    let mut page = page_of(&machines[0], "");
    page.shows(&["Machines 4 of 4 healthy", "Servers 3 of 3 up", "All checks pass"]);
    page.view("machines?show=servers", None, "3 of 3 desired");
    assert_eq!(page.value("document.querySelectorAll('.servers tbody tr').length"), Ok(json!(3)));
    dead.kill();
    page.until(&format!("{MAIN}.textContent.includes('Last: m4 became a server')"));
    page.until(&format!("{MAIN}.textContent.includes('in place of {}: it is dead')", dead.name));
    page.assert_accessible("a server replacement");

    // Only gossip can report these failures, because the catalog cannot change without a leader.
    page.view("overview", None, "Leader");
    machines[1..].iter_mut().for_each(Machine::kill);
    page.until("document.querySelector('#trouble').textContent.includes('The cluster has no leader')");
    page.shows(&["Servers 1 of 3 up no leader", "Machines 1 of ", "as they were under the last leader"]);
    page.view("machines", None, "of which 2 must reach each other");
    page.shows(&["Leader none", "m4 failed server"]);
    assert_eq!(page.troubles, [""; 0]);
}

#[test]
fn overview_of_an_agent_that_has_not_joined_names_the_cause() {
    let _network = isolate();
    let machine = Machine::agent("m1", &["-retry-join", &loopback().to_string()]).started();
    let mut page = page_of(&machine, "");
    page.shows(&["Services – none known", "1 not in catalog", "this agent has not reached a leader yet"]);
    page.until("document.querySelector('#trouble').textContent.includes('The cluster has no leader')");
}
