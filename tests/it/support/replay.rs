//! An HTTP server that returns responses which were recorded from a real program.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

/// Reads a file in `tests/fixtures`.
pub(crate) fn recorded(name: &str) -> Vec<u8> {
    std::fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name)).unwrap()
}

pub(crate) struct Replay {
    pub(crate) address: SocketAddr,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    responses: BTreeMap<String, (u16, Vec<u8>)>,
    requests: Vec<String>,
}

impl Replay {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind((super::loopback(), 0)).unwrap();
        let server = Self { address: listener.local_addr().unwrap(), state: Arc::default() };
        let state = server.state.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // The client may have been stopped.
                drop(respond(&stream, &state));
            }
        });
        server
    }

    /// Sets the response to a request such as `GET /v1/snapshot`. Other requests get 404.
    pub(crate) fn on(&self, request: &str, status: u16, body: impl Into<Vec<u8>>) {
        self.state.lock().responses.insert(request.to_owned(), (status, body.into()));
    }

    /// The requests so far that begin with `start`, with their headers and bodies.
    pub(crate) fn received(&self, start: &str) -> Vec<String> {
        self.state.lock().requests.iter().filter(|request| request.starts_with(start)).cloned().collect()
    }
}

fn respond(mut stream: &TcpStream, state: &Mutex<State>) -> std::io::Result<()> {
    let (mut reader, mut request) = (BufReader::new(stream), String::new());
    while reader.read_line(&mut request)? > "\r\n".len() {}
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    reader.take(length.unwrap_or(0)).read_to_string(&mut request)?;
    let mut state = state.lock();
    let line = request.split(" HTTP/").next().unwrap_or_default();
    let (status, body) = state.responses.get(line).cloned().unwrap_or((404, Vec::new()));
    state.requests.push(request);
    write!(stream, "HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len())?;
    stream.write_all(&body)
}
