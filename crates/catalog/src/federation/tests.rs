//! Tests of joining, failover, address translation and ACL replication.

use corediscover_base::names::ClusterId;
use corediscover_base::protocol;
use corediscover_base::secret::Secret;
use serde_json::json;

use super::translate_json;
use crate::state::tables::acl::{
    AclPolicies, AclPolicyCommand, AclReplication, AclTokenCommand, AclTokens, Policy, ReplicationCommand,
    Token,
};
use crate::state::tables::datacenters::{
    DATACENTERS_MAX, Datacenters, DatacentersCommand, Mode, Record, Refusal, WanServer,
};
use crate::state::tables::prepared_queries::Failover;
use crate::state::{Catalog, Command, Reply, TableCommand};

fn apply(catalog: &mut Catalog, command: TableCommand) -> Reply {
    catalog.apply(catalog.index() + 1, &Command::Table(command)).result.unwrap()
}

fn set_mode(catalog: &mut Catalog, from: Mode, to: Mode) {
    apply(catalog, TableCommand::Datacenters(DatacentersCommand::SetMode { from, to }));
}

fn cluster() -> Catalog {
    let mut catalog = Catalog::default();
    catalog.apply(1, &Command::Protocol { number: protocol::CURRENT });
    set_mode(&mut catalog, Mode::Closed, Mode::Enabled);
    catalog
}

fn record(name: &str, cluster: u128, version: u64) -> Record {
    let server = WanServer { address: ([10, 0, 0, 1], 8302).into(), raft_id: 1, tags: [].into() };
    Record {
        name: name.parse().unwrap(),
        cluster: ClusterId::from_random(cluster),
        predecessors: Vec::new(),
        version,
        primary: None,
        servers: [("server".to_owned(), server)].into(),
    }
}

fn learn(catalog: &mut Catalog, record: &Record) -> bool {
    apply(catalog, TableCommand::Datacenters(DatacentersCommand::Learn(Box::new(record.clone()))));
    catalog.table::<Datacenters>().others.get(record.name.as_str()) == Some(record)
}

#[test]
fn only_a_newer_record_or_a_recovered_cluster_replaces_a_datacenter() {
    let mut catalog = cluster();
    assert!(learn(&mut catalog, &record("dc2", 2, 10)));
    assert!(!learn(&mut catalog, &record("dc2", 2, 9)));
    assert!(!learn(&mut catalog, &record("dc2", 3, 99)));
    let recovered = Record { predecessors: vec![ClusterId::from_random(2)], ..record("dc2", 3, 1) };
    assert!(learn(&mut catalog, &recovered));
    assert!(!learn(&mut catalog, &record("dc2", 2, 99)));
    let twin = |id| Record { cluster: ClusterId::from_random(id), ..recovered.clone() };
    assert_eq!([4, 1].map(|id| learn(&mut catalog, &twin(id))), [false, true]);
}

#[test]
fn duplicate_names_and_too_many_datacenters_are_refused() {
    let (mut catalog, own) = (cluster(), record("dc1", 1, 1));
    for number in 2..=DATACENTERS_MAX {
        let other = record(&format!("dc{number}"), 2, 1);
        own.admit(catalog.table(), &other).unwrap();
        learn(&mut catalog, &other);
    }
    let refusal = |name| own.admit(catalog.table(), &record(name, 3, 1)).unwrap_err();
    assert!(matches!(refusal("dc1"), Refusal::SameName(_)));
    assert!(matches!(refusal("dc2"), Refusal::NameTaken { .. }));
    assert!(matches!(refusal("new"), Refusal::TooMany(_)));
}

#[test]
fn delayed_commands_do_not_reopen_a_disabled_federation() {
    let mut catalog = cluster();
    learn(&mut catalog, &record("dc2", 2, 1));
    set_mode(&mut catalog, Mode::Enabled, Mode::Disabled);
    set_mode(&mut catalog, Mode::Closed, Mode::Enabled);
    assert!(!learn(&mut catalog, &record("dc2", 2, 2)));
    assert!(!catalog.table::<Datacenters>().is_federated());
}

#[test]
fn failover_tries_the_nearest_datacenters_and_then_each_known_name_once() {
    let named = ["far", "unknown", "near", "far"].map(str::to_owned).to_vec();
    let failover = Failover { nearest_n: 1, datacenters: Some(named), targets: None };
    assert_eq!(failover.order(&["near", "middle", "far"].map(str::to_owned)), ["near", "far"]);
}

#[test]
fn translation_changes_addresses_and_ports_but_not_metadata() {
    let meta = json!({"Address": "kept", "TaggedAddresses": "wan"});
    let mut rows = json!([{
        "Address": "10.0.0.1", "TaggedAddresses": {"wan": "192.0.2.1"}, "NodeMeta": meta,
        "ServiceAddress": "", "ServicePort": 80, "ServiceTaggedAddresses": {"wan": {"Address": "", "Port": 8080}},
    }]);
    translate_json(&mut rows);
    let found = ["Address", "ServiceAddress", "ServicePort", "NodeMeta"].map(|name| &rows[0][name]);
    assert_eq!(json!(found), json!(["192.0.2.1", "", 8080, meta]));
}

fn add_token(catalog: &mut Catalog, id: &str, secret: &str, local: bool) {
    let token = Token { accessor_id: id.to_owned(), secret_id: secret.into(), local, ..Token::default() };
    apply(catalog, TableCommand::AclTokens(AclTokenCommand::Create(Box::new(token))));
}

fn delete_token(catalog: &mut Catalog, id: &str) {
    apply(catalog, TableCommand::AclTokens(AclTokenCommand::Delete { accessor_id: id.to_owned() }));
}

fn copy_command(primary: &Catalog, secondary: &Catalog) -> TableCommand {
    let plan = secondary.table::<AclReplication>().plan(secondary, &AclReplication::export(primary), 0);
    let if_index = secondary.table_index::<AclReplication>();
    TableCommand::AclReplication(ReplicationCommand::Copy {
        remove: plan.remove,
        write: plan.write,
        index: None,
        if_index,
    })
}

fn replicate(primary: &Catalog, secondary: &mut Catalog) {
    let command = copy_command(primary, secondary);
    assert_eq!(apply(secondary, command), Reply::Bool(true));
}

fn secrets(catalog: &Catalog) -> Vec<&str> {
    catalog.table::<AclTokens>().all().map(|token| token.secret_id.expose()).collect()
}

#[test]
fn replication_neither_overwrites_nor_deletes_the_tokens_of_a_secondary() {
    let (mut primary, mut secondary) = (cluster(), cluster());
    for (id, secret) in [("a", "global"), ("b", "theirs"), ("c", "shared"), ("d", "migrated")] {
        add_token(&mut primary, id, secret, false);
    }
    add_token(&mut primary, "e", "local", true);
    for (id, secret) in [("b", "ours"), ("d", "migrated"), ("x", "shared")] {
        add_token(&mut secondary, id, secret, false);
    }
    replicate(&primary, &mut secondary);
    assert_eq!(secrets(&secondary), ["global", "ours", "migrated", "shared"]);

    for id in ["a", "b", "c", "d"] {
        delete_token(&mut primary, id);
    }
    replicate(&primary, &mut secondary);
    assert_eq!(secrets(&secondary), ["ours", "shared"]);
    assert_eq!(secondary.token_revision(&Secret::from("global").hash()), secondary.index());
}

#[test]
fn a_delayed_copy_does_not_revive_a_revoked_token() {
    let (mut primary, mut secondary) = (cluster(), cluster());
    add_token(&mut primary, "a", "revoked", false);
    let delayed = copy_command(&primary, &secondary);
    delete_token(&mut primary, "a");
    replicate(&primary, &mut secondary);
    assert_eq!(apply(&mut secondary, delayed), Reply::Bool(false));
    std::assert_matches!(secrets(&secondary)[..], []);
}

#[test]
fn a_policy_is_copied_under_another_name_while_its_name_is_taken() {
    let (mut primary, mut secondary) = (cluster(), cluster());
    for (catalog, id) in [(&mut primary, "theirs"), (&mut secondary, "ours")] {
        let policy = Policy { id: id.to_owned(), name: "web".to_owned(), ..Policy::default() };
        apply(catalog, TableCommand::AclPolicies(AclPolicyCommand::Create(Box::new(policy))));
    }
    let id_of = |catalog: &Catalog, name| catalog.table::<AclPolicies>().named(name).unwrap().id.clone();
    replicate(&primary, &mut secondary);
    assert_eq!([id_of(&secondary, "web"), id_of(&secondary, "web-theirs")], ["ours", "theirs"]);
    apply(&mut secondary, TableCommand::AclPolicies(AclPolicyCommand::Delete { id: "ours".to_owned() }));
    replicate(&primary, &mut secondary);
    assert_eq!(id_of(&secondary, "web"), "theirs");
}
