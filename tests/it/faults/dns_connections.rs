//! A client that opens as many DNS connections as possible (RFC 7766) is limited, and others are served.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use super::{is_open, with_a_stranger};
use crate::support::eventually;
use crate::support::machine::PATIENCE;
use crate::support::netns::beside;
use crate::support::resolver::addresses_over_tcp;
use crate::support::soak;

/// Most connections of one client address.
const PER_CLIENT: usize = 128;
/// Number of additional connections that it attempts.
const EXCESS: usize = 40;
/// Number of queries by others meanwhile, each on its own connection.
const ASKED: usize = 20;
/// Longest time for each of them under `make soak`.
const ANSWERED: Duration = Duration::from_secs(2);
/// A name that every server answers.
const NAME: &str = "consul.service.consul";

/// Connects and sends a query; `None` if the connection was closed without an answer.
fn asked(server: SocketAddr) -> Option<(TcpStream, BTreeSet<Ipv4Addr>)> {
    let mut stream = TcpStream::connect(server).ok()?;
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let found = addresses_over_tcp(&mut stream, NAME)?;
    Some((stream, found))
}

#[test]
fn one_client_cannot_occupy_all_dns_connections() {
    let _turn = beside();
    let (machine, network) = with_a_stranger();
    let server = machine.socket(8600);
    let all = BTreeSet::from([machine.address]);
    let _others = network.enter();
    eventually(PATIENCE, "its name is found", || (asked(server)?.1 == all).then_some(()));
    let mut held: Vec<TcpStream> = {
        let _bad = network.enter_machine(1);
        let wanted = (0..PER_CLIENT + EXCESS).map(|_| asked(server));
        wanted.flatten().map(|(stream, _)| stream).collect()
    };
    assert_eq!(held.len(), PER_CLIENT, "it gets its share and no more");
    for _ in 0..ASKED {
        let began = Instant::now();
        let (_, found) = asked(server).expect("another client is answered");
        assert_eq!(found, all);
        soak::at_most("the query of another client", began.elapsed(), ANSWERED);
        // Connections in use stay open.
        for stream in &mut held {
            assert_eq!(addresses_over_tcp(stream, NAME).as_ref(), Some(&all));
        }
    }
    assert_eq!(machine.dig(&[NAME]), [machine.address.to_string()], "nor does UDP suffer");
    // Idle connections are closed, which frees their slots.
    eventually(PATIENCE, "silent connections are closed", || {
        held.iter().all(|stream| !is_open(stream)).then_some(())
    });
    let _bad = network.enter_machine(1);
    eventually(PATIENCE, "the limited client is served again", || (asked(server)?.1 == all).then_some(()));
}
