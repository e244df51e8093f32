//! The fuzz target for messages between datacenters.

use corediscover_agent_core::codec::{decode, encode};
use corediscover_agent_core::federation::messages::{Call, Outcome, Reply};
use corediscover_base::protocol;
use corediscover_catalog::federation::translate_json;
use corediscover_catalog::state::tables::acl::{AclReplication, ReplicationCommand};
use corediscover_catalog::state::tables::datacenters::Datacenters;
use corediscover_catalog::state::{Catalog, Command, TableCommand};

use super::envelope::Envelope;

/// Decodes a request and a response, and uses their content as a server does.
pub fn messages(bytes: &[u8]) {
    if let Ok(Envelope { call, .. }) = decode(bytes) {
        assert!(call.timeout() > call.wait());
        if let Call::Ping(record) = call {
            drop(record.admit(&Datacenters::default(), &record));
        }
    }
    match decode::<Outcome>(bytes) {
        Ok(Ok(Reply::Api(reply))) => {
            translate_json(&mut serde_json::from_slice(&reply.body).unwrap_or_default());
        }
        Ok(Ok(Reply::Rows { rows, .. })) => {
            assert!(rows.rows.into_iter().all(|row| row.into_node_row(true).instances().count() <= 1));
        }
        Ok(Ok(Reply::AclDelta { delta, .. })) => drop(delta.apply(Vec::new())),
        Ok(Ok(Reply::Acls { rows, .. })) => {
            let mut catalog = Catalog::default();
            catalog.apply(1, &Command::Protocol { number: protocol::CURRENT });
            let copy = ReplicationCommand::Copy { remove: Vec::new(), write: rows, index: None, if_index: 1 };
            catalog.apply(2, &Command::Table(TableCommand::AclReplication(copy)));
            let removed = catalog.table::<AclReplication>().plan(&catalog, &[], 0).remove;
            assert_eq!(removed.len(), AclReplication::export(&catalog).len(), "every copy can be revoked");
        }
        _ => {}
    }
}

/// One message of each kind that protocol 8 sends between datacenters.
pub fn seeds() -> Vec<Vec<u8>> {
    let requests: Vec<Envelope> =
        decode(include_bytes!("../../../../tests/fixtures/protocol-8/requests")).unwrap_or_default();
    let responses: Vec<Outcome> =
        decode(include_bytes!("../../../../tests/fixtures/protocol-8/responses")).unwrap_or_default();
    requests.iter().map(encode).chain(responses.iter().map(encode)).flatten().map(Vec::from).collect()
}
