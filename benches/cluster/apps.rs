//! Measures `deploy` on three secured machines, beside `docker compose up --wait` on one of them.
//!
//! The first machine is also the operator's workstation.
//!
//! The services are idle, and every machine already has their image. After the deployments, one machine is
//! killed, and `app ps` is polled until its replicas are healthy elsewhere.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Map, Value, json};

use super::machine::{self, Machine, Network, TIMEOUT};
use super::place::Sandbox;
use super::table::{Better, Figure, Row};
use super::tools;

const SERVICES: usize = 10;
/// The number is odd, so that the median is a measured time.
const ROUNDS: usize = 3;
const GRACE_SECONDS: f64 = 10.0;
/// The goal of a first deployment, as a multiple of Compose's time.
const FIRST_GOAL: f64 = 2.0;
const UNCHANGED_GOAL_SECONDS: f64 = 2.0;
const RECOVERY_GOAL_SECONDS: f64 = GRACE_SECONDS + 10.0;
const COMPOSE_UP: &str = "docker-compose -p peer up --wait";
/// With access to a local Docker, `deploy` would push that image instead of using the one that the machines have.
pub(crate) const DEPLOY: &str = "DOCKER_HOST=unix:///nonexistent corediscover deploy";

pub(crate) async fn measure(place: &Sandbox) -> Result<Vec<Row>> {
    if !machine::has_image() {
        return Ok(Vec::new());
    }
    let (tools, network) = (pack_tools(place)?, Network::create()?);
    let machines = [
        Machine::boot(&network, "host-1", &tools).await?,
        Machine::boot(&network, "host-2", &tools).await?,
        Machine::boot(&network, "host-3", &tools).await?,
    ];
    form_cluster(&machines).await?;
    let [workstation, _, victim] = &machines;
    let service =
        json!({"image": "tools", "command": ["/tools/busybox", "sleep", "1d"], "stop_grace_period": "0s"});
    write_project(workstation, (0..SERVICES).map(|number| (format!("s{number}"), service.clone())).collect())
        .await?;
    let mut rows = compare(workstation).await?;
    rows.push(recover(workstation, victim).await?);
    Ok(rows)
}

fn pack_tools(place: &Sandbox) -> Result<PathBuf> {
    let dir = place.dir("app-tools")?;
    std::fs::copy("/bin/busybox", dir.join("busybox")).context("cannot copy /bin/busybox")?;
    std::fs::copy(tools::compose()?, dir.join("docker-compose")).context("cannot copy Compose")?;
    Ok(dir)
}

/// The first machine becomes the workstation.
pub(crate) async fn form_cluster(machines: &[Machine]) -> Result<()> {
    let workstation = &machines[0];
    let key =
        workstation.run("ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519; cat ~/.ssh/*.pub").await?;
    for machine in machines {
        machine.run_with(r#"echo "$1" >>~core/.ssh/authorized_keys"#, &[&key], TIMEOUT).await?;
        machine.run("systemctl start ssh").await?;
    }
    let addresses = machines.iter().map(|machine| machine.address.as_str()).collect::<Vec<_>>().join(",");
    let fleet = format!("corediscover fleet --accept-new --user core --machines {addresses}");
    workstation.run(&format!("{fleet} up --apps; {fleet} grace {GRACE_SECONDS}s")).await.map(drop)
}

pub(crate) async fn write_project(workstation: &Machine, services: Map<String, Value>) -> Result<()> {
    let file = json!({"name": "bench", "services": services}).to_string();
    let install = r#"ln -s /tools/docker-compose /usr/local/bin; echo "$1" >compose.yaml"#;
    workstation.run_with(install, &[&file], TIMEOUT).await.map(drop)
}

async fn seconds(machine: &Machine, script: &str) -> Result<f64> {
    let begin = Instant::now();
    machine.run(script).await?;
    Ok(begin.elapsed().as_secs_f64())
}

async fn compare(workstation: &Machine) -> Result<Vec<Row>> {
    let [mut first, mut unchanged, mut peer_first, mut peer_unchanged] = [const { Vec::new() }; 4];
    for _ in 0..ROUNDS {
        peer_first.push(seconds(workstation, COMPOSE_UP).await?);
        peer_unchanged.push(seconds(workstation, COMPOSE_UP).await?);
        workstation.run("docker-compose -p peer down").await?;
        first.push(seconds(workstation, DEPLOY).await?);
        unchanged.push(seconds(workstation, DEPLOY).await?);
        workstation.run("corediscover app rm").await?;
    }
    let row = |kind: &str, ours: &mut [f64], peer: Figure, goal: f64| Row {
        what: format!("{kind} deployment of {SERVICES} services: median"),
        unit: "s",
        better: Better::Less,
        ours: Figure::median("", ours),
        peers: vec![peer],
        goal: Some(goal),
    };
    let peer_first = Figure::median("Compose", &mut peer_first);
    let first_goal = peer_first.value * FIRST_GOAL;
    Ok(vec![
        row("first", &mut first, peer_first, first_goal),
        row(
            "unchanged",
            &mut unchanged,
            Figure::median("Compose", &mut peer_unchanged),
            UNCHANGED_GOAL_SECONDS,
        ),
    ])
}

/// Measures the time from a machine's death until its replicas are healthy on the other machines.
async fn recover(workstation: &Machine, victim: &Machine) -> Result<Row> {
    workstation.run(DEPLOY).await?;
    let name = victim.run("hostname").await?;
    let list = format!("corediscover app --machines core@{} -p bench ps --json", workstation.address);
    let replicas = async || anyhow::Ok(serde_json::from_str::<Vec<Value>>(&workstation.run(&list).await?)?);
    ensure!(replicas().await?.iter().any(|row| row["machine"] == name), "{name} runs no replica");
    victim.kill()?;
    let begin = Instant::now();
    // No replica moves earlier, and until then `app ps` would wait for a connection to the dead machine.
    tokio::time::sleep(Duration::from_secs_f64(GRACE_SECONDS)).await;
    while !replicas().await?.iter().all(|row| row["state"] == "healthy" && row["machine"] != name) {
        ensure!(begin.elapsed() < TIMEOUT, "the replicas of {name} have not returned after {TIMEOUT:?}");
    }
    Ok(Row {
        what: format!("machine killed → its replicas are healthy again, grace period {GRACE_SECONDS} s"),
        unit: "s",
        better: Better::Less,
        ours: Figure::new("", begin.elapsed().as_secs_f64()),
        peers: Vec::new(),
        goal: Some(RECOVERY_GOAL_SECONDS),
    })
}
