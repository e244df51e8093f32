//! Extends keyring operations to all datacenters. Each has its own keyring, and checks the request's token itself.

use bytes::Bytes;
use corediscover_agent_core::federation::Failure;
use corediscover_base::cluster_key::ClusterKey;
use corediscover_base::key_ring::{KEYS_MAX, KeyRing};
use futures_util::future::join_all;

use super::keyring::{PATH, Pool};
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;

const SKIP_ADVICE: &str = "No keyring was changed. Use --force to skip that datacenter";

async fn send(api: &Api, request: &Request, method: &str, datacenter: &str) -> Result<Bytes, HttpError> {
    api.send_expecting_success(datacenter, api.outgoing(method, PATH, request)?).await
}

fn failure(datacenter: &str, error: &HttpError, advice: &str) -> HttpError {
    HttpError::Remote(
        error.status(),
        format!("{datacenter}: {}. {advice}", error.to_string().trim_end().trim_end_matches('.')),
    )
}

/// Reads the pools of the other datacenters, unless the request comes from one of them.
async fn pools(api: &Api, request: &Request) -> Vec<(String, Result<Vec<Pool>, HttpError>)> {
    let table = api.agent.federation.table();
    let mut reads = Vec::new();
    for name in table.others.keys().filter(|_| request.origin.is_none()) {
        reads.push(async move {
            let body = send(api, request, "GET", name).await;
            (
                name.clone(),
                body.and_then(|body| {
                    serde_json::from_slice(&body).map_err(|error| HttpError::Internal(error.to_string()))
                }),
            )
        });
    }
    join_all(reads).await
}

/// Appends the other datacenters' LAN pools, and counts their servers in the WAN pool.
pub(super) async fn add_pools(api: &Api, request: &Request, all: &mut Vec<Pool>) -> Result<(), HttpError> {
    for (name, found) in pools(api, request).await {
        for pool in found
            .map_err(|error| failure(&name, &error, "Use --local-only to list this datacenter's keys"))?
        {
            let Some(wan) = all.iter_mut().find(|known| known.wan && pool.wan) else {
                all.push(pool);
                continue;
            };
            wan.num_nodes = wan.num_nodes.saturating_add(pool.num_nodes);
            for (sums, counts) in [(&mut wan.keys, pool.keys), (&mut wan.primary_keys, pool.primary_keys)] {
                for (key, count) in counts {
                    let sum = sums.entry(key).or_default();
                    *sum = sum.saturating_add(count);
                }
            }
        }
    }
    Ok(())
}

/// Applies a change in the other datacenters, after checking that each of them can apply it. `ring` is the local
/// keyring after the change. With `?force`, the datacenters that fail the check are skipped.
pub(super) async fn change(
    api: &Api,
    request: &Request,
    method: &str,
    key: &str,
    ring: &KeyRing,
) -> Result<(), HttpError> {
    let key = key.parse::<ClusterKey>().map_err(|error| HttpError::invalid(error.to_string()))?.to_base64();
    let federation = &api.agent.federation;
    if federation.table().mode.is_open()
        && request.origin.is_none()
        && !request.query.has("force")
        && let Ok(report) = federation.view().await
        && let Some(name) = report.joining.first()
    {
        return Err(failure(name, &Failure::Unreachable.into(), SKIP_ADVICE));
    }
    let mut ready = Vec::new();
    for (name, found) in pools(api, request).await {
        match found.and_then(|pools| {
            pools.iter().filter(|pool| pool.wan).try_for_each(|pool| check(pool, method, &key, ring))
        }) {
            Ok(()) => ready.push(name),
            Err(error) if request.query.has("force") => {
                tracing::warn!("a keyring change skips {name}: {error}");
            }
            Err(error) => {
                return Err(failure(&name, &error, SKIP_ADVICE));
            }
        }
    }
    let changes: Vec<_> = ready.iter().map(|name| send(api, request, method, name)).collect();
    for (name, result) in ready.iter().zip(join_all(changes).await) {
        result.map_err(|error| {
            failure(name, &error, "Some datacenters may have the change, so repeat the command")
        })?;
    }
    Ok(())
}

fn check(servers: &Pool, method: &str, key: &str, ring: &KeyRing) -> Result<(), HttpError> {
    let has = |key: &str| servers.keys.contains_key(key);
    let objection = match method {
        "POST" if !has(key) && servers.keys.len() >= KEYS_MAX => "its keyring is full",
        "PUT" if !has(key) => "the key is not installed there",
        "DELETE" if servers.primary_keys.contains_key(key) => "the key is its primary key",
        "DELETE" if !ring.keys().any(|kept| has(&kept.to_base64())) => "it has none of the remaining keys",
        _ => return Ok(()),
    };
    Err(HttpError::Internal(objection.to_owned()))
}
