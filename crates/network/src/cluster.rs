//! The requests to the agent's routes under `/v1/network`.

use std::time::Duration;

use anyhow::Context as _;
use corediscover_base::duration;
use corediscover_catalog::network::{JoinRequest, Topology};
use corediscover_client::{Client, ClientError, Query, Reply, escape};
use corediscover_registration::directory::{self, Directory};
use serde::de::DeserializeOwned;

const TOPOLOGY: &str = "/v1/network/topology";
const PEER: &str = "/v1/network/peer";

pub async fn topology(client: &Client, query: Query<'_>) -> Result<Topology, ClientError> {
    client.get_json(TOPOLOGY, query).await
}

/// Returns the topology and its index, once that index is above `index` or `wait` has passed.
pub(crate) async fn next_topology(
    client: &Client,
    index: u64,
    wait: Duration,
) -> Result<(Topology, u64), ClientError> {
    next(client, TOPOLOGY, index, wait).await
}

/// Like [`next_topology`], for the directory of applications.
pub(crate) async fn next_directory(
    client: &Client,
    index: u64,
    wait: Duration,
) -> Result<(Directory, u64), ClientError> {
    next(client, directory::PATH, index, wait).await
}

async fn next<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    index: u64,
    wait: Duration,
) -> Result<(T, u64), ClientError> {
    let (index, timeout) = (index.to_string(), duration::format(wait));
    let reply =
        client.get_blocking(path, &[("index", &index), ("wait", &timeout)], wait).await?.accepted()?;
    Ok((reply.json(path)?, reply.index().unwrap_or_default()))
}

pub(crate) async fn join(client: &Client, request: &JoinRequest) -> Result<(), ClientError> {
    let body = serde_json::to_vec(request).expect("the request has only strings and numbers");
    client.put(PEER, &[], body).await?.accepted().map(drop)
}

/// Releases this machine's peer and blocks through its agent. The unit must be stopped, or it joins again.
pub async fn release(client: &Client) -> anyhow::Result<()> {
    let response = client.delete(PEER, &[]).await.and_then(Reply::accepted);
    response.map(drop).context("cannot release this machine's blocks of the container network")
}

/// Creates a network. Returns `false` if it already exists.
pub async fn create(client: &Client, name: &str) -> Result<bool, ClientError> {
    let path = path_of(name);
    client.put(&path, &[], "").await?.accepted()?.json(&path)
}

pub async fn delete(client: &Client, name: &str, force: bool) -> Result<(), ClientError> {
    let query: Query<'_> = if force { &[("force", "")] } else { &[] };
    client.delete(&path_of(name), query).await?.accepted().map(drop)
}

fn path_of(name: &str) -> String {
    format!("/v1/network/networks/{}", escape(name))
}
