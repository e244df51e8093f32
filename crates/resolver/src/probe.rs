//! Sends a DNS query over UDP to see whether a server answers.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use anyhow::{Context as _, bail};
use corediscover_base::dns::wire::{HEADER_BYTES, MESSAGE_BYTES_MAX, encode_query};
use corediscover_base::dns::{Name, RecordType};

/// Timeout of one attempt; the server is on this machine or in its network.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// Attempts, since a datagram may be lost while the resolver starts.
const TRIES_MAX: u32 = 3;

/// The header fields of a DNS answer that the probe needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DnsAnswer {
    /// The response code; 0 means success.
    pub(super) rcode: u8,
    /// Number of answer records.
    pub(super) records: u16,
}

/// Queries a server for a name's IPv4 addresses and, if there are none, its IPv6 addresses.
///
/// # Errors
/// If the server does not answer.
pub(super) fn query(server: SocketAddr, name: &str) -> anyhow::Result<DnsAnswer> {
    let name: Name = name.parse().with_context(|| format!("`{name}` is not a valid name"))?;
    let answer = query_type(server, &name, RecordType::A)?;
    if answer.rcode == 0 && answer.records == 0 {
        return query_type(server, &name, RecordType::AAAA);
    }
    Ok(answer)
}

/// Whether a server resolves a name.
///
/// # Errors
/// If the server does not answer.
pub fn has_address(server: SocketAddr, name: &str) -> anyhow::Result<bool> {
    query(server, name).map(|answer| answer.rcode == 0 && answer.records > 0)
}

fn query_type(server: SocketAddr, name: &Name, kind: RecordType) -> anyhow::Result<DnsAnswer> {
    let question = encode_query(name, kind);
    let any =
        if server.is_ipv4() { IpAddr::V4(Ipv4Addr::UNSPECIFIED) } else { IpAddr::V6(Ipv6Addr::UNSPECIFIED) };
    let mut tries = 0;
    loop {
        tries += 1;
        match query_once(server, any, &question) {
            Ok(answer) => return Ok(answer),
            Err(_) if tries < TRIES_MAX => {}
            // The kernel's error for a timeout.
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                bail!("no answer from {server} within {QUERY_TIMEOUT:?} ({tries} attempts)");
            }
            Err(error) => return Err(error).with_context(|| format!("no answer from {server}")),
        }
    }
}

fn query_once(server: SocketAddr, any: IpAddr, question: &[u8]) -> std::io::Result<DnsAnswer> {
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(QUERY_TIMEOUT))?;
    socket.send(question)?;
    let mut answer = vec![0; MESSAGE_BYTES_MAX];
    loop {
        let length = socket.recv(&mut answer)?;
        if length >= HEADER_BYTES && answer[..2] == question[..2] {
            return Ok(DnsAnswer {
                rcode: answer[3] & 0xf,
                records: u16::from_be_bytes([answer[6], answer[7]]),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use corediscover_base::dns::RecordType;
    use corediscover_base::dns::wire::question_end;

    use super::{DnsAnswer, query};

    #[test]
    fn finds_name_with_only_an_ipv6_address() {
        let server = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = server.local_addr().unwrap();
        std::thread::spawn(move || {
            let mut bytes = [0; 512];
            while let Ok((length, client)) = server.recv_from(&mut bytes) {
                let end = question_end(&bytes[..length]).unwrap();
                let is_v6 = bytes[end - 4..end - 2] == RecordType::AAAA.0.to_be_bytes();
                bytes[2] |= 0x80;
                bytes[7] = u8::from(is_v6);
                server.send_to(&bytes[..length], client).unwrap();
            }
        });
        let found = query(address, "consul.service.consul").unwrap();
        assert_eq!(found, DnsAnswer { rcode: 0, records: 1 });
    }
}
