//! Compatibility tests with messages recorded from release 0.1 (`tests/fixtures/protocol-1`). This version
//! must decode them and encode the same values to the same bytes, because release 0.5 uses the same encodings.

use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;
use corediscover_agent_core::codec::{decode, encode};
use corediscover_agent_core::handle::{
    Blocking, ConsensusState, ConsensusStatus, Freshness, NoLeader, Order, OrderError, OrderReply,
    ProposeError, ReadMode, ServerRead, ServerSelector,
};
use corediscover_base::names::ClusterId;
use corediscover_base::protocol;
use corediscover_base::secret::Secret;
use corediscover_catalog::state::tables::acl::{AclRevisions, Authorization, ChangedTokens, TokenChanged};
use corediscover_catalog::state::{
    Catalog, CatalogError, Command, KvAnswer, KvEntry, KvQuery, KvRows, Reply, ServerQuery, ServerRows,
};
use corediscover_election::{BirthReply, BirthRequest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::fixtures::recorded_by;
use super::frame::{Frame, KIND_MORE, KIND_RESPONSE, read, reader};
use super::messages::{
    FollowEvent, FollowQuestion, OrderAnswer, PromiseAnswer, PromiseQuestion, ProposeAnswer, ReadIndex,
    ReadIndexAnswer, ReadIndexQuestion,
};
use super::{Hello, Method, RemoteError};

/// The cluster of most messages, and two of its servers.
pub(crate) const CLUSTER: &str = "bcc83dbe-6b9d-4842-bde7-8fed57b225ab";
pub(crate) const M2: u64 = 7_921_166_841_530_259_098;
pub(crate) const M5: u64 = 16_687_568_564_022_636_111;

/// The bytes of one message of release 0.1.
pub(crate) fn recorded(name: &str) -> Bytes {
    recorded_by(protocol::FIRST, name)
}

/// Decodes a recorded message, and asserts that it encodes to the same bytes.
#[track_caller]
pub(crate) fn value<T: Serialize + DeserializeOwned>(name: &str) -> T {
    let bytes = recorded(name);
    let value: T = decode(&bytes).unwrap_or_else(|error| panic!("{name}: {error}"));
    assert_eq!(encode(&value).unwrap(), bytes, "{name}: an earlier release encoded this value differently");
    value
}

#[track_caller]
pub(crate) fn assert_value<T: Serialize + DeserializeOwned + PartialEq + Debug>(name: &str, wanted: &T) {
    assert_eq!(value::<T>(name), *wanted, "{name}");
}

/// Asserts that `now` is `before` plus one field at the end of its last struct, which earlier releases skip.
#[track_caller]
pub(crate) fn assert_extended(now: &[u8], before: &[u8], field: &str) {
    let (same, added) = now.split_at(before.len());
    let changed: Vec<(u8, u8)> =
        before.iter().copied().zip(same.iter().copied()).filter(|(before, now)| before != now).collect();
    // The byte that counts the fields.
    assert!(
        matches!(changed[..], [(before, now)] if now == before + 1),
        "only `{field}` was added: {changed:?}"
    );
    assert!(added.starts_with(&encode(&field).unwrap()), "`{field}` is the field that was added");
}

fn cluster() -> ClusterId {
    CLUSTER.parse().unwrap()
}

fn freshness(nanos: u32) -> Freshness {
    Freshness { known_leader: true, last_contact: Duration::from_nanos(nanos.into()) }
}

#[tokio::test]
async fn handshake_keeps_the_format_of_the_first_release() {
    let hello = |cluster, node, name: &str| Hello {
        version: 1,
        cluster,
        node,
        name: name.to_owned(),
        protocol: protocol::FIRST,
    };
    for (name, wanted) in [
        ("rpc/hello.of-nobody", hello(None, 8_402_731_069_609_344_100, "m6")),
        ("rpc/hello.of-a-cluster", hello(Some(cluster()), M2, "m2")),
    ] {
        let bytes = recorded(name);
        assert_eq!(decode::<Hello>(&bytes).unwrap(), wanted);
        assert_extended(&encode(&wanted).unwrap(), &bytes, "protocol");
    }

    let bytes = recorded("rpc/connection");
    let length = usize::from(bytes[3]);
    assert_eq!(decode::<Hello>(&bytes[4..4 + length]).unwrap(), hello(None, M5, "m5"));
    let frame = read(&mut reader(&bytes[4 + length..])).await.unwrap().unwrap();
    assert_eq!((frame.id, Method::from_byte(frame.kind)), (1, Some(Method::OrderHere)));
    assert_eq!(decode::<Order>(&frame.body).unwrap(), Order::Standing { id: M5, nomination: None });
}

#[test]
fn requests_keep_their_numbers() {
    use Method::{
        Birth, Follow, Order, OrderHere, Promise, Propose, ProposeHere, RaftAppend, RaftPreVote,
        RaftSnapshot, RaftTransfer, RaftVote, ReadIndex, ReadIndexHere, Status,
    };
    let methods = [
        RaftAppend,
        RaftVote,
        RaftPreVote,
        RaftSnapshot,
        RaftTransfer,
        Propose,
        ReadIndex,
        Follow,
        Status,
        Birth,
        ProposeHere,
        ReadIndexHere,
        Order,
        OrderHere,
        Promise,
    ];
    for (number, method) in (1..=7).chain(9..).zip(methods) {
        assert_eq!(Method::from_byte(number), Some(method));
    }
}

#[test]
fn write_responses_keep_the_format_of_the_first_release() {
    assert_value("rpc/propose.answer.done", &ProposeAnswer::Ok((7, Reply::Done)));
    assert_value("rpc/propose.answer.bool", &ProposeAnswer::Ok((14, Reply::Bool(true))));
    let missing = CatalogError::MissingService { node: "outside".to_owned() };
    assert_value("rpc/propose.answer.rejected", &ProposeAnswer::Err(ProposeError::Rejected(missing)));
    let unbound = format!("we are not bound to cluster {CLUSTER}");
    assert_value("rpc/raft-vote.error", &RemoteError::Unavailable(unbound));
}

/// The recorded reads have their own envelopes, but their queries and rows are those of [`Method::Read`].
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct KvReadQuestion {
    query: KvQuery,
    mode: ReadMode,
    blocking: Option<Blocking>,
}

type KvReadAnswer = Result<(KvAnswer, Freshness), NoLeader>;

#[test]
fn reads_keep_the_format_of_the_first_release() {
    assert_value("rpc/read-index", &ReadIndexQuestion { mode: ReadMode::Default });
    assert_value("rpc/read-index.answer", &ReadIndexAnswer::Ok(ReadIndex { index: 5, discovery: 5 }));
    assert_value("rpc/read-index.answer.no-leader", &ReadIndexAnswer::Err(NoLeader));

    let get = |key: &str| KvQuery::Get { key: key.to_owned() };
    let request = |query, mode| KvReadQuestion { query, mode, blocking: None };
    assert_value("rpc/kv-read.get", &request(get("a/6"), ReadMode::Consistent));
    assert_value("rpc/kv-read.list", &request(KvQuery::List { prefix: "a".to_owned() }, ReadMode::Default));
    let keys = KvQuery::Keys { prefix: "a/".to_owned(), separator: "/".to_owned() };
    assert_value("rpc/kv-read.keys", &request(keys, ReadMode::Default));
    let blocking = Blocking { index: 1, wait: Duration::new(1, 6_876_097) };
    let waiting = KvReadQuestion { blocking: Some(blocking), ..request(get("a/1"), ReadMode::Default) };
    assert_value("rpc/kv-read.blocking", &waiting);

    let entry = KvEntry {
        key: "a/6".to_owned(),
        value: Bytes::from_static(b"value 6"),
        flags: 7,
        create_index: 14,
        modify_index: 14,
        ..KvEntry::default()
    };
    let found = |rows, nanos| KvReadAnswer::Ok((KvAnswer { index: 14, rows }, freshness(nanos)));
    assert_value("rpc/kv-read.answer.entries", &found(KvRows::Entries(vec![entry.into()]), 351_197));
    let keys = (1..=6).map(|number| format!("a/{number}")).collect();
    assert_value("rpc/kv-read.answer.keys", &found(KvRows::Keys(keys), 4_523_507));
}

#[test]
fn replica_stream_keeps_the_format_of_the_first_release() {
    assert_value("rpc/follow", &FollowQuestion { have: None });
    assert_value("rpc/follow.alive", &FollowEvent::Alive { index: 5, freshness: freshness(17_776_713) });
    let bootstrap_entry = Bytes::from_static(b"\x81\xa7Servers\x81\xa4Born\x81\xa7servers\x05");
    assert_value("rpc/follow.commands", &FollowEvent::Commands(vec![(11, bootstrap_entry)]));

    let FollowEvent::Snapshot { total, piece } = value("rpc/follow.snapshot") else {
        panic!("another event")
    };
    assert_eq!(total, piece.len() as u64);
    let catalog = Catalog::from_bytes(&piece).unwrap();
    assert_eq!(
        (catalog.index(), catalog.protocol(), catalog.cluster()),
        (4, protocol::FIRST, Some(&cluster()))
    );
    let names: Vec<&str> = catalog.nodes().map(|row| row.node.node.as_str()).collect();
    assert_eq!(names, ["m1", "m2", "m3", "m4", "m5", "m6"]);
    let servers = catalog.nodes().filter(|row| row.services.contains_key("consul"));
    assert_eq!(servers.count(), 5);
}

#[test]
fn bootstrap_and_recovery_keep_the_format_of_the_first_release() {
    let BirthRequest::Accept { certificate, proposer, to } = value("rpc/birth.accept") else {
        panic!("another request")
    };
    assert_eq!((&certificate.cluster_id, certificate.expect, certificate.formed), (&cluster(), 5, false));
    let machines: Vec<&str> = certificate.initial.iter().map(|member| member.machine_id.as_str()).collect();
    assert_eq!(machines, ["m2", "m3", "m1", "m5", "m4"]);
    assert_eq!(proposer.to_string(), "43b1bb3f-4042-4bc0-8713-645412323950");
    let BirthRequest::Proclaim { certificate: proclaimed, to: recipient } = value("rpc/birth.proclaim")
    else {
        panic!("another request")
    };
    assert_eq!((proclaimed, recipient), (certificate, to));
    assert_value("rpc/birth.answer", &BirthReply::Accepted { cluster_id: cluster(), born: false });

    let lost = "0fa0a41b-968f-4ef3-98cb-5e73104cc2f7".parse().unwrap();
    assert_value("rpc/promise", &PromiseQuestion { cluster: lost, released: false });
    assert_value("rpc/promise.answer", &PromiseAnswer::Promised);
}

#[test]
fn operator_commands_and_reports_keep_the_format_of_the_first_release() {
    assert_value("rpc/order.report", &Order::Report);
    assert_value("rpc/order.standing", &Order::Standing { id: M5, nomination: None });
    assert_value("rpc/order.transfer", &Order::Transfer(Some(ServerSelector::Id("nobody".to_owned()))));
    assert_value("rpc/order.answer.done", &OrderAnswer::Ok(OrderReply::Done));
    let unknown = "id \"nobody\" was not found in the Raft configuration".to_owned();
    assert_value("rpc/order.answer.refused", &OrderAnswer::Err(OrderError::Refused(unknown)));

    let bytes = recorded("rpc/order.answer.report");
    let response: OrderAnswer = decode(&bytes).unwrap();
    assert_extended(&encode(&response).unwrap(), &bytes, "holds");
    let Ok(OrderReply::Report(report)) = response else { panic!("another response") };
    assert_eq!((report.wanted, report.replace_after_ms, report.servers.len()), (5, 30_000, 5));
    let leader = &report.servers[0];
    assert_eq!(
        (leader.id, leader.name.as_str(), leader.leader, leader.last_index),
        (M2, "m2", true, Some(22))
    );

    let status: ConsensusStatus = value("rpc/status.answer");
    assert_eq!(
        (status.state, status.term, status.leader_name.as_deref()),
        (ConsensusState::Follower, 2, Some("m2"))
    );
    assert_eq!((status.last_log_index, status.last_log_term, status.peers.len()), (22, Some(2), 5));
}

#[test]
fn token_checks_keep_the_format_of_protocol_5() {
    #[track_caller]
    fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(name: &str, wanted: &T) {
        let bytes = recorded_by(5, name);
        assert_eq!(decode::<T>(&bytes).unwrap(), *wanted, "{name}");
        assert_eq!(encode(wanted).unwrap(), bytes, "{name}");
    }
    let token = Authorization { secret: Secret::default().hash(), index: 7 };
    let refusal = TokenChanged { revision: 9 };
    check("log/authorized", &Command::Authorized(token, Box::new(Command::KvReap { before: 3 })));
    check("rpc/propose.answer.token-changed", &ProposeAnswer::Err(ProposeError::Rejected(refusal.into())));
    let query = ServerQuery::Authorized(vec![token], Box::new(ServerQuery::Snapshot));
    check("rpc/read.authorized", &ServerRead::new(query, ReadMode::Default));
    check("rpc/read.rows.token-changed", &ServerRows::TokenChanged(refusal));
    let tokens = ChangedTokens { all: true, groups: [token.secret.group()].into() };
    let command = tokens.command().unwrap();
    check("rpc/follow.acl-revisions", &FollowEvent::Commands(vec![(9, encode(&command).unwrap())]));
    let mut catalog = Catalog::default();
    catalog.apply(1, &Command::Protocol { number: 5 });
    catalog.apply(9, &command);
    check("table-acl-revisions", catalog.table::<AclRevisions>());
}

#[tokio::test]
async fn split_response_keeps_the_frames_of_protocol_4() {
    let bytes = recorded_by(4, "rpc/split-response");
    let mut frames = reader(&bytes[..]);
    for (kind, body) in [(KIND_MORE, "first"), (KIND_RESPONSE, "last")] {
        assert_eq!(read(&mut frames).await.unwrap(), Some(Frame { id: 1, kind, body: body.into() }));
    }
}
