//! Tests that the messages and commands of federation keep their format.

use corediscover_agent_core::codec::{decode, encode};
use corediscover_agent_core::federation::messages::{Call, Outcome, Reply};
use corediscover_base::secret::Secret;
use corediscover_catalog::state::tables::acl::{AclReplication, AclRow, AclTokens, Token};
use corediscover_catalog::state::tables::datacenters::Datacenters;
use corediscover_catalog::state::{Catalog, Command};
use corediscover_raft::rpc::fixtures::recorded_by;

use super::envelope::Envelope;

#[test]
fn messages_between_datacenters_keep_their_format() {
    let [requests, responses] = ["requests", "responses"].map(|name| recorded_by(8, name));
    assert_eq!(encode(&decode::<Vec<Envelope>>(&requests).unwrap()).unwrap(), requests);
    assert_eq!(encode(&decode::<Vec<Outcome>>(&responses).unwrap()).unwrap(), responses);
}

#[test]
fn acl_delta_keeps_its_format_and_its_checksum() {
    let bytes = recorded_by(9, "acl-delta");
    let exchange: (Call, Reply) = decode(&bytes).unwrap();
    assert_eq!(encode(&exchange).unwrap(), bytes);
    let (Call::Acls { wants_delta: true, .. }, Reply::AclDelta { delta, .. }) = exchange else {
        panic!("the fixture holds other messages");
    };
    let token = |id: &str| {
        AclRow::Token(Token { accessor_id: id.to_owned(), secret_id: id.into(), ..Token::default() })
    };
    assert_eq!(delta.apply(vec![token("deleted"), token("kept")]), Some(vec![token("kept")]));
}

#[test]
fn log_and_snapshot_of_a_secondary_datacenter_are_read() {
    let mut replayed = Catalog::default();
    for command in decode::<Vec<Command>>(&recorded_by(8, "log")).unwrap() {
        replayed.apply(replayed.index() + 1, &command).result.unwrap();
    }
    let restored = Catalog::from_bytes(&recorded_by(8, "catalog")).unwrap();
    assert_eq!(restored.table::<AclReplication>(), replayed.table());
    assert_eq!(restored.table::<Datacenters>(), replayed.table());
    assert_eq!(
        restored.table::<Datacenters>().others["dc1"].servers["s1"].address.to_string(),
        "192.0.2.1:8302"
    );
    assert!(replayed.table::<AclTokens>().with_secret(&Secret::from("copied").hash()).is_some());
}
