//! Tests that a client that opens as many DNS connections as it can (RFC 7766) is limited while others are
//! still served.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use super::{is_open, server_with_remote_client};
use crate::support::eventually;
use crate::support::machine::TIMEOUT;
use crate::support::netns::beside;
use crate::support::resolver::addresses_over_tcp;
use crate::support::soak;

/// Maximum number of connections per client address.
const PER_CLIENT: usize = 128;
/// Number of connections that the client attempts beyond the limit.
const EXCESS: usize = 40;
/// Number of queries that other clients send meanwhile, each on its own connection.
const OTHER_QUERIES: usize = 20;
/// Time limit for each of those queries under `make soak`.
const QUERY_TIME_MAX: Duration = Duration::from_secs(2);
/// A name that every server can resolve.
const NAME: &str = "consul.service.consul";

/// Connects and sends a query; `None` if the connection was closed without an answer.
fn connect_and_query(server: SocketAddr) -> Option<(TcpStream, BTreeSet<Ipv4Addr>)> {
    let mut stream = TcpStream::connect(server).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let found = addresses_over_tcp(&mut stream, NAME)?;
    Some((stream, found))
}

#[test]
fn one_client_cannot_occupy_all_dns_connections() {
    let _turn = beside();
    let (machine, network) = server_with_remote_client();
    let server = machine.socket(8600);
    let all = BTreeSet::from([machine.address]);
    let _others = network.enter();
    eventually(TIMEOUT, "the name resolves", || (connect_and_query(server)?.1 == all).then_some(()));
    let mut held: Vec<TcpStream> = {
        let _bad = network.enter_machine(1);
        let wanted = (0..PER_CLIENT + EXCESS).map(|_| connect_and_query(server));
        wanted.flatten().map(|(stream, _)| stream).collect()
    };
    assert_eq!(held.len(), PER_CLIENT, "the client gets exactly the per-client limit");
    for _ in 0..OTHER_QUERIES {
        let began = Instant::now();
        let (_, found) = connect_and_query(server).expect("another client is answered");
        assert_eq!(found, all);
        soak::at_most("the query of another client", began.elapsed(), QUERY_TIME_MAX);
        // Connections in use stay open.
        for stream in &mut held {
            assert_eq!(addresses_over_tcp(stream, NAME).as_ref(), Some(&all));
        }
    }
    assert_eq!(machine.dig(&[NAME]), [machine.address.to_string()], "UDP is unaffected");
    // Idle connections are closed, which frees their slots.
    eventually(TIMEOUT, "idle connections are closed", || {
        held.iter().all(|stream| !is_open(stream)).then_some(())
    });
    let _bad = network.enter_machine(1);
    eventually(TIMEOUT, "the limited client is served again", || {
        (connect_and_query(server)?.1 == all).then_some(())
    });
}
