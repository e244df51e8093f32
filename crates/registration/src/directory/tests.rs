//! Tests of the targets of stable addresses, and of the names that containers see.

use std::net::Ipv4Addr;

use corediscover_catalog::applications::{AppService, Definition};

use super::Condition::{Healthy, Running, Unconfirmed, Withdrawn};
use super::{Asker, Condition, Container, Directory, Names};
use crate::application::Registration;

fn address(last: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 188, 0, last)
}

fn container(name: &str, last: u8, condition: Condition) -> Container {
    Container {
        name: format!("app.shop.{name}"),
        id: format!("c0ffee{last}"),
        node: format!("m{last}"),
        network: "shop_default".to_owned(),
        address: address(last),
        aliases: vec![name.split('.').next().unwrap().to_owned()],
        condition,
        registered: last.into(),
    }
}

/// `shop` has two replicas of `api` and one `db`. `blog` has a `db` in a network that both applications use.
fn directory(containers: Vec<Container>) -> Directory {
    let service = |name: &str, network: &str, stable: &[u8]| {
        let names = [(network.to_owned(), [name.to_owned()].into())].into();
        let stable_count = stable.len().try_into().unwrap();
        let addresses = [(network.to_owned(), stable.iter().copied().map(address).collect())].into();
        (
            name.to_owned(),
            AppService { definition: Definition { names, stable_count, ..Definition::default() }, addresses },
        )
    };
    let shop = [service("api", "shop_default", &[63, 64]), service("db", "shop_default", &[127])].into();
    let blog = [service("db", "proxy", &[191])].into();
    let services = [("shop".to_owned(), shop), ("blog".to_owned(), blog)].into();
    Directory { node: "m2".to_owned(), services, containers, ..Directory::default() }
}

fn asker(service: &str, networks: &[&str]) -> Asker {
    let names = networks.iter().map(|network| ((*network).to_owned(), vec![service.to_owned()])).collect();
    Asker {
        addresses: networks.iter().map(|network| ((*network).to_owned(), address(9))).collect(),
        registration: Some(Registration {
            application: "shop".to_owned(),
            service: service.to_owned(),
            names,
            ..Registration::default()
        }),
        number: Some(1),
    }
}

fn resolve(asker: &Asker, name: &str) -> Vec<u8> {
    let containers = vec![
        container("api.v1-1", 2, Healthy),
        container("api.v1-2", 3, Running),
        container("db.1", 4, Running),
    ];
    let found = Names::new(&directory(containers)).resolve(asker, name, 0);
    found.iter().map(|address| address.octets()[3]).collect()
}

#[test]
fn address_leads_to_its_replica_or_else_to_the_best_sibling() {
    for (containers, wanted) in [
        (vec![("v1-1", 2, Healthy), ("v1-2", 3, Healthy)], [Some(2), Some(3)]),
        (vec![("v1-1", 2, Healthy), ("v1-2", 3, Healthy), ("v2-1", 4, Running)], [Some(2), Some(3)]),
        (vec![("v1-1", 2, Healthy), ("v1-2", 3, Healthy), ("v2-1", 4, Healthy)], [Some(4), Some(3)]),
        (vec![("v1-1", 2, Withdrawn), ("v1-2", 3, Healthy)], [Some(3), Some(3)]),
        (vec![("v1-1", 2, Unconfirmed), ("v1-2", 3, Running)], [Some(3), Some(3)]),
        (vec![("v1-1", 2, Unconfirmed)], [Some(2), Some(2)]),
        (vec![("v1-1", 2, Withdrawn), ("run-7", 3, Healthy)], [None, None]),
        (vec![("v1-1", 2, Healthy), ("v1-1", 3, Healthy)], [Some(2), Some(2)]),
    ] {
        let running =
            containers.iter().map(|(name, last, state)| container(&format!("api.{name}"), *last, *state));
        let directory = directory(running.collect());
        let forwards = directory.forwards().into_iter().filter(|forward| forward.service.service == "api");
        let targets: Vec<_> =
            forwards.map(|forward| forward.target.map(|one| one.address.octets()[3])).collect();
        assert_eq!(targets, wanted, "{containers:?}");
    }
}

#[test]
fn every_name_of_compose_resolves() {
    let front = asker("front", &["shop_default"]);
    for (name, wanted) in [
        ("api", &[63, 64][..]),
        ("api.shop_default", &[63, 64]),
        ("api.corediscover.internal", &[63, 64]),
        ("tasks.api", &[2]),
        ("tasks.db.shop_default", &[4]),
        ("shop-api-2", &[3]),
        ("shop-db-1.shop_default", &[4]),
        ("c0ffee3", &[3]),
        ("front", &[9]),
        ("api.example.com", &[]),
        ("db.proxy", &[]),
    ] {
        assert_eq!(resolve(&front, name), wanted, "{name}");
    }
    assert_eq!(
        Names::new(&directory(Vec::new())).name_of(&front, address(64)),
        Some("shop-api-2.shop_default")
    );
}

#[test]
fn own_address_comes_first_and_replaces_its_stable_address() {
    assert_eq!(resolve(&asker("api", &["shop_default"]), "api"), [9, 64]);
    assert_eq!(resolve(&asker("db", &["proxy", "shop_default"]), "db"), [9]);
}

#[test]
fn own_application_takes_precedence_in_any_network() {
    let front = asker("front", &["proxy", "shop_default"]);
    assert_eq!([resolve(&front, "db"), resolve(&front, "db.proxy")], [[127], [191]]);
    assert_eq!(resolve(&asker("front", &["proxy"]), "db"), [191]);
    assert_eq!(resolve(&asker("front", &["other"]), "db"), [0; 0]);
}
