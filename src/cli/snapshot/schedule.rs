//! `snapshot schedule`: changes the schedule, and waits for a snapshot and an upload that prove the settings.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use corediscover_backup::model::credentials::{Credentials, KEY_ID, SECRET_KEY};
use corediscover_backup::{bucket, encryption};
use corediscover_base::duration::parse_typed;
use corediscover_catalog::backups::{PATH, Report, SettingsChange, Store, Upload};
use corediscover_client::Reply;
use corediscover_doctor::status::upkeep::snapshot_summary;
use corediscover_host::files::read_text_at_most;
use corediscover_host::hint::{WithHint as _, fault};

use super::list::read;
use crate::cli::acme_flags::read_ca;
use crate::cli::connection::{ConnectionArgs, explain};
use crate::cli::{EXIT_SUCCESS, Output, block_on};

const FILE_BYTES_MAX: u64 = 64 << 10;
const WAIT: Duration = Duration::from_mins(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Arguments of `snapshot schedule`.
#[derive(clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Turn the schedule off. The settings and the existing snapshots stay.
    #[arg(long)]
    off: bool,
    /// Time between two snapshots [default: the current setting, at first 1h].
    #[arg(long, value_name = "DURATION", value_parser = parse_typed)]
    interval: Option<Duration>,
    /// Number of latest snapshots to keep [default: the current setting, at first 24].
    #[arg(long, value_name = "N")]
    keep: Option<usize>,
    /// Number of earlier days for which one snapshot is kept [default: the current setting, at first 7].
    #[arg(long, value_name = "N")]
    keep_daily: Option<usize>,
    /// Upload encrypted snapshots to S3-compatible storage at `https://HOST/BUCKET[/PREFIX]`.
    #[arg(long, value_name = "URL", requires = "recipients_file", conflicts_with = "no_upload")]
    upload: Option<String>,
    /// File with the public SSH or age keys that can decrypt the uploads; may be repeated.
    #[arg(long, value_name = "FILE", requires = "upload")]
    recipients_file: Vec<PathBuf>,
    /// File that sets `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY` [default: those environment variables].
    #[arg(long, value_name = "FILE", requires = "upload")]
    credentials_file: Option<PathBuf>,
    /// Region of the bucket [default: the one in an AWS host name, or us-east-1].
    #[arg(long, value_name = "NAME", requires = "upload")]
    region: Option<String>,
    /// PEM file that verifies the storage's HTTPS server [default: the servers' own CA certificates].
    #[arg(long, value_name = "FILE", requires = "upload")]
    upload_ca_file: Option<PathBuf>,
    /// Never list or delete uploads, so that the credentials need only the permission to write.
    #[arg(long, requires = "upload")]
    keep_all_uploads: bool,
    /// Stop uploading, and forget the credentials.
    #[arg(long)]
    no_upload: bool,
}

impl Args {
    fn recipients(&self, output: &mut Output) -> anyhow::Result<Vec<String>> {
        let mut keys = Vec::new();
        for path in &self.recipients_file {
            let found = encryption::parse_recipients(&read_text_at_most(path, FILE_BYTES_MAX)?)
                .with_context(|| path.display().to_string())?;
            for message in found.skipped {
                output.note(&format!("note: {}: {message}", path.display()));
            }
            keys.extend(found.keys);
        }
        if keys.is_empty() {
            let advice = format!("{}; an SSH key must have no restricting options", encryption::KEY_TYPES);
            return Err(fault("--recipients-file has no usable key", advice));
        }
        Ok(keys)
    }

    fn destination(&self, url: &str, output: &mut Output) -> anyhow::Result<Upload> {
        let credentials = match &self.credentials_file {
            Some(path) => Credentials::parse(&read_text_at_most(path, FILE_BYTES_MAX)?)
                .map_err(|reason| anyhow!("{}: {reason}", path.display())),
            None => Credentials::from_variables(|name| std::env::var(name).ok()).map_err(anyhow::Error::msg),
        };
        let credentials = credentials.hint(format!(
            "pass --credentials-file a file with the lines {KEY_ID}=... and {SECRET_KEY}=..."
        ))?;
        let upload = Upload {
            url: url.to_owned(),
            region: self.region.clone().unwrap_or_default(),
            access_key_id: credentials.key_id,
            secret_access_key: credentials.secret_key,
            recipients: self.recipients(output)?,
            ca: self.upload_ca_file.as_deref().map(read_ca).transpose()?,
            keep_all: self.keep_all_uploads,
        };
        bucket::check(&upload).context("cannot use --upload").map(|()| upload)
    }
}

pub(super) fn run(args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    let change = SettingsChange {
        enabled: Some(!args.off),
        interval_seconds: args.interval.map(|interval| u32::try_from(interval.as_secs()).unwrap_or(u32::MAX)),
        keep: args.keep,
        keep_daily: args.keep_daily,
        upload: args.upload.as_deref().map(|url| args.destination(url, output)).transpose()?,
        no_upload: args.no_upload,
    };
    let (client, mut query) = (args.connection.client()?, args.connection.query());
    // A stale report could show the result of the previous settings.
    query.retain(|(name, _)| *name != "stale");
    let report = block_on(async {
        let reply = client.put(PATH, &query, serde_json::to_vec(&change)?).await;
        explain(reply.and_then(Reply::accepted), "cannot change the schedule")?;
        let end = Instant::now() + WAIT;
        loop {
            let report = read(&client, &query).await?;
            if !report.settings.enabled || is_proven(&report)? {
                return Ok(report);
            }
            if Instant::now() >= end {
                return Err(fault(
                    "the schedule is stored, but the first snapshot is not finished",
                    "see `corediscover snapshot list`",
                ));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    })?;
    output.data(&format!("{}\n", snapshot_summary(&report))).map(|()| EXIT_SUCCESS)
}

/// Whether a server has saved a snapshot with the current settings, and the leader has uploaded one.
fn is_proven(report: &Report) -> anyhow::Result<bool> {
    let is_current = |store: &Store| store.revision == report.revision;
    let servers = report.servers.iter().map(|(node, store)| (format!("the snapshot on {node}"), store));
    for (step, store) in servers.chain(report.bucket.iter().map(|store| ("the upload".to_owned(), store))) {
        if let Some(error) = store.error.as_ref().filter(|_| is_current(store)) {
            return Err(fault(
                format!("the schedule is stored, but {step} has failed: {error}"),
                "the cluster keeps trying. If a setting is wrong, repeat the command with the right one",
            ));
        }
    }
    Ok(report.servers.values().any(is_current)
        && (report.settings.upload.is_none() || report.bucket.as_ref().is_some_and(is_current)))
}
