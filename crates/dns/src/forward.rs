//! Forwards questions to recursors: both the question and the answer pass through byte for byte.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, bail};
use corediscover_base::dns::wire::{HEADER_BYTES, MESSAGE_BYTES_MAX, question_end};
use rand::seq::SliceRandom as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};

use crate::model::Transport;

/// The order in which recursors are tried (`recursor_strategy`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strategy {
    /// In the configured order; the next one is tried only after a failure.
    Sequential,
    /// In random order, to spread the load.
    Random,
}

/// Sends queries to the recursors.
pub(crate) struct Forwarder {
    recursors: Vec<SocketAddr>,
    strategy: Strategy,
    timeout: Duration,
}

impl Forwarder {
    pub(crate) fn new(recursors: Vec<SocketAddr>, strategy: Strategy, timeout: Duration) -> Self {
        Self { recursors, strategy, timeout }
    }

    /// Returns the first NOERROR or NXDOMAIN response, or `None` if all recursors fail.
    pub(crate) async fn ask(&self, question: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let mut recursors = self.recursors.clone();
        if self.strategy == Strategy::Random {
            recursors.shuffle(&mut rand::rng());
        }
        for recursor in recursors {
            match tokio::time::timeout(self.timeout, ask_one(recursor, question, transport)).await {
                Ok(Ok(answer)) => return Some(answer),
                Ok(Err(error)) => tracing::debug!(%recursor, "recursor failed: {error:#}"),
                Err(_) => tracing::debug!(%recursor, "recursor did not answer in time"),
            }
        }
        None
    }
}

async fn ask_one(recursor: SocketAddr, question: &[u8], transport: Transport) -> anyhow::Result<Vec<u8>> {
    let mut sent = question.to_vec();
    let end = question_end(&sent).context("the question is malformed")?;
    // Use a random ID, so that an attacker who cannot see the query cannot forge a response.
    sent[..2].copy_from_slice(&rand::random::<u16>().to_be_bytes());
    let mut answer = match transport {
        Transport::Udp => over_udp(recursor, &sent, end).await?,
        Transport::Tcp => over_tcp(recursor, &sent, end).await?,
    };
    let rcode = answer[3] & 0x0f;
    if rcode != 0 && rcode != 3 {
        bail!("responded with RCODE {rcode}");
    }
    answer[..2].copy_from_slice(&question[..2]);
    // Some servers do not copy the RD flag. RA is set because this agent offers recursion.
    answer[2] = answer[2] & !1 | question[2] & 1;
    answer[3] |= 0x80;
    Ok(answer)
}

/// Whether `answer` is a response with the same ID and question as `sent`.
fn is_answer(sent: &[u8], end: usize, answer: &[u8]) -> bool {
    answer.len() >= end
        && answer[..2] == sent[..2]
        && answer[2] & 0x80 != 0
        && answer[HEADER_BYTES..end].eq_ignore_ascii_case(&sent[HEADER_BYTES..end])
}

async fn over_udp(recursor: SocketAddr, sent: &[u8], end: usize) -> anyhow::Result<Vec<u8>> {
    let any: IpAddr = if recursor.is_ipv4() { [0, 0, 0, 0].into() } else { [0_u16; 8].into() };
    let socket = UdpSocket::bind((any, 0)).await.context("cannot create a UDP socket")?;
    // On a connected socket the kernel drops datagrams from other senders.
    socket.connect(recursor).await.context("cannot connect")?;
    socket.send(sent).await.context("cannot send")?;
    let mut buffer = vec![0; MESSAGE_BYTES_MAX];
    loop {
        let length = socket.recv(&mut buffer).await.context("cannot receive")?;
        if is_answer(sent, end, &buffer[..length]) {
            buffer.truncate(length);
            return Ok(buffer);
        }
    }
}

async fn over_tcp(recursor: SocketAddr, sent: &[u8], end: usize) -> anyhow::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(recursor).await.context("cannot connect")?;
    let length = u16::try_from(sent.len()).context("the question is too long")?;
    stream.write_all(&[&length.to_be_bytes(), sent].concat()).await.context("cannot send")?;
    let length = stream.read_u16().await.context("cannot receive")?;
    let mut answer = vec![0; usize::from(length)];
    stream.read_exact(&mut answer).await.context("cannot receive")?;
    if !is_answer(sent, end, &answer) {
        bail!("the response does not match the query");
    }
    Ok(answer)
}
