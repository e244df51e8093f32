//! Tests the HTTP API on a Unix socket plus a TCP address, with the restrictions and headers of `http_config`.

use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::Path;

use corediscover_host::files::{MODE_PRIVATE, write_atomic};

use crate::support::corediscover;
use crate::support::machine::{Machine, formed};

fn unix_request(socket: &Path, method: &str, path: &str) -> String {
    let mut stream = UnixStream::connect(socket).unwrap();
    let head =
        format!("{method} {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn serves_unix_socket_and_tcp_address_and_enforces_http_config() {
    let dir = tempfile::tempdir().unwrap();
    let (settings, socket) = (dir.path().join("agent.json"), dir.path().join("http.sock"));
    let machine =
        Machine::agent("ruled", &["-server", "-bootstrap", "-config-file", &settings.display().to_string()]);
    let text = serde_json::json!({
        "addresses": { "http": format!("unix://{} {}", socket.display(), machine.address) },
        "unix_sockets": { "mode": "0770" },
        "http_config": {
            "response_headers": { "Access-Control-Allow-Origin": "*" },
            "block_endpoints": ["/v1/agent/force-leave"],
            "allow_write_http_from": ["10.0.0.0/8"]
        }
    });
    write_atomic(&settings, text.to_string().as_bytes(), MODE_PRIVATE).unwrap();
    let machine = machine.started();
    formed(&[&machine], 1);
    assert_eq!(std::fs::metadata(&socket).unwrap().permissions().mode() & 0o777, 0o770);

    // Test machines are on 127.0.0.0/8, which `allow_write_http_from` does not include.
    let (status, head, body) = machine.request("PUT", "/v1/kv/a", b"x").unwrap();
    assert_eq!((status, body.as_slice()), (403, &b"Access is restricted"[..]));
    assert!(head.contains("access-control-allow-origin: *"), "{head}");
    assert!(
        unix_request(&socket, "PUT", "/v1/kv/a").ends_with("true"),
        "only file permissions restrict the socket"
    );
    assert_eq!(machine.request("GET", "/v1/kv/a?raw", b"").unwrap().0, 200);
    assert!(unix_request(&socket, "PUT", "/v1/agent/force-leave/x").starts_with("HTTP/1.1 403 "));

    let mut command = corediscover();
    command.args(["members"]).env("CONSUL_HTTP_ADDR", format!("unix://{}", socket.display()));
    let output = command.output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("ruled"), "{output:?}");
}
