//! Tests of `explain` on a small cluster with one fault of each kind.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use corediscover_base::container::facts as docker;
use corediscover_base::container::facts::Binding;
use corediscover_base::names::uuid_text;
use corediscover_base::protocol;
use corediscover_catalog::health::maintenance_check;
use corediscover_catalog::state::tables::prepared_queries::{
    PreparedQuery, PreparedQueryCommand, ServiceQuery,
};
use corediscover_catalog::state::{
    Catalog, Check, Command, NodeRegistration, Registration, Service, ServiceAddress, TableCommand,
};
use corediscover_gossip::{Member, MemberList, MemberStatus};
use corediscover_registration::service::META_CONTAINER;
use corediscover_registration::{Hidden, Registered, RegisteredService, Rules, Survey};

use super::containers::{self, Machine};
use super::{Explanation, Facts, Kind, Link, State, Step, explain};
use crate::model::{Policy, View, Zones};

/// The service ID of a paused container.
const PAUSED: &str = "vm:cache-box:6379";

struct World {
    catalog: Catalog,
    zones: Zones,
    policy: Policy,
    hidden: BTreeSet<Arc<str>>,
    services: BTreeMap<String, Arc<Service>>,
    members: MemberList,
    is_current: bool,
    dns: Option<Catalog>,
}

impl World {
    /// Requests go to the agent on m1. m3 is dead, and the printer has no agent.
    fn new() -> Self {
        let zones =
            Zones { primary: "consul".parse().unwrap(), alternative: None, datacenter: "dc1".to_owned() };
        let member = |name: &str| Member {
            name: name.to_owned(),
            address: [10, 0, 0, 1].into(),
            port: 8301,
            tags: [].into(),
            status: MemberStatus::Alive,
            incarnation: 1,
        };
        let mut world = Self {
            catalog: Catalog::default(),
            zones,
            policy: Policy::default(),
            hidden: [Arc::from("m3")].into(),
            services: BTreeMap::new(),
            members: ["m1", "m2", "m3"].map(member).into_iter().collect(),
            is_current: true,
            dns: None,
        };
        let alive = Check {
            check_id: "alive".to_owned(),
            name: "alive".to_owned(),
            kind: "http".to_owned(),
            output: "connection refused\n".to_owned(),
            service_id: "web-2".to_owned(),
            ..Check::default()
        };
        world.register("m1", "10.0.0.1", service("web", "web-1"), None);
        let meta = [(META_CONTAINER.to_owned(), "0123456789ab".to_owned())].into();
        let cache = Service { meta, ..service("redis-6379", PAUSED) };
        world.register("m1", "10.0.0.1", cache, Some(maintenance_check(PAUSED, Hidden::Paused.reason())));
        world.register("m2", "10.0.0.2", service("web", "web-2"), Some(alive));
        world.register("m2", "10.0.0.2", service("my_app", "app-1"), None);
        world.register("m2", "10.0.0.2", service("web.v9", "dots"), None);
        world.register(
            "m2",
            "10.0.0.2",
            service("mail", "mail-1"),
            Some(maintenance_check("mail-1", "disk swap")),
        );
        let local = Service { address: "127.0.0.1".to_owned(), ..service("local", "local-1") };
        world.register("m2", "10.0.0.2", local, None);
        world.register("m3", "10.0.0.3", service("db", "db-1"), None);
        world.register("printer", "10.0.0.9", service("print", "print-1"), None);
        let own = world.catalog.node("m1").unwrap().services.values();
        world.services = own.map(|service| (service.id.clone(), service.clone())).collect();
        world.services.insert("new-1".to_owned(), Arc::new(service("new", "new-1")));
        world.query("shop", "web");
        world
    }

    fn register(&mut self, node: &str, address: &str, service: Service, check: Option<Check>) {
        let node = NodeRegistration {
            node: node.to_owned(),
            address: address.to_owned(),
            ..NodeRegistration::default()
        };
        let checks = check.into_iter().collect();
        let registration = Registration { node, service: Some(service), checks, ..Registration::default() };
        let command = Command::Register(Box::new(registration));
        self.catalog.apply(self.catalog.index() + 1, &command).result.unwrap();
    }

    fn query(&mut self, name: &str, service: &str) {
        let query = PreparedQuery {
            id: uuid_text(7),
            name: name.to_owned(),
            service: ServiceQuery { service: service.to_owned(), ..ServiceQuery::default() },
            ..PreparedQuery::default()
        };
        let create = TableCommand::PreparedQueries(PreparedQueryCommand::Create(Box::new(query)));
        let index = self.catalog.index();
        self.catalog.apply(index + 1, &Command::Protocol { number: protocol::CURRENT }).result.unwrap();
        self.catalog.apply(index + 2, &Command::Table(create)).result.unwrap();
    }

    fn explain(&self, requested: &str) -> Explanation {
        let facts = Facts {
            view: View {
                catalog: &self.catalog,
                zones: &self.zones,
                policy: &self.policy,
                hidden: &self.hidden,
                agent: "m1",
                client: None,
                seed: 1,
                time: 0,
                queries: None,
            },
            dns: self.dns.as_ref(),
            services: &self.services,
            checks: &BTreeMap::new(),
            members: &self.members,
            is_current: self.is_current,
            last_contact: Duration::from_secs(200),
            api: "http://127.0.0.1:8500",
        };
        explain(&facts, requested, None)
    }

    /// Returns the first failed link of an instance.
    #[track_caller]
    fn missing(&self, requested: &str, id: &str) -> Link {
        let found = self.explain(requested);
        let chain = found.chains.iter().find(|chain| chain.id == id);
        let chain = chain.unwrap_or_else(|| panic!("{requested} does not show {id}: {found:#?}"));
        assert!(!chain.in_dns, "{chain:#?}");
        chain.missing().unwrap().clone()
    }
}

fn service(name: &str, id: &str) -> Service {
    Service {
        id: id.to_owned(),
        name: name.to_owned(),
        tags: vec!["v1".to_owned()],
        port: 80,
        ..Service::default()
    }
}

#[test]
fn healthy_instance_passes_every_step_and_is_in_dns() {
    let found = World::new().explain("WEB");
    assert_eq!((found.kind, found.subject.as_str()), (Kind::Service, "web"));
    assert_eq!(found.summary, "`web`: 1 of 2 instances in DNS");
    let dns = found.dns.unwrap();
    assert_eq!((dns.code.as_str(), dns.records.len()), ("NOERROR", 1));
    assert!(dns.records[0].ends_with(" IN A 10.0.0.1"), "{dns:?}");
    let [broken, whole] = &found.chains[..] else { panic!("{:#?}", found.chains) };
    assert_eq!((broken.id.as_str(), broken.in_dns), ("web-2", false), "broken instances come first");
    let steps: Vec<(Step, State)> = whole.links.iter().map(|link| (link.step, link.state)).collect();
    let fine = [Step::Registration, Step::Check, Step::Catalog, Step::Replica, Step::Dns];
    assert_eq!(steps, fine.map(|step| (step, State::Fine)));
    assert_eq!((whole.address.as_str(), whole.port, whole.in_dns), ("10.0.0.1", 80, true));
}

#[test]
fn each_failed_step_has_a_description_and_a_hint() {
    let world = World::new();
    for (requested, id, step, text, remedy) in [
        ("web", "web-2", Step::Check, "`alive` is critical", "the agent on m2 runs this check"),
        ("web-2", "web-2", Step::Check, "`alive` is critical", "the agent on m2 runs this check"),
        ("db", "db-1", Step::Check, "m3 is unreachable", "`corediscover force-leave m3`"),
        ("mail", "mail-1", Step::Check, "the service is in maintenance", "mail-1?enable=false'`"),
        ("redis-6379", PAUSED, Step::Check, "the container is paused", "`docker unpause 0123456789ab` on m1"),
        ("0123456789abcdef", PAUSED, Step::Check, "the container is paused", "docker unpause"),
        ("cache-box", PAUSED, Step::Check, "the container is paused", "docker unpause"),
        ("new", "new-1", Step::Catalog, "not in the catalog yet", "try again"),
        ("web.v9", "dots", Step::Dns, "`web.v9` is not a valid DNS label", "another name"),
        ("v7.web.service.consul", "web-1", Step::Dns, "the tag `v7`", "query without the tag"),
    ] {
        let link = world.missing(requested, id);
        assert_eq!(link.step, step, "{requested}: {link:?}");
        assert!(link.text.contains(text), "{requested}: {link:?}");
        assert!(link.remedy.contains(remedy), "{requested}: {link:?}");
    }
    assert_eq!(world.missing("web", "web-2").output, "connection refused");
    assert_eq!(world.missing("mail", "mail-1").output, "disk swap");
}

#[test]
fn loopback_address_and_stale_replica_produce_warnings() {
    let mut world = World::new();
    let doubts = |found: &Explanation| {
        let links = found.chains[0].links.iter().filter(|link| link.state == State::Doubtful);
        links.map(|link| link.text.clone()).collect::<Vec<_>>()
    };
    let local = world.explain("local");
    assert_eq!(doubts(&local), ["clients get 127.0.0.1, which other machines cannot reach"]);
    assert!(local.chains[0].in_dns);
    std::assert_matches!(doubts(&world.explain("print"))[..], []);
    world.is_current = false;
    let old = doubts(&world.explain("print"));
    assert!(old[0].contains("last had contact with a leader 3 minutes ago"), "{old:?}");
    assert!(world.missing("new", "new-1").text.contains("there is no leader"));
}

#[test]
fn empty_name_lists_all_instances_that_are_not_in_dns() {
    let found = World::new().explain(" ");
    assert_eq!((found.kind, found.dns), (Kind::Everything, None));
    assert_eq!(found.summary, "not in DNS: 6 of 10 instances");
    let ids: BTreeSet<&str> = found.chains.iter().map(|chain| chain.id.as_str()).collect();
    assert_eq!(ids, BTreeSet::from(["db-1", "dots", "mail-1", "new-1", PAUSED, "web-2"]));
}

#[test]
fn explains_nodes_prepared_queries_and_other_names() {
    let world = World::new();
    let node = world.explain("m3");
    assert_eq!((node.kind, node.summary.as_str()), (Kind::Node, "`m3` is a machine at 10.0.0.3"));
    assert!(node.chains[0].in_dns, "DNS also returns the address of a dead machine");
    assert_eq!(node.dns.unwrap().name, "m3.node.consul.");
    let query = world.explain("shop");
    assert_eq!(query.kind, Kind::Query);
    assert_eq!(query.summary, "the query `shop` for the service `web`: 1 of 2 instances in DNS");
    assert_eq!(query.dns.unwrap().records.len(), 1);
    assert_eq!(world.explain("0a000001.addr.consul").kind, Kind::Address);
    assert_eq!(world.explain("service.consul").kind, Kind::Zone);
    assert_eq!(world.explain("www.example.com").kind, Kind::Nothing);
}

#[test]
fn acl_restrictions_are_reported_for_services_and_prepared_queries() {
    let world = World { dns: Some(Catalog::default()), ..World::new() };
    for requested in ["web", "shop"] {
        let link = world.missing(requested, "web-1");
        assert_eq!(
            (link.step, link.text.as_str()),
            (Step::Dns, "hidden by ACLs: the token used for DNS lacks read permission")
        );
    }
}

#[test]
fn suggests_the_correct_name_for_common_mistakes() {
    let world = World::new();
    for (requested, name, why) in [
        ("web.service.consul.consul", "web.service.consul", "twice"),
        ("web.service.consul.service.consul", "web.service.consul", "twice"),
        ("web.service.consul.example.com", "web.service.consul", "`example.com` follows the domain"),
        ("web.service", "web.service.consul", "the domain `consul` is missing"),
        ("web.consul", "web.service.consul", "`service` is missing"),
        ("m1.consul", "m1.node.consul", "`node` is missing"),
        ("service.web.consul", "web.service.consul", "after the name"),
        ("web.service.dc2.consul", "web.service.consul", "no datacenter `dc2`; this one is `dc1`"),
        ("web.v1.service.consul", "v1.web.service.consul", "the tag must come before"),
        ("v2.web.service.consul", "web.service.consul", "no instance has the tag `v2`"),
        ("my-app.service.consul", "my_app.service.consul", "hyphens and underscores"),
        ("redis", "redis-6379.service.consul", "several ports"),
        ("wbe", "web.service.consul", "similar"),
        ("shop.service.consul", "shop.query.consul", "prepared query"),
        ("m2.service.consul", "m2.node.consul", "a machine"),
        ("web.query.consul", "web.service.consul", "a service"),
    ] {
        let found = world.explain(requested);
        let first = found.suggestions.first().unwrap_or_else(|| panic!("{requested}: {found:#?}"));
        assert_eq!(first.name, name, "{requested}: {found:#?}");
        assert!(first.why.contains(why), "{requested}: {first:?}");
    }
    for right in ["web", "web.service.consul", "v1.web.service.dc1.consul", "shop.query.consul", "db"] {
        assert!(world.explain(right).suggestions.is_empty(), "{right}");
    }
}

#[test]
fn name_with_unusual_characters_is_in_dns_with_a_warning() {
    let mut world = World::new();
    world.register("m2", "10.0.0.2", service("a+b", "plus"), None);
    for requested in ["a+b", "a+b.service.consul"] {
        let found = world.explain(requested);
        assert_eq!(found.summary, "`a+b`: 1 of 1 instance in DNS");
        assert_eq!(found.chains[0].links.last().unwrap().state, State::Doubtful);
        assert_eq!(found.dns.unwrap().records.len(), 1);
    }
}

#[test]
fn address_must_be_an_ip_address_or_a_host_name() {
    let invalid = ["10.0.0.1:80", "10.0.0.256", "http://db", "[fd00::1]", "a b"];
    for address in invalid.into_iter().chain(["fd00::1", "db_1.example.com.", "1.example"]) {
        let mut world = World::new();
        world.register(
            "m2",
            "10.0.0.2",
            Service { address: address.to_owned(), ..service("odd", "odd") },
            None,
        );
        for requested in ["odd", ""] {
            let chains = world.explain(requested).chains;
            let mut links = chains.iter().flat_map(|chain| &chain.links);
            let objects = links.any(|link| link.text.contains("neither an IP address nor a host name"));
            assert_eq!(objects, invalid.contains(&address), "{address}");
        }
    }
}

#[test]
fn unknown_datacenter_is_named_only_if_the_name_is_well_formed() {
    let world = World::new();
    for (requested, is_named) in [
        ("other.service.dc9.consul", true),
        ("m9.node.dc9.dc.consul", true),
        ("web.service.dc2.consul", false),
        ("web.service.consul.consul", false),
        ("web.consul", false),
    ] {
        let mut found = world.explain(requested);
        found.note_unknown_datacenter(&world.zones, &["dc2"]);
        assert_eq!(found.summary.starts_with("there is no datacenter"), is_named, "{found:?}");
    }
}

/// A running container of nginx that publishes port 80.
fn nginx() -> docker::Facts {
    let binding = Binding { address: String::new(), port: 8000 };
    docker::Facts {
        id: "fedcba9876543210".to_owned(),
        name: "box".to_owned(),
        image: "nginx:1".to_owned(),
        published: [("80/tcp".parse().unwrap(), vec![binding])].into(),
        ..docker::Facts::default()
    }
}

/// Explains `requested` on m1, where Docker has this container.
fn with_container(
    requested: &str,
    facts: docker::Facts,
    registered: &[&str],
    has_registrator: bool,
) -> Explanation {
    let rules =
        Rules { hostname: "vm".to_owned(), machine_address: Some("10.0.0.1".to_owned()), ..Rules::default() };
    let services = registered.iter().map(|id| ((*id).to_owned(), RegisteredService::default()));
    let registered = Registered { services: services.collect(), ..Registered::default() };
    let survey = Survey::of(vec![facts], &rules, registered);
    let mut found = World::new().explain(requested);
    containers::add(&mut found, &Machine { node: "m1", survey: &survey, has_registrator });
    found
}

#[test]
fn explains_why_a_container_is_not_registered() {
    let port = || "80/tcp".parse().unwrap();
    let loopback = vec![Binding { address: "127.0.0.1".to_owned(), port: 80 }];
    let set = |variable: &str| docker::Facts { environment: vec![variable.to_owned()], ..nginx() };
    for (facts, text, remedy) in [
        (docker::Facts { published: [].into(), ..nginx() }, "publishes no ports", "`-P`"),
        (
            docker::Facts { published: [].into(), exposed: [port()].into(), ..nginx() },
            "port 80/tcp is not published",
            "`-p 80/tcp`",
        ),
        (
            docker::Facts { published: [(port(), loopback)].into(), ..nginx() },
            "on 127.0.0.1, which other machines cannot reach",
            "on all addresses",
        ),
        (set("SERVICE_IGNORE=yes"), "`SERVICE_IGNORE` is set", "without that variable"),
        (set("SERVICE_ID=.."), "`SERVICE_ID` for port 80/tcp is `..`", "another `SERVICE_ID`"),
        (set("SERVICE_80_ID=a/./b"), "a URL cannot name", "another `SERVICE_ID`"),
        (nginx(), "has not registered it", "journalctl"),
        (
            docker::Facts { state: docker::State::Exited(3), ..nginx() },
            "exited with code 3",
            "`docker start box`",
        ),
    ] {
        for requested in ["nginx", "nginx.service.consul", "box", "fedcba98"] {
            let found = with_container(requested, facts.clone(), &[], true);
            assert_eq!(found.kind, Kind::Container, "{requested}: {found:#?}");
            let link = found.chains[0].missing().unwrap();
            assert!(link.text.contains(text) && link.remedy.contains(remedy), "{requested}: {link:?}");
        }
    }
    let idle = with_container("nginx", nginx(), &[], false);
    assert_eq!(idle.chains[0].missing().unwrap().text, "no registrator is running on m1");
    let small = with_container("site", set("service_name=site"), &["vm:box:80"], true);
    let link = small.chains[0].missing().unwrap();
    assert_eq!(link.remedy, "start the container with `SERVICE_NAME=site`");
}

#[test]
fn chain_shows_the_state_of_a_registered_container() {
    let binding = Binding { address: String::new(), port: 6379 };
    let cache = docker::Facts {
        id: "0123456789abcdef".to_owned(),
        name: "cache-box".to_owned(),
        state: docker::State::Paused,
        published: [("6379/tcp".parse().unwrap(), vec![binding])].into(),
        ..nginx()
    };
    let found = with_container("cache-box", cache, &[PAUSED], true);
    let [chain] = &found.chains[..] else { panic!("{found:#?}") };
    assert_eq!((chain.links[0].step, chain.links[0].text.as_str()), (Step::Container, "cache-box is paused"));
    let other = with_container("web", nginx(), &[], true);
    assert_eq!(other.chains.len(), 2, "a container of another service is not shown");
}

#[test]
fn name_in_a_container_network_is_explained_with_the_addresses_in_that_network() {
    let mut world = World::new();
    let address = ServiceAddress { address: "10.188.64.2".to_owned(), port: 80 };
    let tagged_addresses = [("network_back".to_owned(), address)].into();
    world.register("m2", "10.0.0.2", Service { tagged_addresses, ..service("web", "web-3") }, None);
    let found = world.explain("web.back.network.consul");
    assert_eq!(found.summary, "`web`: 1 of 3 instances in DNS");
    assert_eq!(found.chains[2].address, "10.188.64.2");
    let link = world.missing("web.back.network.consul", "web-1");
    assert_eq!(link.text, "the instance has no address in the network `back`");
}

#[test]
fn container_in_a_cluster_network_needs_only_an_exposed_port() {
    let mut facts = docker::Facts { published: BTreeMap::new(), ..nginx() };
    facts.cluster_networks.insert("back".to_owned(), "10.188.64.2".to_owned());
    let found = with_container("box", facts, &[], true);
    assert_eq!(found.chains[0].missing().unwrap().text, "the container exposes no ports");
}
