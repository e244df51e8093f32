//! Sends ICMP echo requests to all peers at once, over one raw socket.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read as _};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use anyhow::Context as _;
use socket2::{Domain, Protocol, Socket, Type};

use crate::model::network::echo::{Echo, Search};
use crate::model::network::peers::Outcomes;

const ROUND_INTERVAL: Duration = Duration::from_millis(100);
/// Enough rounds for WireGuard to repeat a lost handshake twice, which it does every 5 s. Counting rounds instead of
/// time gives a loaded machine the same number of attempts.
const ROUNDS_MAX: usize = 120;
/// The maximum number of packets that are read at once, so that a flood of ICMP cannot stall the probe.
const READS_MAX: usize = 4096;

/// Finds the largest packet, up to `mtu`, to which each address replies through `device`. Blocks the thread.
pub(super) fn run(device: &str, addresses: &[Ipv4Addr], mtu: u16) -> anyhow::Result<Outcomes> {
    let [.., high, low] = std::process::id().to_be_bytes();
    let mut probe = Probe {
        socket: open(device).with_context(|| format!("cannot open a raw ICMP socket on {device}"))?,
        identifier: u16::from_be_bytes([high, low]),
        searches: addresses.iter().map(|address| (*address, Search::new(mtu))).collect(),
        buffer: vec![0; u16::MAX.into()],
    };
    for _ in 0..ROUNDS_MAX {
        if probe.searches.values().all(Search::is_finished) {
            break;
        }
        for address in addresses {
            probe.send(*address);
            // The replies of all peers would not fit into the socket's buffer.
            probe.receive()?;
        }
        std::thread::sleep(ROUND_INTERVAL);
        probe.receive()?;
    }
    Ok(probe.searches.into_iter().map(|(address, search)| (address, search.outcome())).collect())
}

fn open(device: &str) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::RAW.nonblocking(), Some(Protocol::ICMPV4))?;
    // Otherwise an overlapping route would send the requests to unrelated hosts.
    socket.bind_device(Some(device.as_bytes()))?;
    Ok(socket)
}

struct Probe {
    socket: Socket,
    identifier: u16,
    searches: BTreeMap<Ipv4Addr, Search>,
    buffer: Vec<u8>,
}

impl Probe {
    fn send(&self, address: Ipv4Addr) {
        let destination = SocketAddrV4::new(address, 0).into();
        for request in self.searches[&address].requests() {
            // A packet that the kernel refuses is a lost packet, and the next round repeats it.
            drop(self.socket.send_to(&request.encode(self.identifier), &destination));
        }
    }

    fn receive(&mut self) -> anyhow::Result<()> {
        for _ in 0..READS_MAX {
            let length = match self.socket.read(&mut self.buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                result => result.context("cannot receive ICMP replies")?,
            };
            if let Some((sender, reply)) = Echo::decode(&self.buffer[..length], self.identifier)
                && let Some(search) = self.searches.get_mut(&sender)
            {
                search.record(reply);
            }
        }
        Ok(())
    }
}
