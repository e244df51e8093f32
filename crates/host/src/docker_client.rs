//! Creates clients of Docker's API. bollard's own TCP transport would resolve host names with `getaddrinfo`.
//!
//! Requests name no API version, so the engine uses its own. A client outlives upgrades and downgrades of the engine, after
//! which a version that was negotiated once may be refused: Docker 29.0 does not accept the version of Docker 20.10.

use bollard::errors::Error;
use bollard::models::ImageInspect;
use bollard::query_parameters::InspectImageOptions;
use bollard::{BollardRequest, ClientVersion, Docker};
use futures_util::TryFutureExt as _;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;

use super::names;

/// The version that bollard assumes. From 1.42 on, it would take the content type `raw-stream` for proof of a terminal,
/// although Docker 20.10 and Podman also use that type for multiplexed output.
const ASSUMED_VERSION: ClientVersion = ClientVersion { major_version: 1, minor_version: 41 };

/// Creates a client for `unix://PATH`, `tcp://HOST:PORT` or `http://HOST:PORT`. It sends no request.
pub fn new(host: &str, timeout_seconds: u64) -> Result<Docker, Error> {
    let docker = if let Some(path) = host.strip_prefix("unix://") {
        Docker::connect_with_unix(path, timeout_seconds, &ASSUMED_VERSION)
    } else if let Some(address) = host.strip_prefix("tcp://").or_else(|| host.strip_prefix("http://")) {
        let client =
            Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build(names::connector());
        let transport = move |request: BollardRequest| client.request(request).map_err(Error::from);
        let url = format!("http://{address}");
        Docker::connect_with_custom_transport(transport, Some(url), timeout_seconds, &ASSUMED_VERSION)
    } else {
        Err(Error::UnsupportedURISchemeError { uri: host.to_owned() })
    };
    Ok(docker?.with_request_modifier(without_version))
}

/// Creates a client as [`new`] does, and checks that an engine responds.
pub async fn connect(host: &str, timeout_seconds: u64) -> Result<Docker, Error> {
    let docker = new(host, timeout_seconds)?;
    docker.version().await?;
    Ok(docker)
}

fn without_version(mut request: BollardRequest) -> BollardRequest {
    let uri = request.uri().to_string().replacen(&format!("/v{ASSUMED_VERSION}/"), "/", 1);
    *request.uri_mut() = uri.parse().expect("a URI stays valid without one segment of its path");
    request
}

/// Describes a local image. The request has no options, so that every version of the API accepts it.
pub async fn inspect_image(docker: &Docker, reference: &str) -> Result<ImageInspect, Error> {
    docker.inspect_image(reference, None::<InspectImageOptions>).await
}

#[cfg(test)]
mod tests {
    use bollard::container::LogOutput;
    use futures_util::TryStreamExt as _;
    use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
    use tokio::net::{TcpListener, UnixListener};

    /// Responds like a Podman that announces a recent API, and still labels multiplexed output as `raw-stream`.
    async fn respond(stream: impl AsyncRead + AsyncWrite + Unpin) {
        let (mut stream, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
        }
        let (status, body) = match head.split([' ', '?']).nth(1).unwrap() {
            "/version" => (200, r#"{"ApiVersion": "1.44"}"#),
            "/images/localhost/v1.41/web:1/json" => (200, r#"{"Id": "image"}"#),
            "/containers/web/json" => (200, r#"{"Config": {"Tty": false}}"#),
            "/containers/web/logs" => (200, "\x02\0\0\0\0\0\0\x03no\n"),
            _ => (400, r#"{"message": "client version is too old"}"#),
        };
        let response = format!(
            "HTTP/1.1 {status} X\r\nApi-Version: 1.44\r\nContent-Type: application/vnd.docker.raw-stream\r\n\
             Connection: close\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(response.as_bytes()).await.unwrap();
    }

    #[tokio::test]
    async fn requests_name_no_version_and_output_labelled_as_raw_is_demultiplexed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        let unix = UnixListener::bind(&path).unwrap();
        let tcp = TcpListener::bind((std::net::Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let hosts = [format!("unix://{}", path.display()), format!("tcp://{}", tcp.local_addr().unwrap())];
        let engine = async {
            loop {
                tokio::select! {
                    accepted = unix.accept() => respond(accepted.unwrap().0).await,
                    accepted = tcp.accept() => respond(accepted.unwrap().0).await,
                }
            }
        };
        let requests = async {
            for host in hosts {
                let docker = super::connect(&host, 60).await.unwrap();
                let image = super::inspect_image(&docker, "localhost/v1.41/web:1").await.unwrap();
                assert_eq!(image.id.as_deref(), Some("image"));
                let output: Vec<_> = docker.logs("web", None).try_collect().await.unwrap();
                assert_eq!(output, [LogOutput::StdErr { message: "no\n".into() }]);
            }
        };
        tokio::select! {
            () = engine => {}
            () = requests => {}
        }
    }
}
