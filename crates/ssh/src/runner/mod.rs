//! Runs many short programs through one SSH session.
//!
//! A session costs three round trips, a login shell and sudo. The *runner* is a corediscover process that the workstation
//! starts once, and that then runs one program for each request on its standard input, in one round trip.
//!
//! The runner first prints `GREETING`. Each request and each response is one line of JSON, followed by the bytes that the
//! line counts. This protocol is exchanged between releases, so an incompatible change needs a new command.

mod client;
mod server;

use std::io::{self, BufRead, Read as _, Write};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub(super) use self::client::Runner;
pub use self::server::serve;

const GREETING: &[u8] = b"corediscover runner 1\n";
/// Longer than any command line that Linux accepts.
const LINE_BYTES_MAX: u64 = 8 << 20;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Request {
    words: Vec<String>,
    input_bytes: usize,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Response {
    code: i32,
    stdout_bytes: usize,
    stderr_bytes: usize,
}

fn write_message(to: &mut impl Write, line: &impl Serialize, parts: &[&[u8]]) -> io::Result<()> {
    let mut message = serde_json::to_vec(line)?;
    message.push(b'\n');
    message.extend(parts.concat());
    to.write_all(&message)
}

fn read_line<T: DeserializeOwned>(from: &mut impl BufRead) -> io::Result<T> {
    let mut line = Vec::new();
    from.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
    Ok(serde_json::from_slice(&line)?)
}

fn read_bytes(from: &mut impl BufRead, count: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if from.take(count as u64).read_to_end(&mut bytes)? < count {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(bytes)
}
