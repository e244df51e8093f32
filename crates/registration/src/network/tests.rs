//! Tests the registrations of containers in the cluster's networks.

use corediscover_base::container::facts::{Binding, Facts, NetworkMode};
use serde_json::{Value, json};

use crate::confinement::{self, RegistryState, Trust};
use crate::{Ownership, Rules, read};

const FRONT: &str = "10.188.32.2";
const BACK: &str = "10.188.64.2";

fn rules() -> Rules {
    Rules { machine_address: Some("10.0.0.1".to_owned()), ..Rules::default() }
}

/// A container in an ordinary Docker network that publishes port 80 as 8080.
fn outsider(variables: &str) -> Facts {
    let binding = Binding { address: String::new(), port: 8080 };
    Facts {
        image: "web".to_owned(),
        environment: variables.split(' ').map(str::to_owned).collect(),
        published: [("80/tcp".parse().unwrap(), vec![binding])].into(),
        network: NetworkMode::Named("front".to_owned()),
        addresses: [("front".to_owned(), FRONT.to_owned())].into(),
        ..Facts::default()
    }
}

fn member(variables: &str) -> Facts {
    let mut facts = outsider(variables);
    facts.cluster_networks.insert("front".to_owned(), FRONT.to_owned());
    facts.cluster_networks.insert("back".to_owned(), BACK.to_owned());
    facts
}

/// The body of the registration, and the remarks.
fn register(facts: &Facts, rules: &Rules) -> (Value, String) {
    let reading = read(facts, rules);
    (json!(reading.services[0].body()), reading.remarks.iter().map(ToString::to_string).collect())
}

#[test]
fn own_address_and_port_take_precedence_over_flags_and_published_ports() {
    let mut published = member("");
    published.labels.insert("ip".to_owned(), "192.0.2.2".to_owned());
    let mut exposed = published.clone();
    exposed.published.values_mut().for_each(Vec::clear);
    for rules in [
        rules(),
        Rules { forced_address: Some("192.0.2.1".to_owned()), ..rules() },
        Rules { address_label: Some("ip".to_owned()), ..rules() },
        Rules { internal: true, ..rules() },
    ] {
        for facts in [&published, &exposed] {
            let (body, remarks) = register(facts, &rules);
            assert_eq!(json!([body["Address"], body["Port"], remarks]), json!([FRONT, 80, ""]), "{rules:?}");
            let at = |address| json!({ "Address": address, "Port": 80 });
            assert_eq!(
                body["TaggedAddresses"],
                json!({ "network_front": at(FRONT), "network_back": at(BACK) })
            );
        }
    }
}

#[test]
fn address_is_from_the_requested_then_the_initial_then_the_first_network() {
    assert_eq!(register(&member("SERVICE_NETWORK=back"), &rules()).0["Address"], BACK);
    assert_eq!(register(&Facts { network: NetworkMode::Bridge, ..member("") }, &rules()).0["Address"], BACK);
    let (body, remarks) = register(&member("SERVICE_NETWORK=other"), &rules());
    assert_eq!(body["Address"], FRONT);
    assert!(remarks.starts_with("ignoring invalid SERVICE_NETWORK `other`"), "{remarks}");
}

#[test]
fn only_a_route_tag_makes_the_service_public() {
    for (tags, expected) in [
        ("", json!(["no-proxy"])),
        ("example.com", json!(["example.com", "no-proxy"])),
        ("no-proxy", json!(["no-proxy"])),
        ("urlprefix-/shop", json!(["urlprefix-/shop"])),
    ] {
        assert_eq!(register(&member(&format!("SERVICE_TAGS={tags}")), &rules()).0["Tags"], expected);
    }
}

#[test]
fn variables_and_labels_cannot_claim_membership() {
    let mut facts = outsider("SERVICE_NETWORK=back SERVICE_COREDISCOVER-NETWORK-BACK=192.0.2.1");
    facts.labels.insert("corediscover.network".to_owned(), "front".to_owned());
    let (body, remarks) = register(&facts, &rules());
    let found = json!([body["Address"], body["Port"], body["Tags"], body["TaggedAddresses"]]);
    assert_eq!(found, json!(["10.0.0.1", 8080, null, null]));
    assert!(remarks.contains("is reserved") && !remarks.contains("SERVICE_NETWORK"), "{remarks}");
}

#[test]
fn secure_mode_allows_checks_of_the_container_but_not_of_its_neighbours() {
    for network in [NetworkMode::Named("front".to_owned()), NetworkMode::Container(Some(FRONT.to_owned()))] {
        for (check, field, target) in [
            ("HTTP=/up", "HTTP", Some("http://10.188.64.2:80/up")),
            ("HTTPS=/up", "HTTP", Some("https://10.188.64.2:80/up")),
            ("TCP=true", "TCP", Some("10.188.64.2:80")),
            ("GRPC=true", "GRPC", Some("10.188.64.2:80")),
            ("TTL=5s", "TTL", Some("5s")),
            ("HTTP=http://10.188.64.3/", "HTTP", None),
        ] {
            let variables = format!("SERVICE_NETWORK=back SERVICE_CHECK_{check}");
            let facts = Facts { network: network.clone(), ..member(&variables) };
            let (state, ownership) = (RegistryState::default(), Ownership::default());
            let (services, remarks) =
                confinement::wanted(&[facts], &rules(), Trust::default(), &state, &ownership);
            let found = services.values().next().map(|desired| json!(desired.body())["Check"][field].clone());
            assert_eq!(found, target.map(Value::from), "{check}: {remarks:?}");
        }
    }
}
