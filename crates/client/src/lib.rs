//! A client for the HTTP API of corediscover agents and other Consul-compatible agents.
//!
//! Commands and the registrator use it for all access to agents. It does not log, and repeats a request only with
//! a replaced token; the caller decides how to handle an error.
//!
//! # From a machine token to a request
//!
//! The agent writes its machine tokens to `DATA_DIR/tokens`, and [`corediscover_host::machine_tokens`] copies the tokens
//! of the units to `/run/corediscover-tokens`. The module `machine` reads a token's file, and polls it while queries
//! block. The token is sent only on a connection whose listener the module `local_agent` has verified against the
//! agent's user ([`corediscover_host::agent_user`]).

mod address;
mod endpoints;
mod error;
mod leave;
mod local_agent;
mod machine;
mod relay;
mod stream;
mod token;
mod types;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use corediscover_base::secret::Secret;
pub use corediscover_base::url::escape;
use corediscover_host::names;
use corediscover_host::runtime::{Boxed, boxed};
use corediscover_host::tls::{self, Trust};
use reqwest::header::{AUTHORIZATION, CONTENT_LENGTH, HeaderValue};
use reqwest::{Method, RequestBuilder, Response, StatusCode};
use serde::de::DeserializeOwned;

pub use self::address::{Address, AddressError, HTTP_PORT_DEFAULT};
pub use self::endpoints::KeyChange;
pub use self::error::ClientError;
use self::machine::MachineAuth;
pub use self::machine::MachineTokenSource;
pub use self::relay::Relayed;
pub use self::stream::Parts;
use self::token::Token;
pub use self::token::read_token_file;
pub use self::types::{AgentCheck, AgentService, Member, null_is_default};

/// Timeout for connecting; the agent is usually on this machine or nearby.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(3);
/// Default timeout of a request. Longer than the election of a new leader, during which agents delay requests.
pub const REQUEST_TIME_MAX: Duration = Duration::from_secs(15);

/// Timeout for transferring the snapshot of a large cluster.
const SNAPSHOT_TIME_MAX: Duration = Duration::from_mins(10);

/// Header for the token, as in Consul's clients.
const TOKEN_HEADER: &str = "X-Consul-Token";
/// The response header with the default ACL policy.
const DEFAULT_POLICY_HEADER: &str = "x-consul-default-acl-policy";

/// A response from the agent, with any status.
#[derive(Debug, Clone)]
pub struct Reply {
    pub status: u16,
    /// Headers by lower-case name; the last value of a repeated header.
    pub headers: BTreeMap<String, String>,
    pub body: Bytes,
}

impl Reply {
    /// The body as text; invalid UTF-8 is replaced.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The index for the next blocking query, if there is one.
    pub fn index(&self) -> Option<u64> {
        self.headers.get("x-consul-index")?.parse().ok()
    }

    /// Whether ACLs filtered the results.
    pub fn is_filtered(&self) -> bool {
        self.headers.get("x-consul-results-filtered-by-acls").is_some_and(|value| value == "true")
    }

    /// Whether the agent's default ACL policy is deny.
    pub fn denies_by_default(&self) -> bool {
        self.headers.get(DEFAULT_POLICY_HEADER).is_some_and(|policy| policy == "deny")
    }

    /// Parses the body as JSON. `path` is the request path, for the error message.
    ///
    /// # Errors
    /// [`ClientError::Answer`].
    pub fn json<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        serde_json::from_slice(&self.body)
            .map_err(|source| ClientError::Answer { path: path.to_owned(), source })
    }

    /// Returns this response if its status is 2xx.
    ///
    /// # Errors
    /// [`ClientError::Status`] otherwise.
    pub fn accepted(self) -> Result<Self, ClientError> {
        if (200..300).contains(&self.status) {
            return Ok(self);
        }
        Err(ClientError::Status { code: self.status, body: self.text().trim_end().to_owned() })
    }
}

/// Names and values of a query string in order; a flag has an empty value.
pub type Query<'a> = &'a [(&'a str, &'a str)];

/// A client for one agent. Keeps its connections open; cheap to clone.
#[derive(Clone, Debug)]
pub struct Client {
    http: reqwest::Client,
    address: Address,
    base: Arc<str>,
    /// Basic auth credentials for a proxy in front of the agent.
    login: Option<HeaderValue>,
    token: Token,
    machine: Option<Arc<MachineAuth>>,
    tls: Arc<rustls::ClientConfig>,
    /// The name in the agent's certificate, if it replaces the host in `base`.
    server_name: Option<Arc<str>>,
    may_be_filtered: Arc<AtomicBool>,
    datacenter: Option<Arc<str>>,
}

impl Client {
    /// Creates a client for the agent at `address`, with an ACL token that may be empty. Connects when it is first used. With
    /// `https`, the machine must trust the agent's certificate.
    ///
    /// # Errors
    /// Same as [`Client::with_tls`], or [`ClientError::Tls`].
    pub fn new(address: Address, token: Secret) -> Result<Self, ClientError> {
        let trust = match &address {
            Address::Https { .. } => Trust::Machine,
            _ => Trust::Nobody,
        };
        let tls = tls::client(trust, None).map_err(ClientError::Tls)?;
        Self::with_tls(address, token, tls, None)
    }

    /// Like [`Client::new`], with these TLS settings for `https`. `name` is the name in the agent's
    /// certificate, if it differs from the host in the address.
    ///
    /// # Errors
    /// [`ClientError::Token`], [`ClientError::Lookup`] or [`ClientError::Build`].
    pub fn with_tls(
        address: Address,
        token: Secret,
        tls: rustls::ClientConfig,
        name: Option<&str>,
    ) -> Result<Self, ClientError> {
        let token = Token::new(&token)?;
        let mut builder = Self::builder(&address, tls.clone());
        let mut server_name = None;
        let mut base = address.base_url();
        if let (Address::Https { host, port }, Some(name)) = (&address, name) {
            let found = names::resolve_blocking(host, *port);
            let found = found.map_err(|error| ClientError::Lookup(host.clone(), error))?;
            builder = builder.resolve_to_addrs(name, &found);
            base = format!("https://{name}:{port}");
            server_name = Some(Arc::from(name));
        }
        let http = builder.build().map_err(ClientError::Build)?;
        let base = base.into();
        Ok(Self {
            http,
            address,
            base,
            login: None,
            token,
            machine: None,
            tls: Arc::new(tls),
            server_name,
            may_be_filtered: Arc::default(),
            datacenter: None,
        })
    }

    fn builder(address: &Address, tls: rustls::ClientConfig) -> reqwest::ClientBuilder {
        let builder = names::http_client()
            .tls_backend_preconfigured(tls)
            // The audit lists programs by this header.
            .user_agent(concat!("corediscover/", env!("CARGO_PKG_VERSION")))
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIME_MAX);
        if let Address::Unix(path) = address { builder.unix_socket(path.clone()) } else { builder }
    }

    /// Sets the file that the token came from, if there is one. After a 403 response, the client reads the file
    /// again, and repeats the request if the token has changed.
    #[must_use]
    pub fn with_token_file(mut self, path: Option<&Path>) -> Self {
        self.token.file = path.filter(|path| !path.as_os_str().is_empty()).map(Path::to_owned);
        self
    }

    /// Sets the datacenter of all requests that name none, except those about the agent itself.
    #[must_use]
    pub fn with_datacenter(self, datacenter: Option<&str>) -> Self {
        Self { datacenter: datacenter.map(Arc::from), ..self }
    }

    /// How often this client has switched to a new token from its token file.
    pub fn token_replacements(&self) -> u64 {
        self.token.replacements()
    }

    /// Adds basic auth credentials (RFC 7617) for a proxy in front of the agent.
    #[must_use]
    pub fn with_login(mut self, name: &str, password: &str) -> Self {
        let text = format!("Basic {}", STANDARD.encode(format!("{name}:{password}")));
        let mut value = HeaderValue::from_bytes(text.as_bytes()).expect("base64 is a valid header value");
        value.set_sensitive(true);
        self.login = Some(value);
        self
    }

    /// Explains, for the log, why ACLs may have filtered a response. Agents report filtering only to clients
    /// with a token.
    pub fn lack(&self, reply: &Reply, is_empty: bool) -> Option<&'static str> {
        if reply.is_filtered() {
            return Some("the token lacks permission to read some results");
        }
        (is_empty && self.token.current().is_none() && reply.denies_by_default())
            .then_some("ACLs are enabled and there is no token (set CONSUL_HTTP_TOKEN_FILE)")
    }

    /// Whether ACLs may have filtered any response to this client or its clones. Without a token, agents do not
    /// report filtering, so it is assumed if the default policy is deny, unless the response is marked as complete.
    pub fn may_be_filtered(&self) -> bool {
        self.may_be_filtered.load(Ordering::Relaxed)
    }

    /// The agent's address.
    pub fn address(&self) -> &Address {
        &self.address
    }

    /// Sends `GET path`. The path must already be percent-encoded where necessary ([`escape`]).
    ///
    /// # Errors
    /// [`ClientError::Unreachable`]. A status other than 2xx is not an error here.
    pub async fn get(&self, path: &str, query: Query<'_>) -> Result<Reply, ClientError> {
        self.request_within(Method::GET, path, query, Bytes::new(), REQUEST_TIME_MAX).await
    }

    /// Sends a blocking `GET`. The timeout allows for `wait` plus the agent's jitter.
    ///
    /// # Errors
    /// Same as [`Client::get`].
    pub async fn get_blocking(
        &self,
        path: &str,
        query: Query<'_>,
        wait: Duration,
    ) -> Result<Reply, ClientError> {
        // The agent adds up to a sixteenth of the wait, so that waiting clients do not all return at once.
        self.request_within(Method::GET, path, query, Bytes::new(), wait + wait / 8 + REQUEST_TIME_MAX).await
    }

    /// Sends `PUT path` with `body`.
    ///
    /// # Errors
    /// Same as [`Client::get`].
    pub async fn put(
        &self,
        path: &str,
        query: Query<'_>,
        body: impl Into<Bytes>,
    ) -> Result<Reply, ClientError> {
        self.request_within(Method::PUT, path, query, body.into(), REQUEST_TIME_MAX).await
    }

    /// Sends `POST path` with `body`.
    ///
    /// # Errors
    /// Same as [`Client::get`].
    pub async fn post(
        &self,
        path: &str,
        query: Query<'_>,
        body: impl Into<Bytes>,
    ) -> Result<Reply, ClientError> {
        self.request_within(Method::POST, path, query, body.into(), REQUEST_TIME_MAX).await
    }

    /// Sends `DELETE path`.
    ///
    /// # Errors
    /// Same as [`Client::get`].
    pub async fn delete(&self, path: &str, query: Query<'_>) -> Result<Reply, ClientError> {
        self.request_within(Method::DELETE, path, query, Bytes::new(), REQUEST_TIME_MAX).await
    }

    /// Sends `GET path` and parses the response as JSON.
    ///
    /// # Errors
    /// Any [`ClientError`], including for a status other than 2xx.
    pub async fn get_json<T: DeserializeOwned>(
        &self,
        path: &str,
        query: Query<'_>,
    ) -> Result<T, ClientError> {
        self.get(path, query).await?.accepted()?.json(path)
    }

    fn request_within<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        query: Query<'a>,
        body: Bytes,
        time_max: Duration,
    ) -> Boxed<'a, Result<Reply, ClientError>> {
        boxed(async move {
            // Reject dot segments, because URL normalization would turn `deregister/..` into a different request.
            if let Some(dots) = path.split('/').find(|part| matches!(*part, "." | "..")) {
                return Err(ClientError::Name(dots.to_owned()));
            }
            let lacks_length = body.is_empty() && method == Method::PUT;
            let is_fleet_lock = matches!(path, "/v1/pre-reboot" | "/v1/steady-state");
            let request = |http: &reqwest::Client| {
                let mut request =
                    http.request(method.clone(), format!("{}{path}", self.base)).timeout(time_max);
                if !body.is_empty() {
                    request = request.body(body.clone());
                }
                if is_fleet_lock {
                    request = request.header("fleet-lock-protocol", "true");
                }
                if lacks_length {
                    // Without `Content-Length`, a proxy in front of the agent may respond with 411.
                    request = request.header(CONTENT_LENGTH, 0);
                }
                request
            };
            let response = self.send(request, path, query).await?;
            let status = response.status().as_u16();
            let headers = response
                .headers()
                .iter()
                .map(|(name, value)| {
                    (name.as_str().to_owned(), String::from_utf8_lossy(value.as_bytes()).into_owned())
                })
                .collect();
            let body = response.bytes().await.map_err(|source| self.unreachable(source))?;
            let reply = Reply { status, headers, body };
            let is_complete = reply.headers.contains_key("x-corediscover-results-complete");
            if reply.is_filtered()
                || reply.denies_by_default() && self.token.current().is_none() && !is_complete
            {
                self.may_be_filtered.store(true, Ordering::Relaxed);
            }
            Ok(reply)
        })
    }

    /// Sends a request with this client's credentials. A write may be repeated too, because 403 means that the
    /// agent did not apply it.
    async fn send(
        &self,
        request: impl Fn(&reqwest::Client) -> RequestBuilder,
        path: &str,
        query: Query<'_>,
    ) -> Result<Response, ClientError> {
        let is_settled = path.starts_with("/v1/agent/") || query.iter().any(|(name, _)| *name == "dc");
        let datacenter = self.datacenter.as_deref().filter(|_| !is_settled).map(|name| ("dc", name));
        let query = &[query, datacenter.as_slice()].concat()[..];
        if let Some(machine) = &self.machine {
            return Box::pin(self.send_as_machine(machine, request, path, query)).await;
        }
        let token = self.token.current();
        let response = self.send_once(request(&self.http).query(query), token.as_ref()).await?;
        if response.status() == StatusCode::FORBIDDEN
            && let Some(token) = self.token.replace(token.as_ref())
        {
            // The new token may see other results at the same index, so the query must not block.
            let request = request(&self.http).query(&without_index(query));
            return self.send_once(request, Some(&token)).await;
        }
        Ok(response)
    }

    async fn send_once(
        &self,
        mut request: RequestBuilder,
        token: Option<&HeaderValue>,
    ) -> Result<Response, ClientError> {
        if let Some(token) = token {
            request = request.header(TOKEN_HEADER, token);
        }
        if let Some(login) = &self.login {
            request = request.header(AUTHORIZATION, login);
        }
        request.send().await.map_err(|source| self.unreachable(source))
    }

    fn unreachable(&self, source: reqwest::Error) -> ClientError {
        ClientError::Unreachable { address: self.address.clone(), source }
    }
}

/// The parameters of a query without the one that makes it block.
fn without_index(query: Query<'_>) -> Vec<(&str, &str)> {
    query.iter().copied().filter(|(name, _)| *name != "index").collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use corediscover_base::secret::Secret;

    use super::{Bytes, Client, ClientError, Reply};

    #[test]
    fn status_errors_match_the_consul_go_client() {
        let body = Bytes::from_static(b"No cluster leader\n");
        let reply = Reply { status: 500, headers: std::collections::BTreeMap::new(), body };
        let error = reply.accepted().unwrap_err();
        assert_eq!(error.to_string(), "Unexpected response code: 500 (No cluster leader)");
        assert_eq!(error.code(), Some(500));
        assert!(!matches!(error, ClientError::Unreachable { .. }));
    }

    #[test]
    fn explains_why_acls_filtered_a_response() {
        let client = |token: &str| Client::new(super::Address::default(), token.into()).unwrap();
        let reply = |name: &str, value: &str| {
            let headers = [(name.to_owned(), value.to_owned())].into();
            Reply { status: 200, headers, body: Bytes::from_static(b"{}") }
        };
        let denies = reply("x-consul-default-acl-policy", "deny");
        assert!(client("").lack(&denies, true).is_some_and(|why| why.contains("there is no token")));
        assert_eq!((client("").lack(&denies, false), client("a").lack(&denies, true)), (None, None));
        let filtered = reply("x-consul-results-filtered-by-acls", "true");
        assert!(
            client("a").lack(&filtered, false).is_some_and(|why| why.contains("lacks permission to read"))
        );
    }

    /// An agent that loses power does not close its connections. Without keepalive, a blocking query would
    /// wait for its full timeout.
    #[tokio::test]
    async fn blocking_queries_use_tcp_keepalive() {
        // The timer type in `/proc/net/tcp` that indicates keepalive.
        const PROBE: &str = "02:";
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string().parse().unwrap();
        let client = Client::new(address, Secret::default()).unwrap();
        let query = client.get_blocking("/v1/kv/a", &[("index", "1")], Duration::from_mins(5));
        let is_probed = async {
            let (_stream, peer) = listener.accept().await.unwrap();
            let port = format!(":{:04X}", peer.port());
            let is_meant = |line: &str| {
                let fields: Vec<&str> = line.split_whitespace().collect();
                fields[1].ends_with(&port) && fields[5].starts_with(PROBE)
            };
            // The retransmission timer is active until the request is acknowledged.
            while !std::fs::read_to_string("/proc/self/net/tcp").unwrap().lines().any(is_meant) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::select! {
            outcome = query => panic!("{outcome:?}"),
            probed = tokio::time::timeout(Duration::from_mins(1), is_probed) => probed.expect("the keepalive timer is active"),
        }
    }
}
