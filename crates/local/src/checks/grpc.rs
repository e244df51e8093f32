//! gRPC checks: query the server's `grpc.health.v1.Health` service.

use std::time::Duration;

use corediscover_catalog::health::ProbeTls;
use corediscover_catalog::state::Status;
use corediscover_host::hint::causes;
use hyper_util::rt::TokioIo;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Request, Status as RpcStatus};
use tonic_prost::ProstCodec;

use super::CheckResult;
use super::dial::{Dialer, Protocol, Stream, with_host};

/// The path of the health check method.
const CHECK: &str = "/grpc.health.v1.Health/Check";
/// The status of a healthy service.
const SERVING: i32 = 1;

#[derive(Clone, PartialEq, prost::Message)]
struct HealthCheckRequest {
    /// Empty for the whole server.
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct HealthCheckResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

/// Checks `host:port` or `host:port/service`.
pub(super) async fn probe(
    dialer: &Dialer,
    target: &str,
    tls: Option<&ProbeTls>,
    timeout: Duration,
) -> CheckResult {
    let (address, service) = target.split_once('/').unwrap_or((target, ""));
    let connection = match dialer.connect(address, tls, Protocol::Http2, timeout).await {
        Ok(connection) => connection,
        Err(text) => return (Status::Critical, unavailable(&format!("Error while dialing {text}"))),
    };
    let scheme = if tls.is_some() { "https" } else { "http" };
    let received = tokio::time::timeout(timeout, check(connection, scheme, address, service)).await;
    match received {
        Ok(Ok(SERVING)) => (Status::Passing, format!("gRPC check {target}: success")),
        Ok(Ok(status)) => (Status::Critical, format!("gRPC {target} serving status: {}", name_of(status))),
        Ok(Err(text)) => (Status::Critical, text),
        Err(_) => {
            let text = "rpc error: code = DeadlineExceeded desc = context deadline exceeded";
            (Status::Critical, text.to_owned())
        }
    }
}

/// Formats the error that Go's gRPC client returns when it cannot connect.
fn unavailable(reason: &str) -> String {
    format!(
        "rpc error: code = Unavailable desc = all SubConns are in TransientFailure, latest connection error: \
         connection error: desc = \"transport: {reason}\""
    )
}

async fn check(stream: Box<dyn Stream>, scheme: &str, address: &str, service: &str) -> Result<i32, String> {
    let broken = |error: tonic::transport::Error| unavailable(&causes(&error.into()));
    let mut client = Grpc::new(open(stream, scheme, address).await.map_err(broken)?);
    client.ready().await.map_err(broken)?;
    let request = Request::new(HealthCheckRequest { service: service.to_owned() });
    let codec = ProstCodec::<HealthCheckRequest, HealthCheckResponse>::default();
    match client.unary(request, PathAndQuery::from_static(CHECK), codec).await {
        Ok(response) => Ok(response.into_inner().status),
        Err(error) => Err(failure(&error)),
    }
}

/// Creates a channel over an established connection.
async fn open(
    stream: Box<dyn Stream>,
    scheme: &str,
    address: &str,
) -> Result<Channel, tonic::transport::Error> {
    let address = with_host(address);
    // The origin sets `:scheme`, which some servers compare with the connection. An `https` endpoint would make
    // tonic add a second layer of TLS.
    let origin = Endpoint::from_shared(format!("{scheme}://{address}"))?.uri().clone();
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?.origin(origin);
    let mut stream = Some(TokioIo::new(stream));
    let connector = tower::service_fn(move |_: Uri| {
        let stream = stream.take();
        async move { stream.ok_or_else(|| std::io::Error::other("the server has closed the connection")) }
    });
    endpoint.connect_with_connector(connector).await
}

fn failure(error: &RpcStatus) -> String {
    format!("rpc error: code = {:?} desc = {}", error.code(), error.message())
}

fn name_of(status: i32) -> &'static str {
    match status {
        2 => "NOT_SERVING",
        3 => "SERVICE_UNKNOWN",
        _ => "UNKNOWN",
    }
}
