//! The names, routes and ports that are taken.

use serde_json::{Value, json};

use super::{deployed, empty_cluster, plan, target, target_of};
use crate::model::clashes::{Surroundings, with_applications, with_surroundings};
use crate::model::machine_facts::MachineFacts;

fn publishing(port: u16, mode: &str) -> Value {
    json!({"image": "web", "ports": [{"target": 80, "published": port.to_string(), "mode": mode}]})
}

#[test]
fn the_ports_routes_and_names_of_another_application_are_taken() {
    let routed = |route: &str| json!({"image": "web", "x-routes": [route]});
    let services = json!({"a-b": publishing(8080, "ingress"), "site": routed("example.com"), "own": publishing(53, "host")});
    let snapshot = deployed(&target(services.clone()));
    let places = |application: &str, services: Value| -> Vec<String> {
        let problems = with_applications(&target_of(application, services), &snapshot);
        problems.into_iter().map(|problem| problem.place).collect()
    };
    assert_eq!(places("blog", json!({"web": publishing(8080, "ingress")})), ["services.web.ports"]);
    assert_eq!(places("blog", json!({"web": publishing(8080, "host")})), ["services.web.ports"]);
    assert_eq!(places("blog", json!({"web": routed("Example.com/")})), ["services.web.x-routes"]);
    assert_eq!(places("shop-a", json!({"b": {"image": "web"}})), ["services.b"]);

    assert_eq!(
        places("blog", json!({"site": routed("example.com/blog"), "own": publishing(53, "host")})),
        [""; 0]
    );
    assert_eq!(places("shop", services), [""; 0]);
}

#[test]
fn a_port_on_which_another_program_listens_is_taken() {
    let sockets = "tcp 0: 0100007F:1F90 00000000:0000 0A\nudp 1: 00000000:1F91 00000000:0000 07\n";
    let facts = MachineFacts { has_proxy: true, ..MachineFacts::parse(sockets) };
    let found = Surroundings { machines: [("host-3".to_owned(), facts)].into(), ..Surroundings::default() };
    let messages = |port| -> Vec<String> {
        let (target, snapshot) = (target(json!({"web": publishing(port, "ingress")})), empty_cluster());
        let problems = with_surroundings(&target, &plan(&target, &snapshot), &snapshot, &found);
        problems.iter().map(ToString::to_string).collect()
    };
    assert_eq!(messages(8080), ["services.web.ports: port 8080/tcp is already in use on host-3"]);
    assert_eq!(messages(8081), [""; 0]);
}

#[test]
fn a_route_that_would_disable_that_of_another_service_is_taken() {
    let tags = ["urlprefix-/api/ strip=/api", "urlprefix-Example.com:80/"].map(str::to_owned);
    let found = Surroundings {
        machines: [("host-1".to_owned(), MachineFacts { has_proxy: true, ..MachineFacts::default() })].into(),
        catalog: [("old".to_owned(), tags.into())].into(),
        ..Surroundings::default()
    };
    for (route, count) in [("/api", 1), ("example.com/shop", 1), ("/", 0), ("shop.example.com/api", 0)] {
        let (target, snapshot) =
            (target(json!({"web": {"image": "web", "x-routes": [route]}})), empty_cluster());
        let problems = with_surroundings(&target, &plan(&target, &snapshot), &snapshot, &found);
        assert_eq!(problems.len(), count, "{route}: {problems:?}");
    }
}
