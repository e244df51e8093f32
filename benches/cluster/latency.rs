//! Time from a registration until DNS returns it, on the same machine and on another one.
//!
//! Each sample registers a different service. The peer is the time from an etcd put until a watch on another
//! member reports it, which is less work, because there is no DNS query.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use etcd_client::EventType;
use tokio::net::UdpSocket;

use super::agents::Cluster;
use super::bootstrap::median;
use super::etcd::{self, Etcd};
use super::http::{self, Connection};
use super::lookup::query;
use super::place::Sandbox;
use super::table::{Better, Figure, Row};

/// Number of registrations of each kind.
const SAMPLES: usize = 100;
/// Timeout of one registration.
const DEADLINE: Duration = Duration::from_secs(5);
/// Size of a DNS answer without EDNS, in bytes.
pub(crate) const ANSWER_BYTES: usize = 512;

pub(crate) async fn measure(place: &Sandbox) -> Result<Vec<Row>> {
    // Measures on the second server and on the client, because neither is the leader.
    let cluster = Cluster::start(place, 3, 1).await?;
    let follower = (0..3).find(|server| *server != cluster.leader).context("the cluster has no follower")?;
    let client = 3;
    let peer = etcd_watch(place).await?;
    let mut rows = Vec::new();
    for (title, from, to, goal) in [
        ("registration on a client → in its own DNS", client, client, 2.0),
        ("registration on a follower → in DNS on a client", follower, client, 5.0),
        ("registration on a client → in DNS on a follower", client, follower, 5.0),
    ] {
        let (from, to) = (cluster.agents[from].address, cluster.agents[to].address);
        let mut registered = Connection::open((from, 8500).into()).await?;
        let mut times = Vec::new();
        for number in 0..SAMPLES {
            let name = format!("r{}-{number}", rows.len());
            times.push(until_answered(&mut registered, &name, to).await?);
        }
        rows.push(Row {
            what: format!("{title}: median"),
            unit: "ms",
            better: Better::Less,
            ours: Figure::new("", median(times).as_secs_f64() * 1e3),
            peers: vec![Figure::new("etcd put → watch at another member", peer)],
            goal: Some(goal),
        });
    }
    Ok(rows)
}

/// Time from the beginning of the registration until the first answer with an address.
pub(crate) async fn until_answered(agent: &mut Connection, name: &str, at: Ipv4Addr) -> Result<Duration> {
    let socket = UdpSocket::bind((at, 0)).await?;
    socket.connect((at, 8600)).await?;
    let query = query(&format!("{name}.service.consul"));
    let body = format!(r#"{{"Name": "{name}", "Port": 80}}"#);
    let request = http::bytes("PUT", "/v1/agent/service/register", body.as_bytes());
    let start = Instant::now();
    let register = async {
        agent.exchange(&request).await?;
        anyhow::Ok(())
    };
    let resolve = async {
        let mut response = [0; ANSWER_BYTES];
        loop {
            ensure!(start.elapsed() < DEADLINE, "{name} is not in DNS within {DEADLINE:?}");
            socket.send(&query).await?;
            let length = tokio::time::timeout(DEADLINE, socket.recv(&mut response)).await??;
            // ANCOUNT, RFC 1035 §4.1.1.
            if length > 8 && response[6..8] != [0, 0] {
                return Ok(start.elapsed());
            }
        }
    };
    let ((), time) = tokio::try_join!(register, resolve)?;
    Ok(time)
}

/// For comparison: time in ms from a write at etcd's leader until a watch at another of three members reports it.
async fn etcd_watch(place: &Sandbox) -> Result<f64> {
    let etcd = Etcd::start(place, 3).await?;
    let other = etcd.members[(etcd.leader + 1) % 3].0;
    let mut writer = etcd::connect(etcd.leader()).await?;
    let mut stream = etcd::connect(other).await?.watch("name", None).await?;
    stream.message().await?.context("the watch did not start")?;
    let mut times = Vec::new();
    for _ in 0..SAMPLES {
        let start = Instant::now();
        let put = async { writer.put("name", "value", None).await.map_err(anyhow::Error::from) };
        let notified = async {
            let response = stream.message().await?.context("the watch has ended")?;
            let notified = response.events().iter().any(|event| event.event_type() == EventType::Put);
            ensure!(notified, "the watch did not report the put");
            Ok(start.elapsed())
        };
        let (_, time) = tokio::try_join!(put, notified)?;
        times.push(time);
    }
    Ok(median(times).as_secs_f64() * 1e3)
}
