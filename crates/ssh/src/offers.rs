//! Fetches a machine's SSH algorithms to explain a failed negotiation, because the SSH library gives no
//! details.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::hint::fault;
use ssh2::{MethodType, Session};

use super::transport::Transport;
use crate::model::offers::{Offers, nothing_in_common};

/// Maximum size of the banner that a machine may send before its algorithms.
const GREETING_BYTES_MAX: u64 = 16 << 10;
/// Maximum size of the message that lists the algorithms (RFC 4253 section 6.1).
const MESSAGE_BYTES_MAX: u32 = 35_000;

/// Compares the machine's algorithms with ours, over a new connection.
///
/// # Errors
/// If the two sides have no key exchange, host key algorithm, cipher or MAC in common.
pub(super) fn explain(session: &Session, transport: &Transport, timeout: Duration) -> anyhow::Result<()> {
    let Ok(message) = fetch(transport, timeout) else { return Ok(()) };
    let Some(offers) = Offers::parse(&message) else { return Ok(()) };
    for (what, setting, kind, theirs) in [
        ("key exchanges", "KexAlgorithms", MethodType::Kex, offers.exchanges),
        ("host keys", "HostKeyAlgorithms", MethodType::HostKey, offers.host_keys),
        ("ciphers", "Ciphers", MethodType::CryptCs, offers.ciphers),
        ("MACs", "MACs", MethodType::MacCs, offers.macs),
    ] {
        let ours = session.supported_algs(kind).context("the SSH library does not list its algorithms")?;
        if let Some(problem) = nothing_in_common(what, &theirs, &ours) {
            let advice =
                format!("enable a supported one on the machine with `{setting}` in /etc/ssh/sshd_config");
            return Err(fault(problem, advice));
        }
    }
    Ok(())
}

/// Reads the machine's first SSH message.
fn fetch(transport: &Transport, timeout: Duration) -> std::io::Result<Vec<u8>> {
    // `TcpStream` is used for its timeouts, which work on any socket.
    let mut stream = TcpStream::from(transport.socket.try_clone()?);
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(b"SSH-2.0-corediscover\r\n")?;
    let mut input = BufReader::new(stream).take(GREETING_BYTES_MAX);
    let mut line = Vec::new();
    while !line.starts_with(b"SSH-") {
        line.clear();
        if input.read_until(b'\n', &mut line)? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    let mut input = input.into_inner();
    // The packet consists of the packet length, the padding length, the payload and the padding.
    let (mut length, mut padding) = ([0; 4], [0]);
    input.read_exact(&mut length)?;
    input.read_exact(&mut padding)?;
    let length = u32::from_be_bytes(length).min(MESSAGE_BYTES_MAX);
    let mut message = vec![0; usize::try_from(length).unwrap_or_default().saturating_sub(1)];
    input.read_exact(&mut message)?;
    Ok(message)
}
