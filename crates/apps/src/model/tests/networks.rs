//! Applications and networks that stay on one machine, internal networks, and long names.

use std::path::Path;

use corediscover_catalog::schedule::inventory::CONTAINER_FORMAT_2;
use serde_json::{Value, json};

use crate::model::compose::Project;
use crate::model::translate::{Inputs, Translation, translate};
use crate::model::unit::Description;

fn translated(mut model: Value, inputs: &Inputs) -> Result<Translation, String> {
    model["name"] = "shop".into();
    let project = Project::new(Path::new("/project"), model, &Value::Null).unwrap();
    translate(&project, inputs).map_err(|problems| format!("{problems:?}"))
}

fn description(model: Value, service: &str) -> Description {
    Description::parse(&translated(model, &Inputs::default()).unwrap().services[service].text)
}

fn with_socket() -> Value {
    json!({"image": "proxy", "volumes": [{"type": "bind", "source": "/var/run/docker.sock", "target": "/s"}]})
}

#[test]
fn a_file_that_assumes_one_machine_stays_together_and_the_plan_says_why() {
    let loopback =
        json!({"image": "a", "ports": [{"target": 80, "published": "81", "host_ip": "127.0.0.1"}]});
    let fixed = json!({"image": "a", "networks": {"lan": {"ipv4_address": "172.30.0.2"}}});
    for (service, reason) in
        [(with_socket(), "uses Docker's socket"), (loopback, "loopback"), (fixed, "fixed address")]
    {
        let model = json!({"services": {"first": service, "web": {"image": "web"}}});
        let translation = translated(model.clone(), &Inputs::default()).unwrap();
        assert!(translation.notes[0].starts_with("x-together: all") && translation.notes[0].contains(reason));
        let web = description(model, "web");
        assert!(web.rules.pinned && !web.keeps_data(), "a failed update of web must still be rolled back");
    }
}

#[test]
fn an_existing_application_and_a_file_for_a_cluster_stay_spread() {
    let (mut model, mut global) =
        (json!({"services": {"proxy": with_socket(), "web": {"image": "web"}}}), with_socket());
    let earlier = vec![description(json!({"services": {"web": {"image": "web"}}}), "web")];
    let translation = translated(model.clone(), &Inputs { earlier, ..Inputs::default() }).unwrap();
    assert!(!Description::parse(&translation.services["web"].text).rules.pinned);

    global["deploy"] = json!({"mode": "global"});
    assert!(
        !description(json!({"services": {"agent": global, "web": {"image": "web"}}}), "web").rules.pinned
    );
    model["x-together"] = false.into();
    assert!(!description(model, "web").rules.pinned);
}

#[test]
fn only_an_internal_network_publishes_nothing_and_needs_format_2() {
    let model = json!({
        "services": {"db": {"image": "db", "networks": {"back": null}, "ports": [{"target": 5432, "published": "5432"}]}},
        "networks": {"back": {"internal": true}},
    });
    let db = description(model, "db");
    assert_eq!(
        (db.networks.keys().collect::<Vec<_>>(), db.exposures.len()),
        (vec![&"zz-internal_shop_back".to_owned()], 0)
    );
    assert!(db.needs.contains(CONTAINER_FORMAT_2));
}

#[test]
fn the_proxy_reaches_a_service_with_a_fixed_address_through_the_network_with_its_default_route() {
    let ports = json!([{"target": 80, "published": "80"}, {"target": 25, "published": "25"}]);
    let mail = json!({"image": "mail", "ports": ports, "networks": {"lan": {"ipv4_address": "172.30.0.2"}, "default": null}});
    let mail = description(json!({"services": {"mail": mail}}), "mail");
    assert_eq!(mail.networks.keys().collect::<Vec<_>>(), ["00-ingress_shop", "shop_default"]);
    let endpoints: Vec<String> = mail.exposures.iter().map(ToString::to_string).collect();
    assert_eq!(endpoints, ["http://ANY-MACHINE/", "port 25/tcp on the machine of each replica"]);
}

#[test]
fn long_names_stay_distinct_and_fit_into_dns_labels() {
    let [first, second] = ["1", "2"].map(|end| format!("{}{end}", "n".repeat(60)));
    let service = json!({"image": "a", "x-pinned": true, "networks": {&first: null, &second: null}});
    let translation =
        translated(json!({"services": {&first: service, &second: service}}), &Inputs::default()).unwrap();
    let networks = Description::parse(&translation.services[&first].text).networks;
    assert!(networks.len() == 2 && networks.keys().all(|name| name.len() <= 57), "{networks:?}");
    assert!(translation.services[&first].contents.container.create.hostname.as_ref().unwrap().len() <= 63);
}

#[test]
fn an_external_network_is_the_one_that_another_application_has() {
    let model = |endpoint: Value, network: Value| json!({"services": {"web": {"image": "web", "networks": {"back": endpoint}}}, "networks": {"back": network}});
    let join = |other: Value| {
        let inputs = Inputs { others: vec![description(other, "web")], ..Inputs::default() };
        let translation = translated(model(Value::Null, json!({"name": "back", "external": true})), &inputs);
        Description::parse(&translation.unwrap().services["web"].text)
    };
    let web = join(model(Value::Null, json!({"name": "back", "internal": true})));
    assert_eq!(web.networks.keys().collect::<Vec<_>>(), ["zz-internal_back"]);
    let web = join(model(json!({"ipv4_address": "172.30.0.2"}), json!({"name": "back"})));
    assert_eq!(
        web.resources.iter().map(ToString::to_string).collect::<Vec<_>>(),
        ["the Docker network back"]
    );
}
