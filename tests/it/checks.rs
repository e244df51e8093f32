//! Tests every kind of health check against real servers on loopback.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;

use bytes::Bytes;
use corediscover_host::files::write_atomic;
use corediscover_host::tls::{self, Identity, Requirements, SharedServerConfig};
use h2::RecvStream;
use h2::server::SendResponse;
use hyper::header::HeaderValue;
use hyper::{HeaderMap, Response};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use crate::support::docker::Container;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{eventually, loopback, target};

/// A stub for `systemctl is-active -- UNIT` that reports only `web` as active.
const SYSTEMCTL: &[u8] = b"#!/bin/sh\ntest \"$3\" = web && echo active && exit\necho failed\nexit 3\n";

/// Starts an HTTP/2 server that implements the gRPC health service.
pub(crate) fn http2_server(
    runtime: &Runtime,
    address: Ipv4Addr,
    tls: Option<SharedServerConfig>,
) -> SocketAddr {
    let listener = TcpListener::bind((address, 0)).unwrap();
    listener.set_nonblocking(true).unwrap();
    let at = listener.local_addr().unwrap();
    let tls = tls.map(Arc::new);
    runtime.spawn(async move {
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        let mut connections = JoinSet::new();
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let tls = tls.clone();
            connections.spawn(async move {
                let Some(tls) = tls else { return serve_http2(stream, "http").await };
                // The handshake fails if the check does not trust the certificate.
                if let Ok(stream) = tls.accept(stream).await {
                    serve_http2(stream, "https").await;
                }
            });
        }
    });
    at
}

/// Like the server of .NET, this one resets a request whose `:scheme` does not match the connection.
async fn serve_http2(stream: impl AsyncRead + AsyncWrite + Unpin, scheme: &str) {
    let Ok(mut connection) = h2::server::handshake(stream).await else { return };
    let mut answers = JoinSet::new();
    while let Some(Ok((request, mut respond))) = connection.accept().await {
        if request.uri().scheme_str() != Some(scheme) {
            respond.send_reset(h2::Reason::PROTOCOL_ERROR);
            continue;
        }
        answers.spawn(answer(request.into_body(), respond));
    }
}

/// Responds to a gRPC health request. The service `down` is unhealthy, `none` is unknown, and all others are
/// healthy.
async fn answer(mut body: RecvStream, mut respond: SendResponse<Bytes>) -> Result<(), h2::Error> {
    let mut sent = Vec::new();
    while let Some(part) = body.data().await {
        sent.extend_from_slice(&part?);
    }
    // The service name follows a 5-byte gRPC header and a 2-byte protobuf field header.
    let (code, status) = match sent.get(7..) {
        Some(b"none") => ("5", None),
        Some(b"down") => ("0", Some(2)),
        _ => ("0", Some(1)),
    };
    let response = Response::builder().header("content-type", "application/grpc").body(()).unwrap();
    let mut stream = respond.send_response(response, false)?;
    if let Some(status) = status {
        stream.send_data(Bytes::copy_from_slice(&[0, 0, 0, 0, 2, 8, status]), false)?;
    }
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static(code));
    trailers.insert("grpc-message", HeaderValue::from_static("unknown service"));
    stream.send_trailers(trailers)
}

/// A check definition, its expected status, and a substring of its expected output.
pub(crate) type Expected = (Value, &'static str, String);

/// Registers the checks and waits until each has its expected status and output.
#[track_caller]
pub(crate) fn expect(machine: &Machine, checks: &[Expected]) {
    for (number, (fields, ..)) in checks.iter().enumerate() {
        let mut check = json!({"ID": number.to_string(), "Name": "a", "Interval": "1s"});
        check.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let (status, _, answer) =
            machine.request("PUT", "/v1/agent/check/register", check.to_string().as_bytes()).unwrap();
        assert_eq!(status, 200, "{check}: {}", String::from_utf8_lossy(&answer));
    }
    for (number, (fields, status, words)) in checks.iter().enumerate() {
        let what = format!("{fields} is {status}: {words}");
        eventually(TIMEOUT, &what, || {
            let found = machine.get("/v1/agent/checks")?[number.to_string()].take();
            let says = found["Output"].as_str()?.contains(words);
            (found["Status"] == *status && says).then_some(())
        });
    }
}

#[test]
fn every_kind_of_check_reports_the_state_of_its_target() {
    let (dir, address, runtime) = (tempfile::tempdir().unwrap(), loopback(), Runtime::new().unwrap());
    write_atomic(&dir.path().join("systemctl"), SYSTEMCTL, 0o755).unwrap();
    let path = format!("PATH={}:{}", dir.path().display(), std::env::var("PATH").unwrap());
    let flags = ["-dev", "-https-port", "8501", "-enable-script-checks"];
    let machine = Machine::agent_at("m1", address, vec!["env".to_owned(), path], &flags).started();
    formed(&[&machine], 1);
    target::serve(address);
    let clear = http2_server(&runtime, address, None);
    let identity = Identity::throw_away(vec!["localhost".to_owned()]).unwrap();
    let secret = SharedServerConfig::new(tls::server(identity, Requirements::default(), "h2").unwrap());
    let secret = http2_server(&runtime, address, Some(secret));
    let silent = UdpSocket::bind((address, 0)).unwrap();
    let silent = (silent.local_addr().unwrap(), silent);
    let elsewhere = r#"{"Node":"other","Address":"10.0.0.9","Service":{"Service":"db"},
        "Check":{"Name":"disk","ServiceID":"db","Status":"warning","Output":"full"}}"#;
    assert!(machine.put("/v1/catalog/register", elsewhere));

    let https = format!("https://{address}:8501/v1/status/leader");
    let unknown = "tls: failed to verify certificate: x509: certificate signed by unknown authority";
    expect(
        &machine,
        &[
            (
                json!({"HTTP": format!("http://{address}:18080/200")}),
                "passing",
                "200 OK Output: GET /200".into(),
            ),
            (json!({"HTTP": https}), "critical", format!("Get \"{https}\": {unknown}")),
            (json!({"HTTP": https, "TLSSkipVerify": true}), "passing", format!("HTTP GET {https}: 200 OK")),
            (
                json!({"HTTP": https, "TLSSkipVerify": true, "TLSServerName": "leader.example"}),
                "passing",
                format!("HTTP GET {https}: 200 OK"),
            ),
            (
                json!({"TCP": format!("{address}:8500")}),
                "passing",
                format!("TCP connect {address}:8500: Success"),
            ),
            (
                json!({"TCP": format!("{address}:8501"), "TCPUseTLS": true, "TLSSkipVerify": true}),
                "passing",
                format!("TCP+TLS connect {address}:8501: Success"),
            ),
            (json!({"TCP": format!("{address}:8501"), "TCPUseTLS": true}), "critical", unknown.into()),
            (
                json!({"UDP": silent.0, "Timeout": "1s"}),
                "passing",
                format!("UDP connect {}: Success", silent.0),
            ),
            (json!({"UDP": format!("{address}:1")}), "critical", "connection refused".into()),
            (json!({"GRPC": clear}), "passing", format!("gRPC check {clear}: success")),
            (
                json!({"GRPC": format!("{secret}/web"), "GRPCUseTLS": true, "TLSSkipVerify": true}),
                "passing",
                format!("gRPC check {secret}/web: success"),
            ),
            (
                json!({"GRPC": format!("{clear}/down")}),
                "critical",
                format!("gRPC {clear}/down serving status: NOT_SERVING"),
            ),
            (
                json!({"GRPC": format!("{clear}/none")}),
                "critical",
                "rpc error: code = NotFound desc = unknown service".into(),
            ),
            (json!({"H2PING": secret, "TLSSkipVerify": true}), "passing", "HTTP2 ping was successful".into()),
            (json!({"H2PING": clear, "H2PingUseTLS": false}), "passing", "HTTP2 ping was successful".into()),
            (json!({"H2PING": clear}), "critical", format!("Failed to dial to {clear}: ")),
            (json!({"Args": ["sh", "-c", "echo hm; exit 1"]}), "warning", "hm\n".into()),
            (json!({"OSService": "web"}), "passing", "Service \"web\" is healthy".into()),
            (json!({"OSService": "db"}), "critical", "service status: failed".into()),
            (
                json!({"AliasNode": "other", "AliasService": "db"}),
                "warning",
                "Aliased check \"disk\" failing: full".into(),
            ),
            (json!({"AliasNode": "none"}), "critical", "could not be found on node none".into()),
        ],
    );
}

mod system {
    use super::*;

    #[test]
    fn docker_check_runs_inside_the_container() {
        let container = Container::run("check", &[]);
        let machine = Machine::agent("m1", &["-dev", "-enable-script-checks"]).started();
        formed(&[&machine], 1);
        expect(
            &machine,
            &[
                (
                    json!({"DockerContainerID": container.id, "Args": ["sh", "-c", "echo $0; exit 1", "inside"]}),
                    "warning",
                    "inside\n".into(),
                ),
                (
                    json!({"DockerContainerID": container.name, "Script": "test -e /bin/httpd"}),
                    "passing",
                    String::new(),
                ),
                (
                    json!({"DockerContainerID": "cd-test-none", "Args": ["true"]}),
                    "critical",
                    "create exec failed for unknown container cd-test-none".into(),
                ),
            ],
        );
    }
}
