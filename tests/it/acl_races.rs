//! Tests with real agents that a write follows the current owner of its target and the current security mode, and that
//! a deleted token does not return unnoticed.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::acl::{MANAGEMENT, ask, instances, machine, manage};
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

const TOKEN: &str = "22222222-2222-4222-8222-222222222222";

/// Starts a server with `initial_management` and a client without it, and gives [`TOKEN`] these rules.
fn cluster(rules: &str) -> (Machine, Machine) {
    let server = machine("s1", &["-server", "-bootstrap"]).started();
    let flags = [
        "-retry-join",
        &server.address.to_string(),
        "-hcl",
        r#"acl { enabled = true, default_policy = "deny" }"#,
    ];
    let client = Machine::agent("c1", &flags).started();
    let current = format!("={}", corediscover_base::protocol::CURRENT);
    let is_raise =
        |line: &str| line.contains("raised the cluster's protocol version") && line.contains(&current);
    eventually(TIMEOUT, "the cluster uses the current protocol version", || {
        server.log().lines().any(is_raise).then_some(())
    });
    manage(&client, "PUT", "/v1/acl/policy", &json!({"Name": "own", "Rules": rules}));
    manage(&client, "PUT", "/v1/acl/token", &json!({"SecretID": TOKEN, "Policies": [{"Name": "own"}]}));
    (server, client)
}

#[test]
fn token_never_replaces_a_service_that_root_registers_at_the_same_time() {
    const ROUNDS: usize = 20;
    let (server, client) = cluster(r#"service "mine" { policy = "write" }"#);
    let path = "/v1/catalog/register";
    manage(&server, "PUT", path, &json!({"Node": "host", "Address": "10.0.0.1"}));
    let body = |id: usize, name: &str| json!({"Node": "host", "SkipNodeUpdate": true, "Service": {"ID": id.to_string(), "Service": name}});
    let register = |id| ask(&client, TOKEN, "PUT", path, &body(id, "mine")).unwrap();
    for id in 0..ROUNDS {
        assert_eq!(register(id).0, 200);
        std::thread::scope(|scope| {
            let root = scope.spawn(|| manage(&server, "PUT", path, &body(id, "db")));
            while !root.is_finished() {
                let (status, text) = register(id);
                assert!([200, 403].contains(&status), "{status} {text}");
            }
        });
    }
    assert_eq!(register(ROUNDS).0, 200);
    eventually(TIMEOUT, "the client's replica has all of root's services, and the token's last one", || {
        (["db", "mine"].map(|name| instances(&client, MANAGEMENT, name)) == [Some(ROUNDS), Some(1)])
            .then_some(())
    });
}

#[test]
fn deletion_of_the_configured_management_token_names_the_setting() {
    let (server, client) = cluster(r#"acl = "write""#);
    let token: Value =
        serde_json::from_str(&manage(&server, "GET", "/v1/acl/token/self", &Value::Null)).unwrap();
    let delete = format!("corediscover acl token delete -token {TOKEN} -id {}", token["AccessorID"]);
    // The server refuses. The client does not know the server's configuration, so the command warns.
    for (agent, wanted) in [(&server, 1), (&client, 0)] {
        let (code, _, errors) = agent.types(&delete);
        assert!(code == wanted && errors.contains("`acl.tokens.initial_management`"), "{code} {errors}");
    }
    eventually(TIMEOUT, "the leader reports the new token", || {
        server.log().contains("creating a management token").then_some(())
    });
}

#[test]
fn write_that_began_without_acls_is_denied_once_the_cluster_is_secured() {
    let server = Machine::agent(
        "s1",
        &["-server", "-bootstrap", "-encrypt", "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s="],
    )
    .started();
    formed(&[&server], 1);
    let mut stream = TcpStream::connect(server.socket(8500)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    // The body of a snapshot may take ten minutes.
    let headers = "Host: localhost\r\nConnection: close\r\nExpect: 100-continue\r\nContent-Length: 1";
    write!(stream, "PUT /v1/snapshot HTTP/1.1\r\n{headers}\r\n\r\n").unwrap();
    let mut interim = [0; 25];
    stream.read_exact(&mut interim).unwrap();
    assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");
    let (code, _, errors) = server.types("corediscover operator security on");
    assert_eq!(code, 0, "{errors}");
    eventually(TIMEOUT, "writes need a token", || {
        ask(&server, "", "PUT", "/v1/kv/a", &json!(1)).filter(|(status, _)| *status == 403)
    });
    stream.write_all(b"x").unwrap();
    let response = std::io::read_to_string(stream).unwrap();
    assert!(response.starts_with("HTTP/1.1 403 "), "{response}");
}
