//! `corediscover alerts`: sets the webhook that receives the cluster's problems, and waits for the leader's test.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use corediscover_alerts::model::url;
use corediscover_base::duration::parse_typed;
use corediscover_base::secret::Secret;
use corediscover_catalog::alerts::{Format, PATH, Report, SettingsChange, TestStarted, TestState};
use corediscover_client::{Client, Reply};
use corediscover_doctor::status::alerts::{problem_table, summary, warnings};
use corediscover_host::bounded;
use corediscover_host::files::read_text_at_most;
use corediscover_host::hint::fault;

use super::acme_flags::read_ca;
use super::connection::{ConnectionArgs, explain};
use super::{EXIT_SUCCESS, Output, Usage, block_on};

const FILE_BYTES_MAX: u64 = 16 << 10;
/// This allows for an election, and for the timeouts of the leader's requests.
const WAIT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const USAGE: Usage = Usage("cannot set the alerts");
const STANDARD_INPUT: &str = "-";

/// Arguments of `alerts`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Set the webhook or change the settings, and send a test.
    ///
    /// Nothing changes unless the test is accepted.
    Set {
        #[command(flatten)]
        connection: ConnectionArgs,
        #[command(flatten)]
        flags: Flags,
    },
    /// Show the settings, the open problems and any failure to deliver.
    Status {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Have the leader send a test message and a heartbeat.
    Test {
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Use the settings that were restored from another cluster's snapshot.
    Resume {
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Stop sending alerts and heartbeats, and forget their URLs.
    Off {
        #[command(flatten)]
        connection: ConnectionArgs,
    },
}

#[derive(clap::Args)]
struct Flags {
    /// File with the webhook's URL, or `-` for standard input.
    #[arg(long, value_name = "FILE")]
    webhook_file: Option<PathBuf>,
    /// `json`, `slack` or `ntfy` [default: that of hooks.slack.com or ntfy.sh, or the current setting, at first json].
    #[arg(long, value_name = "FORMAT")]
    format: Option<Format>,
    /// File with a URL that the leader requests every minute, or `-` for standard input.
    #[arg(long, value_name = "FILE")]
    heartbeat_file: Option<PathBuf>,
    /// Stop the heartbeat, and forget its URL.
    #[arg(long, conflicts_with = "heartbeat_file")]
    no_heartbeat: bool,
    /// The cluster's name in messages [default: the current setting, at first the datacenter].
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// How long a problem must last, and be gone for its end [default: the current setting, at first 2m].
    #[arg(long, value_name = "DURATION", value_parser = parse_typed)]
    delay: Option<Duration>,
    /// Usage from which a disk is reported [default: the current setting, at first 90].
    #[arg(long, value_name = "PERCENT")]
    disk_percent: Option<u8>,
    /// PEM file that verifies the webhook's HTTPS server [default: the servers' own CA certificates].
    #[arg(long, value_name = "FILE")]
    webhook_ca_file: Option<PathBuf>,
}

impl Flags {
    fn change(&self, output: &mut Output) -> anyhow::Result<SettingsChange> {
        let files = [&self.webhook_file, &self.heartbeat_file];
        if files.iter().all(|file| file.as_deref() == Some(Path::new(STANDARD_INPUT))) {
            return Err(anyhow!("only one of the two URLs can come from standard input").context(USAGE));
        }
        let mut read = |flag, path: Option<&Path>| path.map(|path| read_url(flag, path, output)).transpose();
        let change = SettingsChange {
            webhook: read("--webhook-file", self.webhook_file.as_deref())?,
            format: self.format,
            heartbeat: read("--heartbeat-file", self.heartbeat_file.as_deref())?,
            no_heartbeat: self.no_heartbeat,
            ca: self.webhook_ca_file.as_deref().map(read_ca).transpose()?,
            name: self.name.clone(),
            delay_seconds: self.delay.map(|delay| u32::try_from(delay.as_secs()).unwrap_or(u32::MAX)),
            disk_percent: self.disk_percent,
            resume: false,
        };
        change.check().map_err(|reason| anyhow!(reason).context(USAGE))?;
        Ok(change)
    }
}

fn read_url(flag: &str, path: &Path, output: &mut Output) -> anyhow::Result<Secret> {
    // The error for a missing file would print the URL.
    if path.to_string_lossy().contains("://") {
        return Err(fault(
            format!("{flag} takes a file, because other users can read a command line"),
            format!("write the URL into a file, or pass `{flag} -` and paste it"),
        ));
    }
    let text = if path != Path::new(STANDARD_INPUT) {
        read_text_at_most(path, FILE_BYTES_MAX)?
    } else if std::io::stdin().is_terminal() {
        output.note(&format!("Paste the URL for {flag}, and press Enter:"));
        std::io::stdin().lines().next().transpose().context("cannot read standard input")?.unwrap_or_default()
    } else {
        let bytes =
            bounded::read_from(std::io::stdin(), FILE_BYTES_MAX).context("cannot read standard input")?;
        String::from_utf8_lossy(&bytes).into_owned()
    };
    let secret = Secret::from(text.trim());
    let parsed = url::parse(&secret).with_context(|| format!("cannot use {flag} {}", path.display()))?;
    if parsed.scheme() == "http" {
        output
            .note(&format!("note: the URL of {flag} uses plain HTTP, so the network in between can read it"));
    }
    Ok(secret)
}

pub(crate) fn run(args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    let (Command::Set { connection, .. }
    | Command::Status { connection, .. }
    | Command::Test { connection }
    | Command::Resume { connection }
    | Command::Off { connection }) = &args.command;
    let connect = || anyhow::Ok(connection.client()?.with_datacenter(connection.datacenter.as_deref()));
    let change = match &args.command {
        Command::Set { flags, .. } => flags.change(output)?,
        Command::Test { .. } => SettingsChange::default(),
        Command::Resume { .. } => SettingsChange { resume: true, ..SettingsChange::default() },
        Command::Status { json, .. } => {
            let report = block_on(read(&connect()?, &connection.query()))?;
            return show(&report, *json, output).map(|()| EXIT_SUCCESS);
        }
        Command::Off { .. } => {
            let client = connect()?;
            block_on(async {
                explain(
                    client.delete(PATH, &[]).await.and_then(Reply::accepted),
                    "cannot turn off the alerts",
                )
            })?;
            return output.data("Alerts are off\n").map(|()| EXIT_SUCCESS);
        }
    };
    let report = block_on(test(&connect()?, &change))?;
    if report.settings.as_ref().is_some_and(|settings| !settings.has_heartbeat) && change.webhook.is_some() {
        output
            .note("note: if all servers fail, no alert is sent. A heartbeat (--heartbeat-file) reveals that");
    }
    output.data(&format!("The webhook has accepted a test message\n{}\n", summary(&report)))?;
    Ok(EXIT_SUCCESS)
}

fn show(report: &Report, json: bool, output: &mut Output) -> anyhow::Result<()> {
    if json {
        return output.data(&format!("{}\n", serde_json::to_string_pretty(report)?));
    }
    for warning in warnings(report) {
        output.note(&format!("warning: {warning}"));
    }
    output.data(&format!("{}\n", summary(report)))?;
    if report.settings.is_some() && !report.paused {
        output.data(&format!("\n{}", problem_table(report)))?;
    }
    Ok(())
}

async fn read(client: &Client, query: &[(&str, &str)]) -> anyhow::Result<Report> {
    explain(client.get_json(PATH, query).await, "cannot read the alerts")
}

/// Submits the change, and returns the report once the leader's test has passed.
async fn test(client: &Client, change: &SettingsChange) -> anyhow::Result<Report> {
    let reply = client.put(PATH, &[], serde_json::to_vec(change)?).await;
    let started: TestStarted =
        explain(reply.and_then(Reply::accepted).and_then(|reply| reply.json(PATH)), "cannot send a test")?;
    let end = Instant::now() + WAIT;
    let advice = "`corediscover alerts status` shows the settings that are in effect";
    while Instant::now() < end {
        let report = read(client, &[]).await?;
        let Some(test) = report.test.as_ref().filter(|test| test.id == started.id) else {
            return Err(fault("another command has changed the alerts during the test", advice));
        };
        match test.state {
            TestState::Pending => tokio::time::sleep(POLL_INTERVAL).await,
            TestState::Passed => return Ok(report),
            TestState::Failed => {
                let error = test.error.as_deref().unwrap_or_default();
                return Err(fault(
                    format!("the test has failed, and nothing was changed: {error}"),
                    "check the URL and --format, and that the servers can reach that address",
                ));
            }
        }
    }
    Err(fault(format!("the leader has not finished the test within {WAIT:?}"), advice))
}
