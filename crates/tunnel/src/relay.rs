//! The machine's end of a link. It serves the workstation's requests on standard input and output until the input ends.

use anyhow::Context as _;
use corediscover_client::{Client, ClientError};
use corediscover_fleet::pipe::GREETING;
use corediscover_host::bounded::STREAM_BYTES_MAX;
use corediscover_host::hint::{self, advise};
use futures_util::stream;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::http::uri::PathAndQuery;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::message::{
    self, Body, BodyError, CONNECTION_WINDOW_BYTES, MACHINE_TOKEN_PLACEHOLDER, STREAM_WINDOW_BYTES,
    STREAMS_MAX, TOKEN_HEADER,
};
use crate::socket;

/// The clients through which the relay reaches the machine's agent.
#[derive(Clone)]
pub struct AgentClients {
    /// Has root's machine token, if there is one.
    pub as_root: Client,
    /// Has no token, and passes on the token of a request.
    pub anonymous: Client,
}

/// The reason why a relay has no connection to its port.
pub enum ConnectError {
    /// The port's owner has stopped. The workstation looks for its successor.
    Gone(anyhow::Error),
    Failed(anyhow::Error),
}

/// Forwards each request to the agent.
pub async fn serve_agent(clients: AgentClients) -> anyhow::Result<()> {
    serve(move |request| {
        let clients = clients.clone();
        async move { to_agent(&clients, request).await.unwrap_or_else(|error| message::bad_gateway(&error)) }
    })
    .await
}

/// Joins each request to a new connection from `connect`.
pub async fn serve_port<F>(connect: impl Fn() -> F) -> anyhow::Result<()>
where
    F: Future<Output = Result<TcpStream, ConnectError>> + Send + 'static,
{
    serve(|request| {
        let connecting = connect();
        async move {
            match connecting.await {
                Ok(connection) => {
                    let (reader, writer) = connection.into_split();
                    #[allow(clippy::disallowed_methods, reason = "the task ends with the request's body")]
                    tokio::spawn(socket::write(request.into_body(), writer));
                    Response::new(StreamBody::new(socket::frames(reader)).boxed_unsync())
                }
                Err(ConnectError::Gone(error)) => message::text(StatusCode::GONE, hint::answer(&error)),
                Err(ConnectError::Failed(error)) => message::bad_gateway(&error),
            }
        }
    })
    .await
}

async fn serve<F>(respond: impl Fn(Request<Incoming>) -> F) -> anyhow::Result<()>
where
    F: Future<Output = Response<Body>> + Send + 'static,
{
    let mut output = tokio::io::stdout();
    output.write_all(GREETING).await?;
    output.flush().await?;
    let service = service_fn(|request| {
        let response = respond(request);
        async { Ok::<_, !>(response.await) }
    });
    Builder::new(TokioExecutor::new())
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(STREAMS_MAX)
        // These two limits defend public servers. Here, many cancelled requests must not end the others.
        .max_pending_accept_reset_streams(usize::MAX)
        .max_local_error_reset_streams(None)
        .serve_connection(TokioIo::new(tokio::io::join(tokio::io::stdin(), output)), service)
        .await
        .context("the connection to the workstation failed")
}

async fn to_agent(clients: &AgentClients, request: Request<Incoming>) -> anyhow::Result<Response<Body>> {
    let (mut head, body) = request.into_parts();
    let is_root = head.headers.get(TOKEN_HEADER).is_some_and(|token| token == MACHINE_TOKEN_PLACEHOLDER);
    if is_root {
        head.headers.remove(TOKEN_HEADER);
    }
    let client = if is_root { &clients.as_root } else { &clients.anonymous };
    // The client needs the whole body, because it repeats a request if root's token has been replaced.
    let body = message::collect(body, STREAM_BYTES_MAX)
        .await
        .with_context(|| format!("cannot read a request of at most {} MiB", STREAM_BYTES_MAX >> 20))?;
    let target = head.uri.path_and_query().map_or("/", PathAndQuery::as_str);
    let relayed = client.relay(head.method, target, head.headers, body).await.map_err(explain)?;
    let frames = stream::try_unfold(relayed.body, |mut parts| async move {
        Ok::<_, BodyError>(parts.next().await?.map(|chunk| (Frame::data(chunk), parts)))
    });
    let mut response = Response::new(StreamBody::new(frames).boxed_unsync());
    *response.status_mut() = StatusCode::from_u16(relayed.status)?;
    *response.headers_mut() = relayed.headers;
    message::remove_connection_headers(response.headers_mut());
    Ok(response)
}

fn explain(error: ClientError) -> anyhow::Error {
    let machine = corediscover_host::name().unwrap_or_else(|_| "the machine".to_owned());
    let error = anyhow::Error::new(error).context(format!("on {machine}"));
    advise(error, "`corediscover fleet doctor` finds the cause")
}
