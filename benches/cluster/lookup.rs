//! A minimal DNS client for single queries to an agent (RFC 1035 §4).

use std::net::Ipv4Addr;

use anyhow::{Context as _, Result, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};

use super::place::START_TIMEOUT;

const PORT: u16 = 8600;
const HEADER_BYTES: usize = 12;
/// An OPT record that allows responses of 1,232 bytes.
const OPT: [u8; 11] = [0, 0, 41, 0x04, 0xd0, 0, 0, 0, 0, 0, 0];
const TYPES: &[(&str, u8)] =
    &[("A", 1), ("NS", 2), ("SOA", 6), ("PTR", 12), ("TXT", 16), ("AAAA", 28), ("SRV", 33), ("ANY", 255)];

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Transport {
    Udp,
    Edns,
    Tcp,
}

/// An encoded response with a complete header.
pub(crate) struct Response(Vec<u8>);

impl Response {
    /// The response code and the number of answer records, such as `NOERROR, 3 records`.
    pub(crate) fn summary(&self) -> String {
        match (self.0[3] & 0xf, u16::from_be_bytes([self.0[6], self.0[7]])) {
            (0, 0) => "NODATA".to_owned(),
            (0, count) => format!("NOERROR, {count} records"),
            (3, _) => "NXDOMAIN".to_owned(),
            (code, _) => format!("response code {code}"),
        }
    }

    /// Whether any section has record data of four bytes with this address.
    pub(crate) fn has(&self, address: Ipv4Addr) -> bool {
        self.0.windows(6).any(|data| data[..2] == [0, 4] && data[2..] == address.octets())
    }
}

/// Queries the agent for the records of type `kind`, such as `SRV`.
pub(crate) async fn lookup(
    agent: Ipv4Addr,
    transport: Transport,
    kind: &str,
    name: &str,
) -> Result<Response> {
    let code = TYPES.iter().find_map(|(known, code)| (*known == kind).then_some(*code));
    let mut query = encode(name, code.with_context(|| format!("unknown record type {kind}"))?);
    if transport == Transport::Edns {
        query[HEADER_BYTES - 1] = 1;
        query.extend(OPT);
    }
    let response = tokio::time::timeout(START_TIMEOUT, exchange(agent, transport, &query)).await;
    let response = response.with_context(|| format!("{agent} did not answer the query for {name}"))??;
    ensure!(response.len() >= HEADER_BYTES, "the response for {name} has no complete header");
    Ok(Response(response))
}

async fn exchange(agent: Ipv4Addr, transport: Transport, query: &[u8]) -> Result<Vec<u8>> {
    if transport == Transport::Tcp {
        let mut stream = TcpStream::connect((agent, PORT)).await?;
        stream.write_all(&[&u16::try_from(query.len())?.to_be_bytes()[..], query].concat()).await?;
        let mut response = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut response).await?;
        return Ok(response);
    }
    let socket = UdpSocket::bind((agent, 0)).await?;
    socket.connect((agent, PORT)).await?;
    socket.send(query).await?;
    let mut response = Vec::with_capacity(u16::MAX.into());
    socket.recv_buf(&mut response).await?;
    Ok(response)
}

/// Encodes a query for the A records of `name`.
pub(crate) fn query(name: &str) -> Vec<u8> {
    encode(name, 1)
}

fn encode(name: &str, kind: u8) -> Vec<u8> {
    let mut query = vec![0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        query.push(u8::try_from(label.len()).unwrap_or(u8::MAX));
        query.extend_from_slice(label.as_bytes());
    }
    query.extend_from_slice(&[0, 0, kind, 0, 1]);
    query
}
