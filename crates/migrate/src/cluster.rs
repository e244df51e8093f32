//! The requests that a migration sends to either cluster.

use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::state::{CONSUL_SERVICE, Command, Registration};
use corediscover_client::{Client, ClientError, Reply};
use corediscover_host::hint::{WithHint as _, advise, fault, split_answer};
use corediscover_host::runtime::spawn_blocking;
use corediscover_snapshot::import::NodeRows;
use corediscover_snapshot::snapshot_file::{self, SnapshotFile};
use futures_util::{StreamExt as _, stream};
use serde_json::{Map, Value, json};

use crate::model::{Listing, Side};

/// The only route that returns all nodes, services and checks in one consistent response.
const NODES: &str = "/v1/internal/ui/nodes";
/// Concurrent catalog writes, which the leader commits together.
const WRITERS: usize = 32;

/// One of the two clusters.
pub struct Cluster {
    pub side: Side,
    pub client: Client,
}

/// A cluster's nodes at one index.
pub(crate) struct Nodes {
    pub(crate) listing: Listing,
    pub(crate) index: u64,
    /// The node ids and `consul` services of the servers, with their Raft indexes.
    servers: Vec<Value>,
}

impl Nodes {
    /// Fails if both listings are from one cluster, as when the machine at Consul's address has moved.
    pub(crate) fn check_distinct(&self, other: &Self) -> anyhow::Result<()> {
        if self.servers.iter().any(|server| other.servers.contains(server)) {
            Err(same_cluster())
        } else {
            Ok(())
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the agent at --from belongs to the new cluster")]
pub(crate) struct SameCluster;

pub(crate) fn same_cluster() -> anyhow::Error {
    advise(
        SameCluster.into(),
        "unless the last server has just moved, set --from to a machine that still runs Consul",
    )
}

impl Cluster {
    /// Turns a failed request into an error that names the cluster and the flag to correct.
    pub(crate) fn accepted(&self, action: &str, reply: Result<Reply, ClientError>) -> anyhow::Result<Reply> {
        let [address, token, tls] = match self.side {
            Side::Consul => [
                "--from",
                "--from-token-file",
                "--from-ca-file, --from-tls-server-name, --from-client-cert, and that the port serves HTTPS",
            ],
            Side::New => [
                "--http-addr",
                "--token-file, or use sudo on a secured machine",
                "--ca-file, --tls-server-name and --client-cert",
            ],
        };
        reply.and_then(Reply::accepted).map_err(|mut error| {
            if let ClientError::Status { body, .. } = &mut error {
                *body = split_answer(body).0.to_owned();
            }
            let advice = match error.code() {
                Some(403) => format!("pass a token with the policy global-management with {token}"),
                Some(500..) => "check that the cluster has a leader, and run the command again".to_owned(),
                _ if error.is_about_tls() => format!("check {tls}"),
                _ => format!(
                    "check that {address} is the address of the HTTP API, with the right scheme and port"
                ),
            };
            let error = anyhow::Error::new(error);
            advise(
                error.context(format!("cannot {action} {} at {}", self.side, self.client.address())),
                advice,
            )
        })
    }

    pub(crate) async fn snapshot(&self) -> anyhow::Result<SnapshotFile> {
        let reply = self.accepted("take a snapshot of", self.client.snapshot(&[]).await)?;
        let file = spawn_blocking(move || snapshot_file::read(&reply.body)).await?;
        file.with_context(|| format!("cannot read the snapshot of {}", self.side))
            .hint("check the address, and run the command again")
    }

    /// The status of ACL replication; `None` if ACLs are disabled.
    pub(crate) async fn acl_status(&self) -> anyhow::Result<Option<Value>> {
        const ROUTE: &str = "/v1/acl/replication";
        match self.client.get(ROUTE, &[]).await {
            Ok(reply) if reply.status == 401 => Ok(None),
            reply => Ok(Some(self.accepted("query", reply)?.json(ROUTE)?)),
        }
    }

    /// The leader's address, if the agent responds and has one. The route needs no valid token.
    pub(crate) async fn leader(&self) -> Option<String> {
        const ROUTE: &str = "/v1/status/leader";
        let reply = self.client.get(ROUTE, &[]).await.and_then(Reply::accepted).ok()?;
        reply.json::<String>(ROUTE).ok().filter(|address| !address.is_empty())
    }

    pub(crate) async fn nodes(&self) -> anyhow::Result<Nodes> {
        let reply = self.accepted("list the nodes of", self.client.get(NODES, &[]).await)?;
        let mut rows: Vec<Value> = reply.json(NODES)?;
        rows.retain(|row| row["PeerName"].as_str().is_none_or(str::is_empty));
        let server = |row: &Value| {
            let service =
                row["Services"].as_array()?.iter().find(|service| service["ID"] == CONSUL_SERVICE)?;
            Some(json!([row["ID"], service]))
        };
        let servers: Vec<Value> = rows.iter().filter_map(server).collect();
        if reply.is_filtered() || servers.is_empty() {
            return Err(self.partial_token());
        }
        let listing =
            rows.iter().map(NodeRows::from_listing).collect::<Result<_, _>>().map_err(anyhow::Error::msg);
        let listing = listing.with_context(|| format!("cannot read the nodes of {}", self.side))?;
        Ok(Nodes { listing, index: reply.index().unwrap_or(1), servers })
    }

    pub(crate) fn partial_token(&self) -> anyhow::Error {
        fault(
            format!("the token for {} cannot see all nodes and services", self.side),
            "use a token with the policy global-management",
        )
    }

    /// Returns when the nodes have changed since `index`, when the request fails, or after `wait`.
    pub(crate) async fn wait_for_nodes(&self, index: u64, wait: Duration) {
        // Consul keeps the connection of a dropped request until the query's own `wait` has passed.
        let query = [("index", &*index.to_string()), ("wait", &*format!("{}ms", (wait * 2).as_millis()))];
        // Dropping the request saves the transfer of an unchanged listing. The next read reports any error.
        drop(tokio::time::timeout(wait, self.client.get_blocking(NODES, &query, wait)).await);
    }

    /// Writes nodes, then services, then removals. A failed write does not stop the others.
    pub(crate) async fn write_catalog(&self, commands: &[Command]) -> anyhow::Result<()> {
        let mut phases: [Vec<(&str, Value)>; 3] = Default::default();
        for command in commands {
            match command {
                Command::Register(rows) => {
                    phases[usize::from(rows.service.is_some())].push(("register", body(rows)));
                }
                Command::Deregister(rows) => {
                    let body =
                        json!({ "Node": rows.node, "ServiceID": rows.service_id, "CheckID": rows.check_id });
                    phases[2].push(("deregister", body));
                }
                other => anyhow::bail!("`{other}` is not a catalog write"),
            }
        }
        let send = async |(verb, body): (&str, Value)| {
            let reply = self.client.put(&format!("/v1/catalog/{verb}"), &[], body.to_string()).await;
            self.accepted(&format!("{verb} {} in", body["Node"]), reply).map(drop)
        };
        let mut result = Ok(());
        for requests in phases {
            let mut results = stream::iter(requests).map(send).buffer_unordered(WRITERS);
            while let Some(next) = results.next().await {
                result = result.and(next);
            }
        }
        result
    }
}

fn body(rows: &Registration) -> Value {
    let service = rows.service.as_ref().map(|service| {
        let tagged = service.tagged_addresses.iter();
        let tagged =
            tagged.map(|(name, at)| (name.clone(), json!({ "Address": at.address, "Port": at.port })));
        json!({
            "ID": service.id, "Service": service.name, "Tags": service.tags, "Address": service.address,
            "Port": service.port, "Meta": service.meta, "TaggedAddresses": tagged.collect::<Map<_, _>>(),
            "Weights": { "Passing": service.weights.passing, "Warning": service.weights.warning },
        })
    });
    let checks = rows.checks.iter().map(|check| {
        json!({
            "CheckID": check.check_id, "Name": check.name, "Status": check.status, "Notes": check.notes,
            "Output": check.output, "ServiceID": check.service_id,
        })
    });
    let node = &rows.node;
    json!({
        "Node": node.node, "Address": node.address, "TaggedAddresses": node.tagged_addresses, "NodeMeta": node.meta,
        "Service": service, "Checks": checks.collect::<Value>(),
    })
}
