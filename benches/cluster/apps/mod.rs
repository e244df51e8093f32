//! Measures `deploy` from a workstation to three secured machines.
//!
//! The services are idle, and every machine already has their image. After the deployments, one machine is
//! killed, and `app ps` is polled until its replicas are healthy elsewhere.

mod deployments;
mod link;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Map, Value, json};

use super::machine::{self, Machine, Network, TIMEOUT};
use super::place::Sandbox;
use super::table::{Better, Figure, Row};
use super::tools;

const GRACE_SECONDS: f64 = 10.0;
const RECOVERY_GOAL_SECONDS: f64 = GRACE_SECONDS + 10.0;
const RECOVERY_SERVICES: usize = 10;
const RECOVERY: &str = "machine killed → its replicas are healthy again";
/// With access to a local Docker, `deploy` would push that image instead of using the one that the machines have.
pub(crate) const DEPLOY: &str = "DOCKER_HOST=unix:///nonexistent corediscover deploy";

/// Unless `only` is empty, it selects the rows whose title contains one of its strings.
pub(crate) async fn measure(place: &Sandbox, only: &[String]) -> Result<Vec<Row>> {
    if !machine::has_image() {
        return Ok(Vec::new());
    }
    let is_selected = |title: &str| only.is_empty() || only.iter().any(|part| title.contains(part));
    let (tools, network) = (pack_tools(place)?, Network::create()?);
    let workstation = Machine::boot(&network, "workstation", &tools).await?;
    let machines = [
        Machine::boot(&network, "host-1", &tools).await?,
        Machine::boot(&network, "host-2", &tools).await?,
        Machine::boot(&network, "host-3", &tools).await?,
    ];
    form_cluster(&workstation, &machines).await?;
    let mut rows = Vec::new();
    for case in deployments::CASES.iter().filter(|case| is_selected(&case.to_string())) {
        rows.extend(deployments::compare(&workstation, &machines, case).await?);
    }
    if is_selected(deployments::BUILT) {
        rows.extend(deployments::rebuild(&workstation, &machines).await?);
    }
    if is_selected(RECOVERY) {
        rows.push(recover(&workstation, &machines).await?);
    }
    Ok(rows)
}

fn idle_services(count: usize) -> Map<String, Value> {
    let service =
        json!({"image": "tools", "command": ["/tools/busybox", "sleep", "1d"], "stop_grace_period": "0s"});
    (0..count).map(|number| (format!("s{number}"), service.clone())).collect()
}

fn pack_tools(place: &Sandbox) -> Result<PathBuf> {
    let dir = place.dir("app-tools")?;
    std::fs::copy("/bin/busybox", dir.join("busybox")).context("cannot copy /bin/busybox")?;
    std::fs::copy(tools::compose()?, dir.join("docker-compose")).context("cannot copy Compose")?;
    Ok(dir)
}

pub(crate) async fn form_cluster(workstation: &Machine, machines: &[Machine]) -> Result<()> {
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
    let install = r#"ln -sf /tools/docker-compose /usr/local/bin; echo "$1" >compose.yaml"#;
    workstation.run_with(install, &[&file], TIMEOUT).await.map(drop)
}

/// Measures the time from a machine's death until its replicas are healthy on the other machines.
async fn recover(workstation: &Machine, [survivor, _, victim]: &[Machine; 3]) -> Result<Row> {
    workstation.run("rm -f ~/.ssh/config").await?;
    write_project(workstation, idle_services(RECOVERY_SERVICES)).await?;
    workstation.run(DEPLOY).await?;
    let name = victim.run("hostname").await?;
    let list = format!("corediscover app --machines core@{} -p bench ps --json", survivor.address);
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
        what: format!("{RECOVERY}, grace period {GRACE_SECONDS} s"),
        unit: "s",
        better: Better::Less,
        ours: Figure::new("", begin.elapsed().as_secs_f64()),
        peers: Vec::new(),
        goal: Some(RECOVERY_GOAL_SECONDS),
    })
}
