//! `corediscover migrate`: copies a running Consul cluster, and mirrors services while machines move.

mod dns;
mod hold;
pub(super) mod report;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use corediscover_base::count::counted;
use corediscover_client::ClientError;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_migrate::model::{Options, Problem, Side, Step};
use corediscover_migrate::{Cluster, Comparison, Migration, StateFile};

use super::connection::ConnectionArgs;
use super::tls_options::TlsArgs;
use super::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on, logging, token};

/// How often a copy catches up with writes that Consul has received meanwhile.
const ROUNDS_MAX: usize = 3;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Arguments of `migrate`. `--http-addr`, `--token-file` and the `CONSUL_*` variables refer to the new cluster.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Address of Consul's HTTP API. With --follow, choose the server that moves last.
    #[arg(long, value_name = "URL")]
    from: String,
    /// File with a management token for Consul.
    #[arg(long, value_name = "FILE")]
    from_token_file: Option<PathBuf>,
    /// CA certificate that signed Consul's certificate.
    #[arg(long, value_name = "FILE")]
    from_ca_file: Option<PathBuf>,
    /// Client certificate for Consul.
    #[arg(long, value_name = "FILE", requires = "from_client_key")]
    from_client_cert: Option<PathBuf>,
    /// Private key of that client certificate.
    #[arg(long, value_name = "FILE", requires = "from_client_cert")]
    from_client_key: Option<PathBuf>,
    /// Server name to expect in Consul's certificate, such as `server.dc1.consul`.
    #[arg(long, value_name = "NAME")]
    from_tls_server_name: Option<String>,
    /// Report what would be copied and what has no equivalent, and write nothing. With --follow, list every pending item.
    #[arg(long, conflicts_with_all = ["hold", "finish"])]
    dry_run: bool,
    /// Replace items that have a different version in the new cluster.
    #[arg(long, conflicts_with_all = ["hold", "finish"])]
    overwrite: bool,
    /// Copy no tokens, policies, roles or auth methods, and accept a new cluster without ACLs.
    #[arg(long)]
    without_acls: bool,
    /// After the copy, keep copying changes, and mirror services in both directions.
    #[arg(long, group = "mode")]
    follow: bool,
    /// File that records what has been copied.
    #[arg(long, value_name = "FILE", default_value = "consul-migration.json")]
    state: PathBuf,
    /// Keep this machine's services in both clusters while you replace its agent.
    #[arg(long, value_name = "NODE", group = "mode")]
    hold: Option<String>,
    /// Remove all mirrored nodes from both clusters.
    #[arg(long, group = "mode")]
    finish: bool,
    #[command(flatten, next_help_heading = "The new cluster")]
    connection: ConnectionArgs,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    if !args.connection.query().is_empty() {
        return Err(fault("migrate does not support --datacenter or --stale", "remove the flag"));
    }
    let tls = TlsArgs {
        ca_file: args.from_ca_file,
        ca_path: None,
        client_cert: args.from_client_cert,
        client_key: args.from_client_key,
        tls_server_name: args.from_tls_server_name,
    };
    let address =
        args.from.parse().context("--from is invalid").hint("for example `--from http://10.0.0.1:8500`")?;
    let token = token::read(args.from_token_file.as_deref(), None)?;
    if let Some(path) = args.from_token_file.as_deref().filter(|_| token.is_empty()) {
        output.note(&format!(
            "warning: {} is empty, so Consul receives no token; write the SecretID of a management token to it",
            path.display()
        ));
    }
    let client =
        tls.client_at(address, token.clone(), true)?.with_token_file(args.from_token_file.as_deref());
    let migration = Migration {
        consul: Cluster { side: Side::Consul, client },
        ours: Cluster { side: Side::New, client: args.connection.client()? },
        options: Options { overwrite: args.overwrite, without_acls: args.without_acls, follow: args.follow },
    };
    let is_exclusive = if args.finish { args.state.exists() } else { !args.dry_run && args.hold.is_none() };
    let _lock = is_exclusive.then(|| StateFile::lock(&args.state)).transpose()?;
    block_on(async {
        if args.finish {
            return finish(&migration, output).await;
        }
        if let Some(machine) = &args.hold {
            return hold::run(&migration, machine, output).await;
        }
        for warning in migration.check().await? {
            output.note(&format!("warning: {warning}"));
        }
        let mut state = StateFile::open(args.state)?;
        let comparison = state.compare(&migration).await?;
        if args.follow {
            migration.check_mirroring(&comparison, &token)?;
        }
        output.data(&report::overview(&comparison))?;
        hold::check_datacenters(&migration, output).await;
        match (args.dry_run, args.follow) {
            (true, _) => end_dry_run(&comparison, args.follow, output),
            (false, true) => Box::pin(follow(&migration, state, comparison, output)).await,
            (false, false) => copy(&migration, state, comparison, output).await,
        }
    })
}

async fn copy(
    migration: &Migration,
    mut state: StateFile,
    mut comparison: Comparison,
    output: &mut Output,
) -> anyhow::Result<u8> {
    let (mut rejected, mut remaining) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS_MAX {
        if comparison.plan.steps.len() == rejected.len() {
            break;
        }
        rejected = write(migration, &comparison.plan.steps, &mut state, output).await?;
        remaining.extend(comparison.plan.steps.iter().filter_map(Step::remaining_problem));
        comparison = state.compare(migration).await?;
    }
    state.save()?;
    let plan = comparison.plan;
    let equal: usize = plan.counts.values().map(|counts| counts.equal).sum();
    let different: usize = plan.counts.values().map(|counts| counts.different + counts.to_write).sum();
    let is_changing = plan.steps.len() > rejected.len();
    let is_complete = different == 0 && remaining.is_empty();
    output.data(&report::problems(&[plan.problems, rejected, remaining].concat()))?;
    output.data(&format!("Compared both clusters: {equal} equal, {different} different.\n"))?;
    if is_changing {
        return Err(fault(
            "Consul's data keeps changing, so the copy is already outdated",
            "stop the programs that write to Consul and repeat the command, or use --follow",
        ));
    }
    Ok(if is_complete { EXIT_SUCCESS } else { EXIT_FAILED })
}

async fn follow(
    migration: &Migration,
    mut state: StateFile,
    comparison: Comparison,
    output: &mut Output,
) -> anyhow::Result<u8> {
    let mut problems = write(migration, &comparison.plan.steps, &mut state, output).await?;
    problems.extend_from_slice(&comparison.plan.problems);
    problems.extend(comparison.plan.steps.iter().filter_map(Step::remaining_problem));
    let left_out = comparison.report.left_out.clone();
    drop(comparison);
    output.data(&report::problems(&problems))?;
    dns::check(&migration.ours, output).await;
    output.note(
        "Following Consul. If you interrupt this command, the mirrored nodes stay, but are not updated.",
    );
    let _level = logging::start("info")?;
    let problems = corediscover_migrate::follow(migration, state, problems, left_out).await;
    output.data(&report::problems(&problems))?;
    output.data("All machines have moved, and the new cluster has no mirrored nodes.\n")?;
    Ok(if problems.is_empty() { EXIT_SUCCESS } else { EXIT_FAILED })
}

fn end_dry_run(
    Comparison { plan, .. }: &Comparison,
    lists_all: bool,
    output: &mut Output,
) -> anyhow::Result<u8> {
    output.data(&report::dry_run(plan, lists_all))?;
    output.data(&format!("Dry run: {} would change.\n", counted(plan.steps.len(), "item")))?;
    Ok(if plan.problems.is_empty() { EXIT_SUCCESS } else { EXIT_FAILED })
}

async fn write(
    migration: &Migration,
    steps: &[Step],
    state: &mut StateFile,
    output: &mut Output,
) -> anyhow::Result<Vec<Problem>> {
    let mut shown = Instant::now();
    let progress = |done| {
        if done == steps.len() || shown.elapsed() >= PROGRESS_INTERVAL {
            output.note(&format!("Sent {done} of {}", counted(steps.len(), "item")));
            shown = Instant::now();
        }
    };
    state.write(migration, steps, progress).await
}

/// One cluster may have been shut down: Consul after a migration, or the new one after going back.
async fn finish(migration: &Migration, output: &mut Output) -> anyhow::Result<u8> {
    let mut has_skipped = false;
    for cluster in [&migration.consul, &migration.ours] {
        let (side, address) = (cluster.side, cluster.client.address());
        let is_down = |error: &ClientError| error.is_unreachable() && !error.is_about_tls();
        match corediscover_migrate::remove_copies(cluster).await {
            Ok(count) => {
                output.data(&format!("Removed {} from {side}.\n", counted(count, "mirrored node")))?;
            }
            Err(error) if !has_skipped && error.downcast_ref().is_some_and(is_down) => {
                output.note(&format!("warning: skipped {side}, because nothing responds at {address}"));
                has_skipped = true;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(EXIT_SUCCESS)
}
