//! Sends requests with a machine token, and follows that token as it appears, changes and disappears.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use corediscover_catalog::acl::{MachineToken, SECURITY_PATH, SecurityMode, SecurityStatus};
use corediscover_host::machine_tokens::{self, Credential};
use reqwest::header::HeaderValue;
use reqwest::{RequestBuilder, Response, StatusCode};

use super::local_agent::{Endpoint, LocalAgent};
use super::token::{Token, header};
use super::{Client, ClientError, DEFAULT_POLICY_HEADER, Query, REQUEST_TIME_MAX, without_index};

/// The interval at which the token's file is polled while requests wait.
const POLL_INTERVAL: Duration = Duration::from_millis(1024);
/// How long a request waits for a required token before it fails, so that the caller can log the reason.
const TOKEN_WAIT: Duration = Duration::from_secs(5);
/// Maximum number of remembered queries. A query that was forgotten returns once without blocking.
const QUERIES_MAX: usize = 1 << 16;

/// The files in which a client finds its machine token.
#[derive(Debug, Clone)]
pub struct MachineTokenSource {
    pub token: MachineToken,
    /// The agent's data directory, which sandboxed units cannot read.
    pub data_dir: PathBuf,
    /// Whether the copy from `corediscover-tokens.service` may be used.
    pub has_copy: bool,
    /// Whether responses to requests without a token are discarded while the agent's security mode is `on`. Only
    /// for clients that never write.
    pub is_required: bool,
}

impl MachineTokenSource {
    fn read(&self) -> Option<Credential> {
        let original = machine_tokens::read(&self.data_dir, self.token).ok().flatten();
        let copies = self.has_copy.then_some(Path::new(MachineToken::RUN_DIRECTORY));
        original.or_else(|| machine_tokens::read_copy(copies?, self.token))
    }
}

/// The state that the clones of a client share.
#[derive(Debug)]
pub(super) struct MachineAuth {
    source: MachineTokenSource,
    agent: Arc<LocalAgent>,
    /// The connections that lead to the agent. The token is sent over no others.
    verified: reqwest::Client,
    token: Token,
    /// Held by the one request that polls the file on behalf of all waiting requests.
    poller: tokio::sync::Mutex<()>,
    /// Hashes of the blocking queries that have had a response, each with its token.
    completed: Mutex<HashSet<u64>>,
}

impl MachineAuth {
    /// Reads the file and returns the current token. A missing file changes nothing, because the copies are
    /// removed while their unit restarts.
    fn refresh(&self) -> Option<HeaderValue> {
        if let Some(Credential { secret, agent_uid }) = self.source.read()
            && let Ok(value) = header(&secret)
            && (self.token.current().is_some() || self.agent.endpoint.is_local())
        {
            self.agent.uid.store(agent_uid, Ordering::Relaxed);
            self.token.set(value);
        }
        self.token.current()
    }

    /// Completes when the token differs from `used`.
    async fn changed(&self, used: Option<&HeaderValue>) {
        let _polling = self.poller.lock().await;
        while self.refresh().as_ref() == used {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn completed(&self) -> MutexGuard<'_, HashSet<u64>> {
        self.completed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn remember(&self, query: u64) {
        let mut completed = self.completed();
        if completed.len() >= QUERIES_MAX {
            completed.clear();
        }
        completed.insert(query);
    }
}

impl Client {
    /// Uses a machine token for requests to this machine's agent, unless the client has a token or a token file.
    ///
    /// # Errors
    /// [`ClientError::Build`].
    pub fn or_machine_token(mut self, source: MachineTokenSource) -> Result<Self, ClientError> {
        let is_given = self.token.current().is_some() || self.token.file.is_some();
        let Some(endpoint) = Endpoint::of(&self.address).filter(|_| !is_given) else { return Ok(self) };
        let credential = source.read().filter(|_| endpoint.is_local());
        let uid = AtomicU32::new(credential.as_ref().map_or(u32::MAX, |found| found.agent_uid));
        self.token = Token::new(&credential.map_or_default(|found| found.secret))?;
        let agent = Arc::new(LocalAgent { endpoint, uid });
        let verified = self.verifying_client(Arc::clone(&agent))?;
        self.machine = Some(Arc::new(MachineAuth {
            source,
            agent,
            verified,
            token: self.token.clone(),
            poller: tokio::sync::Mutex::default(),
            completed: Mutex::default(),
        }));
        Ok(self)
    }

    /// Sends a request, and repeats it if a change of the token would change its result.
    pub(super) async fn send_as_machine(
        &self,
        machine: &MachineAuth,
        request: impl Fn(&reqwest::Client) -> RequestBuilder,
        path: &str,
        query: Query<'_>,
    ) -> Result<Response, ClientError> {
        let immediate = without_index(query);
        let is_blocking = immediate.len() < query.len();
        let first_token = machine.refresh();
        loop {
            let token = machine.token.current();
            // The caller's index may be from a response to the previous token. The new token can see other results
            // at the same index, so its first query must not block.
            let id = (is_blocking && machine.token.replacements() > 0)
                .then(|| query_id(path, &immediate, token.as_ref()));
            let may_block = token == first_token && id.is_none_or(|id| machine.completed().contains(&id));
            let http = if token.is_some() { &machine.verified } else { &self.http };
            let sent = request(http).query(if may_block { query } else { immediate.as_slice() });
            let response = tokio::select! {
                response = self.send_once(sent, token.as_ref()) => response?,
                () = machine.changed(token.as_ref()), if is_blocking => continue,
            };
            let is_forbidden = response.status() == StatusCode::FORBIDDEN;
            let denies = response.headers().get(DEFAULT_POLICY_HEADER).is_some_and(|policy| policy == "deny");
            if token.is_some() {
                // The agent deletes the tokens when the security mode becomes `off`.
                if machine.source.read().is_none()
                    && (is_forbidden || !denies)
                    && !self.is_secured().await.unwrap_or(true)
                {
                    machine.token.set(None);
                }
            } else if denies
                && machine.source.is_required
                && machine.agent.endpoint.is_local()
                && self.is_secured().await?
            {
                let appeared = tokio::time::timeout(TOKEN_WAIT, machine.changed(None)).await;
                appeared.map_err(|_| ClientError::NoMachineToken(machine.source.token))?;
                continue;
            }
            if is_forbidden && machine.refresh() != token {
                continue;
            }
            if let Some(id) = id.filter(|_| response.headers().contains_key("x-consul-index")) {
                machine.remember(id);
            }
            return Ok(response);
        }
    }

    /// Whether the agent's security mode is `on`. Consul does not have the route.
    async fn is_secured(&self) -> Result<bool, ClientError> {
        let request = self.http.get(format!("{}{SECURITY_PATH}", self.base)).timeout(REQUEST_TIME_MAX);
        let response = self.send_once(request, None).await?;
        let status = response.status();
        let body = response.text().await.map_err(|source| self.unreachable(source))?;
        if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            return Err(ClientError::Status { code: status.as_u16(), body });
        }
        Ok(serde_json::from_str::<SecurityStatus>(&body).is_ok_and(|found| found.mode == SecurityMode::On))
    }
}

/// Identifies a query and its token. The timeout is left out, because some callers shorten it with each request.
fn query_id(path: &str, query: Query<'_>, token: Option<&HeaderValue>) -> u64 {
    let mut hasher = DefaultHasher::new();
    (path, token).hash(&mut hasher);
    for parameter in query.iter().filter(|(name, _)| *name != "wait") {
        parameter.hash(&mut hasher);
    }
    hasher.finish()
}
