//! `corediscover debug`: captures the agent's state, metrics and log for a period and packs them into an
//! archive. File names and messages match Consul's.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use corediscover_base::duration;
use corediscover_catalog::encoding::go;
use corediscover_client::{Client, Parts, Reply};
use corediscover_host::files::{MODE_PRIVATE, create_private_folder, write_atomic};
use corediscover_host::hint::{WithHint as _, causes};
use flate2::Compression;
use flate2::write::GzEncoder;
use rustix::process::Signal;
use serde_json::json;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::connection::{ConnectionArgs, explain};
use super::signals::ForwardedSignals;
use super::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on, monitor};

/// Targets that are captured once, with their API paths.
const ONCE: [(&str, &str); 3] =
    [("host", "/v1/agent/host"), ("agent", "/v1/agent/self"), ("members", "/v1/agent/members")];
/// The target that is polled at each interval.
const METRICS: &str = "metrics";
/// The target that is streamed.
const LOGS: &str = "logs";
/// Consul's target for Go profiles, which this agent does not have.
const PROFILES: &str = "pprof";
/// The name of `members` in early Consul releases.
const CLUSTER: &str = "cluster";
/// Minimum duration and interval, as in Consul.
const DURATION_MIN: Duration = Duration::from_secs(10);
const INTERVAL_MIN: Duration = Duration::from_secs(5);
/// Version of the archive format.
const VERSION: u32 = 1;

/// Arguments of `debug`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// How long to capture metrics and logs; Ctrl-C stops early.
    #[arg(long, value_name = "TIME", default_value = "5m")]
    duration: String,
    /// Interval between metrics samples.
    #[arg(long, value_name = "TIME", default_value = "30s")]
    interval: String,
    /// Target to capture: `metrics`, `logs`, `host`, `agent` or `members`; may be repeated [default: all].
    #[arg(long, value_name = "WHAT")]
    capture: Vec<String>,
    /// Path of the archive, without `.tar.gz` [default: `consul-debug-` and a timestamp].
    #[arg(long, value_name = "PATH")]
    output: Option<PathBuf>,
    /// Pack the files into an archive; `--archive=false` leaves them in a directory.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    archive: Option<bool>,
}

/// Validated settings of a capture.
struct CapturePlan {
    duration: Duration,
    interval: Duration,
    capture: Vec<String>,
    dir: PathBuf,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let client = args.connection.named_agent_client(output)?;
    let collection = match CapturePlan::new(&args) {
        Ok(collection) => collection,
        Err(error) => {
            output.note(&format!("==> Capture validation failed: {}", causes(&error)));
            return Ok(EXIT_FAILED);
        }
    };
    let is_packed = args.archive != Some(false);
    let dir = &collection.dir;
    let result = if is_packed { format!("{}.tar.gz", dir.display()) } else { dir.display().to_string() };
    block_on(async {
        let mut signals = ForwardedSignals::catch(&[Signal::INT, Signal::TERM])?;
        let own = explain(client.agent_self().await, "Error querying target agent")?;
        let version = own["Config"]["Version"].as_str().unwrap_or_default();
        create_private_folder(dir).hint("choose another path with --output")?;
        output.data(&collection.announced(version, &result))?;
        collection.collect_once(&client, output).await?;
        if collection.takes(METRICS) || collection.takes(LOGS) {
            collection.follow(&client, &mut signals, output).await?;
        }
        collection.write_index(version)
    })?;
    if is_packed {
        pack(dir, Path::new(&result))?;
    }
    output.data(&format!("    Saved debug archive: {result}\n"))?;
    Ok(EXIT_SUCCESS)
}

impl CapturePlan {
    fn new(args: &Args) -> anyhow::Result<Self> {
        let duration = duration::parse_positive(&args.duration).context("--duration")?;
        let interval = duration::parse_positive(&args.interval).context("--interval")?;
        for (what, time, least) in [
            ("duration", duration, DURATION_MIN),
            ("interval", interval, INTERVAL_MIN),
            ("duration", duration, interval),
        ] {
            if time < least {
                bail!("{what} must be longer than {}", duration::format(least));
            }
        }
        let once = ONCE.iter().map(|(name, _)| *name);
        let all: Vec<&str> = [METRICS, LOGS].into_iter().chain(once).collect();
        let known =
            |name: &String| all.contains(&name.as_str()) || [PROFILES, CLUSTER].contains(&name.as_str());
        if let Some(unknown) = args.capture.iter().find(|name| !known(name)) {
            bail!("target not found: {unknown}");
        }
        let capture = if args.capture.is_empty() {
            all.into_iter().map(str::to_owned).collect()
        } else {
            args.capture.clone()
        };
        let dir = args.output.clone().unwrap_or_else(|| {
            let now = jiff::Timestamp::now().strftime("consul-debug-%Y-%m-%dT%H-%M-%SZ").to_string();
            PathBuf::from(now)
        });
        if dir.exists() {
            bail!("output directory already exists: {}", dir.display());
        }
        Ok(Self { duration, interval, capture, dir })
    }

    fn takes(&self, what: &str) -> bool {
        self.capture.iter().any(|name| name == what || (name == CLUSTER && what == "members"))
    }

    fn announced(&self, version: &str, result: &str) -> String {
        format!(
            "==> Starting debugger and capturing static information...\n     Agent Version: '{version}'\n          Interval: \
             '{}'\n          Duration: '{}'\n            Output: '{result}'\n           Capture: '{}'\n",
            duration::format(self.interval),
            duration::format(self.duration),
            self.capture.join(", ")
        )
    }

    /// Captures the static targets. A target whose request fails is skipped with a note.
    async fn collect_once(&self, client: &Client, output: &mut Output) -> anyhow::Result<()> {
        if self.takes(PROFILES) {
            output.note("==> Skipping pprof: the agent is not a Go program");
        }
        for (name, path) in ONCE.into_iter().filter(|(name, _)| self.takes(name)) {
            match explain(client.get(path, &[]).await.and_then(Reply::accepted), name) {
                Ok(reply) => {
                    let file = self.dir.join(format!("{name}.json"));
                    write_atomic(&file, &go::indent(&reply.body), MODE_PRIVATE)?;
                }
                Err(error) => output.note(&format!("==> Static capture failed: {}", causes(&error))),
            }
        }
        Ok(())
    }

    /// Captures metrics and logs until the duration has elapsed or a signal arrives.
    async fn follow(
        &self,
        client: &Client,
        signals: &mut ForwardedSignals,
        output: &mut Output,
    ) -> anyhow::Result<()> {
        let mut metrics = self.file("metrics.json", METRICS)?;
        let mut lines = self.file("consul.log", LOGS)?;
        let mut log = None;
        if lines.is_some() {
            match explain(client.stream(monitor::PATH, &[("loglevel", "trace")]).await, "the log") {
                Ok(parts) => log = Some(parts),
                Err(error) => output.note(&format!("==> Capture of the log failed: {}", causes(&error))),
            }
        }
        let mut reading = interval(self.interval);
        reading.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut end = std::pin::pin!(sleep(self.duration));
        loop {
            tokio::select! {
                _ = signals.next() => return Ok(()),
                () = &mut end => return Ok(()),
                _ = reading.tick() => if let Some(file) = &mut metrics {
                    let response = client.get("/v1/agent/metrics", &[]).await.and_then(Reply::accepted);
                    match explain(response, METRICS) {
                        Ok(reply) => file.write_all(&[&reply.body[..], b"\n"].concat())?,
                        Err(error) => output.note(&format!("==> Capture failed: {}", causes(&error))),
                    }
                },
                part = next(&mut log) => match (part, &mut lines) {
                    (Some(part), Some(file)) => file.write_all(&part)?,
                    _ => log = None,
                },
            }
        }
    }

    /// Creates the output file for target `what`, if that target is selected.
    fn file(&self, name: &str, what: &str) -> anyhow::Result<Option<File>> {
        let path = self.dir.join(name);
        let make = || File::create(&path).with_context(|| format!("cannot write {}", path.display()));
        self.takes(what).then(make).transpose()
    }

    fn write_index(&self, version: &str) -> anyhow::Result<()> {
        let index = json!({
            "Version": VERSION, "AgentVersion": version, "Interval": duration::format(self.interval),
            "Duration": duration::format(self.duration), "Targets": self.capture,
        });
        write_atomic(&self.dir.join("index.json"), index.to_string().as_bytes(), MODE_PRIVATE)
    }
}

/// Returns the next chunk of the log. Never completes if there is no log stream.
async fn next(log: &mut Option<Parts>) -> Option<bytes::Bytes> {
    match log {
        Some(parts) => parts.next().await.ok().flatten(),
        None => std::future::pending().await,
    }
}

/// Packs a directory into an archive, then removes the directory.
fn pack(dir: &Path, archive: &Path) -> anyhow::Result<()> {
    let packed = || -> std::io::Result<Vec<u8>> {
        let mut files = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
        files.append_dir_all(dir.file_name().unwrap_or(dir.as_os_str()), dir)?;
        files.into_inner()?.finish()
    };
    let packed = packed().with_context(|| format!("cannot pack {}", dir.display()))?;
    write_atomic(archive, &packed, MODE_PRIVATE)?;
    std::fs::remove_dir_all(dir).with_context(|| format!("cannot remove {}", dir.display()))
}
