//! Fuzz targets for `corediscover::fuzz`: bodies of messages between agents, log files and snapshots.

#![allow(clippy::unwrap_used, reason = "only tests run this code")]

use std::time::Duration;

use bytes::Bytes;
use corediscover_agent_core::codec::decode;
use corediscover_agent_core::handle::{ConsensusStatus, Order, ServerRead};
use corediscover_base::protocol;
use corediscover_catalog::state::tables::coordinates::vivaldi::{Coordinate, Estimator};
use corediscover_catalog::state::{Catalog, Command, Depth};
use corediscover_election::{BirthReply, BirthRequest};
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, VoteResponse};

pub use super::log::fuzz::{seeds as log_seeds, segment as log_segment};
use super::network::SnapshotPiece;
use super::types::TypeConfig;
use super::wire::{AppendAnswer, VoteQuestion};
use crate::rpc::Hello;
use crate::rpc::messages::{
    FollowEvent, FollowQuestion, OrderAnswer, PromiseAnswer, PromiseQuestion, ProposeAnswer, ReadIndexAnswer,
    ReadIndexQuestion, ServerReadAnswer,
};

/// Decodes the bytes as every kind of message, and applies the commands in them.
pub fn messages(bytes: &[u8]) {
    drop(decode::<Hello>(bytes));
    drop(decode::<AppendEntriesRequest<TypeConfig>>(bytes));
    drop(decode::<AppendAnswer>(bytes));
    drop(decode::<VoteQuestion>(bytes));
    drop(decode::<VoteResponse<TypeConfig>>(bytes));
    drop(decode::<TransferLeaderRequest<TypeConfig>>(bytes));
    drop(decode::<SnapshotPiece>(bytes));
    drop(decode::<SnapshotResponse<TypeConfig>>(bytes));
    drop(decode::<ProposeAnswer>(bytes));
    drop(decode::<ReadIndexQuestion>(bytes));
    drop(decode::<ReadIndexAnswer>(bytes));
    drop(decode::<ServerRead>(bytes));
    drop(decode::<ServerReadAnswer>(bytes));
    drop(decode::<FollowQuestion>(bytes));
    drop(decode::<Order>(bytes));
    drop(decode::<OrderAnswer>(bytes));
    drop(decode::<ConsensusStatus>(bytes));
    drop(decode::<PromiseQuestion>(bytes));
    drop(decode::<PromiseAnswer>(bytes));
    drop(decode::<BirthRequest>(bytes));
    drop(decode::<BirthReply>(bytes));
    if let Ok(FollowEvent::Commands(commands)) = decode::<FollowEvent>(bytes) {
        for (_, command) in &commands {
            apply(command);
        }
    }
    if let Ok(other) = decode::<Coordinate>(bytes) {
        let mut estimator = Estimator::new(1);
        for time in [Duration::from_millis(1), Duration::from_secs(9)] {
            let is_valid = estimator.update("other", &other, time).map_or(true, Coordinate::is_valid);
            assert!(is_valid, "a peer cannot make the coordinate invalid");
        }
    }
    apply(bytes);
}

/// Applies a command. The resulting catalog must survive a snapshot unchanged.
fn apply(bytes: &[u8]) {
    let Ok(command) = decode::<Command>(bytes) else { return };
    if command.protocol() > protocol::CURRENT {
        // A server stops instead of applying such an entry.
        return;
    }
    let mut catalog = Catalog::default();
    catalog.apply(1, &command);
    catalog.apply(2, &command);
    let saved = catalog.to_bytes(Depth::Full).expect("a catalog can be written");
    let read = Catalog::from_bytes(&saved).expect("a saved catalog can be loaded");
    assert_eq!(read.to_bytes(Depth::Full).ok(), Some(saved));
}

/// Decodes the bytes as a snapshot file and as the catalog in it.
pub fn snapshot(bytes: &[u8]) {
    drop(super::snapshot::decode(Bytes::copy_from_slice(bytes)));
    if let Some((_, content)) = bytes.split_at_checked(16) {
        // Correct the checksum, because otherwise no damaged content would ever be decoded.
        let mut sealed = bytes.to_vec();
        sealed[12..16].copy_from_slice(&crc32fast::hash(content).to_le_bytes());
        if let Ok((_, catalog)) = super::snapshot::decode(Bytes::from(sealed)) {
            drop(Catalog::from_bytes(&catalog));
        }
    }
    if let Ok(catalog) = Catalog::from_bytes(bytes) {
        let saved = catalog.to_bytes(Depth::Full).expect("a catalog can be written");
        let again = Catalog::from_bytes(&saved).expect("a saved catalog can be loaded");
        assert_eq!(again.to_bytes(Depth::Full).ok(), Some(saved));
    }
}

/// Message bodies as servers send them.
pub fn message_seeds() -> Vec<Vec<u8>> {
    use corediscover_agent_core::codec::encode;
    use corediscover_agent_core::handle::{Freshness, ReadMode};
    use corediscover_base::names::ClusterId;
    use corediscover_catalog::state::{
        Condition, Deregistration, KvDelete, KvQuery, KvWrite, Registration, ServerQuery,
    };
    use openraft::impls::leader_id_std::LeaderId;

    use crate::rpc::messages::ReadIndex;

    let write = KvWrite {
        key: "a/b".to_owned(),
        value: Bytes::from_static(b"value"),
        flags: 1,
        condition: Condition::ModifyIndex(2),
    };
    let delete = KvDelete { key: "a".to_owned(), recurse: true, modify_index: None };
    let removed = Deregistration { node: "n".to_owned(), ..Deregistration::default() };
    let commands = [
        Command::ClusterBorn { cluster_id: ClusterId::from_random(1) },
        Command::Register(Box::new(registration())),
        Command::Register(Box::<Registration>::default()),
        Command::Deregister(removed.clone()),
        Command::KvWrite(write),
        Command::KvDelete(delete),
        Command::KvReap { before: 3 },
        Command::Batch(vec![Command::Deregister(removed)]),
    ];
    let mut seeds: Vec<Bytes> = commands.iter().map(|command| encode(command).unwrap()).collect();
    let vote = super::types::Vote { leader_id: LeaderId { term: 1, voted_for: 2 }, committed: true };
    let log_id = Some(super::types::LogId::new_term_index(1, 2));
    let freshness = Freshness { known_leader: true, last_contact: Duration::from_millis(5) };
    let append = AppendEntriesRequest::<TypeConfig> {
        vote,
        prev_log_id: log_id,
        entries: Vec::new(),
        leader_commit: log_id,
    };
    let query = KvQuery::Get { key: "a".to_owned() };
    seeds.extend([
        encode(&append).unwrap(),
        encode(&VoteQuestion { vote, last_log_id: log_id, leadership_transfer: false }).unwrap(),
        encode(&ReadIndexQuestion { mode: ReadMode::Consistent }).unwrap(),
        encode(&ReadIndexAnswer::Ok(ReadIndex { index: 1, discovery: 2 })).unwrap(),
        encode(&ServerRead::new(ServerQuery::Keys(query), ReadMode::Default)).unwrap(),
        encode(&FollowQuestion { have: Some(7) }).unwrap(),
        encode(&FollowEvent::Alive { index: 1, freshness }).unwrap(),
        encode(&FollowEvent::Snapshot { total: 9, piece: Bytes::from_static(b"piece") }).unwrap(),
        encode(&FollowEvent::Commands(vec![(1, seeds[1].clone())])).unwrap(),
        encode(&BirthReply::Accepted { cluster_id: ClusterId::from_random(1), born: true }).unwrap(),
        encode(&Order::Standing { id: 2, nomination: None }).unwrap(),
        encode(&Coordinate::default()).unwrap(),
    ]);
    seeds.into_iter().map(Vec::from).collect()
}

fn registration() -> corediscover_catalog::state::Registration {
    let body = serde_json::json!({
        "Node": "n", "Address": "10.0.0.1", "NodeMeta": {"k": "v"},
        "Service": {"Service": "web", "Tags": ["a"], "Port": 80},
        "Check": {"Name": "c", "CheckID": "c", "Status": "passing"}
    });
    corediscover_catalog::api::catalog::decode_register(&body).unwrap().0
}

/// A catalog, and a snapshot file that contains it.
pub fn snapshot_seeds() -> Vec<Vec<u8>> {
    let mut catalog = Catalog::default();
    catalog.apply(1, &Command::Register(Box::new(registration())));
    let bytes = catalog.to_bytes(Depth::Full).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let store = super::snapshot::SnapshotStore::in_dir(dir.path()).unwrap();
    store.save(&super::types::SnapshotMeta::default(), &Bytes::from(bytes.clone())).unwrap();
    let file = std::fs::read_dir(dir.path()).unwrap().next().unwrap().unwrap().path();
    vec![bytes, std::fs::read(file).unwrap()]
}
