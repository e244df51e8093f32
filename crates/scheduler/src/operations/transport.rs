//! The requests of the scheduler's API, and the means of delivering them.

use std::time::{Duration, Instant};

use corediscover_catalog::acl::SECURITY_PATH;
use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::{CHANGES_PATH, PREVIOUS_PATH, SALTS_PATH, STATE_PATH, UNITS_PATH};
use corediscover_client::{Client, ClientError, Reply};
use corediscover_host::runtime;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// A request to the scheduler's API. Its JSON form is exchanged with the binaries of other releases.
#[derive(Serialize, Deserialize)]
pub enum Request {
    State,
    Units(Vec<String>),
    Changes(Vec<Change>),
    Previous(Vec<String>),
    Salts(Vec<String>),
    Security,
    /// A blocking query, whose response is an `IndexedState`.
    StateAfter {
        index: u64,
        wait: Duration,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct IndexedState<State> {
    pub index: u64,
    pub state: State,
}

/// Delivers requests to an agent of the cluster.
pub trait Transport {
    /// Returns the body of the response.
    fn send(&self, request: &Request) -> anyhow::Result<String>;

    /// Whether [`Request::StateAfter`] may be sent.
    fn can_block(&self) -> bool {
        false
    }

    /// Identifies a machine by a name that only the transport can resolve, such as an SSH alias.
    fn identify(&self, _host: &str) -> Option<HostIdentity> {
        None
    }

    /// The clock that limits polling. A simulated cluster has its own.
    fn now(&self) -> Instant {
        Instant::now()
    }

    /// Waits between two polls, by the clock of [`Transport::now`].
    fn sleep(&self, duration: Duration) {
        std::thread::sleep(duration);
    }
}

impl<T: Transport> Transport for &T {
    fn send(&self, request: &Request) -> anyhow::Result<String> {
        T::send(self, request)
    }

    fn can_block(&self) -> bool {
        T::can_block(self)
    }

    fn identify(&self, host: &str) -> Option<HostIdentity> {
        T::identify(self, host)
    }

    fn now(&self) -> Instant {
        T::now(self)
    }

    fn sleep(&self, duration: Duration) {
        T::sleep(self, duration);
    }
}

/// The identifiers under which a machine appears in the scheduler's table.
pub struct HostIdentity {
    pub machine_id: String,
    pub node: String,
}

/// Sends requests directly to an agent's HTTP API.
pub struct AgentTransport {
    pub client: Client,
    /// Prefixes an error with the given message, and adds a hint that names the caller's flags.
    pub explain: fn(Result<Reply, ClientError>, &str) -> anyhow::Result<Reply>,
}

fn by_name(names: &[String]) -> Vec<(&str, &str)> {
    names.iter().map(|name| ("name", name.as_str())).collect()
}

impl Transport for AgentTransport {
    fn send(&self, request: &Request) -> anyhow::Result<String> {
        let Self { client, explain } = self;
        let response = runtime::block_on(async {
            anyhow::Ok(match request {
                Request::State => client.get(STATE_PATH, &[]).await,
                Request::StateAfter { index, wait } => {
                    let (index, limit) = (index.to_string(), format!("{}ms", wait.as_millis()));
                    client.get_blocking(STATE_PATH, &[("index", &index), ("wait", &limit)], *wait).await
                }
                Request::Units(names) => client.get(UNITS_PATH, &by_name(names)).await,
                Request::Previous(names) => client.get(PREVIOUS_PATH, &by_name(names)).await,
                Request::Salts(names) => client.get(SALTS_PATH, &by_name(names)).await,
                Request::Security => client.get(SECURITY_PATH, &[]).await,
                Request::Changes(changes) => {
                    client.put(CHANGES_PATH, &[], serde_json::to_vec(changes)?).await
                }
            })
        })?;
        let reply = explain(response.and_then(Reply::accepted), "the request to the scheduler failed")?;
        if !matches!(request, Request::StateAfter { .. }) {
            return Ok(reply.text());
        }
        // The overview passes as it is, because the workstation may have a later release, with more fields.
        let state: Box<RawValue> = reply.json(STATE_PATH)?;
        Ok(serde_json::to_string(&IndexedState { index: reply.index().unwrap_or_default(), state })?)
    }

    fn can_block(&self) -> bool {
        true
    }
}
