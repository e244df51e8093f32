//! The benchmarks of `make bench`: each figure is compared with another program measured in the same run. The output
//! is a Markdown table.
//!
//! Uses only loopback addresses, plus Docker for `containers`, `network` and `apps`. All processes are stopped and all
//! directories removed afterwards. The binary under test is `COREDISCOVER_PROGRAM`, or else `corediscover` in the
//! same directory. Consul's binary is `COREDISCOVER_CONSUL`, and Compose's is `COREDISCOVER_COMPOSE`.
//!
//! Usage: `corediscover-bench [--seconds N] [--only TEXT]… [PART]…`, where the parts are [`PARTS`], [`CHURN`] and [`SCALE`].

mod agents;
mod apps;
mod bootstrap;
mod checks;
mod consul;
mod containers;
mod datacenters;
mod dns;
mod docker;
mod echo;
mod etcd;
mod growth;
mod http;
mod kv;
mod latency;
mod load;
mod locks;
mod lookup;
mod machine;
mod names;
mod network;
mod place;
mod placement;
mod process;
mod proxy;
mod reads;
mod resources;
mod scale;
mod security;
mod table;
mod templates;
mod tools;
mod waiting;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::signal::unix::{SignalKind, signal};

use self::place::Sandbox;
use self::table::{Row, say};

/// Duration of each measurement after the warm-up; long enough for the 10 ms resolution of /proc/PID/stat.
const SECONDS: u64 = 4;
/// The benchmarks, in the order of the table.
const PARTS: &[&str] = &[
    "consul",
    "dns",
    "kv",
    "locks",
    "reads",
    "security",
    "datacenters",
    "birth",
    "latency",
    "resources",
    "waiting",
    "checks",
    "templates",
    "proxy",
    "containers",
    "network",
    "apps",
    "placement",
    GROWTH,
];
/// This part prints a table of its own.
const GROWTH: &str = "growth";
/// Runs only when requested by name, because it takes an hour.
const CHURN: &str = "churn";
/// Runs only when requested by name, because it takes 15 minutes and 16 GB of memory.
const SCALE: &str = "scale";

/// The command line.
struct Arguments {
    seconds: Duration,
    parts: Vec<String>,
    /// Selects the rows of [`GROWTH`] and `apps` that contain one of these strings, or the sections of `consul` with these names.
    only: Vec<String>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = if let [part, address, file] = &arguments[..]
        && part == "echo"
    {
        echo::serve(address, file)
    } else {
        tokio::select! {
            result = bench(&arguments) => result,
            result = interrupted() => result,
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            say(&format!("error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

/// Returns an error on SIGTERM or SIGINT. Dropping the values in scope then stops all processes.
async fn interrupted() -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        _ = terminate.recv() => bail!("stopped"),
        _ = tokio::signal::ctrl_c() => bail!("interrupted"),
    }
}

async fn bench(arguments: &[String]) -> Result<()> {
    let Arguments { seconds, parts, only } = parse(arguments)?;
    let versions = tools::versions(&parts)?;
    let place = Sandbox::new()?;
    let mut rows: Vec<Row> = Vec::new();
    let mut failed = Vec::new();
    for part in parts {
        say(&format!("measuring {part} …"));
        let measured = match part.as_str() {
            "consul" => consul::measure(&place, seconds, &only).await,
            "dns" => dns::measure(&place, seconds).await,
            "kv" => kv::measure(&place, seconds).await,
            "locks" => locks::measure(&place, seconds).await,
            "reads" => reads::measure(&place, seconds).await,
            "security" => security::measure(&place, seconds).await,
            "datacenters" => datacenters::measure(&place, seconds).await,
            "birth" => bootstrap::measure(&place).await,
            "latency" => latency::measure(&place).await,
            "waiting" => waiting::measure(&place).await,
            "checks" => checks::measure(&place).await,
            "templates" => templates::measure(&place).await,
            "proxy" => proxy::measure(&place, seconds).await,
            "containers" => containers::measure(&place).await,
            "network" => network::measure(&place, seconds).await,
            "apps" => apps::measure(&place, &only).await,
            "placement" => placement::measure(),
            GROWTH => growth::report(&place, seconds, &only).await.map(|()| Vec::new()),
            CHURN => growth::churn::report(&place, seconds).await.map(|()| Vec::new()),
            SCALE => scale::measure(&place).await,
            _ => resources::measure(&place, seconds).await,
        };
        // One failure must not cost the figures of the other parts.
        match measured {
            Ok(measured) => rows.extend(measured),
            Err(error) => {
                say(&format!("error: cannot measure {part}: {error:#}"));
                failed.push(part);
            }
        }
    }
    table::print(&rows, &place, &versions)?;
    ensure!(failed.is_empty(), "these parts failed: {}", failed.join(", "));
    Ok(())
}

fn parse(arguments: &[String]) -> Result<Arguments> {
    let mut parsed = Arguments { seconds: Duration::from_secs(SECONDS), parts: Vec::new(), only: Vec::new() };
    let mut words = arguments.iter();
    while let Some(word) = words.next() {
        if word == "--seconds" {
            let text = words.next().context("--seconds needs a number")?;
            parsed.seconds = Duration::from_secs(text.parse().context("--seconds needs a number")?);
        } else if word == "--only" {
            parsed.only.push(words.next().context("--only needs a part of a row's title")?.clone());
        } else if PARTS.contains(&word.as_str()) || word == CHURN || word == SCALE {
            parsed.parts.push(word.clone());
        } else {
            bail!("unknown part {word}; expected one of {}, {CHURN}, {SCALE}", PARTS.join(", "));
        }
    }
    if !parsed.only.is_empty()
        && !parsed.parts.iter().any(|part| [GROWTH, "apps", "consul"].contains(&part.as_str()))
    {
        bail!("--only selects rows of the parts {GROWTH}, apps and consul; add one of them to the arguments");
    }
    if parsed.parts.is_empty() {
        parsed.parts = PARTS.iter().map(|part| (*part).to_owned()).collect();
    }
    Ok(parsed)
}
