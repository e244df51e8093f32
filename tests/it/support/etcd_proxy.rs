//! A TCP proxy for etcd that recognises the bootstrap steps and can block all traffic at one of them. It can
//! also report an older etcd version. It parses HTTP/1 requests (v2 API) and HTTP/2 frames (v3 API).

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use super::loopback;

/// The beginning of every HTTP/2 connection.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEAD_BYTES: usize = 9;
/// The flag of a stream's last frame.
const END_STREAM: u8 = 1;

/// A write to etcd during cluster bootstrap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Claim,
    Freeze,
    /// The first machine binds itself to the certificate.
    Bind,
    /// The second machine binds itself, which makes a majority of the three.
    BindSecond,
    Form,
}

/// Whether the traffic is blocked before or after the write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Moment {
    /// etcd does not receive the write, and everything else continues.
    Before,
    /// etcd executes the write, but no client gets a response.
    After,
}

#[derive(Default)]
struct State {
    stop_at: Option<(Step, Moment)>,
    reached: bool,
    /// Whether all traffic is blocked, in both directions.
    stopped: bool,
    streams: Vec<TcpStream>,
    /// The forwarded requests, as strings.
    seen: Vec<String>,
}

struct Shared {
    upstream: SocketAddr,
    /// A fake response to `/version`. If it is set, the proxy also rejects the v3 API.
    version: Option<String>,
    state: Mutex<State>,
    changed: Condvar,
}

/// A running proxy. Its threads exit when their connections close.
pub(crate) struct Proxy {
    address: SocketAddr,
    shared: Arc<Shared>,
}

impl Proxy {
    /// Starts a proxy for `upstream`.
    pub(crate) fn start(upstream: SocketAddr) -> Self {
        Self::new(upstream, None)
    }

    /// Like [`Proxy::start`], but reports `version` as the etcd version.
    pub(crate) fn start_as(upstream: SocketAddr, version: &str) -> Self {
        Self::new(upstream, Some(format!(r#"{{"etcdserver":"{version}","etcdcluster":"{version}"}}"#)))
    }

    fn new(upstream: SocketAddr, version: Option<String>) -> Self {
        let listener = TcpListener::bind((loopback(), 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let shared = Arc::new(Shared { upstream, version, state: Mutex::default(), changed: Condvar::new() });
        let accepting = Arc::clone(&shared);
        std::thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let shared = Arc::clone(&accepting);
                std::thread::spawn(move || shared.serve(client));
            }
        });
        Self { address, shared }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Sets the step at which traffic is blocked, and lifts any earlier block.
    pub(crate) fn stop_at(&self, step: Step, moment: Moment) {
        self.go_on(Some((step, moment)));
    }

    /// Waits until a client has attempted the step.
    #[track_caller]
    pub(crate) fn wait_reached(&self, deadline: Duration) {
        let state = self.shared.lock();
        let waited = self.shared.changed.wait_timeout_while(state, deadline, |state| !state.reached).unwrap();
        assert!(!waited.1.timed_out(), "the step was not reached; seen: {:#?}", waited.0.seen);
    }

    /// Closes all connections and accepts new ones.
    pub(crate) fn open(&self) {
        self.go_on(None);
    }

    fn go_on(&self, stop_at: Option<(Step, Moment)>) {
        let mut state = self.shared.lock();
        for stream in state.streams.drain(..) {
            let _ended_already = stream.shutdown(Shutdown::Both);
        }
        state.stop_at = stop_at;
        state.reached = false;
        state.stopped = false;
    }

    /// The forwarded requests, percent-decoded.
    pub(crate) fn seen(&self) -> Vec<String> {
        self.shared.lock().seen.clone()
    }
}

impl Shared {
    fn lock(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Handles one connection until any error occurs.
    fn serve(self: Arc<Self>, client: TcpStream) -> Option<()> {
        let upstream = TcpStream::connect(self.upstream).ok()?;
        {
            let mut state = self.lock();
            if state.stopped {
                return None;
            }
            state.streams.extend([client.try_clone().ok()?, upstream.try_clone().ok()?]);
        }
        let (mut from, mut to) = (upstream.try_clone().ok()?, client.try_clone().ok()?);
        let downward = Arc::clone(&self);
        std::thread::spawn(move || {
            let mut buffer = vec![0; 1 << 16];
            while let Ok(length @ 1..) = from.read(&mut buffer) {
                // While traffic is blocked, responses are dropped but connections stay open.
                if !downward.lock().stopped && to.write_all(&buffer[..length]).is_err() {
                    break;
                }
            }
            let _ended_already = to.shutdown(Shutdown::Both);
        });
        let ended = self.forward(&client, &upstream);
        let _ended_already = (client.shutdown(Shutdown::Both), upstream.shutdown(Shutdown::Both));
        ended
    }

    fn forward(&self, mut client: &TcpStream, mut upstream: &TcpStream) -> Option<()> {
        let mut first = vec![0; PREFACE.len()];
        // Every request is longer than this.
        client.read_exact(&mut first).ok()?;
        if first == PREFACE {
            if self.version.is_some() {
                return None;
            }
            upstream.write_all(&first).ok()?;
            let mut half: Option<Vec<u8>> = None;
            loop {
                let mut frame = vec![0; FRAME_HEAD_BYTES];
                client.read_exact(&mut frame).ok()?;
                let length = usize::from(frame[0]) << 16 | usize::from(frame[1]) << 8 | usize::from(frame[2]);
                frame.resize(FRAME_HEAD_BYTES + length, 0);
                client.read_exact(&mut frame[FRAME_HEAD_BYTES..]).ok()?;
                let stream = |frame: &[u8]| frame[5..FRAME_HEAD_BYTES].to_vec();
                let is_last = |frame: &[u8]| frame[4] & END_STREAM != 0;
                match &half {
                    // Forward the remaining frames of the last request before the block.
                    Some(unfinished) if *unfinished == stream(&frame) => {
                        upstream.write_all(&frame).ok()?;
                        if is_last(&frame) {
                            half = None;
                        }
                    }
                    Some(_) => {}
                    None => {
                        let last = self.pass(&frame, upstream)?;
                        half = (last && !is_last(&frame)).then(|| stream(&frame));
                    }
                }
            }
        }
        let mut request = first;
        loop {
            let end = loop {
                if let Some(end) = request.windows(4).position(|window| window == b"\r\n\r\n") {
                    break end + 4;
                }
                read_more(client, &mut request)?;
            };
            let head = String::from_utf8_lossy(&request[..end]).to_lowercase();
            let length = head.split("content-length: ").nth(1).and_then(|rest| rest.split('\r').next());
            let length: usize = length.map_or(0, |text| text.parse().unwrap());
            while request.len() < end + length {
                read_more(client, &mut request)?;
            }
            let rest = request.split_off(end + length);
            match &self.version {
                Some(version) if head.starts_with("get /version ") => {
                    let length = version.len();
                    let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{version}");
                    client.write_all(response.as_bytes()).ok()?;
                }
                _ => {
                    self.pass(&request, upstream)?;
                }
            }
            request = rest;
        }
    }

    /// Forwards a request or frame unless traffic is blocked. Returns whether it was the last one before the
    /// block, or `None` if it is the step to block before.
    fn pass(&self, bytes: &[u8], mut upstream: &TcpStream) -> Option<bool> {
        let text = decoded(bytes);
        let mut state = self.lock();
        if state.stopped {
            // Keep the connection open: etcd cancels the requests of a client that disconnects.
            return Some(false);
        }
        let stops = state.stop_at.filter(|(wanted, _)| step_of(&text) == Some(*wanted));
        if let Some((_, Moment::Before)) = stops {
            state.reached = true;
            self.changed.notify_all();
            return None;
        }
        // Fails if the connection was closed meanwhile; then etcd has not received the step.
        upstream.write_all(bytes).ok()?;
        if stops.is_some() {
            state.reached = true;
            state.stopped = true;
            self.changed.notify_all();
        }
        state.seen.push(text);
        Some(stops.is_some())
    }
}

fn read_more(mut from: &TcpStream, bytes: &mut Vec<u8>) -> Option<()> {
    let mut buffer = [0; 4096];
    match from.read(&mut buffer) {
        Ok(length @ 1..) => bytes.extend_from_slice(&buffer[..length]),
        _ => return None,
    }
    Some(())
}

/// The step that a request belongs to. Both APIs send keys and values as text; reads only contain the prefix.
fn step_of(text: &str) -> Option<Step> {
    if text.contains("/cluster") {
        return match bound_in(text)? {
            _ if text.contains("\"formed\":true") => Some(Step::Form),
            0 => Some(Step::Freeze),
            1 => Some(Step::Bind),
            2 => Some(Step::BindSecond),
            _ => None,
        };
    }
    text.contains("/machines/").then_some(Step::Claim)
}

/// The number of machines bound by the certificate in a request.
pub(crate) fn bound_in(text: &str) -> Option<usize> {
    let (_, after) = text.split_once("\"bound\":[")?;
    let (bound, _) = after.split_once(']')?;
    Some(bound.matches('"').count() / 2)
}

/// The bytes as percent-decoded text.
fn decoded(bytes: &[u8]) -> String {
    let mut plain = Vec::with_capacity(bytes.len());
    let mut rest = bytes;
    while let [first, after @ ..] = rest {
        let hex = |digits: &[u8]| u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok();
        match after.get(..2).and_then(hex) {
            Some(byte) if *first == b'%' => {
                plain.push(byte);
                rest = &after[2..];
            }
            _ => {
                plain.push(*first);
                rest = after;
            }
        }
    }
    String::from_utf8_lossy(&plain).into_owned()
}
