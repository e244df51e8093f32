//! The requests that a simulated user sends to one agent, and the validation of the responses.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::client::{Answer, Client};
use crate::support::resolver::Resolver;

/// The prefix of all keys that the users write.
pub(crate) const KEYS: &str = "upgrade";
/// A service that every machine has.
pub(crate) const EVERYWHERE: &str = "web";
/// A node without an agent.
pub(crate) const OUTSIDE_NODE: &str = "outside";
/// A service on that node whose metadata changes constantly.
pub(crate) const CHANGING: &str = "changing";
/// The address of that node (RFC 5737).
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

/// HTTP timeout. It is longer than an agent holds a request while there is no leader.
const ANSWER_WAIT: Duration = Duration::from_secs(15);
/// DNS timeout. DNS queries never wait for a leader.
const DNS_WAIT: Duration = Duration::from_secs(5);

/// The requests that every agent must serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Write,
    Read,
    StaleRead,
    BlockingQuery,
    Dns,
}

impl Kind {
    pub(crate) const ALL: [Self; 5] =
        [Self::Write, Self::Read, Self::StaleRead, Self::BlockingQuery, Self::Dns];
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Write => "writes",
            Self::Read => "default reads",
            Self::StaleRead => "stale reads",
            Self::BlockingQuery => "blocking queries",
            Self::Dns => "DNS queries",
        })
    }
}

/// The outcome of a request.
pub(crate) enum Outcome {
    Served,
    /// The request failed with this error, which is allowed while there is no leader.
    Failed(String),
    /// The request got an incorrect response.
    Wrong(String),
}

/// Keys whose writes were acknowledged, oldest first.
pub(crate) type Acknowledged = Arc<Mutex<Vec<String>>>;

/// The value to write for a key, which is unique to that key.
pub(crate) fn value_of(key: &str) -> String {
    format!("the value of {key}")
}

/// A simulated user of one agent.
pub(crate) struct User {
    name: String,
    http: Client,
    dns: Resolver,
    acknowledged: Acknowledged,
    requests: u64,
    /// The index and the metadata number that the last blocking query returned.
    seen: (u64, u64),
}

impl User {
    /// Creates a user. `name` must be unique, because it is part of the keys that the user writes.
    pub(crate) fn new(name: String, agent: Ipv4Addr, acknowledged: Acknowledged) -> Self {
        let http = Client::new(SocketAddr::from((agent, 8500)), ANSWER_WAIT);
        let dns = Resolver::new(SocketAddr::from((agent, 8600)), DNS_WAIT);
        Self { name, http, dns, acknowledged, requests: 0, seen: (0, 0) }
    }

    /// Sends one request.
    pub(crate) fn ask(&mut self, kind: Kind) -> Outcome {
        self.requests += 1;
        let result = match kind {
            Kind::Write => self.write(),
            Kind::Read => self.read(),
            Kind::StaleRead => self.read_stale(),
            Kind::BlockingQuery => self.wait_for_change(),
            Kind::Dns => self.resolve(),
        };
        match result {
            Ok(()) => Outcome::Served,
            Err(outcome) => outcome,
        }
    }

    fn write(&mut self) -> Result<(), Outcome> {
        let key = format!("{KEYS}/{}/{}", self.name, self.requests);
        let path = format!("/v1/kv/{key}");
        let response = self.call("PUT", &path, value_of(&key).as_bytes())?;
        expect(response.text() == "true", "PUT", &path, &response)?;
        self.acknowledged.lock().unwrap().push(key);
        Ok(())
    }

    /// Reads the key of the most recently acknowledged write, whichever agent accepted that write.
    fn read(&mut self) -> Result<(), Outcome> {
        let Some(key) = self.acknowledged.lock().unwrap().last().cloned() else {
            return Err(Outcome::Failed("nothing is written yet".to_owned()));
        };
        let path = format!("/v1/kv/{key}?raw");
        let response = self.call("GET", &path, b"")?;
        expect(response.text() == value_of(&key), "GET", &path, &response)
    }

    fn read_stale(&mut self) -> Result<(), Outcome> {
        let path = format!("/v1/health/service/{EVERYWHERE}?stale");
        let response = self.call("GET", &path, b"")?;
        let found = response.status == 200 && response.json().as_array().is_some_and(|rows| !rows.is_empty());
        expect(found, "GET", &path, &response)
    }

    fn wait_for_change(&mut self) -> Result<(), Outcome> {
        let (index, number) = self.seen;
        let path = format!("/v1/catalog/service/{CHANGING}?index={index}&wait=5s");
        let response = self.call("GET", &path, b"")?;
        let now = if response.status == 200 { number_in(&response) } else { None };
        expect(now.is_some_and(|now| now >= number), "GET", &path, &response)?;
        self.seen = (response.index.unwrap_or(0), now.unwrap_or(0));
        if now == Some(number) {
            return Err(Outcome::Failed(format!("GET {path}: no change was seen")));
        }
        Ok(())
    }

    fn resolve(&mut self) -> Result<(), Outcome> {
        let name = if self.requests.is_multiple_of(2) { EVERYWHERE } else { CHANGING };
        let name = format!("{name}.service.consul");
        match self.dns.addresses(&name) {
            None => Err(Outcome::Failed(format!("{name}: no answer within {DNS_WAIT:?}"))),
            Some(found) if found.is_empty() => {
                Err(Outcome::Wrong(format!("{name}: no address in the answer")))
            }
            Some(_) => Ok(()),
        }
    }

    fn call(&mut self, method: &str, path: &str, body: &[u8]) -> Result<Answer, Outcome> {
        match self.http.call(method, path, body) {
            Ok(response) if response.status < 500 => Ok(response),
            Ok(response) => Err(Outcome::Failed(format!(
                "{method} {path}: status {}: {}",
                response.status,
                response.text()
            ))),
            Err(lost) => Err(Outcome::Failed(format!("{method} {path}: no response ({lost:?})"))),
        }
    }
}

fn expect(right: bool, method: &str, path: &str, response: &Answer) -> Result<(), Outcome> {
    if right {
        return Ok(());
    }
    Err(Outcome::Wrong(format!("{method} {path}: status {}: `{}`", response.status, response.text())))
}

/// The body that registers [`CHANGING`] with this number.
pub(crate) fn changed(number: u64) -> String {
    let service = serde_json::json!({"Service": CHANGING, "Port": 1, "Meta": {"number": number.to_string()}});
    serde_json::json!({"Node": OUTSIDE_NODE, "Address": OUTSIDE.to_string(), "Service": service}).to_string()
}

fn number_in(response: &Answer) -> Option<u64> {
    response.json()[0]["ServiceMeta"]["number"].as_str()?.parse().ok()
}
