//! Compatibility tests with messages and log entries recorded from release 0.1 (`tests/fixtures/protocol-1`).
//! This version must decode them and encode the same values to the same bytes. Also checks the timeouts that
//! all releases of a protocol version must share.

use std::time::Duration;

use bytes::Bytes;
use corediscover_agent_core::codec::{decode, encode};
use corediscover_agent_core::handle::{Order, OrderReply};
use corediscover_base::protocol;
use corediscover_catalog::acl::{Enforcement, Level};
use corediscover_catalog::state::tables::acl::{
    AclEnforcement, AclPolicyCommand, AclRoleCommand, AclSecurity, AclTokenCommand, AclTokens, Grants, Link,
    NodeIdentity, Policy, Role, ServiceIdentity, TemplatedPolicy, Token,
};
use corediscover_catalog::state::tables::cluster_ca::ClusterCa;
use corediscover_catalog::state::tables::config_entries::ConfigEntryCommand;
use corediscover_catalog::state::tables::coordinates::vivaldi::Coordinate;
use corediscover_catalog::state::tables::coordinates::{CoordinateUpdate, Coordinates};
use corediscover_catalog::state::tables::prepared_queries::PreparedQueryCommand;
use corediscover_catalog::state::tables::reboot_lock::{Grant, RebootLockCommand};
use corediscover_catalog::state::tables::sessions::{Behavior, Session, SessionCommand};
use corediscover_catalog::state::{
    Autopilot, Catalog, Command, Condition, Departure, Depth, Deregistration, KvDelete, KvQuery, KvRead,
    KvRows, KvWrite, NodeRegistration, Purpose, Registration, Reply, RowVerb, ServerQuery, ServerRows,
    ServersCommand, Settlement, Status, TableCommand, TxnOp,
};
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest, VoteResponse};

use super::network::SnapshotPiece;
use super::timing::{ELECTION_MAX, ELECTION_MIN, HEARTBEAT, HEARTBEAT_QUIET, raft_config};
use super::types::{LogId, TypeConfig, Vote};
use super::wire::{AppendAnswer, VoteQuestion};
use crate::rpc::enrollment::Enrollment;
use crate::rpc::fixtures::recorded_by;
use crate::rpc::recorded::{CLUSTER, M2, M5, assert_extended, assert_value, value};

const M1: u64 = 12_167_396_162_463_336_093;

fn log_id(term: u64, index: u64) -> LogId {
    LogId::new_term_index(term, index)
}

#[test]
fn entries_are_sent_in_the_format_of_the_first_release() {
    let heartbeat: AppendEntriesRequest<TypeConfig> = value("rpc/raft-append.heartbeat");
    assert_eq!((heartbeat.vote, heartbeat.entries.len()), (Vote::new_committed(2, M2), 0));

    let append: AppendEntriesRequest<TypeConfig> = value("rpc/raft-append.command");
    assert_eq!((append.prev_log_id, append.leader_commit), (Some(log_id(2, 7)), Some(log_id(2, 7))));
    let [entry] = &append.entries[..] else { panic!("{append:?}") };
    let EntryPayload::Normal(proposal) = &entry.payload else { panic!("{entry}") };
    assert_eq!(
        (entry.log_id, proposal.0.clone()),
        (log_id(2, 8), encode(&write("a/1", "value 1", 7)).unwrap())
    );

    let append: AppendEntriesRequest<TypeConfig> = value("rpc/raft-append.membership");
    let [entry] = &append.entries[..] else { panic!("{append:?}") };
    let EntryPayload::Membership(membership) = &entry.payload else { panic!("{entry}") };
    let names: Vec<&str> = membership.nodes().map(|(_, peer)| peer.name.as_str()).collect();
    assert_eq!((entry.log_id, names), (log_id(3, 28_609), vec!["m2", "m3", "m6", "m1", "m4"]));
    assert_eq!(membership.voter_ids().count(), 5);

    assert_value("rpc/raft-append.answer", &AppendAnswer::Success);
}

#[test]
fn votes_and_transfers_are_sent_in_the_format_of_the_first_release() {
    let (vote, last) = (Vote::new(1, M2), Some(log_id(0, 0)));
    assert_value("rpc/raft-vote", &VoteQuestion::from(VoteRequest::new(vote, last)));
    assert_value("rpc/raft-vote.answer", &VoteResponse::<TypeConfig>::new(Vote::new(2, M2), last, true));
    let transfer =
        TransferLeaderRequest::<TypeConfig>::new(Vote::new_committed(2, M2), M1, Some(log_id(2, 22)));
    assert_value("rpc/raft-transfer", &transfer);
}

#[test]
fn snapshots_are_compatible_with_the_first_release_in_both_directions() {
    let piece: SnapshotPiece = value("rpc/raft-snapshot");
    assert_eq!(
        (piece.vote, piece.offset, piece.total),
        (Vote::new_committed(3, M1), 0, piece.bytes.len() as u64)
    );
    assert_eq!(piece.meta.last_log_id, Some(log_id(3, 16_383)));
    let catalog = Catalog::from_bytes(&piece.bytes).unwrap();
    assert_eq!((catalog.index(), catalog.protocol()), (16_383, protocol::FIRST));
    assert_eq!(catalog.cluster().map(ToString::to_string).as_deref(), Some(CLUSTER));
    let web = catalog.node("m6").unwrap().services.get("web").cloned().unwrap();
    assert_eq!((web.port, &web.tags[..], web.meta["k"].as_str()), (80, &["a".to_owned()][..], "v"));
    let KvRows::Entries(found) = catalog.kv_query(&KvQuery::Get { key: "a/1".to_owned() }).rows else {
        panic!()
    };
    assert_eq!((&found[0].value[..], found[0].flags, found[0].modify_index), (&b"value 1"[..], 7, 8));
    assert_extended(&catalog.to_bytes(Depth::Full).unwrap(), &piece.bytes, "written_with");
    value::<Option<openraft::raft::SnapshotResponse<TypeConfig>>>("rpc/raft-snapshot.answer");
}

fn write(key: &str, value: &'static str, flags: u64) -> Command {
    let value = Bytes::from_static(value.as_bytes());
    Command::KvWrite(KvWrite { key: key.to_owned(), value, flags, condition: Condition::None })
}

#[test]
fn commands_are_logged_in_the_format_of_the_first_release() {
    let bootstrap_entry = Command::ClusterBorn { cluster_id: CLUSTER.parse().unwrap() };
    let deregistered = |node: &str| {
        Command::Deregister(Deregistration { node: node.to_owned(), service_id: None, check_id: None })
    };
    let created = KvWrite {
        key: "cas".to_owned(),
        value: Bytes::from_static(b"x"),
        flags: 0,
        condition: Condition::ModifyIndex(0),
    };
    let nominated = ServersCommand::Nominate {
        node: "m6".to_owned(),
        incarnation: "e8f8a71b-e89e-4d07-9e81-fed9739d72c5".to_owned(),
        purpose: Purpose::Replace { id: M5, node: "m5".to_owned(), why: Departure::Dead },
    };
    let outcome = Settlement::Fulfilled { at: 1_797_822_158 };
    let settled = ServersCommand::Settle { serial: 28_037, retire: vec![M5], outcome };
    let autopilot = Autopilot { cleanup_dead_servers: false, ..Autopilot::default() };
    for (name, wanted) in [
        ("cluster-born", bootstrap_entry),
        ("deregister", deregistered("outside")),
        ("kv-write", write("many/4", "x", 0)),
        ("kv-write.condition", Command::KvWrite(created)),
        (
            "kv-delete",
            Command::KvDelete(KvDelete { key: "cas".to_owned(), recurse: false, modify_index: Some(1) }),
        ),
        ("kv-reap", Command::KvReap { before: 3 }),
        ("servers-born", Command::Servers(ServersCommand::Born { servers: 5 })),
        ("servers-nominate", Command::Servers(nominated)),
        ("servers-settle", Command::Servers(settled)),
        ("servers-configure", Command::Servers(ServersCommand::Configure { autopilot, if_index: None })),
    ] {
        assert_value(&format!("log/{name}"), &wanted);
        assert_eq!(wanted.protocol(), protocol::FIRST, "{name}");
    }

    let Command::Register(registration) = value("log/register") else { panic!("another command") };
    assert_eq!((registration.node.node.as_str(), registration.node.address.as_str()), ("m2", "127.77.5.2"));
    let Command::Register(registration) = value("log/register.service") else { panic!("another command") };
    let service = registration.service.as_ref().unwrap();
    assert_eq!((service.id.as_str(), service.port, service.meta["k"].as_str()), ("web", 80, "v"));
    let [check] = &registration.checks[..] else { panic!("{registration:?}") };
    assert_eq!((check.check_id.as_str(), check.status), ("service:web", Status::Critical));
    let Command::Batch(commands) = value("log/batch") else { panic!("another command") };
    assert_eq!((commands.len(), &commands[0]), (2, &deregistered("m5")));
}

#[test]
fn commands_and_snapshots_keep_the_format_of_protocol_2() {
    let coordinate = Coordinate {
        vec: [0.01, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, -0.002],
        error: 0.25,
        adjustment: 0.001,
        height: 0.0001,
    };
    let update = CoordinateUpdate { node: "n1".to_owned(), coordinate: coordinate.clone() };
    let services = [("web".to_owned(), 2)].into();
    let grant = Grant { id: "c988".to_owned(), node: "n1".to_owned(), at: 1_797_822_158, services };
    let take = RebootLockCommand::Take { grant, seen: 7 };
    let id = "aaaaaaaa-1111-4111-8111-111111111111".to_owned();
    let session = Session {
        id: id.clone(),
        name: "x".to_owned(),
        node: "n1".to_owned(),
        lock_delay: 15_000_000_000,
        behavior: Behavior::Delete,
        ttl: "10s".to_owned(),
        node_checks: vec!["serfHealth".to_owned()],
        service_checks: vec!["service:web".to_owned()],
        ..Session::default()
    };
    let over = SessionCommand::TimeOver {
        timekeeper: 7,
        sessions: vec![id.clone()],
        delays: vec![("k".to_owned(), 300)],
    };
    let lock = KvWrite {
        key: "k".to_owned(),
        value: Bytes::from_static(b"v"),
        flags: 0,
        condition: Condition::Acquire(id.clone()),
    };
    let node = NodeRegistration {
        node: "n1".to_owned(),
        address: "10.0.0.1".to_owned(),
        datacenter: "dc1".to_owned(),
        ..NodeRegistration::default()
    };
    let transaction = vec![
        TxnOp::KvRead(KvRead::CheckSession("k".to_owned(), id.clone())),
        TxnOp::KvDelete(KvDelete { key: "k".to_owned(), recurse: false, modify_index: Some(7) }),
        TxnOp::Node(RowVerb::Cas(7), node),
        TxnOp::SessionDelete(id),
    ];
    let of_sessions = |command| Command::Table(TableCommand::Sessions(command));
    let query = serde_json::json!({
        "Name": "geo-",
        "Template": {"Type": "name_prefix_match", "Regexp": "^geo-(.*)$", "RemoveEmptyTags": true},
        "Service": {"Service": "${match(1)}", "Failover": {"NearestN": 2, "Datacenters": ["dc2"]},
            "OnlyPassing": true, "IgnoreCheckIDs": ["c"], "Near": "_agent", "Tags": ["a", "!b"],
            "NodeMeta": {"k": "v"}},
        "DNS": {"TTL": "10s"}
    });
    let mut query = corediscover_catalog::api::prepared_query::decode(&query).unwrap();
    query.id = "7d6f3ff1-4e1c-4c6c-8a52-6bd0a2ea1a3d".to_owned();
    let query = PreparedQueryCommand::Create(Box::new(query));
    let entry = ConfigEntryCommand::Set {
        kind: "service-defaults".to_owned(),
        name: "web".to_owned(),
        content: r#"{"Kind":"service-defaults","Name":"web","Protocol":"http"}"#.to_owned(),
        if_index: Some(7),
    };
    for (name, wanted) in [
        ("log/protocol", Command::Protocol { number: 2 }),
        ("log/table-config-entries", Command::Table(TableCommand::ConfigEntries(entry))),
        ("log/table-sessions", of_sessions(SessionCommand::Create(Box::new(session)))),
        ("log/table-sessions.time-over", of_sessions(over)),
        ("log/kv-write.lock", Command::KvWrite(lock)),
        ("log/txn", Command::Txn(transaction)),
        ("log/table-prepared-query", Command::Table(TableCommand::PreparedQueries(query))),
        ("log/table-coordinates", Command::Table(TableCommand::Coordinates(update))),
        ("log/table-reboot-lock", Command::Table(TableCommand::RebootLock(take))),
    ] {
        let bytes = recorded_by(2, name);
        assert_eq!(decode::<Command>(&bytes).unwrap(), wanted, "{name}");
        assert_eq!((encode(&wanted).unwrap(), wanted.protocol()), (bytes, 2), "{name}");
    }
    let (_, bytes) = super::snapshot::decode(recorded_by(2, "catalog.snapshot")).unwrap();
    let catalog = Catalog::from_bytes(&bytes).unwrap();
    assert_eq!((catalog.protocol(), catalog.table::<Coordinates>().of("n1")), (2, Some(&coordinate)));
}

#[test]
fn acl_commands_keep_the_format_of_protocol_2() {
    let id = "aaaaaaaa-1111-4111-8111-111111111111".to_owned();
    let places = vec!["dc1".to_owned()];
    let grants = Grants {
        policies: vec![Link { name: "p".to_owned(), ..Link::default() }],
        service_identities: vec![ServiceIdentity {
            service_name: "web".to_owned(),
            datacenters: places.clone(),
        }],
        node_identities: vec![NodeIdentity { node_name: "n1".to_owned(), datacenter: "dc1".to_owned() }],
        templated_policies: vec![TemplatedPolicy {
            template: "builtin/dns".to_owned(),
            ..TemplatedPolicy::default()
        }],
    };
    let description = "d".to_owned();
    let token = Token {
        accessor_id: id.clone(),
        secret_id: "11111111-aaaa-4111-8111-111111111111".into(),
        description: description.clone(),
        roles: vec![Link { id: id.clone(), ..Link::default() }],
        grants: grants.clone(),
        expires_at: Some(1_704_070_800_000_000_000),
        created_at: 1_704_067_200_000_000_000,
        ..Token::default()
    };
    let policy = Policy {
        id: id.clone(),
        name: "p".to_owned(),
        description: description.clone(),
        rules: "key \"a\" { policy = \"read\" }".to_owned(),
        datacenters: places,
        ..Policy::default()
    };
    let role = Role { id, name: "r".to_owned(), description, grants, ..Role::default() };
    for (name, wanted) in [
        ("log/table-acl-tokens", TableCommand::AclTokens(AclTokenCommand::Create(Box::new(token)))),
        ("log/table-acl-policies", TableCommand::AclPolicies(AclPolicyCommand::Create(Box::new(policy)))),
        ("log/table-acl-roles", TableCommand::AclRoles(AclRoleCommand::Create(Box::new(role)))),
    ] {
        let (bytes, wanted) = (recorded_by(2, name), Command::Table(wanted));
        assert_eq!(decode::<Command>(&bytes).unwrap(), wanted, "{name}");
        assert_eq!((encode(&wanted).unwrap(), wanted.protocol()), (bytes, 2), "{name}");
    }
}

#[test]
fn the_acl_policy_keeps_the_format_of_protocol_3() {
    let policy = Enforcement { level: Level::Deny, key_list_policy: true };
    let (bytes, wanted) =
        (recorded_by(3, "log/table-acl-enforcement"), Command::Table(TableCommand::AclEnforcement(policy)));
    assert_eq!(decode::<Command>(&bytes).unwrap(), wanted);
    assert_eq!((encode(&wanted).unwrap(), wanted.protocol()), (bytes, 3));
    let catalog = Catalog::from_bytes(&recorded_by(3, "catalog")).unwrap();
    assert_eq!((catalog.protocol(), catalog.table::<AclEnforcement>().policy), (3, policy));
}

#[test]
fn security_commands_of_protocol_5_are_replayed() {
    let mut catalog = Catalog::default();
    catalog.apply(1, &Command::Protocol { number: 5 });
    let id = "aaaaaaaa-1111-4111-8111-111111111111".to_owned();
    let node = NodeRegistration { id, node: "n1".to_owned(), ..NodeRegistration::default() };
    catalog.apply(2, &Command::Register(Box::new(Registration { node, ..Registration::default() })));
    for (name, mode, tokens) in [
        ("security.raise", "on", 0),
        ("machines.enroll", "on", 1),
        ("security.lower", "audit", 1),
        ("machines.remove", "audit", 0),
    ] {
        let command: Command = decode(&recorded_by(5, &format!("log/table-acl-{name}"))).unwrap();
        assert_eq!(command.protocol(), 5);
        assert_eq!(catalog.apply(catalog.index() + 1, &command).result, Ok(Reply::Bool(true)), "{name}");
        catalog = Catalog::from_bytes(&catalog.to_bytes(Depth::Full).unwrap()).unwrap();
        assert_eq!(catalog.table::<AclSecurity>().mode.as_str(), mode);
        assert_eq!(catalog.table::<AclTokens>().all().count(), tokens, "{name}");
    }
}

#[test]
fn node_lookup_by_id_keeps_the_format_of_protocol_4() {
    let node = NodeRegistration {
        id: "aaaaaaaa-1111-4111-8111-111111111111".to_owned(),
        datacenter: "dc1".to_owned(),
        ..NodeRegistration::default()
    };
    let wanted = Command::Txn(vec![TxnOp::Node(RowVerb::Get, node)]);
    let bytes = recorded_by(4, "log/txn.node-by-id");
    assert_eq!(decode::<Command>(&bytes).unwrap(), wanted);
    assert_eq!((encode(&wanted).unwrap(), wanted.protocol()), (bytes, 4));
    let mut catalog = Catalog::from_bytes(&recorded_by(4, "catalog")).unwrap();
    assert_eq!((catalog.protocol(), &*catalog.service("web").unwrap().name), (4, "Web"));
    let result = catalog.apply(catalog.index() + 1, &wanted).result;
    assert!(matches!(&result, Ok(Reply::Txn(response)) if response.rows.len() == 1), "{result:?}");
}

#[test]
fn cluster_ca_and_its_messages_keep_the_format_of_protocol_7() {
    let [log, snapshot, bytes] = ["log", "catalog", "messages"].map(|name| recorded_by(7, name));
    let command: Command = decode(&log).unwrap();
    assert_eq!((encode(&command).unwrap(), command.protocol()), (log, 7));
    let mut catalog = Catalog::default();
    catalog.apply(1, &Command::Protocol { number: 7 });
    assert_eq!(catalog.apply(2, &command).result, Ok(Reply::Bool(true)));
    assert_eq!(Catalog::from_bytes(&snapshot).unwrap().table::<ClusterCa>(), catalog.table());
    let messages: (Enrollment, Order, OrderReply, ServerQuery, ServerRows) = decode(&bytes).unwrap();
    assert_eq!(encode(&messages).unwrap(), bytes);
    let signed = corediscover_host::tls::cluster_ca::sign(catalog.table(), &messages.0.request).unwrap();
    assert!(signed.uri.ends_with("555.consul/agent/client/dc/dc1/id/c1"), "{}", signed.uri);
}

/// All releases in a cluster must use the same timeouts: the leader serves reads locally for as long as the
/// other servers' election timeouts guarantee that no other leader is elected.
#[test]
fn heartbeat_election_and_lease_times_are_fixed_by_the_protocol() {
    let times = match protocol::CURRENT {
        1..=16 => [130, 160, 400],
        later => {
            panic!("protocol {later}: check that its timeouts suit protocol {}, then add it here", later - 1)
        }
    };
    assert_eq!([HEARTBEAT, ELECTION_MIN, ELECTION_MAX], times.map(Duration::from_millis));
    assert!(HEARTBEAT_QUIET + HEARTBEAT < ELECTION_MAX, "followers of every release wait that long");
    let config = raft_config();
    assert_eq!([config.heartbeat_interval, config.election_timeout_min, config.election_timeout_max], times);
    assert_eq!(config.enable_leader_restore, Some(false), "a restarted leader has forgotten its lease");
}
