//! A target server for HTTP checks. The path selects the status (`/503` returns 503), and the body echoes the
//! request.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::Arc;

use parking_lot::{RwLock, RwLockWriteGuard};

use super::TIMEOUT;

/// The port of the server in recorded scenarios.
pub(crate) const PORT: u16 = 18080;

/// Controls when a server responds.
#[derive(Clone, Default)]
pub(crate) struct Gate(Arc<RwLock<()>>);

impl Gate {
    /// Holds back the responses to new connections until the guard is dropped.
    pub(crate) fn close(&self) -> RwLockWriteGuard<'_, ()> {
        self.0.write()
    }
}

/// Serves at this address until the tests end.
pub(crate) fn serve(address: Ipv4Addr) {
    serve_behind(Gate::default(), address);
}

/// Like [`serve`], but responds only while `gate` is open.
pub(crate) fn serve_behind(gate: Gate, address: Ipv4Addr) {
    let listener = TcpListener::bind((address, PORT)).unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            drop(gate.0.read());
            // Each connection has a thread, because a TCP check connects and sends nothing. Errors are ignored, because
            // a client may disconnect before it has the response.
            std::thread::spawn(move || drop(stream.and_then(answer)));
        }
    });
}

fn answer(stream: TcpStream) -> std::io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut stream = BufReader::new(stream);
    let mut first = String::new();
    if stream.read_line(&mut first)? == 0 {
        return Ok(());
    }
    let mut words = first.split(' ');
    let (method, path) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let (mut length, mut probe) = (0, "-".to_owned());
    loop {
        let mut line = String::new();
        stream.read_line(&mut line)?;
        let Some((name, value)) = line.trim_end().split_once(": ") else { break };
        match name.to_ascii_lowercase().as_str() {
            "content-length" => length = value.parse().unwrap_or_default(),
            "x-probe" if probe == "-" => value.clone_into(&mut probe),
            _ => {}
        }
    }
    let mut sent = vec![0; length];
    stream.read_exact(&mut sent)?;
    let sent = if sent.is_empty() { "-".into() } else { String::from_utf8_lossy(&sent) };
    let body = format!("{method} {path} {probe} {sent}\n");
    let code = path.get(1..4).and_then(|code| code.parse::<u16>().ok()).unwrap_or(200);
    let location = if code == 302 { "Location: /200\r\n" } else { "" };
    let shown = if method == "HEAD" || code == 204 { "" } else { &body };
    let length = if code == 204 { 0 } else { body.len() };
    let head = format!("HTTP/1.1 {code} \r\n{location}Content-Length: {length}\r\nConnection: close\r\n\r\n");
    stream.get_mut().write_all(format!("{head}{shown}").as_bytes())
}
