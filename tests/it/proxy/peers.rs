//! Service instances and clients for the proxy tests.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

/// The request timeout. HAProxy sends its own response when one of its configured timeouts expires.
pub(super) const REQUEST_WAIT: Duration = Duration::from_mins(1);

/// Reads an HTTP head, up to the empty line. Returns `None` if the connection is closed first.
pub(super) fn head(reader: &mut BufReader<TcpStream>) -> Option<String> {
    let mut head = String::new();
    loop {
        let start = head.len();
        reader.read_line(&mut head).ok().filter(|bytes| *bytes > 0)?;
        if head[start..].trim_end().is_empty() {
            return Some(head);
        }
    }
}

/// Starts a service instance that responds with its name and the request. Returns its port.
pub(super) fn instance(address: Ipv4Addr, name: &str) -> u16 {
    let listener = TcpListener::bind((address, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    serve(listener, name);
    port
}

pub(super) fn serve(listener: TcpListener, name: &str) {
    let name = name.to_owned();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let (stream, name) = (stream.unwrap(), name.clone());
            std::thread::spawn(move || answer(stream, &name));
        }
    });
}

/// Serves the requests on one connection. After a WebSocket upgrade, echoes all bytes.
fn answer(mut stream: TcpStream, name: &str) -> Option<()> {
    let mut reader = BufReader::new(stream.try_clone().ok()?);
    loop {
        let head = head(&mut reader)?;
        if head.contains("upgrade: websocket") {
            let accepted = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n";
            stream.write_all(accepted.as_bytes()).ok()?;
            let mut byte = [0];
            while reader.read_exact(&mut byte).is_ok() {
                stream.write_all(&byte).ok()?;
            }
            return None;
        }
        let body = format!("{name}\n{head}");
        let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(answer.as_bytes()).ok()?;
    }
}

/// An HTTP client that reuses its connection until the server closes it.
pub(super) struct HttpClient {
    address: SocketAddr,
    pub(super) connection: Option<BufReader<TcpStream>>,
}

impl HttpClient {
    pub(super) fn new(address: SocketAddr) -> Self {
        Self { address, connection: None }
    }

    /// Sends a GET request and returns the status and body. On a new connection, `first` is sent before the
    /// request.
    pub(super) fn get(&mut self, first: &str, host: &str, path: &str) -> Option<(u16, String)> {
        let mut connection = if let Some(connection) = self.connection.take() {
            connection
        } else {
            let mut stream = TcpStream::connect(self.address).ok()?;
            stream.set_read_timeout(Some(REQUEST_WAIT)).ok()?;
            stream.write_all(first.as_bytes()).ok()?;
            BufReader::new(stream)
        };
        let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n");
        connection.get_mut().write_all(request.as_bytes()).ok()?;
        let head = head(&mut connection)?;
        let status = head.split(' ').nth(1)?.parse().ok()?;
        let length = head
            .lines()
            .find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok())?;
        let mut body = vec![0; length];
        connection.read_exact(&mut body).ok()?;
        if !head.to_lowercase().contains("connection: close") {
            self.connection = Some(connection);
        }
        Some((status, String::from_utf8(body).ok()?))
    }
}
