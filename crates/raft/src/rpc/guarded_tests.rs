//! Compatibility tests with the guarded commands in `tests/fixtures/protocol-9`.

use corediscover_agent_core::codec::{decode, encode};
use corediscover_agent_core::handle::ProposeError;
use corediscover_catalog::state::{Catalog, CatalogError, Command, Depth};

use crate::rpc::fixtures::recorded_by;
use crate::rpc::messages::ProposeAnswer;

#[test]
fn guarded_commands_of_protocol_9_replay_on_servers_and_reach_older_clients() {
    let bytes = recorded_by(9, "log/guarded");
    let mut log: Vec<Command> = decode(&bytes).unwrap();
    assert_eq!(encode(&log).unwrap(), bytes);
    let outdated = log.pop().unwrap();
    let (mut server, mut client) = (Catalog::default(), Catalog::default());
    for (index, command) in (1..).zip(log) {
        // A server that has loaded a snapshot must compute the same digests.
        server = Catalog::from_bytes(&server.to_bytes(Depth::Full).unwrap()).unwrap();
        let result = server.apply(index, &command).result;
        assert!(result.is_ok(), "{command}: {result:?}");
        let streamed =
            if command.is_streamed() { command } else { command.for_every_agent(&result).unwrap() };
        assert!(index == 1 || streamed.protocol() < 9, "{streamed}");
        client.apply(index, &streamed).result.unwrap();
        assert!(client.nodes().eq(server.nodes()), "{streamed}");
    }
    let result = server.apply(server.index() + 1, &outdated).result;
    assert_eq!(result, Err(CatalogError::OwnerChanged));
    assert!(!outdated.is_streamed() && outdated.for_every_agent(&result).is_none());
    let response = ProposeAnswer::Err(ProposeError::Rejected(CatalogError::OwnerChanged));
    assert_eq!(encode(&response).unwrap(), recorded_by(9, "rpc/propose.answer.owner-changed"));
}
