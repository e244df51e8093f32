//! Measures the overhead of the cluster key, TLS certificates and ACLs against the same cluster without them.
//!
//! The two clusters alternate, and the median round is reported. Idle CPU is measured on both at the same
//! time. With ACLs, writes go through a client agent, with a token that the servers check.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::agents::Cluster;
use super::load::Load;
use super::place::Sandbox;
use super::process::{corediscover, thread_cpu};
use super::resources::SETTLE;
use super::table::{Better, Figure, Row};
use super::{dns, kv, reads};

/// Number of alternating measurement rounds. The median is reported.
const ROUNDS: usize = 3;
/// Number of connections that write.
const CONNECTIONS: usize = 64;
/// The minimum fraction of throughput, and of writes per CPU time, that must remain with security enabled.
const SHARE_MIN: f64 = 0.9;
/// Duration of the measurement of idle CPU: long, because two small figures are compared.
const IDLE: Duration = Duration::from_secs(16);
/// A cluster key, as `corediscover keygen` prints it.
pub(crate) const KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
/// The secret of the management token. It is also the default token, so only the measured requests need to
/// send one.
const MANAGEMENT: &str = "11111111-1111-4111-8111-111111111111";
/// The secret of the token with [`RULES`].
const TOKEN: &str = "22222222-2222-4222-8222-222222222222";
/// The rules of the example in docs/tokens.md.
const RULES: &str = r#"
    service "web" { policy = "write" }
    service_prefix "" { policy = "read" }
    node_prefix "" { policy = "read" }
    key_prefix "web/" { policy = "write" }
    session_prefix "" { policy = "write" }"#;
/// The request that is measured with and without ACLs.
const READ: &str = "/v1/health/service/web?passing";

pub(crate) async fn measure(place: &Sandbox, time: Duration) -> Result<Vec<Row>> {
    let mut rows = writes(place, time).await?;
    rows.extend(guarded_writes(place, time).await?);
    rows.push(idle(place).await?);
    rows.push(guarded_reads(place, time).await?);
    Ok(rows)
}

/// Starts a cluster in which all agents have this configuration.
async fn start(place: &Sandbox, servers: usize, clients: usize, settings: &Value) -> Result<Cluster> {
    let file = place.file("settings.json", settings.to_string().as_bytes())?;
    let file = file.to_str().context("the path is not valid UTF-8")?;
    Cluster::start_with(place, servers, clients, &["-config-file", file]).await
}

/// Returns a configuration with a cluster key and mutual TLS between agents.
fn key_and_certificates(place: &Sandbox) -> Result<Value> {
    let dir = place.dir("certificates")?;
    for words in [&["ca", "create"][..], &["cert", "create", "-server"]] {
        let output = Command::new(corediscover()?).arg("tls").args(words).current_dir(&dir).output()?;
        let printed = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`tls {}` failed: {printed}", words.join(" "));
    }
    Ok(json!({
        "encrypt": KEY,
        "tls": {
            "defaults": {
                "ca_file": dir.join("consul-agent-ca.pem"),
                "cert_file": dir.join("dc1-server-consul-0.pem"),
                "key_file": dir.join("dc1-server-consul-0-key.pem"),
                "verify_incoming": true,
                "verify_outgoing": true,
            },
            "internal_rpc": { "verify_server_hostname": true },
        },
    }))
}

/// Measures durable writes to the leader of three servers. Each measurement uses a fresh cluster, with no
/// other cluster running.
async fn writes(place: &Sandbox, time: Duration) -> Result<Vec<Row>> {
    let kinds = [json!({}), json!({ "encrypt": KEY }), key_and_certificates(place)?];
    let mut loads: [Vec<Load>; 3] = Default::default();
    for _ in 0..ROUNDS {
        for (settings, loads) in kinds.iter().zip(&mut loads) {
            let cluster = start(place, 3, 0, settings).await?;
            loads.push(kv::puts(&cluster, CONNECTIONS, time).await?);
        }
    }
    let [without, key, certificates] = &loads;
    let mut rows = Vec::new();
    for (kind, loads) in [("cluster key", key), ("cluster key and certificates", certificates)] {
        rows.extend(write_rows(kind, "servers", loads, without));
    }
    Ok(rows)
}

/// Measures writes at a client agent with a token that the servers check, and without ACLs.
async fn guarded_writes(place: &Sandbox, time: Duration) -> Result<[Row; 2]> {
    let rules = RULES.replace("web/", "bench/");
    let (mut with, mut without) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let cluster = start_guarded(place, 3, 1, &rules).await?;
        with.push(
            kv::puts_at(&cluster, &cluster.agents[3], &format!("?token={TOKEN}"), CONNECTIONS, time).await?,
        );
        drop(cluster);
        let cluster = start(place, 3, 1, &json!({})).await?;
        without.push(kv::puts_at(&cluster, &cluster.agents[3], "", CONNECTIONS, time).await?);
    }
    Ok(write_rows("at a client, ACLs", "agents", &with, &without))
}

/// The rows for the throughput of writes, and for the CPU time that they cost the named processes.
fn write_rows(kind: &str, processes: &str, loads: &[Load], without: &[Load]) -> [Row; 2] {
    let what = |figure: &str| format!("KV PUT, 3 servers, {CONNECTIONS} connections, {kind}: {figure}");
    let (ours, peer) = (median(loads, |load| load.rate), median(without, |load| load.rate));
    let rate =
        Row { goal: Some(peer * SHARE_MIN), ..row(what("throughput"), "put/s", Better::More, ours, peer) };
    let (ours, peer) = (median(loads, |load| load.cpu), median(without, |load| load.cpu));
    let cpu = row(what(&format!("CPU of all {processes}")), "µs/put", Better::Less, ours, peer);
    [rate, Row { goal: Some(peer / SHARE_MIN), ..cpu }]
}

/// Measures the idle CPU of a client agent with and without a cluster key, at the same time.
async fn idle(place: &Sandbox) -> Result<Row> {
    let clusters =
        [start(place, 3, 1, &json!({ "encrypt": KEY })).await?, start(place, 3, 1, &json!({})).await?];
    tokio::time::sleep(SETTLE).await;
    let ids = clusters.each_ref().map(|cluster| cluster.agents[3].process.id());
    let before = ids.map(thread_cpu);
    tokio::time::sleep(IDLE).await;
    let mut shares = Vec::new();
    for (id, before) in ids.into_iter().zip(before) {
        let before = before?;
        // Compare per thread, because threads that were only needed at startup exit during the measurement.
        let earlier = |thread: &PathBuf| before.get(thread).copied().unwrap_or_default();
        let used: Duration =
            thread_cpu(id)?.iter().map(|(thread, time)| time.saturating_sub(earlier(thread))).sum();
        shares.push(used.as_secs_f64() / IDLE.as_secs_f64() * 100.0);
    }
    let what = "idle CPU, client agent, cluster key".to_owned();
    Ok(row(what, "% of a core", Better::Less, shares[0], shares[1]))
}

/// Starts a cluster with ACLs, in which [`TOKEN`] has these rules.
async fn start_guarded(place: &Sandbox, servers: usize, clients: usize, rules: &str) -> Result<Cluster> {
    let tokens = json!({ "initial_management": MANAGEMENT, "default": MANAGEMENT });
    let acl = json!({ "acl": { "enabled": true, "default_policy": "deny", "tokens": tokens } });
    let guarded = start(place, servers, clients, &acl).await?;
    let policy = json!({ "Name": "web", "Rules": rules });
    guarded.leader().put("/v1/acl/policy", &policy.to_string()).await?;
    let token = json!({ "SecretID": TOKEN, "Policies": [{ "Name": "web" }] });
    guarded.leader().put("/v1/acl/token", &token.to_string()).await?;
    Ok(guarded)
}

/// A default read at the leader with a token, and without ACLs.
async fn guarded_reads(place: &Sandbox, time: Duration) -> Result<Row> {
    let guarded = start_guarded(place, 1, 0, RULES).await?;
    let open = start(place, 1, 0, &json!({})).await?;
    let kinds = [(guarded, format!("{READ}&token={TOKEN}")), (open, READ.to_owned())];
    for (cluster, path) in &kinds {
        dns::register_three(cluster.leader()).await?;
        cluster.sees(0, path, "10.1.0.3").await?;
    }
    let mut loads: [Vec<Load>; 2] = Default::default();
    for _ in 0..ROUNDS {
        for ((cluster, path), loads) in kinds.iter().zip(&mut loads) {
            loads.push(reads::read(cluster.leader().address, path, &cluster.ids(), time).await?);
        }
    }
    let [ours, peer] = loads.map(|loads| median(&loads, |load| load.cpu));
    let what = "health/service?passing (default) at the leader, ACLs: CPU".to_owned();
    Ok(row(what, "µs/request", Better::Less, ours, peer))
}

/// The median of one figure of a non-empty list.
fn median(loads: &[Load], pick: fn(&Load) -> f64) -> f64 {
    let mut values: Vec<f64> = loads.iter().map(pick).collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// A row that compares a protected cluster with one that is not.
fn row(what: String, unit: &'static str, better: Better, ours: f64, without: f64) -> Row {
    let peers = vec![Figure::new("without", without)];
    Row { what, unit, better, ours: Figure::new("", ours), peers, goal: None }
}
