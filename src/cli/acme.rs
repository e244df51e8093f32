//! `corediscover acme`: shows the proxies' certificates, and changes the cluster's ACME settings.

use std::time::{Duration, Instant};

use corediscover_base::count::relative;
use corediscover_catalog::acme::{HostName, PATH, RENEW_PATH, Report, SettingsChange};
use corediscover_client::{Client, Reply};
use corediscover_doctor::status::upkeep::{acme_summary, certificate_table};
use corediscover_host::bounded;
use corediscover_host::hint::fault;

use super::acme_flags::ClusterAcmeFlags;
use super::connection::{ConnectionArgs, explain};
use super::{EXIT_SUCCESS, Output, Usage, block_on};

/// This is longer than the leader's timeout for an order.
const WAIT: Duration = Duration::from_mins(4);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Arguments of `acme`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Show the settings, and each certificate's expiry and last error.
    Status {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Add domains, or change the email address or the CA.
    Enable {
        #[command(flatten)]
        connection: ConnectionArgs,
        #[command(flatten)]
        flags: ClusterAcmeFlags,
    },
    /// Stop ordering and serving the certificates of domains; removing the last domain turns ACME off.
    Remove {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Domains, or names that `deploy` has added.
        #[arg(value_name = "DOMAIN", required = true)]
        remove: Vec<HostName>,
    },
    /// Order a certificate now, with a new key, and wait for the result.
    Renew {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Host name of a route.
        name: HostName,
    },
    /// Apply the JSON change on standard input, and print the report. `fleet` runs this command over SSH.
    #[command(hide = true)]
    Request {
        #[command(flatten)]
        connection: ConnectionArgs,
    },
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let (Command::Status { connection, .. }
    | Command::Enable { connection, .. }
    | Command::Remove { connection, .. }
    | Command::Renew { connection, .. }
    | Command::Request { connection }) = &args.command;
    let client = connection.client()?.with_datacenter(connection.datacenter.as_deref());
    block_on(execute(args.command, &client, output)).map(|()| EXIT_SUCCESS)
}

async fn execute(command: Command, client: &Client, output: &mut Output) -> anyhow::Result<()> {
    let text = match command {
        Command::Status { json: true, connection } => {
            serde_json::to_string_pretty(&read(client, &connection.query()).await?)?
        }
        Command::Status { connection, .. } => {
            let report = read(client, &connection.query()).await?;
            for alarm in &report.alarms {
                output.note(&format!("warning: {}: {}", alarm.message, alarm.cause));
            }
            format!("{}\n\n{}", acme_summary(&report.settings), certificate_table(&report))
        }
        Command::Enable { flags, .. } => enable(client, &flags.into_change()?).await?,
        Command::Remove { remove, .. } => acme_summary(
            &configure(client, &SettingsChange { remove, ..SettingsChange::default() }).await?.settings,
        ),
        Command::Renew { name, .. } => renew(client, &name).await?,
        Command::Request { .. } => {
            let change =
                serde_json::from_slice(&bounded::read_from(std::io::stdin(), bounded::INPUT_BYTES_MAX)?)?;
            serde_json::to_string(&configure(client, &change).await?)?
        }
    };
    output.data(&format!("{}\n", text.trim_end()))
}

async fn read(client: &Client, query: &[(&str, &str)]) -> anyhow::Result<Report> {
    explain(client.get_json(PATH, query).await, "cannot read the ACME certificates")
}

async fn configure(client: &Client, change: &SettingsChange) -> anyhow::Result<Report> {
    if !change.is_empty() {
        let reply = client.put(PATH, &[], serde_json::to_vec(change)?).await;
        explain(reply.and_then(Reply::accepted), "cannot change the ACME settings")?;
    }
    read(client, &[]).await
}

/// Returns the first report that is final, or the last one at the timeout.
async fn poll(client: &Client, is_final: &dyn Fn(&Report) -> bool) -> anyhow::Result<Report> {
    let end = Instant::now() + WAIT;
    loop {
        let report = read(client, &[]).await?;
        if is_final(&report) || Instant::now() >= end {
            return Ok(report);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn enable(client: &Client, change: &SettingsChange) -> anyhow::Result<String> {
    if change.is_empty() {
        return Err(
            fault("there is nothing to change", "pass --acme-domain DOMAIN").context(Usage("no settings"))
        );
    }
    configure(client, change).await?;
    let report = poll(client, &|report| report.has_account || report.error.is_some()).await?;
    match report.account_problem() {
        Some(problem) => Err(fault(
            problem,
            "the cluster keeps trying. If a flag is wrong, repeat the command with the right one",
        )),
        None => Ok(acme_summary(&report.settings)),
    }
}

async fn renew(client: &Client, name: &HostName) -> anyhow::Result<String> {
    let view = |report: &Report| report.certificates.get(name).cloned().unwrap_or_default();
    let before = view(&read(client, &[]).await?).received_at;
    explain(
        client.put(&format!("{RENEW_PATH}/{name}"), &[], Vec::new()).await.and_then(Reply::accepted),
        "cannot request the order",
    )?;
    let report =
        poll(client, &|report| view(report).received_at != before || view(report).last_error.is_some())
            .await?;
    let after = view(&report);
    if let Some(end) = after.expires_at.filter(|_| after.received_at != before) {
        return Ok(format!("{name} has a new certificate, which expires {}", relative(end - report.time)));
    }
    Err(fault(
        format!(
            "{name} has no new certificate: {}",
            after.last_error.as_deref().unwrap_or("the order has not finished")
        ),
        format!("the cluster tries again {}", relative(after.next_order_at - report.time)),
    ))
}
