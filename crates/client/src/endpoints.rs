//! Typed methods for the endpoints that several commands use. Other paths go through [`Client::get`] and
//! similar methods.

use std::collections::BTreeMap;
use std::time::Duration;

use corediscover_catalog::watch::Question;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{
    AgentCheck, AgentService, Bytes, Client, ClientError, Member, Method, Query, REQUEST_TIME_MAX, Reply,
    SNAPSHOT_TIME_MAX, escape,
};

/// The endpoint for the cluster's encryption keys.
pub(super) const KEYRING_PATH: &str = "/v1/operator/keyring";
const KEYRING_BEGIN_PATH: &str = "/v1/operator/keyring/begin";
/// The longest that an agent blocks when a request specifies no wait. Its `default_query_time` is 5 minutes
/// by default, and can be raised up to `max_query_time`.
const WAIT_MAX: Duration = Duration::from_mins(10);

impl Client {
    /// `GET /v1/status/leader`: the leader's address, or `None` without a leader.
    ///
    /// # Errors
    /// Same as [`Client::get_json`].
    pub async fn status_leader(&self) -> Result<Option<String>, ClientError> {
        let leader: String = self.get_json("/v1/status/leader", &[]).await?;
        Ok(Some(leader).filter(|leader| !leader.is_empty()))
    }

    /// The datacenters other than the agent's own; empty if the request fails.
    pub async fn other_datacenters(&self) -> Vec<String> {
        let all: Vec<String> = self.get_json("/v1/catalog/datacenters", &[]).await.unwrap_or_default();
        all.into_iter().skip(1).collect()
    }

    /// Milliseconds since the agent's last contact with the leader; `None` if there was none.
    ///
    /// # Errors
    /// Same as [`Client::get_json`].
    pub async fn leader_heard_millis_ago(&self) -> Result<Option<u64>, ClientError> {
        let reply = self.get("/v1/catalog/services", &[("stale", "")]).await?.accepted()?;
        let millis = reply.headers.get("x-consul-lastcontact").and_then(|millis| millis.parse().ok());
        Ok(millis.filter(|millis| *millis != u64::MAX))
    }

    /// `GET /v1/agent/self`.
    ///
    /// # Errors
    /// Same as [`Client::get_json`].
    pub async fn agent_self(&self) -> Result<Value, ClientError> {
        self.get_json("/v1/agent/self", &[]).await
    }

    /// `GET /v1/agent/members`: the members, and whether ACLs filtered any out.
    ///
    /// # Errors
    /// Same as [`Client::get_json`].
    pub async fn agent_members(&self) -> Result<(Vec<Member>, bool), ClientError> {
        let path = "/v1/agent/members";
        let reply = self.get(path, &[]).await?.accepted()?;
        Ok((reply.json(path)?, reply.is_filtered()))
    }

    /// `GET /v1/agent/services`: the services registered at this agent, by id.
    ///
    /// # Errors
    /// Same as [`Client::get_json`].
    pub async fn agent_services(&self) -> Result<BTreeMap<String, AgentService>, ClientError> {
        self.get_json("/v1/agent/services", &[]).await
    }

    /// `GET /v1/agent/checks`: the checks registered at this agent, by id.
    ///
    /// # Errors
    /// Same as [`Client::get_json`].
    pub async fn agent_checks(&self) -> Result<BTreeMap<String, AgentCheck>, ClientError> {
        self.get_json("/v1/agent/checks", &[]).await
    }

    /// `GET /v1/snapshot`: the whole catalog as a file.
    ///
    /// # Errors
    /// Same as [`Client::get`].
    pub async fn snapshot(&self, query: Query<'_>) -> Result<Reply, ClientError> {
        self.request_within(Method::GET, "/v1/snapshot", query, Bytes::new(), SNAPSHOT_TIME_MAX).await
    }

    /// `PUT /v1/snapshot`: replaces the whole catalog.
    ///
    /// # Errors
    /// Same as [`Client::get`].
    pub async fn restore_snapshot(&self, query: Query<'_>, file: Bytes) -> Result<Reply, ClientError> {
        self.request_within(Method::PUT, "/v1/snapshot", query, file, SNAPSHOT_TIME_MAX).await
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
    /// Same as [`Client::register_service`].
    pub async fn deregister_service(&self, id: &str) -> Result<(), ClientError> {
        let path = format!("/v1/agent/service/deregister/{}", escape(id));
        let reply = self.put(&path, &[], Bytes::new()).await?;
        if reply.status == 404 { Ok(()) } else { reply.accepted().map(drop) }
    }

    /// `PUT /v1/agent/service/maintenance/ID`.
    ///
    /// # Errors
    /// Same as [`Client::register_service`].
    pub async fn service_maintenance(&self, id: &str, enable: bool, reason: &str) -> Result<(), ClientError> {
        let path = format!("/v1/agent/service/maintenance/{}", escape(id));
        let enable = if enable { "true" } else { "false" };
        self.put(&path, &[("enable", enable), ("reason", reason)], Bytes::new()).await?.accepted().map(drop)
    }

    /// `PUT /v1/agent/check/update/ID`: the status (`passing`, `warning`, `critical`) of a TTL check.
    ///
    /// # Errors
    /// Same as [`Client::register_service`].
    pub async fn update_check(&self, id: &str, status: &str, output: &str) -> Result<(), ClientError> {
        let path = format!("/v1/agent/check/update/{}", escape(id));
        let body = json_body(&path, &json!({ "Status": status, "Output": output }))?;
        self.put(&path, &[], body).await?.accepted().map(drop)
    }

    /// `PUT /v1/agent/check/deregister/ID`; succeeds if the check does not exist.
    ///
    /// # Errors
    /// Same as [`Client::register_service`].
    pub async fn deregister_check(&self, id: &str) -> Result<(), ClientError> {
        let path = format!("/v1/agent/check/deregister/{}", escape(id));
        let reply = self.put(&path, &[], Bytes::new()).await?;
        if reply.status == 404 { Ok(()) } else { reply.accepted().map(drop) }
    }

    /// `GET /v1/kv/KEY`: the unchecked response, which is 404 for a missing key. `query` may contain
    /// `recurse`, `keys` or `raw`.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`].
    pub async fn kv_get(&self, key: &str, query: Query<'_>) -> Result<Reply, ClientError> {
        self.get(&kv_path(key), query).await
    }

    /// Like [`Client::kv_get`], with the timeout of [`Client::kv_list`].
    ///
    /// # Errors
    /// [`ClientError::Unreachable`].
    pub async fn kv_get_tree(&self, prefix: &str, query: Query<'_>) -> Result<Reply, ClientError> {
        self.request_within(Method::GET, &kv_path(prefix), query, Bytes::new(), SNAPSHOT_TIME_MAX).await
    }

    /// All KV entries with this prefix. Uses the snapshot timeout, because the response can take long on a
    /// slow link.
    ///
    /// # Errors
    /// Same as [`Client::get_json`].
    pub async fn kv_list<T: DeserializeOwned>(
        &self,
        prefix: &str,
        query: Query<'_>,
    ) -> Result<Vec<T>, ClientError> {
        let (path, query) = (kv_path(prefix), [&[("recurse", "")][..], query].concat());
        let reply = self.kv_get_tree(prefix, &query).await?;
        if reply.status == 404 {
            return Ok(Vec::new());
        }
        serde_json::from_slice(&reply.accepted()?.body).map_err(|source| ClientError::Answer { path, source })
    }

    /// `PUT /v1/kv/KEY`: whether the key was written; `false` only with `?cas`, `?acquire` or `?release`.
    ///
    /// # Errors
    /// Same as [`Client::get_json`].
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
    /// Same as [`Client::get_json`].
    pub async fn kv_delete(&self, key: &str, query: Query<'_>) -> Result<bool, ClientError> {
        Ok(self.delete(&kv_path(key), query).await?.accepted()?.text().trim() == "true")
    }

    /// `PUT /v1/session/create`: the ID of the new session.
    ///
    /// # Errors
    /// Same as [`Client::get_json`].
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
    /// Same as [`Client::register_service`].
    pub async fn session_renew(&self, id: &str, query: Query<'_>) -> Result<bool, ClientError> {
        let reply = self.put(&format!("/v1/session/renew/{}", escape(id)), query, Bytes::new()).await?;
        if reply.status == 404 { Ok(false) } else { reply.accepted().map(|_| true) }
    }

    /// `PUT /v1/session/destroy/ID`; succeeds if the session does not exist.
    ///
    /// # Errors
    /// Same as [`Client::register_service`].
    pub async fn session_destroy(&self, id: &str, query: Query<'_>) -> Result<(), ClientError> {
        let path = format!("/v1/session/destroy/{}", escape(id));
        self.put(&path, query, Bytes::new()).await?.accepted().map(drop)
    }

    /// The number of times the cluster was recovered after losing its quorum. Returns 0 for Consul, which
    /// does not count that.
    ///
    /// # Errors
    /// Same as [`Client::get_json`].
    pub async fn recoveries(&self) -> Result<u64, ClientError> {
        let servers: Result<Value, ClientError> = self.get_json("/v1/operator/servers", &[]).await;
        match servers {
            Ok(servers) => Ok(servers["Epoch"].as_u64().unwrap_or(0)),
            Err(error) if error.code() == Some(404) => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// Sends a watch's next query. With an index, the agent responds after a change or after its default wait.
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
            // The response may be a whole KV tree, which takes long on a slow link.
            self.request_within(Method::GET, &path, &query, Bytes::new(), SNAPSHOT_TIME_MAX).await
        }
    }

    /// Whether the token may read KV entries, nodes and services in general, even those that no ACL rule
    /// names. Fails if ACLs are disabled.
    ///
    /// # Errors
    /// Same as [`Client::get_json`].
    pub async fn reads_all(&self) -> Result<bool, ClientError> {
        let path = "/v1/internal/acl/authorize";
        let permissions =
            ["key", "node", "service"].map(|kind| json!({ "Resource": kind, "Access": "read" }));
        let body = json_body(path, &permissions)?;
        let reply = self.request_within(Method::POST, path, &[], body, REQUEST_TIME_MAX).await?.accepted()?;
        let decisions: Vec<Value> = serde_json::from_slice(&reply.body)
            .map_err(|source| ClientError::Answer { path: path.to_owned(), source })?;
        Ok(decisions.iter().all(|decision| decision["Allow"] == true))
    }

    /// `GET /v1/catalog/datacenters`.
    ///
    /// # Errors
    /// Same as [`Client::get_json`].
    pub async fn catalog_datacenters(&self) -> Result<Vec<String>, ClientError> {
        self.get_json("/v1/catalog/datacenters", &[]).await
    }

    /// `GET /v1/catalog/nodes`.
    ///
    /// # Errors
    /// Same as [`Client::get_json`].
    pub async fn catalog_nodes(&self, query: Query<'_>) -> Result<Vec<Value>, ClientError> {
        self.get_json("/v1/catalog/nodes", query).await
    }

    /// `GET /v1/catalog/services`: service names with their tags.
    ///
    /// # Errors
    /// Same as [`Client::get_json`].
    pub async fn catalog_services(
        &self,
        query: Query<'_>,
    ) -> Result<BTreeMap<String, Vec<String>>, ClientError> {
        self.get_json("/v1/catalog/services", query).await
    }

    /// `GET /v1/catalog/service/NAME`.
    ///
    /// # Errors
    /// Same as [`Client::get_json`].
    pub async fn catalog_service(&self, name: &str, query: Query<'_>) -> Result<Vec<Value>, ClientError> {
        self.get_json(&format!("/v1/catalog/service/{}", escape(name)), query).await
    }

    /// `GET /v1/health/service/NAME`.
    ///
    /// # Errors
    /// Same as [`Client::get_json`].
    pub async fn health_service(&self, name: &str, query: Query<'_>) -> Result<Vec<Value>, ClientError> {
        self.get_json(&format!("/v1/health/service/{}", escape(name)), query).await
    }

    /// Sends a FleetLock request for the machine with this node name. `POST /v1/pre-reboot` requests
    /// permission to reboot, and `POST /v1/steady-state` reports that the machine is back.
    ///
    /// # Errors
    /// Same as [`Client::register_service`]. The response body gives the reason for a denial.
    pub async fn fleet_lock(&self, path: &str, node: &str) -> Result<(), ClientError> {
        let body = json_body(path, &json!({ "client_params": { "group": "default", "id": node } }))?;
        self.request_within(Method::POST, path, &[], body, REQUEST_TIME_MAX).await?.accepted().map(drop)
    }
}

/// An operation on one of the cluster's encryption keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyChange {
    /// Installs the cluster's first key on this agent.
    Begin,
    /// Adds the key, so that all members can decrypt with it.
    Install,
    /// Makes it the primary key, which all members encrypt with.
    Use,
    /// Removes the key from all members.
    Remove,
}

impl Client {
    /// `/v1/operator/keyring`: changes a key on all members, or installs the first key on this agent.
    ///
    /// # Errors
    /// Same as [`Client::get`].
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
        self.request_within(method, path, query, body, REQUEST_TIME_MAX).await
    }
}

/// The URL path of a KV key. Slashes are kept, so that every agent finds the same key. They are escaped if
/// the key has a `.` or `..` segment, because URL normalization would turn `../agent/leave` into a different
/// request.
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

    use corediscover_base::secret::Secret;
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpListener;
    use tokio::time::Instant;

    use super::{Client, ClientError, Question, Value, kv_path};

    /// Measures how long a client waits for an agent that accepts a request and never responds.
    async fn measure_timeout<T>(call: impl AsyncFnOnce(Client) -> Result<T, ClientError>) -> Duration {
        let agent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = agent.local_addr().unwrap().to_string().parse().unwrap();
        let client = Client::new(address, Secret::default()).unwrap();
        let begin = Instant::now();
        let silent = async {
            let (mut stream, _) = agent.accept().await.unwrap();
            stream.read_u8().await.unwrap();
            // Pausing earlier would trigger the connect timeout immediately.
            tokio::time::pause();
            stream
        };
        let (result, _stream) = tokio::join!(call(client), silent);
        assert!(result.is_err());
        begin.elapsed()
    }

    fn question(query: Vec<(&'static str, String)>) -> Question<'static> {
        Question { route: "/v1/kv/*", name: "a", query }
    }

    #[tokio::test]
    async fn watch_timeout_exceeds_the_longest_blocking_wait() {
        let change = question(vec![("index", "7".to_owned())]);
        let waited = measure_timeout(async |client: Client| client.watch(&change, &[]).await).await;
        assert!(waited > Duration::from_mins(11), "{waited:?}");
    }

    #[tokio::test]
    async fn first_watch_response_may_take_minutes() {
        let first = question(Vec::new());
        let waited = measure_timeout(async |client: Client| client.watch(&first, &[]).await).await;
        assert!(waited > Duration::from_mins(5), "{waited:?}");
    }

    #[tokio::test]
    async fn kv_list_response_may_take_minutes() {
        let waited = measure_timeout(async |client: Client| client.kv_list::<Value>("", &[]).await).await;
        assert!(waited > Duration::from_mins(5), "{waited:?}");
    }

    #[test]
    fn a_key_keeps_its_slashes_and_is_escaped() {
        assert_eq!(kv_path("a/b c/"), "/v1/kv/a/b%20c/");
        assert_eq!(kv_path(""), "/v1/kv/");
    }

    #[tokio::test]
    async fn dot_segments_in_a_name_cannot_change_the_request_path() {
        assert_eq!(kv_path("../agent/leave"), "/v1/kv/..%2Fagent%2Fleave");
        let client = Client::new("127.0.0.1:1".parse().unwrap(), Secret::default()).unwrap();
        for refused in [client.kv_get("..", &[]).await.map(drop), client.deregister_service("..").await] {
            assert!(matches!(refused, Err(ClientError::Name(_))), "{refused:?}");
        }
    }
}
