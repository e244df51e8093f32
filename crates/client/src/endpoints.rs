//! Methods for requests that several commands use. For other paths there are [`Client::get`] and the like.

use std::collections::BTreeMap;
use std::time::Duration;

use corediscover_model::watch::Question;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{
    AgentCheck, AgentService, Bytes, Client, ClientError, LEAVE_TIME_MAX, Member, Method, Query,
    REQUEST_TIME_MAX, Reply, SNAPSHOT_TIME_MAX, escape,
};

/// The keys of the cluster.
pub(super) const KEYRING_PATH: &str = "/v1/operator/keyring";
const KEYRING_BEGIN_PATH: &str = "/v1/operator/keyring/begin";
/// How long an agent may wait for a change when a request does not say: `default_query_time` of its configuration is 5 minutes
/// unless somebody sets it, up to `max_query_time`.
const WAIT_MAX: Duration = Duration::from_mins(10);

impl Client {
    /// `GET /v1/status/leader`: the leader's address, or `None` without a leader.
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub async fn status_leader(&self) -> Result<Option<String>, ClientError> {
        let leader: String = self.get_json("/v1/status/leader", &[]).await?;
        Ok(Some(leader).filter(|leader| !leader.is_empty()))
    }

    /// Milliseconds since the agent last heard from the leader; `None` if it never has.
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub async fn leader_heard_millis_ago(&self) -> Result<Option<u64>, ClientError> {
        let reply = self.get("/v1/catalog/services", &[("stale", "")]).await?.accepted()?;
        let millis = reply.headers.get("x-consul-lastcontact").and_then(|millis| millis.parse().ok());
        Ok(millis.filter(|millis| *millis != u64::MAX))
    }

    /// `GET /v1/agent/self`.
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub async fn agent_self(&self) -> Result<Value, ClientError> {
        self.get_json("/v1/agent/self", &[]).await
    }

    /// `GET /v1/agent/members`, and whether there are others that the token may not read.
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub async fn agent_members(&self) -> Result<(Vec<Member>, bool), ClientError> {
        let path = "/v1/agent/members";
        let reply = self.get(path, &[]).await?.accepted()?;
        Ok((reply.json(path)?, reply.is_filtered()))
    }

    /// `GET /v1/agent/services`: the services registered at this agent, by id.
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub async fn agent_services(&self) -> Result<BTreeMap<String, AgentService>, ClientError> {
        self.get_json("/v1/agent/services", &[]).await
    }

    /// `GET /v1/agent/checks`: the checks registered at this agent, by id.
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub async fn agent_checks(&self) -> Result<BTreeMap<String, AgentCheck>, ClientError> {
        self.get_json("/v1/agent/checks", &[]).await
    }

    /// `PUT /v1/agent/leave`: returns when the agent has left its cluster.
    ///
    /// # Errors
    /// As [`Client::register_service`].
    pub async fn leave(&self) -> Result<(), ClientError> {
        let reply = self.ask(Method::PUT, "/v1/agent/leave", &[], Bytes::new(), LEAVE_TIME_MAX).await?;
        reply.accepted().map(drop)
    }

    /// `GET /v1/snapshot`: the whole catalog as a file.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn snapshot(&self, query: Query<'_>) -> Result<Reply, ClientError> {
        self.ask(Method::GET, "/v1/snapshot", query, Bytes::new(), SNAPSHOT_TIME_MAX).await
    }

    /// `PUT /v1/snapshot`: replaces the whole catalog.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn restore_snapshot(&self, query: Query<'_>, file: Bytes) -> Result<Reply, ClientError> {
        self.ask(Method::PUT, "/v1/snapshot", query, file, SNAPSHOT_TIME_MAX).await
    }

    /// `PUT /v1/agent/service/register`. Existing checks of the service that `definition` does not mention are kept.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`] or [`ClientError::Status`].
    pub async fn register_service(&self, definition: &impl Serialize) -> Result<(), ClientError> {
        let path = "/v1/agent/service/register";
        let body = json_body(path, definition)?;
        self.put(path, &[], body).await?.accepted().map(drop)
    }

    /// `PUT /v1/agent/service/deregister/ID`; succeeds if the service does not exist.
    ///
    /// # Errors
    /// As [`Client::register_service`].
    pub async fn deregister_service(&self, id: &str) -> Result<(), ClientError> {
        let path = format!("/v1/agent/service/deregister/{}", escape(id));
        let reply = self.put(&path, &[], Bytes::new()).await?;
        if reply.status == 404 { Ok(()) } else { reply.accepted().map(drop) }
    }

    /// `PUT /v1/agent/service/maintenance/ID`.
    ///
    /// # Errors
    /// As [`Client::register_service`].
    pub async fn service_maintenance(&self, id: &str, enable: bool, reason: &str) -> Result<(), ClientError> {
        let path = format!("/v1/agent/service/maintenance/{}", escape(id));
        let enable = if enable { "true" } else { "false" };
        self.put(&path, &[("enable", enable), ("reason", reason)], Bytes::new()).await?.accepted().map(drop)
    }

    /// `PUT /v1/agent/check/update/ID`: the status (`passing`, `warning`, `critical`) of a TTL check.
    ///
    /// # Errors
    /// As [`Client::register_service`].
    pub async fn update_check(&self, id: &str, status: &str, output: &str) -> Result<(), ClientError> {
        let path = format!("/v1/agent/check/update/{}", escape(id));
        let body = json_body(&path, &json!({ "Status": status, "Output": output }))?;
        self.put(&path, &[], body).await?.accepted().map(drop)
    }

    /// `PUT /v1/agent/check/deregister/ID`; succeeds if the check does not exist.
    ///
    /// # Errors
    /// As [`Client::register_service`].
    pub async fn deregister_check(&self, id: &str) -> Result<(), ClientError> {
        let path = format!("/v1/agent/check/deregister/{}", escape(id));
        let reply = self.put(&path, &[], Bytes::new()).await?;
        if reply.status == 404 { Ok(()) } else { reply.accepted().map(drop) }
    }

    /// `GET /v1/kv/KEY`, with the answer as it is (404 for a missing key). `query` may have `recurse`, `keys` or
    /// `raw`.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`].
    pub async fn kv_get(&self, key: &str, query: Query<'_>) -> Result<Reply, ClientError> {
        self.get(&kv_path(key), query).await
    }

    /// All keys with this prefix and their values. On a slow way that takes long, as with a snapshot.
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub async fn kv_list<T: DeserializeOwned>(
        &self,
        prefix: &str,
        query: Query<'_>,
    ) -> Result<Vec<T>, ClientError> {
        let (path, query) = (kv_path(prefix), [&[("recurse", "")][..], query].concat());
        let reply = self.ask(Method::GET, &path, &query, Bytes::new(), SNAPSHOT_TIME_MAX).await?;
        if reply.status == 404 {
            return Ok(Vec::new());
        }
        serde_json::from_slice(&reply.accepted()?.body).map_err(|source| ClientError::Answer { path, source })
    }

    /// `PUT /v1/kv/KEY`: whether the key was written; `false` only with `?cas`, `?acquire` or `?release`.
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub async fn kv_put(
        &self,
        key: &str,
        value: impl Into<Bytes>,
        query: Query<'_>,
    ) -> Result<bool, ClientError> {
        Ok(self.put(&kv_path(key), query, value).await?.accepted()?.text().trim() == "true")
    }

    /// `DELETE /v1/kv/KEY`: whether the key was deleted; `false` only with `?cas`.
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub async fn kv_delete(&self, key: &str, query: Query<'_>) -> Result<bool, ClientError> {
        Ok(self.delete(&kv_path(key), query).await?.accepted()?.text().trim() == "true")
    }

    /// `PUT /v1/session/create`: the ID of the new session.
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub async fn session_create(
        &self,
        wanted: &impl Serialize,
        query: Query<'_>,
    ) -> Result<String, ClientError> {
        #[derive(Deserialize)]
        struct Created {
            #[serde(rename = "ID")]
            id: String,
        }
        let path = "/v1/session/create";
        let reply = self.put(path, query, json_body(path, wanted)?).await?.accepted()?;
        let created: Created = serde_json::from_slice(&reply.body)
            .map_err(|source| ClientError::Answer { path: path.to_owned(), source })?;
        Ok(created.id)
    }

    /// `PUT /v1/session/renew/ID`; `false` if the session has ended.
    ///
    /// # Errors
    /// As [`Client::register_service`].
    pub async fn session_renew(&self, id: &str, query: Query<'_>) -> Result<bool, ClientError> {
        let reply = self.put(&format!("/v1/session/renew/{}", escape(id)), query, Bytes::new()).await?;
        if reply.status == 404 { Ok(false) } else { reply.accepted().map(|_| true) }
    }

    /// `PUT /v1/session/destroy/ID`; succeeds if the session does not exist.
    ///
    /// # Errors
    /// As [`Client::register_service`].
    pub async fn session_destroy(&self, id: &str, query: Query<'_>) -> Result<(), ClientError> {
        let path = format!("/v1/session/destroy/{}", escape(id));
        self.put(&path, query, Bytes::new()).await?.accepted().map(drop)
    }

    /// How often the cluster went on after the loss of its majority. Consul does not count that: 0.
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub async fn recoveries(&self) -> Result<u64, ClientError> {
        let servers: Result<Value, ClientError> = self.get_json("/v1/operator/servers", &[]).await;
        match servers {
            Ok(servers) => Ok(servers["Epoch"].as_u64().unwrap_or(0)),
            Err(error) if error.code() == Some(404) => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// Asks what a watch wants to know next; with an index, the agent answers after a change or after its default wait.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`].
    pub async fn watch(&self, question: &Question<'_>, options: Query<'_>) -> Result<Reply, ClientError> {
        let path = match question.route.strip_suffix('*') {
            Some("/v1/kv/") => kv_path(question.name),
            Some(start) => format!("{start}{}", escape(question.name)),
            None => question.route.to_owned(),
        };
        let own = question.query.iter().map(|(name, value)| (*name, value.as_str()));
        let query: Vec<(&str, &str)> = options.iter().copied().chain(own).collect();
        if query.iter().any(|(name, _)| *name == "index") {
            self.get_blocking(&path, &query, WAIT_MAX).await
        } else {
            // It may be a whole tree of keys, which takes long on a slow way.
            self.ask(Method::GET, &path, &query, Bytes::new(), SNAPSHOT_TIME_MAX).await
        }
    }

    /// Whether the token may read keys, nodes and services that no rule names. Without ACLs the agent refuses the question.
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub async fn reads_all(&self) -> Result<bool, ClientError> {
        let path = "/v1/internal/acl/authorize";
        let questions = ["key", "node", "service"].map(|kind| json!({ "Resource": kind, "Access": "read" }));
        let body = json_body(path, &questions)?;
        let reply = self.ask(Method::POST, path, &[], body, REQUEST_TIME_MAX).await?.accepted()?;
        let answers: Vec<Value> = serde_json::from_slice(&reply.body)
            .map_err(|source| ClientError::Answer { path: path.to_owned(), source })?;
        Ok(answers.iter().all(|answer| answer["Allow"] == true))
    }

    /// `GET /v1/catalog/datacenters`.
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub async fn catalog_datacenters(&self) -> Result<Vec<String>, ClientError> {
        self.get_json("/v1/catalog/datacenters", &[]).await
    }

    /// `GET /v1/catalog/nodes`.
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub async fn catalog_nodes(&self, query: Query<'_>) -> Result<Vec<Value>, ClientError> {
        self.get_json("/v1/catalog/nodes", query).await
    }

    /// `GET /v1/catalog/services`: service names with their tags.
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub async fn catalog_services(
        &self,
        query: Query<'_>,
    ) -> Result<BTreeMap<String, Vec<String>>, ClientError> {
        self.get_json("/v1/catalog/services", query).await
    }

    /// `GET /v1/catalog/service/NAME`.
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub async fn catalog_service(&self, name: &str, query: Query<'_>) -> Result<Vec<Value>, ClientError> {
        self.get_json(&format!("/v1/catalog/service/{}", escape(name)), query).await
    }

    /// `GET /v1/health/service/NAME`.
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub async fn health_service(&self, name: &str, query: Query<'_>) -> Result<Vec<Value>, ClientError> {
        self.get_json(&format!("/v1/health/service/{}", escape(name)), query).await
    }

    /// A request of the FleetLock protocol for the machine with this node name: `POST /v1/pre-reboot` asks whether it may reboot,
    /// `POST /v1/steady-state` says that it is back.
    ///
    /// # Errors
    /// As [`Client::register_service`]; the answer's text says why not.
    pub async fn fleet_lock(&self, path: &str, node: &str) -> Result<(), ClientError> {
        let body = json_body(path, &json!({ "client_params": { "group": "default", "id": node } }))?;
        self.ask(Method::POST, path, &[], body, REQUEST_TIME_MAX).await?.accepted().map(drop)
    }
}

/// What happens to a key of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyChange {
    /// This agent gets the first key of a cluster that has none.
    Begin,
    /// All members can read what is encrypted with it.
    Install,
    /// All members encrypt with it.
    Use,
    /// All members forget it.
    Remove,
}

impl Client {
    /// `/v1/operator/keyring`: changes a key on all members, or begins with one on this agent.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn change_key(
        &self,
        change: KeyChange,
        key: &str,
        query: Query<'_>,
    ) -> Result<Reply, ClientError> {
        let (method, path) = match change {
            KeyChange::Begin => (Method::PUT, KEYRING_BEGIN_PATH),
            KeyChange::Install => (Method::POST, KEYRING_PATH),
            KeyChange::Use => (Method::PUT, KEYRING_PATH),
            KeyChange::Remove => (Method::DELETE, KEYRING_PATH),
        };
        let body = json_body(path, &json!({ "Key": key }))?;
        self.ask(method, path, query, body, REQUEST_TIME_MAX).await
    }
}

/// The URL path of a key. Slashes are kept, so that every agent finds the same key, except beside a part `.` or `..`: URLs
/// resolve those, and `../agent/leave` would become a different request.
fn kv_path(key: &str) -> String {
    if key.split('/').any(|part| matches!(part, "." | "..")) {
        return format!("/v1/kv/{}", escape(key));
    }
    let parts: Vec<String> = key.split('/').map(escape).collect();
    format!("/v1/kv/{}", parts.join("/"))
}

fn json_body(path: &str, value: &impl Serialize) -> Result<Bytes, ClientError> {
    serde_json::to_vec(value)
        .map(Bytes::from)
        .map_err(|source| ClientError::Answer { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use corediscover_model::acl::Secret;
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpListener;
    use tokio::time::Instant;

    use super::{Client, ClientError, Question, Value, kv_path};

    /// How long a client waits for an agent that takes a request and does not answer.
    async fn patience<T>(ask: impl AsyncFnOnce(Client) -> Result<T, ClientError>) -> Duration {
        let agent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = agent.local_addr().unwrap().to_string().parse().unwrap();
        let client = Client::new(address, Secret::default()).unwrap();
        let begin = Instant::now();
        let silent = async {
            let (mut stream, _) = agent.accept().await.unwrap();
            stream.read_u8().await.unwrap();
            // Not earlier, or the time for connecting would be over at once.
            tokio::time::pause();
            stream
        };
        let (answer, _stream) = tokio::join!(ask(client), silent);
        assert!(answer.is_err());
        begin.elapsed()
    }

    fn question(query: Vec<(&'static str, String)>) -> Question<'static> {
        Question { route: "/v1/kv/*", name: "a", query }
    }

    #[tokio::test]
    async fn a_watch_outlasts_the_longest_wait_of_an_agent() {
        let change = question(vec![("index", "7".to_owned())]);
        let waited = patience(async |client: Client| client.watch(&change, &[]).await).await;
        assert!(waited > Duration::from_mins(11), "{waited:?}");
    }

    #[tokio::test]
    async fn the_first_answer_of_a_watch_may_take_minutes_on_a_slow_way() {
        let first = question(Vec::new());
        let waited = patience(async |client: Client| client.watch(&first, &[]).await).await;
        assert!(waited > Duration::from_mins(5), "{waited:?}");
    }

    #[tokio::test]
    async fn all_keys_may_take_minutes_on_a_slow_way() {
        let waited = patience(async |client: Client| client.kv_list::<Value>("", &[]).await).await;
        assert!(waited > Duration::from_mins(5), "{waited:?}");
    }

    #[test]
    fn a_key_keeps_its_slashes_and_is_escaped() {
        assert_eq!(kv_path("a/b c/"), "/v1/kv/a/b%20c/");
        assert_eq!(kv_path(""), "/v1/kv/");
    }

    #[tokio::test]
    async fn a_name_with_dots_cannot_become_another_request() {
        assert_eq!(kv_path("../agent/leave"), "/v1/kv/..%2Fagent%2Fleave");
        let client = Client::new("127.0.0.1:1".parse().unwrap(), Secret::default()).unwrap();
        for refused in [client.kv_get("..", &[]).await.map(drop), client.deregister_service("..").await] {
            assert!(matches!(refused, Err(ClientError::Name(_))), "{refused:?}");
        }
    }
}
