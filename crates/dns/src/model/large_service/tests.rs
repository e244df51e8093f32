//! Kept candidates and address indexes give the same answers as a fresh search, after every kind of change.

use std::collections::{BTreeSet, HashMap, HashSet};

use corediscover_base::dns::RecordType;
use corediscover_catalog::api::catalog::{decode_deregister, decode_register};
use corediscover_catalog::state::tables::coordinates::CoordinateUpdate;
use corediscover_catalog::state::tables::coordinates::vivaldi::Coordinate;
use corediscover_catalog::state::tables::prepared_queries::{PreparedQueries, PreparedQuery, ServiceQuery};
use corediscover_catalog::state::{Catalog, Command, TableCommand};
use serde_json::{Value, json};

use super::{Candidates, LargeService};
use crate::model::{AddressIndex, Policy, Queries, Question, Target, View, Zones, answer};

fn register(body: &Value) -> Command {
    Command::Register(Box::new(decode_register(body).unwrap().0))
}

fn instance(number: u16, name: &str, status: &str) -> Command {
    let (address, tag) = match number {
        1 => ("fd00::1".to_owned(), "six"),
        2 => ("db.example".to_owned(), "named"),
        3 => (String::new(), "v1.single"),
        _ if number.is_multiple_of(2) => (String::new(), "shared"),
        _ => (format!("10.1.0.{}", number % 200), "own"),
    };
    let id = number.to_string();
    register(&json!({
        "Node": format!("n{}", number % 3), "Address": format!("10.0.0.{}", number % 3),
        "Service": {"ID": id, "Service": name, "Address": address, "Tags": [tag], "Port": number % 7},
        "Check": {"Name": id, "ServiceID": id, "Status": status},
    }))
}

/// Each change, with the node that is dead afterwards.
fn changes() -> Vec<(Command, &'static str)> {
    let deregister = |body: Value| Command::Deregister(decode_deregister(&body).unwrap().0);
    vec![
        (instance(0, "web", "passing"), "n0"),
        (instance(0, "web", "passing"), ""),
        (instance(3, "web", "critical"), ""),
        (instance(5, "web", "critical"), ""),
        (instance(101, "other", "passing"), ""),
        (instance(3, "web", "warning"), ""),
        (deregister(json!({"Node": "n1", "ServiceID": "1"})), ""),
        (register(&json!({"Node": "n1", "Address": "10.1.0.101"})), ""),
        (register(&json!({"Node": "n2", "Address": "10.0.0.2", "Check": {"Name": "disk"}})), ""),
        (deregister(json!({"Node": "n2", "CheckID": "disk"})), ""),
        (deregister(json!({"Node": "n1"})), ""),
    ]
}

#[test]
fn kept_searches_follow_every_change() {
    let mut catalog = Catalog::default();
    for number in 0..240 {
        catalog.apply(catalog.index() + 1, &instance(number, "web", "passing")).result.unwrap();
    }
    let zones = Zones { primary: "consul".parse().unwrap(), alternative: None, datacenter: "dc1".into() };
    let service = ServiceQuery { service: "web".into(), only_passing: true, ..ServiceQuery::default() };
    let queries = PreparedQueries::from(vec![PreparedQuery {
        id: "1".into(),
        name: "all".into(),
        service,
        ..PreparedQuery::default()
    }]);
    let (mut kept, mut addresses) = (HashMap::<_, Candidates>::new(), AddressIndex::default());
    for (change, dead) in changes() {
        catalog.apply(catalog.index() + 1, &change).result.unwrap();
        let by_token = [].into();
        let view = View {
            catalog: &catalog,
            zones: &zones,
            policy: &Policy::default(),
            hidden: &BTreeSet::from([dead.into()]),
            agent: "n1",
            client: None,
            seed: catalog.index(),
            time: 0,
            queries: Some(Queries { all: &queries, by_token: &by_token }),
        };
        let tags = ["", "six.", "named.", "v1.single.", "single.", "shared.", "own.", "unknown."];
        for name in
            tags.map(|tag| format!("{tag}web.service.consul")).into_iter().chain(["all.query.consul".into()])
        {
            for kind in [RecordType::A, RecordType::AAAA, RecordType::SRV, RecordType::ANY, RecordType::CNAME]
            {
                let question = Question::parse(&name.parse().unwrap(), kind, &zones);
                let full = answer(&view, &question);
                let records: HashSet<_> = full.answers.iter().collect();
                let candidates = kept.entry((name.clone(), kind.0)).or_default();
                for count in [4, 1000] {
                    let sampled = LargeService::of(&view, &question).unwrap().answer(candidates, count);
                    let want = (full.rcode, full.answers.len().min(count));
                    assert_eq!(
                        (sampled.rcode, sampled.answers.len()),
                        want,
                        "{name} {kind:?} after {change}"
                    );
                    assert!(
                        sampled.answers.iter().all(|record| records.contains(record)),
                        "{name} {kind:?} after {change}"
                    );
                }
            }
        }
        for name in ["101.0.1.10.in-addr.arpa", "1.0.0.10.in-addr.arpa", "103.0.1.10.in-addr.arpa"] {
            let question = Question::parse(&name.parse().unwrap(), RecordType::PTR, &zones);
            let Target::Reverse(network) = question.target else { panic!("{name}") };
            assert_eq!(
                addresses.answer(&view, &question, network),
                answer(&view, &question),
                "{name} after {change}"
            );
        }
    }
}

#[test]
fn nearest_instances_follow_coordinates_and_health_and_vary_at_equal_distance() {
    let place = |node: &str, height| {
        let coordinate = Coordinate { height, ..Coordinate::default() };
        Command::Table(TableCommand::Coordinates(CoordinateUpdate { node: node.into(), coordinate }))
    };
    let fail = |node| register(&json!({"Node": node, "SkipNodeUpdate": true, "Check": {"Name": "disk"}}));
    let mut catalog = Catalog::default();
    let instances = (2..200).map(|number| instance(2 * number, "web", "passing"));
    for command in instances.chain([Command::Protocol { number: 2 }, place("n0", 0.1), place("n1", 0.1)]) {
        catalog.apply(catalog.index() + 1, &command).result.unwrap();
    }
    let zones = Zones { primary: "consul".parse().unwrap(), alternative: None, datacenter: "dc1".into() };
    let service = ServiceQuery { service: "web".into(), near: "_agent".into(), ..ServiceQuery::default() };
    let query = PreparedQuery { id: "1".into(), name: "near".into(), service, ..PreparedQuery::default() };
    let (queries, by_token) = (PreparedQueries::from(vec![query]), [].into());
    let question = Question::parse(&"near.query.consul".parse().unwrap(), RecordType::SRV, &zones);
    let mut candidates = Candidates::default();
    for (change, nearest) in
        [(place("n2", 0.2), "n0"), (fail("n0"), "n1"), (place("n1", 0.3), "n2"), (fail("n2"), "n1")]
    {
        catalog.apply(catalog.index() + 1, &change).result.unwrap();
        let mut first_records = HashSet::new();
        for seed in 0..20 {
            let view = View {
                catalog: &catalog,
                zones: &zones,
                policy: &Policy::default(),
                hidden: &BTreeSet::new(),
                agent: "n0",
                client: None,
                seed,
                time: 0,
                queries: Some(Queries { all: &queries, by_token: &by_token }),
            };
            let found = LargeService::of(&view, &question).unwrap().answer(&mut candidates, 1);
            assert_eq!(found.additional[0].name, format!("{nearest}.node.dc1.consul").parse().unwrap());
            first_records.extend(found.answers);
        }
        assert!(first_records.len() > 1, "after {change}");
    }
}
