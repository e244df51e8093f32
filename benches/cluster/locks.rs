//! Session locks at the leader of three servers, compared with etcd's lease-based locks.
//!
//! A client creates a session, acquires and releases a lock, and destroys the session. With etcd, it grants a
//! lease, locks, unlocks, and revokes the lease. The two alternate, and the round with the median ratio is
//! reported.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use etcd_client::{Client as Etcd3, LockOptions};

use super::agents::Cluster;
use super::etcd::{self, Etcd};
use super::http::{self, Connection};
use super::load::{self, Client, Load, Rounds};
use super::place::{Sandbox, eventually};
use super::table::{Better, Figure, Row};

/// Numbers of concurrent clients. Each client repeatedly takes its own lock.
const CLIENTS: [usize; 2] = [1, 64];
/// Creates a session that only its TTL can invalidate, like an etcd lease.
const CREATE: &str = "/v1/session/create";
const SESSION: &[u8] = br#"{"TTL": "60s", "Checks": []}"#;
/// The same TTL for etcd, in seconds.
const LEASE_SECONDS: i64 = 60;
/// Number of alternating measurement rounds.
const ROUNDS: usize = 7;
/// The target speedup over etcd.
const TIMES: f64 = 2.0;

pub(crate) async fn measure(place: &Sandbox, time: Duration) -> Result<Vec<Row>> {
    let cluster = Cluster::start(place, 3, 0).await?;
    let address = cluster.leader().address;
    // The first session can only be created once the leader has confirmed that every server supports sessions.
    eventually("a session is created", async || http::once(address, "PUT", CREATE, SESSION).await).await?;
    let etcd = Etcd::start(place, 3).await?;
    let mut rows = Vec::new();
    for clients in CLIENTS {
        let rounds = Rounds::run(ROUNDS, time, async |which, time| match which {
            0 => ours(&cluster, clients, time).await,
            _ => peers(&etcd, clients, time).await,
        })
        .await?;
        let row = |figure: &str, unit, better, pick: fn(&Load) -> f64, times: Option<f64>| {
            let [ours, peer] = rounds.median(pick).map(|load| pick(&load));
            Row {
                what: format!("session, lock and release, 3 servers, {clients} at once: {figure}"),
                unit,
                better,
                ours: Figure::new("", ours),
                peers: vec![Figure::new("etcd", peer)],
                goal: times.map(|times| peer * times),
            }
        };
        rows.push(if clients == 1 {
            row("median", "ms", Better::Less, |load| load.median, Some(TIMES.recip()))
        } else {
            row("throughput", "lock/s", Better::More, |load| load.rate, Some(TIMES))
        });
        rows.push(row("CPU of all servers", "µs/lock", Better::Less, |load| load.cpu, None));
    }
    Ok(rows)
}

async fn ours(cluster: &Cluster, count: usize, time: Duration) -> Result<Load> {
    let mut clients = Vec::new();
    for number in 0..count {
        let connection = Connection::open((cluster.leader().address, 8500).into()).await?;
        clients.push(Sessions { connection, key: format!("lock/{number}") });
    }
    load::run(clients, &cluster.ids(), time).await
}

async fn peers(etcd: &Etcd, count: usize, time: Duration) -> Result<Load> {
    let mut clients = Vec::new();
    for number in 0..count {
        let connection = etcd::connect(etcd.leader()).await?;
        clients.push(Leases { connection, name: format!("lock/{number}") });
    }
    load::run(clients, &etcd.ids(), time).await
}

/// Creates a session, takes and releases a lock with it, and destroys it.
struct Sessions {
    connection: Connection,
    key: String,
}

impl Client for Sessions {
    async fn request(&mut self) -> Result<()> {
        let response = self.connection.exchange(&http::bytes("PUT", CREATE, SESSION)).await?;
        let created: BTreeMap<String, String> = serde_json::from_slice(response)?;
        let session = created.get("ID").context("the response has no session ID")?;
        let key = &self.key;
        for path in [
            format!("/v1/kv/{key}?acquire={session}"),
            format!("/v1/kv/{key}?release={session}"),
            format!("/v1/session/destroy/{session}"),
        ] {
            let response = self.connection.exchange(&http::bytes("PUT", &path, b"")).await?;
            ensure!(response == b"true", "PUT {path}: {}", String::from_utf8_lossy(response));
        }
        Ok(())
    }
}

/// Does the same with etcd: grants a lease, takes and releases a lock with it, and revokes it.
struct Leases {
    connection: Etcd3,
    name: String,
}

impl Client for Leases {
    async fn request(&mut self) -> Result<()> {
        let lease = self.connection.lease_grant(LEASE_SECONDS, None).await?.id();
        let options = LockOptions::new().with_lease(lease);
        let lock = self.connection.lock(self.name.as_str(), Some(options)).await?;
        self.connection.unlock(lock.key()).await?;
        self.connection.lease_revoke(lease).await?;
        Ok(())
    }
}
