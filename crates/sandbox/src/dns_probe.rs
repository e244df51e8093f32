//! A minimal DNS client over UDP (RFC 1035 §4). `up --check` uses it to test whether a name has an A record.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, bail};
use corediscover_base::count::counted;
use tokio::net::UdpSocket;

/// Timeout of one query.
const ANSWER_WAIT: Duration = Duration::from_secs(1);
/// DNS port of every machine.
const PORT_DNS: u16 = 8600;
/// Largest answer without EDNS, in bytes.
const ANSWER_BYTES_MAX: usize = 512;

/// Queries the server for an A record of `name`; fails if there is none.
pub(crate) async fn has_address(server: Ipv4Addr, name: &str) -> anyhow::Result<()> {
    let question = question(name);
    let exchange = async {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
        socket.connect(SocketAddr::from((server, PORT_DNS))).await?;
        socket.send(&question).await?;
        let mut answer = [0; ANSWER_BYTES_MAX];
        let length = socket.recv(&mut answer).await?;
        std::io::Result::Ok(answer[..length].to_vec())
    };
    let answer = tokio::time::timeout(ANSWER_WAIT, exchange)
        .await
        .with_context(|| format!("DNS at {server} does not answer"))?
        .with_context(|| format!("cannot send a query to DNS at {server}"))?;
    if answer.len() < 12 {
        bail!("DNS at {server} sent a truncated answer of {}", counted(answer.len(), "byte"));
    }
    let (code, answers) = (answer[3] & 0xf, u16::from_be_bytes([answer[6], answer[7]]));
    if code != 0 || answers == 0 {
        bail!("DNS at {server} has no A record for {name} (rcode {code}, answer count {answers})");
    }
    Ok(())
}

fn question(name: &str) -> Vec<u8> {
    // Id 1, recursion desired, one question; then the name, type A, class IN.
    let mut bytes = vec![0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.').filter(|label| !label.is_empty()) {
        bytes.push(u8::try_from(label.len()).unwrap_or(u8::MAX));
        bytes.extend_from_slice(label.as_bytes());
    }
    bytes.extend_from_slice(&[0, 0, 1, 0, 1]);
    bytes
}
