//! `corediscover template`: how soon a change reaches the rendered file, and the cost of 1,000 templates.
//!
//! The latency runs from a registration at the leader until a client agent's template is written. The CPU
//! measurement lasts long enough for every blocking query to be renewed once.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::agents::Cluster;
use super::bootstrap::median;
use super::place::{Sandbox, eventually};
use super::process::{Running, corediscover, cpu};
use super::resources::{SETTLE, name, register};
use super::table::{Better, Figure, Row, say};
use super::waiting::change;

/// Number of changes to time.
const SAMPLES: u32 = 100;
/// Interval for polling the file, short compared with the measured times.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Timeout for one change to reach the file.
const DEADLINE: Duration = Duration::from_secs(5);
/// Number of templates, and number of services that each template queries.
const TEMPLATES: usize = 1000;
const SERVICES_EACH: usize = 5;
/// Number of changes, one per second, during the CPU measurement. This is long enough for every blocking
/// query to be reissued once, since an agent responds after about a minute without a change.
const CHANGES: usize = 65;
const CHANGE_INTERVAL: Duration = Duration::from_secs(1);
/// Distance between consecutively changed services, so that each change affects a different template.
const STRIDE: usize = 71;
/// The first port given to a changed service. No other service uses ports from here on.
const FIRST_PORT: u32 = 20_000;
/// Required file descriptor limit. An agent uses half of its limit for HTTP.
const FILES_MIN: u64 = 12_000;

pub(crate) async fn measure(place: &Sandbox) -> Result<Vec<Row>> {
    let cluster = Cluster::start(place, 3, 1).await?;
    let row = |what: &str, unit, ours, goal| Row {
        what: what.to_owned(),
        unit,
        better: Better::Less,
        ours: Figure::new("", ours),
        peers: Vec::new(),
        goal: Some(goal),
    };
    let written = one(place, &cluster).await?.as_secs_f64() * 1e3;
    let mut rows = vec![row("change of a service → file written, client agent: median", "ms", written, 50.0)];
    let files = corediscover_host::descriptors::raise_limit();
    if files < FILES_MIN {
        say(&format!(
            "1,000 templates not measured: {files} open files are allowed, {FILES_MIN} are needed (ulimit -n)"
        ));
        return Ok(rows);
    }
    let cpu = many(place, &cluster).await?;
    rows.push(row("1,000 templates over 5,000 services, one change a second: CPU", "% of a core", cpu, 5.0));
    Ok(rows)
}

/// Median time from a registration at the leader until it appears in the output of a single template.
async fn one(place: &Sandbox, cluster: &Cluster) -> Result<Duration> {
    let file = place.dir("written")?.join("file");
    change(cluster, "changing", FIRST_PORT).await?;
    let process = start(place, cluster, &[template(&["changing".to_owned()], &file)])?;
    let begun = eventually("a template is written", async || has(&file, FIRST_PORT).then_some(())).await;
    begun.with_context(|| process.captured_output())?;
    let mut times = Vec::new();
    for port in FIRST_PORT + 1..=FIRST_PORT + SAMPLES {
        let start = Instant::now();
        change(cluster, "changing", port).await?;
        while !has(&file, port) {
            ensure!(
                start.elapsed() < DEADLINE,
                "not written within {DEADLINE:?}: {}",
                process.captured_output()
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        times.push(start.elapsed());
    }
    Ok(median(times))
}

/// CPU of the process with all templates, in percent of a core, while one service changes each second.
async fn many(place: &Sandbox, cluster: &Cluster) -> Result<f64> {
    register(cluster, TEMPLATES * SERVICES_EACH).await?;
    let last = name(TEMPLATES * SERVICES_EACH - 1);
    cluster.sees(3, &format!("/v1/health/service/{last}?stale"), "8080").await?;
    let dir = place.dir("written")?;
    let file = |number: usize| dir.join(number.to_string());
    let templates: Vec<Value> = (0..TEMPLATES)
        .map(|number| {
            let services = number * SERVICES_EACH..(number + 1) * SERVICES_EACH;
            template(&services.map(name).collect::<Vec<_>>(), &file(number))
        })
        .collect();
    let process = start(place, cluster, &templates)?;
    let all = async || (0..TEMPLATES).all(|number| file(number).exists()).then_some(());
    eventually("all templates are written", all).await.with_context(|| process.captured_output())?;
    tokio::time::sleep(SETTLE).await;

    let (before, start) = (cpu(&[process.id()])?, Instant::now());
    let (mut service, mut port) = (0, FIRST_PORT);
    for _ in 0..CHANGES {
        (service, port) = (service + STRIDE, port + 1);
        change(cluster, &name(service), port).await?;
        tokio::time::sleep(CHANGE_INTERVAL).await;
    }
    let (used, elapsed) = (cpu(&[process.id()])?.saturating_sub(before), start.elapsed());
    ensure!(
        has(&file(service / SERVICES_EACH), port),
        "the last change is not written: {}",
        process.captured_output()
    );
    Ok(used.as_secs_f64() / elapsed.as_secs_f64() * 100.0)
}

/// A `template` block that writes the instances of these services.
fn template(services: &[String], file: &Path) -> Value {
    let instance = "{{ .Address }}:{{ .Port }}\n";
    let part = |name: &String| format!("{{{{ range service \"{name}\" }}}}{instance}{{{{ end }}}}");
    json!({ "contents": services.iter().map(part).collect::<String>(), "destination": file })
}

/// Starts `corediscover template` with these templates, against the client agent.
fn start(place: &Sandbox, cluster: &Cluster, templates: &[Value]) -> Result<Running> {
    let address = format!("{}:8500", cluster.agents[3].address);
    let configuration = json!({ "consul": { "address": address }, "template": templates });
    let file = place.file("templates.json", configuration.to_string().as_bytes())?;
    let mut command = Command::new(corediscover()?);
    command.args(["template", "-config"]).arg(file);
    Running::start(&mut command, &place.dir("template")?.join("log"))
}

/// Whether the file has an instance with this port.
fn has(file: &Path, port: u32) -> bool {
    fs::read_to_string(file).is_ok_and(|text| text.contains(&format!(":{port}\n")))
}
