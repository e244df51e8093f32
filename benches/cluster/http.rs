//! A minimal HTTP/1.1 client with very little overhead: sends prepared bytes on open connections.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::load::Client;

/// Response timeout.
const ANSWER_DEADLINE: Duration = Duration::from_secs(10);
/// Size of the read buffer in bytes.
const READ_BYTES: usize = 64 * 1024;

/// An open connection.
pub(crate) struct Connection {
    stream: TcpStream,
    buffer: Vec<u8>,
    filled: usize,
}

impl Connection {
    pub(crate) async fn open(address: SocketAddr) -> Result<Self> {
        let stream =
            TcpStream::connect(address).await.with_context(|| format!("cannot connect to {address}"))?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, buffer: vec![0; READ_BYTES], filled: 0 })
    }

    /// Sends the request, reads the whole response and returns its body. Any status except 200 is an error.
    pub(crate) async fn exchange(&mut self, request: &[u8]) -> Result<&[u8]> {
        self.stream.write_all(request).await?;
        self.filled = 0;
        let (head, body) = loop {
            self.read().await?;
            let seen = &self.buffer[..self.filled];
            if let Some(head) = seen.windows(4).position(|four| four == b"\r\n\r\n") {
                break (head + 4, length(&seen[..head])?);
            }
        };
        let end = match body {
            Some(length) => {
                self.read_to(head + length).await?;
                head + length
            }
            None => self.read_chunks(head).await?,
        };
        if !self.buffer.starts_with(b"HTTP/1.1 200") {
            bail!("request failed: {}", String::from_utf8_lossy(&self.buffer[..end]));
        }
        Ok(&self.buffer[head..end])
    }

    /// Returns a header of the last response.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let seen = &self.buffer[..self.filled];
        let head = seen.windows(4).position(|four| four == b"\r\n\r\n")?;
        let mut lines = std::str::from_utf8(&seen[..head]).ok()?.split("\r\n");
        let (_, value) = lines
            .find_map(|line| line.split_once(':').filter(|(known, _)| known.eq_ignore_ascii_case(name)))?;
        Some(value.trim())
    }

    /// Reads a chunked body that begins at `start`, joins its chunks in place, and returns where it ends.
    async fn read_chunks(&mut self, start: usize) -> Result<usize> {
        let (mut next, mut end) = (start, start);
        loop {
            let Some(digits) = self.buffer[next..self.filled].windows(2).position(|two| two == b"\r\n")
            else {
                self.read().await?;
                continue;
            };
            let length = usize::from_str_radix(std::str::from_utf8(&self.buffer[next..next + digits])?, 16)?;
            let chunk = next + digits + 2;
            next = chunk + length + 2;
            self.read_to(next).await?;
            if length == 0 {
                return Ok(end);
            }
            self.buffer.copy_within(chunk..chunk + length, end);
            end += length;
        }
    }

    async fn read_to(&mut self, end: usize) -> Result<()> {
        while self.filled < end {
            self.read().await?;
        }
        Ok(())
    }

    async fn read(&mut self) -> Result<()> {
        if self.filled == self.buffer.len() {
            self.buffer.resize(self.filled * 2, 0);
        }
        let count = self.stream.read(&mut self.buffer[self.filled..]).await?;
        if count == 0 {
            bail!("the connection was closed");
        }
        self.filled += count;
        Ok(())
    }
}

/// The length of the body, or `None` if the body is chunked.
fn length(head: &[u8]) -> Result<Option<usize>> {
    let head = std::str::from_utf8(head)?;
    for (name, value) in head.split("\r\n").filter_map(|line| line.split_once(':')) {
        if name.eq_ignore_ascii_case("content-length") {
            return Ok(Some(value.trim().parse()?));
        }
        if name.eq_ignore_ascii_case("transfer-encoding") {
            return Ok(None);
        }
    }
    bail!("the response has neither Content-Length nor Transfer-Encoding: {head}")
}

/// Encodes a request.
pub(crate) fn bytes(method: &str, path: &str, body: &[u8]) -> Vec<u8> {
    with_headers(method, path, "", body)
}

/// Encodes a request with further headers, each of which ends with CRLF.
pub(crate) fn with_headers(method: &str, path: &str, headers: &str, body: &[u8]) -> Vec<u8> {
    let mut request =
        format!("{method} {path} HTTP/1.1\r\nHost: bench\r\n{headers}Content-Length: {}\r\n\r\n", body.len())
            .into_bytes();
    request.extend_from_slice(body);
    request
}

/// Sends one request on a new connection; `None` unless the status is 200.
pub(crate) async fn once(address: Ipv4Addr, method: &str, path: &str, body: &[u8]) -> Option<Vec<u8>> {
    let exchange = async {
        let mut connection = Connection::open((address, 8500).into()).await?;
        anyhow::Ok(connection.exchange(&bytes(method, path, body)).await?.to_vec())
    };
    tokio::time::timeout(ANSWER_DEADLINE, exchange).await.ok()?.ok()
}

/// A client that cycles through prepared requests, one at a time.
pub(crate) struct Requests {
    connection: Connection,
    prepared: Vec<Vec<u8>>,
    next: usize,
}

impl Requests {
    pub(crate) async fn open(address: SocketAddr, prepared: Vec<Vec<u8>>) -> Result<Self> {
        Ok(Self { connection: Connection::open(address).await?, prepared, next: 0 })
    }
}

impl Client for Requests {
    async fn request(&mut self) -> Result<()> {
        let request = &self.prepared[self.next];
        self.next = (self.next + 1) % self.prepared.len();
        self.connection.exchange(request).await.map(drop)
    }
}
