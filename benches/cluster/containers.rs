//! Measures the time from the start of a container until its service resolves in DNS on every machine.
//!
//! Uses the local Docker engine, which may run unrelated containers. Everything created here has a unique
//! name, and nothing else is removed.
//!
//! The time begins with Docker's start event. This part is skipped unless you have run `make image`.

use std::net::Ipv4Addr;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures_util::future::try_join_all;
use jiff::Timestamp;
use tokio::net::UdpSocket;

use super::agents::Cluster;
use super::bootstrap::median;
use super::docker::{Cleanup, docker, engine};
use super::latency::ANSWER_BYTES;
use super::lookup::query;
use super::place::{START_TIMEOUT, Sandbox};
use super::process::{Running, corediscover};
use super::table::{Better, Figure, Row, say};

/// The image that `make image` builds.
const IMAGE: &str = "corediscover:latest";
/// Number of containers, started sequentially.
const SAMPLES: usize = 20;
/// Delay between DNS queries to an agent, so that polling does not starve the Docker engine of CPU.
const ASK_INTERVAL: Duration = Duration::from_millis(2);

pub(crate) async fn measure(place: &Sandbox) -> Result<Vec<Row>> {
    if let Err(error) = docker(&["image", "inspect", "--format", "{{.Id}}", IMAGE]) {
        say(&format!("not measured: {error:#}; it needs Docker and the image {IMAGE} (make image)"));
        return Ok(Vec::new());
    }
    let cluster = Cluster::start(place, 3, 2).await?;
    let mut command = Command::new(corediscover()?);
    command.args(["registrator", "-explicit", "-ip", "10.0.0.1"]);
    command.arg(format!("consul://{}:8500", cluster.agents[3].address));
    let registrator = Running::start(&mut command, &place.dir("registrator")?.join("log"))?;
    let network = format!("cd-bench-{}", std::process::id());
    let _network = Cleanup(&["network", "rm"], network.clone());
    docker(&["network", "create", &network])?;
    let (mut running, mut ordered) = (Vec::new(), Vec::new());
    for number in 0..=SAMPLES {
        let times = sample(&cluster, &network, &format!("{network}-{number}")).await;
        let times = times.with_context(|| registrator.captured_output())?;
        // Discard the first sample: the registrator may still have been starting.
        if number > 0 {
            running.push(times.0);
            ordered.push(times.1);
        }
    }
    let milliseconds = |times| median(times).as_secs_f64() * 1e3;
    let note = format!("{:.0} ms since `docker start`", milliseconds(ordered));
    Ok(vec![Row {
        what: "start of a container → DNS at all of 5 machines: median".to_owned(),
        unit: "ms",
        better: Better::Less,
        ours: Figure::noted("", milliseconds(running), note),
        peers: Vec::new(),
        goal: Some(100.0),
    }])
}

/// Starts a container and returns the time until the last agent resolves its service, measured both from the
/// container's start time and from the `docker start` call.
async fn sample(cluster: &Cluster, network: &str, name: &str) -> Result<(Duration, Duration)> {
    let _container = Cleanup(&["rm", "--force", "--volumes"], name.to_owned());
    let service = format!("SERVICE_NAME={name}");
    let options = ["--name", name, "--network", network, "--publish", "127.0.0.1::8500", "--env", &service];
    let server = [IMAGE, "serve-provision", "--listen", "0.0.0.0:8500"];
    docker(&[&["create"][..], &options, &server].concat())?;
    let ordered = Instant::now();
    let mut command = tokio::process::Command::from(engine(&["start", name]));
    let start = async {
        let output = command.kill_on_drop(true).output().await?;
        ensure!(output.status.success(), "docker start: {}", String::from_utf8_lossy(&output.stderr));
        anyhow::Ok(())
    };
    let answers = try_join_all(cluster.agents.iter().map(|agent| answered(agent.address, name)));
    let both = async { tokio::try_join!(start, answers) };
    let ((), times) = tokio::time::timeout(START_TIMEOUT, both)
        .await
        .with_context(|| format!("{name} is not in DNS everywhere within {START_TIMEOUT:?}"))??;
    let (last, at) = times.into_iter().max().context("the cluster has no agents")?;
    let running: Timestamp = docker(&["inspect", "--format", "{{.State.StartedAt}}", name])?.parse()?;
    Ok((Duration::try_from(at.duration_since(running))?, last - ordered))
}

/// Queries an agent until the service resolves. Returns that moment on the monotonic clock and the wall clock.
async fn answered(agent: Ipv4Addr, name: &str) -> Result<(Instant, Timestamp)> {
    let socket = UdpSocket::bind((agent, 0)).await?;
    socket.connect((agent, 8600)).await?;
    let query = query(&format!("{name}.service.consul"));
    let mut answer = [0; ANSWER_BYTES];
    loop {
        socket.send(&query).await?;
        let length = socket.recv(&mut answer).await?;
        // ANCOUNT, RFC 1035 §4.1.1.
        if length > 8 && answer[6..8] != [0, 0] {
            return Ok((Instant::now(), Timestamp::now()));
        }
        tokio::time::sleep(ASK_INTERVAL).await;
    }
}
