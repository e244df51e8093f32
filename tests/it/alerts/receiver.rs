//! A webhook on loopback, which records the requests that it accepts.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use serde_json::Value;

use crate::support::machine::TIMEOUT;
use crate::support::{eventually, loopback};

/// The part of the URLs that must appear nowhere.
pub(super) const SECRET: &str = "T0k3n-4417";

#[derive(Debug, Clone)]
pub(super) struct Request {
    /// The request line and the headers.
    pub(super) head: Vec<String>,
    pub(super) body: String,
}

#[derive(Default)]
struct State {
    /// The status with which the webhook refuses requests.
    refusal: Option<u16>,
    accepted: Vec<Request>,
    heartbeats: usize,
}

pub(super) struct Receiver {
    pub(super) address: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl Receiver {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind((loopback(), 0)).unwrap();
        let receiver = Self { address: listener.local_addr().unwrap(), state: Arc::default() };
        let state = receiver.state.clone();
        // An agent that the test kills can leave a request unfinished.
        std::thread::spawn(move || {
            listener.incoming().flatten().for_each(|stream| drop(serve(&stream, &state)));
        });
        receiver
    }

    pub(super) fn url(&self, name: &str) -> String {
        format!("http://{}/{name}/{SECRET}", self.address)
    }

    pub(super) fn refuse_with(&self, status: Option<u16>) {
        self.state.lock().unwrap().refusal = status;
    }

    pub(super) fn requests(&self) -> Vec<Request> {
        self.state.lock().unwrap().accepted.clone()
    }

    pub(super) fn heartbeats(&self) -> usize {
        self.state.lock().unwrap().heartbeats
    }

    /// The accepted JSON events whose problem has an id with this prefix, as `TRANSITION ID`.
    pub(super) fn events(&self, prefix: &str) -> Vec<String> {
        let bodies = self
            .requests()
            .into_iter()
            .filter_map(|request| serde_json::from_str::<Value>(&request.body).ok());
        let events = bodies.flat_map(|body| body["Events"].as_array().cloned().unwrap_or_default());
        let describe = |event: Value| {
            let id = event["Problem"]["ID"].as_str().unwrap();
            id.starts_with(prefix).then(|| format!("{} {id}", event["Transition"].as_str().unwrap()))
        };
        events.filter_map(describe).collect()
    }

    #[track_caller]
    pub(super) fn wait_for(&self, event: &str) {
        eventually(TIMEOUT, event, || self.events("").iter().any(|one| one.starts_with(event)).then_some(()));
    }
}

fn serve(stream: &TcpStream, state: &Mutex<State>) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> =
        (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    let line = head.first().cloned().unwrap_or_default();
    let mut state = state.lock().unwrap();
    let status = if line.starts_with("GET /beat/") {
        state.heartbeats += 1;
        200
    } else if line.starts_with("POST /hook/") {
        if state.refusal.is_none() {
            state.accepted.push(Request { head, body: String::from_utf8(body).unwrap() });
        }
        state.refusal.unwrap_or(200)
    } else if line.starts_with("POST /moved/") {
        307
    } else {
        404
    };
    // Like many servers, this one repeats the path in its response.
    let headers = format!("location: /hook/{SECRET}\r\nconnection: close\r\ncontent-length: {}", line.len());
    write!(reader.get_mut(), "HTTP/1.1 {status} \r\n{headers}\r\n\r\n{line}")
}
