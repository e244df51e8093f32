//! Tests of the HTTP transport: methods, paths, limits, timeouts, sockets and shutdown.

use std::sync::Arc;
use std::time::Duration;

use corediscover_catalog::state::{Command, Condition, KvWrite};
use corediscover_host::tls::{self, Trust};
use socket2::{Domain, SockAddr, Socket, Type};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;

use super::{Client, TestApi};
use crate::{Access, Address, Limits, Settings, bind};

/// Longer than any test may take.
const DEADLINE: Duration = Duration::from_mins(1);

#[tokio::test]
async fn wrong_methods_get_405_and_unknown_paths_404() {
    let subject = TestApi::start().await;
    let mut client = subject.connect().await;
    for (method, path, allow) in [
        ("POST", "/v1/kv/a", "OPTIONS,GET,PUT,DELETE"),
        ("HEAD", "/v1/agent/self", "OPTIONS,GET"),
        ("GET", "/v1/agent/service/register", "OPTIONS,PUT"),
    ] {
        let reply = client.send(method, path, "").await;
        assert_eq!((reply.status, reply.header("Allow")), (405, Some(allow)), "{method} {path}");
        if method != "HEAD" {
            assert_eq!(reply.text(), format!("method {method} not allowed"));
        }
    }
    let reply = client.send("OPTIONS", "/v1/catalog/nodes", "").await;
    assert_eq!((reply.status, reply.header("Allow")), (200, Some("OPTIONS,GET")));
    let text = "Invalid URL path: not a recognized HTTP API endpoint\n";
    for path in ["/v1/peerings", "/v1/nothing", "/nothing"] {
        subject.expect(path, 404, text).await;
    }
    for path in ["/v1/kv/%ff", "/v1/kv/%zz"] {
        subject.expect(path, 400, "400 Bad Request").await;
    }
}

#[tokio::test]
async fn pretty_output_is_indented_and_ends_in_a_newline() {
    let subject = TestApi::start().await;
    subject.expect("/v1/catalog/datacenters?pretty=0", 200, "[\n    \"dc1\"\n]\n").await;
    let always = TestApi::start_with(Settings::default(), &[], true).await;
    always.expect("/v1/catalog/datacenters", 200, "[\n    \"dc1\"\n]\n").await;
    always.expect("/v1/kv/none", 404, "").await;
}

#[tokio::test]
async fn one_connection_serves_many_requests() {
    let subject = TestApi::start().await;
    let mut client = subject.connect().await;
    for _ in 0..50 {
        assert_eq!(client.send("PUT", "/v1/kv/a", "x").await.text(), "true");
        assert_eq!(client.send("GET", "/v1/kv/a?raw", "").await.text(), "x");
    }
}

#[tokio::test]
async fn slow_request_headers_and_bodies_time_out() {
    let short = Duration::from_millis(50);
    let limits = Limits { head_deadline: short, body_deadline: short, ..Limits::default() };
    let subject = TestApi::start_with(Settings { limits, ..Settings::default() }, &[], false).await;
    let begin = std::time::Instant::now();
    let mut slow = subject.connect().await;
    slow.write("GET /v1/kv/a HTTP/1.1\r\nHost: t\r\nX: ").await;
    let rest =
        tokio::time::timeout(DEADLINE, slow.read_to_end()).await.expect("the server closes the connection");
    assert!(!rest.contains("200"), "{rest}");
    let mut slow = subject.connect().await;
    slow.write("PUT /v1/kv/a HTTP/1.1\r\nHost: t\r\nContent-Length: 9\r\n\r\nabc").await;
    let reply = tokio::time::timeout(DEADLINE, slow.read(false)).await.expect("the server responds");
    assert_eq!((reply.status, reply.text()), (408, "Request body was not received in time"));
    assert_eq!(subject.replica.snapshot().kv_count(), 0);
    // The default timeouts are longer, so this shows that the configured ones apply.
    histories::soak::at_most("two timeouts of 50 ms", begin.elapsed(), Duration::from_secs(5));
}

#[tokio::test]
async fn header_timeout_starts_at_the_first_byte() {
    let limits = Limits { head_deadline: Duration::from_millis(200), ..Limits::default() };
    let subject = TestApi::start_with(Settings { limits, ..Settings::default() }, &[], false).await;
    let mut patient = subject.connect().await;
    assert_eq!(patient.send("GET", "/v1/kv/a", "").await.status, 404);
    let mut slow = subject.connect().await;
    slow.write("GET /v1/kv/a HTTP/1.1\r\nHost: t\r\nX: ").await;
    let drops = async {
        loop {
            // Fails as soon as the other side has closed.
            if slow.try_write("x").await.is_err() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(DEADLINE, drops)
        .await
        .expect("the connection is closed while the client still sends");
    assert_eq!(patient.send("GET", "/v1/kv/a", "").await.status, 404, "a pause between requests is allowed");
}

#[tokio::test]
async fn idle_connections_are_closed() {
    let limits = Limits { idle_deadline: Duration::from_millis(50), ..Limits::default() };
    let subject = TestApi::start_with(Settings { limits, ..Settings::default() }, &[], false).await;
    let mut idle = subject.connect().await;
    let rest =
        tokio::time::timeout(DEADLINE, idle.read_to_end()).await.expect("the server closes the connection");
    assert_eq!(rest, "");
}

#[tokio::test]
async fn bodies_have_a_size_limit() {
    let limits = Limits { body_bytes: 100, ..Limits::default() };
    let subject = TestApi::start_with(Settings { limits, ..Settings::default() }, &[], false).await;
    let reply = subject.put("/v1/agent/service/register", &"x".repeat(101)).await;
    assert_eq!(reply.status, 413);
    assert!(
        reply.text().starts_with("Request body(101 bytes) too large, max size: 100 bytes. This is the fixed")
    );
}

#[tokio::test]
async fn chunked_body_is_read_only_up_to_the_limit_that_the_error_names() {
    let limits = Limits { snapshot_bytes: 31 << 20, ..Limits::default() };
    let subject = TestApi::start_with(Settings { limits, ..Settings::default() }, &[], false).await;
    for (path, limit, name) in [
        ("snapshot?dc=dc2", 30 << 20, "another datacenter"),
        ("snapshot?dc=dc1", 31 << 20, "limit for snapshots"),
        ("operator/import", 5 << 20, "one request of an import"),
        ("catalog/register", 1 << 20, "requests other than KV writes"),
        ("kv/a", 512 << 10, "#kv_max_value_size"),
        ("txn", 512 << 10, "#txn_max_req_len"),
    ] {
        let mut client = subject.connect().await;
        let head = format!("PUT /v1/{path} HTTP/1.1\r\nHost: test\r\nTransfer-Encoding: chunked\r\n\r\n");
        // The chunk is never completed.
        client.write(&format!("{head}ffffffff\r\n{}", "x".repeat(limit + 1))).await;
        let reply = tokio::time::timeout(DEADLINE, client.read(false)).await.expect(path);
        let text = reply.text();
        assert!(
            reply.status == 413 && text.contains(&format!("{limit} bytes")) && text.contains(name),
            "{text}"
        );
    }
}

#[tokio::test]
async fn announced_body_over_the_routes_limit_is_refused_before_it_is_sent() {
    let subject = TestApi::start().await;
    let waits = "Expect: 100-continue\r\n";
    for (path, length, expect, status, limit) in [
        ("operator/import", 200 << 20, "", 413, 5 << 20),
        ("operator/import", (5 << 20) + 1, waits, 413, 5 << 20),
        ("snapshot", (256 << 20) + 1, "", 413, 256 << 20),
        ("kv/a", (512 << 10) + 1, waits, 413, 512 << 10),
        ("event/fire/a", 513, waits, 500, 512),
    ] {
        let mut client = subject.connect().await;
        client
            .write(&format!("PUT /v1/{path} HTTP/1.1\r\nHost: t\r\n{expect}Content-Length: {length}\r\n\r\n"))
            .await;
        let reply = tokio::time::timeout(DEADLINE, client.read(false)).await.expect(path);
        assert_eq!(reply.status, status, "{path}");
        assert!(reply.text().contains(&format!(" {limit} bytes")), "{path}: {}", reply.text());
    }
    // A client that sends a slightly too large import without waiting also gets the reason.
    assert_eq!(subject.put("/v1/operator/import", &"x".repeat(6 << 20)).await.status, 413);
}

#[tokio::test]
async fn client_sending_a_large_body_still_receives_the_error() {
    let access = Access { blocked: vec!["/v1/kv/secret".to_owned()], ..Access::default() };
    let subject = TestApi::start_with(Settings { access, ..Settings::default() }, &[], false).await;
    let body = "x".repeat(1 << 20);
    let mut client = subject.connect().await;
    for (method, path, status) in [
        ("PUT", "/v1/kv/secret", 403),
        ("POST", "/v1/kv/a", 405),
        ("PUT", "/v1/kv/a?flags=%zz", 400),
        ("PUT", "/v1/nothing", 404),
    ] {
        assert_eq!(client.send(method, path, &body).await.status, status, "{method} {path}");
    }
    let head = "Host: t\r\nExpect: 100-continue\r\nContent-Length: 9\r\n\r\n";
    client.write(&format!("PUT /v1/kv/secret HTTP/1.1\r\n{head}")).await;
    assert_eq!(client.read(false).await.status, 403, "the server rejects without 100 Continue");
}

#[tokio::test]
async fn request_headers_have_a_size_limit() {
    let subject = TestApi::start().await;
    let mut client = subject.connect().await;
    let reply = client.send("GET", &format!("/v1/kv/{}", "k".repeat(60_000)), "").await;
    assert_eq!(reply.status, 404);
    let mut client = subject.connect().await;
    client.write(&format!("GET /v1/kv/a HTTP/1.1\r\nX: {}", "x".repeat(70_000))).await;
    let response =
        tokio::time::timeout(DEADLINE, client.read(false)).await.expect("the server rejects the request");
    assert_eq!(response.status, 431);
}

#[tokio::test]
async fn loopback_is_exempt_from_the_per_client_limit_but_not_the_total() {
    let limits = Limits { connections_per_client: 2, connections: 4, ..Limits::default() };
    let subject = TestApi::start_with(Settings { limits, ..Settings::default() }, &[], false).await;
    let mut open = Vec::new();
    for _ in 0..4 {
        let mut client = subject.connect().await;
        assert_eq!(client.send("GET", "/v1/kv/a", "").await.status, 404);
        open.push(client);
    }
    let mut fifth = subject.connect().await;
    assert_eq!(fifth.send("GET", "/v1/kv/a", "").await.status, 404, "an idle connection is evicted");
    assert_eq!(open[0].read_to_end().await, "", "the oldest connection is evicted");
    // Blocking queries make all connections busy.
    open[0] = fifth;
    for client in &mut open {
        client.write("GET /v1/kv/a?index=1&wait=10m HTTP/1.1\r\nHost: t\r\n\r\n").await;
    }
    let mut refused = false;
    let until = tokio::time::Instant::now() + DEADLINE;
    while !refused && tokio::time::Instant::now() < until {
        // A connection counts as idle until its query has arrived.
        let mut client = subject.connect().await;
        refused = client.read_to_end().await.starts_with("HTTP/1.1 429 ");
    }
    assert!(refused, "the total limit applies");
    drop(open);
    let mut responded = false;
    let until = tokio::time::Instant::now() + DEADLINE;
    while !responded && tokio::time::Instant::now() < until {
        let mut client = subject.connect().await;
        client.write("GET /v1/kv/a HTTP/1.1\r\nHost: t\r\nConnection: close\r\n\r\n").await;
        responded = client.read_to_end().await.contains(" 404 ");
    }
    assert!(responded, "closed connections free their slots");
}

#[tokio::test]
async fn connection_limit_does_not_evict_a_response_in_progress() {
    // Larger than the kernel's socket buffers.
    const LENGTH: usize = 32 << 20;
    let limits = Limits { connections: 2, ..Limits::default() };
    let subject = TestApi::start_with(Settings { limits, ..Settings::default() }, &[], false).await;
    let value = vec![b'v'; LENGTH].into();
    let write = KvWrite { key: "long".to_owned(), value, flags: 0, condition: Condition::None };
    subject.consensus.apply(&Command::KvWrite(write)).unwrap();
    let mut download = subject.connect().await;
    download.write("GET /v1/kv/long?raw HTTP/1.1\r\nHost: t\r\n\r\n").await;
    let mut log = subject.connect().await;
    log.write("GET /v1/agent/monitor HTTP/1.1\r\nHost: t\r\n\r\n").await;
    for client in [&download, &log] {
        assert_eq!(client.stream.peek(&mut [0]).await.unwrap(), 1, "the response has started");
    }
    let mut third = subject.connect().await;
    let refusal =
        tokio::time::timeout(DEADLINE, third.read_to_end()).await.expect("the new connection is refused");
    assert!(refusal.starts_with("HTTP/1.1 429 "), "{refusal}");
    assert_eq!(download.read(false).await.body.len(), LENGTH);
    assert_eq!(subject.get("/v1/kv/none").await.status, 404, "the connection is idle after the download");
    assert_eq!(log.read(true).await.status, 200);
}

#[tokio::test]
async fn a_unix_socket_serves_the_same_api() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("http.sock");
    let address: Address = format!("unix://{}", path.display()).parse().unwrap();
    let subject = TestApi::start_with(Settings::default(), std::slice::from_ref(&address), false).await;
    let mut client = Client::new(UnixStream::connect(&path).await.unwrap());
    assert_eq!(client.send("GET", "/v1/catalog/datacenters", "").await.text(), r#"["dc1"]"#);
    let error = bind(std::slice::from_ref(&address)).await.err().unwrap();
    assert!(format!("{error:#}").contains("another process listens on this socket"), "{error:#}");
    subject.stop.cancel();
    assert_eq!(client.read_to_end().await, "");
    assert!(!path.exists(), "the socket is removed");
    assert!("unix://relative".parse::<Address>().is_err());
    assert!("nowhere".parse::<Address>().is_err());
}

#[tokio::test]
async fn does_not_replace_a_unix_socket_with_a_full_backlog() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("http.sock");
    let address: Address = format!("unix://{}", path.display()).parse().unwrap();
    let busy = Socket::new(Domain::UNIX, Type::STREAM, None).unwrap();
    busy.bind(&SockAddr::unix(&path).unwrap()).unwrap();
    busy.listen(0).unwrap();
    let mut waiting = Vec::new();
    while let Ok(stream) = UnixStream::connect(&path).await {
        waiting.push(stream);
    }
    let error = bind(std::slice::from_ref(&address)).await.err().expect("the socket is in use");
    assert!(format!("{error:#}").contains("another process listens on this socket"), "{error:#}");
    drop((busy, waiting));
    assert!(path.exists());
    bind(std::slice::from_ref(&address)).await.expect("a stale socket is replaced");
}

#[tokio::test]
async fn https_serves_the_api_and_rejects_plain_http_with_a_message() {
    let subject = TestApi::start().await;
    let connector = TlsConnector::from(Arc::new(tls::client(Trust::Anybody, None).unwrap()));
    let stream = TcpStream::connect(subject.https).await.unwrap();
    let stream = connector.connect("localhost".try_into().unwrap(), stream).await.unwrap();
    let mut client = Client::new(stream);
    for _ in 0..2 {
        assert_eq!(client.send("GET", "/v1/catalog/datacenters", "").await.text(), r#"["dc1"]"#);
    }
    let mut plain = Client::new(TcpStream::connect(subject.https).await.unwrap());
    plain.write("GET /v1/catalog/datacenters HTTP/1.1\r\nHost: t\r\n\r\n").await;
    let response = plain.read_to_end().await;
    assert!(response.ends_with("Client sent an HTTP request to an HTTPS server.\n"), "{response}");
}

#[tokio::test]
async fn shutdown_closes_idle_connections_and_ends_blocking_queries_with_503() {
    let subject = TestApi::start().await;
    let mut idle = subject.connect().await;
    assert_eq!(idle.send("GET", "/v1/kv/a", "").await.status, 404);
    let mut waiting = subject.connect().await;
    waiting.write("GET /v1/kv/a?index=1&wait=10m HTTP/1.1\r\nHost: t\r\n\r\n").await;
    while subject.replica.watched_topics() == 0 {
        tokio::task::yield_now().await;
    }
    subject.stop.cancel();
    let both = async { (idle.read_to_end().await, waiting.read_to_end().await) };
    let (idle, waiting) = tokio::time::timeout(DEADLINE, both).await.expect("both are closed");
    assert_eq!(idle, "");
    assert!(
        waiting.starts_with("HTTP/1.1 503 ") && waiting.ends_with("The agent is shutting down"),
        "{waiting}"
    );
}
