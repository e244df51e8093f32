//! `snapshot list`: shows the scheduled snapshots of all servers, and the uploads.

use corediscover_base::{size, table};
use corediscover_catalog::backups::{PATH, Report};
use corediscover_client::{Client, Query};
use corediscover_doctor::status::upkeep::snapshot_summary;
use jiff::Timestamp;

use crate::cli::connection::{ConnectionArgs, explain};
use crate::cli::{EXIT_SUCCESS, Output, block_on};

/// Arguments of `snapshot list`.
#[derive(clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Print JSON, which includes the settings.
    #[arg(long)]
    json: bool,
}

pub(super) async fn read(client: &Client, query: Query<'_>) -> anyhow::Result<Report> {
    explain(client.get_json(PATH, query).await, "cannot list the scheduled snapshots")
}

pub(super) fn run(args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    let (client, mut query) = (args.connection.client()?, args.connection.query());
    let report = block_on(async {
        // The list is needed most when the cluster has lost its quorum.
        if client.status_leader().await.is_ok_and(|leader| leader.is_none()) {
            query.push(("stale", ""));
        }
        read(&client, &query).await
    })?;
    output.data(&if args.json {
        format!("{}\n", serde_json::to_string_pretty(&report)?)
    } else {
        text(&report)
    })?;
    for alarm in &report.alarms {
        output.note(&format!("warning: {}: {}", alarm.message, alarm.cause));
    }
    Ok(EXIT_SUCCESS)
}

fn text(report: &Report) -> String {
    let servers = report.servers.iter().map(|(node, store)| (node.as_str(), store));
    let mut rows = vec![["Taken", "Place", "Size", "File"].map(str::to_owned)];
    for (place, store) in servers.chain(report.bucket.iter().map(|store| ("(upload)", store))) {
        rows.extend(store.snapshots.iter().map(|snapshot| {
            let time = Timestamp::from_second(snapshot.time).unwrap_or_default();
            [
                time.to_string(),
                place.to_owned(),
                size::format(snapshot.bytes),
                format!("{}/{}", store.location, snapshot.name),
            ]
        }));
    }
    rows[1..].sort();
    let files = if rows.len() > 1 { format!("{}\n", table::lay_out(&rows)) } else { String::new() };
    format!("{files}{}\n", snapshot_summary(report))
}
