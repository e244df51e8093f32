//! Runs HTTP checks against a TLS server that requires a client certificate.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use corediscover_catalog::health::CheckKind;
use corediscover_catalog::state::Status;
use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use corediscover_host::tasks::Tasks;
use corediscover_host::tls::{
    self, Authorities, Authority, CertificateRequest, Identity, Issued, Requirements,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::{AgentTls, Board, connectors, definition, http, http_response, probes_with, start, until};

/// Starts the server `web.test`, and returns its address and the TLS settings that it accepts. `respond` gets
/// the request and the server's port, and returns the status and headers.
async fn server(tasks: &Tasks, respond: fn(&str, u16) -> String) -> (SocketAddr, AgentTls) {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let save = |name: &str, issued: &Issued| {
        write_atomic(&path(name), issued.certificate.as_bytes(), MODE_PRIVATE).unwrap();
        write_atomic(&path("key"), issued.key.as_bytes(), MODE_PRIVATE).unwrap();
    };
    save("ca", &tls::new_authority("Test", 1, &[]).unwrap());
    let authority = Authority::read(&path("ca"), &path("key")).unwrap();
    let wanted = CertificateRequest {
        name: "web".to_owned(),
        names: vec!["web.test".to_owned()],
        addresses: vec!["127.0.0.1".parse().unwrap()],
        days: 1,
    };
    save("own", &authority.sign(&wanted).unwrap());
    let identity = Identity::read(&path("own"), &path("key")).unwrap();
    let authorities = Some(Authorities::read(&[path("ca")]).unwrap());

    let requirements = Requirements { authorities: authorities.clone(), ..Requirements::default() };
    let config = tls::server(identity.clone(), requirements, "http/1.1").unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tasks.spawner().start_short("server", async move {
        loop {
            let (connection, _) = listener.accept().await.unwrap();
            let Ok(mut connection) = acceptor.accept(connection).await else { continue };
            let mut request = [0; 4096];
            drop(connection.read(&mut request).await);
            let head = respond(&String::from_utf8_lossy(&request), address.port());
            drop(connection.write_all(http_response(&head, "").as_bytes()).await);
            drop(connection.shutdown().await);
        }
    });
    (address, AgentTls { identity: Some(identity), authorities })
}

#[tokio::test]
async fn https_check_presents_agent_certificate_when_configured() {
    let tasks = Tasks::default();
    let (address, AgentTls { identity, authorities }) = server(&tasks, |_, _| "200 OK".to_owned()).await;
    let kind = http(&format!("https://{address}/"));
    for (identity, status) in [(None, Status::Critical), (identity.clone(), Status::Passing)] {
        let own = AgentTls { identity, authorities: authorities.clone() };
        let (found, output) = probes_with(own).probe(&kind, Duration::from_mins(1), 100).await;
        assert_eq!(found, status, "{output}");
    }
    let board = Board::new();
    let used = start(&board, &tasks.spawner());
    board.order("web", 1, definition(kind));
    until("fails", || board.last().is_some_and(|(status, _)| status == Status::Critical)).await;
    used.store(connectors(AgentTls { identity, authorities }));
    until("passes after a reload", || board.last().is_some_and(|(status, _)| status == Status::Passing))
        .await;
}

#[tokio::test]
async fn redirect_to_the_tls_server_name_keeps_the_credentials() {
    let tasks = Tasks::default();
    let (address, own) = server(&tasks, |request, port| {
        if !request.contains("authorization: Basic ") {
            "401 Unauthorized".to_owned()
        } else if request.starts_with("GET /health/ ") {
            "200 OK".to_owned()
        } else {
            format!("301 Moved\r\nLocation: https://web.test:{port}/health/")
        }
    })
    .await;
    let mut kind = http(&format!("https://me:secret@{address}/health"));
    if let CheckKind::Http { tls_server_name, .. } = &mut kind {
        "web.test".clone_into(tls_server_name);
    }
    let (status, output) = probes_with(own).probe(&kind, Duration::from_mins(1), 100).await;
    assert_eq!(status, Status::Passing, "{output}");
}
