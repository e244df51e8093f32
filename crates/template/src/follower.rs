//! Watches a single template dependency (a [`Question`]), using blocking queries to the agent, by polling a
//! file, or by maintaining a lease in Vault.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use corediscover_client::{Client, ClientError};
use corediscover_host::bounded;
use corediscover_host::hint::{advise, causes, fault};
use tokio::sync::mpsc;

use super::query_name::QueryName;
use super::reachability;
use super::settings::QuerySettings;
use super::vault::{Destinations, SecretWatch, Vault};
use crate::model::{Answer, Question};

/// Polling interval for files.
const FILE_INTERVAL: Duration = Duration::from_secs(1);
/// Polling interval for endpoints that do not support blocking queries, such as the list of datacenters.
const POLL_INTERVAL: Duration = Duration::from_secs(15);
/// The error that agents return when there is no leader.
const NO_LEADER: &str = "No cluster leader";

/// An update to the result of a query.
#[derive(Debug)]
pub(super) struct Update {
    pub(super) question: Question,
    /// The new result, or an error if the query has failed permanently.
    pub(super) answer: anyhow::Result<Arc<Answer>>,
}

/// A parsed response and its index.
#[derive(Debug)]
struct Response {
    answer: Answer,
    /// The index for the next blocking query.
    index: Option<u64>,
}

/// Inode, size and modification time of a file when it was last read.
type Stamp = (u64, u64, i64, i64);

/// Repeats one query and reports changes to its result.
pub(super) struct Follower {
    client: Client,
    query_settings: Arc<QuerySettings>,
    question: Question,
    name: QueryName,
    /// Whether the follower may give up before it has received a first result.
    gives_up: bool,
    /// The next request blocks until the index differs from this one. 0 does not block.
    index: u64,
    stamp: Option<Stamp>,
    answer: Option<Arc<Answer>>,
    failures: u32,
    /// The warning last logged about a response that ACLs may have filtered.
    lack: Option<&'static str>,
    secret: Option<SecretWatch>,
}

impl Follower {
    pub(super) fn new(
        client: Client,
        query_settings: Arc<QuerySettings>,
        question: Question,
        name: QueryName,
        gives_up: bool,
    ) -> Self {
        Self {
            client,
            query_settings,
            question,
            name,
            gives_up,
            index: 0,
            stamp: None,
            answer: None,
            failures: 0,
            lack: None,
            secret: None,
        }
    }

    /// Sets the source for a query to Vault, and the files in which `pkiCert` looks for its last certificate.
    pub(super) fn with_vault(mut self, vault: &Arc<Vault>, destinations: Destinations) -> Self {
        if let Question::Vault(query) = &self.question {
            self.secret =
                Some(SecretWatch::new(vault.clone(), query.clone(), self.name.clone(), destinations));
        }
        self
    }

    /// Sends every change to `listener`, until the receiver is dropped or the query fails permanently.
    pub(super) async fn run(mut self, listener: mpsc::Sender<Update>) {
        loop {
            let (answer, pause) = match self.next_response().await {
                Ok(Some(response)) => self.record(response),
                Ok(None) => (None, FILE_INTERVAL),
                Err(error) => match self.failed(error) {
                    Ok(pause) => (None, pause),
                    Err(error) => {
                        let news = Update { question: self.question, answer: Err(error) };
                        // The receiver is gone if the process is shutting down.
                        drop(listener.send(news).await);
                        return;
                    }
                },
            };
            if let Some(answer) = answer {
                let news = Update { question: self.question.clone(), answer: Ok(answer) };
                if listener.send(news).await.is_err() {
                    return;
                }
            }
            match self.secret.as_ref().filter(|_| self.failures == 0) {
                Some(secret) => Box::pin(secret.until_due()).await,
                None => tokio::time::sleep(pause).await,
            }
        }
    }

    /// Runs the query once. Returns `None` for a file that has not changed.
    async fn next_response(&mut self) -> anyhow::Result<Option<Response>> {
        if let Some(secret) = &mut self.secret {
            let body = Box::pin(secret.fetch()).await?;
            return Ok(Some(Response { answer: self.question.read(200, &body)?, index: None }));
        }
        if matches!(self.question, Question::Reachable { .. }) {
            let answer = Box::pin(reachability::check(&self.client, &self.question)).await?;
            return Ok(Some(Response { answer, index: None }));
        }
        if let Question::File { path, sandbox } = &self.question {
            let stamp = stamp(Path::new(path), sandbox)?;
            if self.stamp == Some(stamp) {
                return Ok(None);
            }
            let text = bounded::read_bulk(path)?;
            self.stamp = Some(stamp);
            return Ok(Some(Response { answer: self.question.read(200, &text)?, index: None }));
        }
        let request = self.question.request().context("this query has no HTTP request")?;
        let text = |time: Duration| format!("{}ms", time.as_millis());
        let (index, wait, stale) =
            (self.index.to_string(), text(self.query_settings.wait), text(self.query_settings.max_stale));
        let mut options = Vec::new();
        if self.index > 0 {
            options.extend([("index", index.as_str()), ("wait", wait.as_str())]);
        }
        if !self.query_settings.max_stale.is_zero() {
            options.extend([("stale", ""), ("max_stale", stale.as_str())]);
        }
        let namespace = self.query_settings.namespace.as_str();
        if !namespace.is_empty() && !request.query.iter().any(|(name, _)| *name == "ns") {
            options.push(("ns", namespace));
        }
        let reply = match self.client.watch(&request, &options).await {
            // A service can be registered as `..`, which no URL can name. It must not hold up the other services.
            Err(error @ ClientError::Name(_)) if matches!(self.question, Question::Service { .. }) => {
                if self.answer.is_none() {
                    tracing::warn!("{}: {error}; rendering the service without instances", self.name);
                }
                return Ok(Some(Response { answer: self.question.read(200, b"[]")?, index: None }));
            }
            reply => reply?,
        };
        let answer = self.question.read(reply.status, &reply.body)?;
        let has_leader = reply.headers.get("x-consul-knownleader").is_none_or(|known| known != "false");
        // During a leader change, an agent may return incomplete data. Keep the previous result.
        if !has_leader && (self.answer.is_some() || answer.is_empty()) {
            bail!(NO_LEADER);
        }
        let lack = self.client.lack(&reply, answer.is_empty());
        if let Some(why) = lack.filter(|_| lack != self.lack) {
            tracing::warn!("{}: the result may be incomplete: {why}", self.name);
        }
        self.lack = lack;
        Ok(Some(Response { answer, index: reply.index() }))
    }

    /// Records a response. Returns the result if it changed, and the delay before the next request.
    fn record(&mut self, response: Response) -> (Option<Arc<Answer>>, Duration) {
        self.failures = 0;
        let pause = match (&self.question, response.index) {
            (Question::File { .. }, _) => FILE_INTERVAL,
            (question, Some(index)) if question.can_block() && index > 0 => {
                // The index goes backwards after a snapshot restore.
                self.index = if index < self.index { 0 } else { index };
                Duration::ZERO
            }
            _ => POLL_INTERVAL,
        };
        if self.answer.as_deref() == Some(&response.answer) {
            return (None, pause);
        }
        let answer = Arc::new(response.answer);
        self.answer = Some(answer.clone());
        (Some(answer), pause)
    }

    /// Records a failure. Returns the delay before the next attempt, or the error if the follower gives up.
    fn failed(&mut self, error: anyhow::Error) -> anyhow::Result<Duration> {
        self.failures = self.failures.saturating_add(1);
        self.index = 0;
        let is_unreachable = error.downcast_ref::<ClientError>().is_some_and(ClientError::is_unreachable);
        let is_file = matches!(self.question, Question::File { .. });
        let error = self.name.redact(error).context(self.name.to_string());
        let vault = self.secret.as_ref().map(|secret| &secret.vault.settings);
        let retry = vault.map_or(self.query_settings.retry, |vault| vault.retry);
        let attempts = if is_file || vault.is_some_and(|vault| vault.address.is_empty()) {
            Some(0)
        } else {
            retry.attempts
        };
        let is_hopeless = attempts.is_some_and(|attempts| self.failures > attempts);
        if self.answer.is_none() && self.gives_up && is_hopeless {
            return Err(if is_unreachable {
                let advice = "start an agent (`corediscover agent --dev`), or set its address with --consul-addr or \
                              CONSUL_HTTP_ADDR";
                advise(error, advice)
            } else {
                error
            });
        }
        let pause = retry.pause_after(self.failures);
        tracing::warn!("{}; retrying in {pause:?}", causes(&error));
        Ok(pause)
    }
}

/// Returns the file's [`Stamp`], after checking that the file is inside the sandbox.
fn stamp(path: &Path, sandbox: &str) -> anyhow::Result<Stamp> {
    let found = std::fs::metadata(path)?;
    if !sandbox.is_empty() && !path.canonicalize()?.starts_with(Path::new(sandbox).canonicalize()?) {
        return Err(fault(
            format!("'{}' is outside of sandbox", path.display()),
            "the template may only read files under its `sandbox_path`",
        ));
    }
    Ok((found.ino(), found.len(), found.mtime(), found.mtime_nsec()))
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::sync::Arc;
    use std::time::Duration;

    use corediscover_base::secret::Secret;
    use corediscover_client::{Address, Client};
    use corediscover_host::files::{MODE_PUBLIC, write_atomic};
    use tokio::sync::mpsc;

    use super::{Follower, NO_LEADER, POLL_INTERVAL, QueryName, Response};
    use crate::model::{Question, Scope};
    use crate::retry::Retry;
    use crate::settings::QuerySettings;

    fn follower(question: Question, retry: Retry) -> Follower {
        let client = Client::new(Address::default(), Secret::default()).unwrap();
        let query_settings = QuerySettings { retry, ..QuerySettings::default() };
        let name = QueryName::full(&question);
        Follower::new(client, Arc::new(query_settings), question, name, true)
    }

    fn key() -> Question {
        Question::Key { path: "a".to_owned(), scope: Scope::default() }
    }

    fn kv_response(value: &str, index: u64) -> Response {
        let body = format!(
            r#"[{{"LockIndex":0,"Key":"a","Flags":0,"Value":"{value}","CreateIndex":5,"ModifyIndex":5}}]"#
        );
        Response { answer: key().read(200, body.as_bytes()).unwrap(), index: Some(index) }
    }

    #[test]
    fn reports_only_changes_and_resets_when_the_index_goes_backwards() {
        let mut follower = follower(key(), Retry::default());
        assert!(follower.record(kv_response("MQ==", 7)).0.is_some());
        assert_eq!(follower.record(kv_response("MQ==", 8)), (None, Duration::ZERO));
        assert_eq!(follower.index, 8);
        assert!(follower.record(kv_response("Mg==", 3)).0.is_some());
        assert_eq!(follower.index, 0);
        let without_index = Response { index: None, ..kv_response("Mg==", 0) };
        assert_eq!(follower.record(without_index), (None, POLL_INTERVAL));
    }

    #[test]
    fn gives_up_only_before_the_first_result() {
        let retry = Retry { attempts: Some(1), ..Retry::default() };
        let failure = || anyhow::anyhow!("refused");
        let mut first = follower(key(), retry);
        assert_eq!(first.failed(failure()).unwrap(), Duration::from_millis(250));
        assert_eq!(format!("{:#}", first.failed(failure()).unwrap_err()), "key(a): refused");
        let mut later = follower(key(), retry);
        later.record(kv_response("MQ==", 7));
        for _ in 0..20 {
            later.failed(failure()).unwrap();
        }
    }

    /// Starts a mock agent that sends these responses in order. Each entry is whether it has a leader, and
    /// the body.
    fn agent(answers: &'static [(bool, &str)]) -> Address {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        std::thread::spawn(move || {
            for (has_leader, body) in answers {
                let (mut stream, _) = listener.accept().unwrap();
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    let mut part = [0; 1024];
                    let length = stream.read(&mut part).unwrap();
                    assert!(length > 0, "the request is not complete");
                    request.extend_from_slice(&part[..length]);
                }
                let length = body.len();
                let answer = format!(
                    "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {length}\r\nX-Consul-Index: 7\r\n\
                     X-Consul-KnownLeader: {has_leader}\r\n\r\n{body}"
                );
                stream.write_all(answer.as_bytes()).unwrap();
            }
        });
        Address::Http { host: "127.0.0.1".to_owned(), port }
    }

    #[tokio::test]
    async fn keeps_the_previous_result_while_the_agent_has_no_leader() {
        let services = Question::Services { scope: Scope::default() };
        let mut follower = follower(services, Retry::default());
        let address = agent(&[(false, "{}"), (true, r#"{"web":[]}"#), (false, "{}"), (true, "{}")]);
        follower.client = Client::new(address, Secret::default()).unwrap();
        assert!(follower.next_response().await.is_err(), "an empty result needs a leader");
        let response = follower.next_response().await.unwrap().expect("a response");
        assert!(follower.record(response).0.is_some());
        assert_eq!(follower.next_response().await.err().unwrap().to_string(), NO_LEADER);
        let response = follower.next_response().await.unwrap().expect("a response");
        assert!(follower.record(response).0.unwrap().is_empty());
    }

    #[tokio::test]
    async fn reachability_is_reported_even_if_the_response_names_no_leader() {
        let mut follower = follower(Question::Reachable { datacenter: "dc2".to_owned() }, Retry::default());
        follower.client = Client::new(agent(&[(true, "{}"), (false, "{}")]), Secret::default()).unwrap();
        let first = follower.next_response().await.unwrap().expect("a response");
        follower.record(first);
        assert!(follower.next_response().await.is_ok());
    }

    #[tokio::test]
    async fn watches_a_file_and_keeps_its_content_after_deletion() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data");
        write_atomic(&path, b"one", MODE_PUBLIC).unwrap();
        let inside = |sandbox: &std::path::Path| {
            let path = path.display().to_string();
            follower(Question::File { path, sandbox: sandbox.display().to_string() }, Retry::default())
        };
        let mut file = inside(dir.path());
        let first = file.next_response().await.unwrap().expect("the first read returns the content");
        assert!(file.record(first).0.is_some());
        assert!(file.next_response().await.unwrap().is_none());
        std::fs::remove_file(&path).unwrap();
        let gone = file.next_response().await.unwrap_err();
        assert!(file.failed(gone).is_ok(), "the last content is kept");

        let other = tempfile::tempdir().unwrap();
        let (sender, mut listener) = mpsc::channel(1);
        write_atomic(&path, b"two", MODE_PUBLIC).unwrap();
        inside(other.path()).run(sender).await;
        let message = format!("{:#}", listener.recv().await.unwrap().answer.unwrap_err());
        assert!(message.contains("is outside of sandbox"), "{message}");
    }
}
