//! Tests of the assignment of stable addresses, and of the derivation of definitions.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use serde_json::json;

use super::{Applications, Define, Definition, definitions};
use crate::network::{ContainerNetwork, DEFAULT_NETWORK, Join, JoinRequest, NetworkCommand, Settings};
use crate::schedule::Schedule;
use crate::schedule::rows::{Phase, SignedUnit, Unit};
use crate::state::recording::assert_recorded;
use crate::state::{Catalog, TableCommand};

/// Four blocks have six stable addresses.
fn join(range: &str) -> TableCommand {
    let settings = Settings { range: range.parse().unwrap(), max_machines: 4, ..Settings::default() };
    TableCommand::ContainerNetwork(NetworkCommand::Join(Box::new(Join {
        incarnation: "1".to_owned(),
        node: "m1".to_owned(),
        endpoint: ([192, 0, 2, 1], 8303).into(),
        request: JoinRequest { public_key: "key".to_owned(), settings, previous_slot: None },
    })))
}

fn define(application: &str, services: &[(&str, u32)]) -> TableCommand {
    let service = |&(name, stable_count): &(&str, u32)| {
        let names = [(DEFAULT_NETWORK.to_owned(), [name.to_owned()].into())].into();
        let routes = [(80, [format!("urlprefix-{name}.test/")].into())].into();
        (name.to_owned(), Definition { names, stable_count, routes })
    };
    let services = services.iter().map(service).collect();
    TableCommand::Applications(Define { application: application.to_owned(), services })
}

fn after(commands: &[TableCommand]) -> Catalog {
    Catalog::after_commands([&[join("10.188.0.0/16")], commands].concat())
}

/// The last bytes of a service's published addresses.
fn published(catalog: &Catalog, application: &str, service: &str) -> Vec<u8> {
    let service = catalog.table::<Applications>().service(application, service).unwrap();
    service.published(DEFAULT_NETWORK).iter().map(|address| address.octets()[3]).collect()
}

#[test]
fn pool_has_no_address_that_docker_assigns() {
    let pool = after(&[]).table::<ContainerNetwork>().pool(DEFAULT_NETWORK).unwrap();
    let last_bytes: Vec<u8> = pool.addresses().map(|address| address.octets()[3]).collect();
    assert_eq!(last_bytes, [63, 64, 127, 128, 191, 192]);
    assert!(!pool.contains(Ipv4Addr::new(10, 188, 0, 65)) && !pool.contains(Ipv4Addr::new(10, 188, 1, 64)));
}

#[test]
fn replicas_keep_their_addresses_through_scaling() {
    let scaled_down = [define("shop", &[("web", 3)]), define("shop", &[("db", 1), ("web", 1)])];
    assert_eq!(published(&after(&scaled_down), "shop", "web"), [63]);
    let catalog = after(&[&scaled_down[..], &[define("shop", &[("db", 1), ("web", 4)])]].concat());
    assert_eq!(published(&catalog, "shop", "web"), [63, 64, 127, 191]);
    assert_eq!(published(&catalog, "shop", "db"), [128]);
}

#[test]
fn released_address_is_reused_last() {
    let catalog = after(&[define("old", &[("web", 2)]), define("old", &[]), define("new", &[("web", 5)])]);
    assert_eq!(published(&catalog, "new", "web"), [127, 128, 191, 192, 63]);
}

#[test]
fn full_network_gives_up_only_surplus_addresses() {
    let catalog =
        after(&[define("a", &[("web", 5)]), define("a", &[("web", 3)]), define("b", &[("web", 4)])]);
    assert_eq!(published(&catalog, "a", "web"), [63, 64, 127]);
    assert_eq!(published(&catalog, "b", "web"), [192, 191, 128]);
}

#[test]
fn new_range_replaces_the_addresses() {
    let release =
        TableCommand::ContainerNetwork(NetworkCommand::Release { incarnations: vec!["1".to_owned()] });
    let web = || define("shop", &[("web", 1)]);
    let catalog = after(&[web(), release, join("10.64.0.0/16"), web()]);
    let address = catalog.table::<Applications>().routes()["shop-web"].address.unwrap();
    assert_eq!(address.octets()[..2], [10, 64]);
}

#[test]
fn restore_keeps_the_addresses_that_clients_use() {
    let saved = after(&[define("blog", &[("web", 2)]), define("shop", &[("web", 1)])]);
    let catalog = after(&[define("shop", &[("web", 1)])]).after_restoring(&saved);
    assert_eq!(published(&catalog, "shop", "web"), [63]);
}

#[test]
fn commands_and_table_keep_the_format_of_protocol_14() {
    assert_recorded::<Applications>(
        include_bytes!("../../../../tests/fixtures/protocol-14/applications"),
        vec![join("10.188.0.0/16"), define("shop", &[("db", 1), ("web", 2)])],
        &[],
    );
}

/// Version `vN` of the service `web` has the route `N.test`, except that `v3` restricts the route of `v1`. Each revision
/// is an outcome, a version and a replica count.
fn derive(launched: &[&str], revisions: &[(&str, &str, u32)]) -> Option<Definition> {
    let mut schedule = Schedule::default();
    for instance in ["v1", "v2"].iter().chain(launched) {
        let route = match &instance[1..2] {
            "3" => "1.test/ allow=ip:::1".to_owned(),
            version => format!("{version}.test/"),
        };
        let text =
            format!("[X-Application]\nName=front Web\nStableAddresses=true\nTag=80 urlprefix-{route}\n");
        let desired = if instance.contains('-') { Phase::Launched } else { Phase::Inactive };
        let unit = Unit {
            signed: Arc::new(SignedUnit { text, ..SignedUnit::default() }),
            desired,
            ..Unit::default()
        };
        schedule.units.insert(format!("app.shop.web@{instance}.service"), Arc::new(unit));
    }
    let revisions = revisions.iter().map(|(outcome, version, replicas)| {
        let services = if version.is_empty() {
            json!({})
        } else {
            json!({"web": {"Version": version, "Replicas": replicas}})
        };
        json!({"Outcome": outcome, "Services": services})
    });
    let record = json!({"Revisions": revisions.collect::<Vec<_>>()}).to_string();
    definitions(&schedule, |_| Some(record.as_bytes())).remove("shop")?.remove("web")
}

#[test]
fn service_has_its_routes_from_its_first_replica_until_it_is_removed() {
    let first = ("succeeded", "v1", 1);
    for (launched, revisions, routes, stable_count) in [
        (&[][..], &[("unfinished", "v1", 2)][..], "", 2),
        (&["v1-1"], &[("unfinished", "v1", 1)], "urlprefix-1.test/", 1),
        (&["v1-1", "v2-1"], &[first, ("unfinished", "v2", 1)], "urlprefix-1.test/", 1),
        (&["v2-1"], &[first, ("failed", "v2", 1)], "", 1),
        (&["v3-1"], &[first, ("unfinished", "v3", 1)], "urlprefix-1.test/ allow=ip:::1", 1),
        (&["v1-1"], &[first, ("rolled-back", "v2", 3)], "urlprefix-1.test/", 1),
        (&[], &[first, ("succeeded", "v1", 0)], "urlprefix-1.test/", 0),
        (&["v1-1", "v1-3"], &[], "urlprefix-1.test/", 3),
        (&[], &[("succeeded", "v1", u32::MAX)], "urlprefix-1.test/", 256),
    ] {
        let found = derive(launched, revisions).unwrap();
        let tags: String = found.routes.values().flatten().map(String::as_str).collect();
        assert_eq!((tags.as_str(), found.stable_count), (routes, stable_count), "{launched:?} {revisions:?}");
        assert_eq!(found.names["front"], BTreeSet::from(["web".to_owned()]));
    }
    assert_eq!(derive(&[], &[first, ("succeeded", "", 0)]), None);
}
