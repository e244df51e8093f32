//! `snapshot restore`: sends the file, and reports what the restore has skipped, revived or exposed.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Context as _;
use bytes::Bytes;
use corediscover_backup::encryption::decrypt;
use corediscover_catalog::acl::ANONYMOUS;
use corediscover_catalog::schedule::Schedule;
use corediscover_catalog::state::Catalog;
use corediscover_catalog::state::tables::acl::{AclMachines, AclTokens, Token};
use corediscover_client::{Client, Query, Reply};
use corediscover_host::console::Console as _;
use corediscover_host::hint::{HINT_PREFIX, WithHint as _, fault};
use corediscover_host::platform::{HostPlatform, Platform as _};
use corediscover_scheduler::model::restore;
use corediscover_snapshot::snapshot_file;
use corediscover_ssh::prompt_passphrase;

use super::{Outcome, advice_for, only, open, units};
use crate::cli::connection::{ConnectionArgs, accepted};
use crate::cli::migrate::report::{NAMES_MAX, left_out, list};
use crate::cli::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on};

/// Arguments of `snapshot restore`.
#[derive(clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Also submit the scheduler's units that the cluster no longer has, on the machines that ran them.
    #[arg(long, conflicts_with = "datacenter")]
    units: bool,
    /// Like --units, but restore nothing else.
    #[arg(long, conflicts_with_all = ["units", "datacenter"])]
    only_units: bool,
    /// Private SSH or age key that decrypts an uploaded snapshot; may be repeated.
    #[arg(long, value_name = "FILE")]
    decrypt_with: Vec<PathBuf>,
    /// Snapshot file to restore, from corediscover or from Consul.
    file: Vec<String>,
}

/// The parts of a catalog that are compared. The rest is dropped, because a server on this machine needs the memory.
struct Summary {
    /// The tokens that work. Machine tokens are omitted, because they are never restored.
    tokens: Vec<Token>,
    schedule: Schedule,
}

impl Summary {
    fn of(catalog: &Catalog) -> Self {
        let (machines, now) = (catalog.table::<AclMachines>(), HostPlatform.wall_nanoseconds());
        let tokens = catalog.table::<AclTokens>().all().filter(|token| {
            token.accessor_id != ANONYMOUS
                && !token.is_expired(now)
                && !machines.has_token(&token.accessor_id)
        });
        Self { tokens: tokens.cloned().collect(), schedule: catalog.table::<Schedule>().clone() }
    }

    async fn of_cluster(client: &Client, query: Query<'_>) -> anyhow::Result<Self> {
        let reply = client.snapshot(query).await.and_then(Reply::accepted);
        let reply = reply.context("cannot read the cluster's current state")?;
        Ok(Self::of(&snapshot_file::read(&reply.body)?.catalog))
    }

    /// Lists the tokens whose secrets `other` does not accept.
    fn tokens_missing_in(&self, other: &Self, heading: &str, limit: usize) -> String {
        let secrets: BTreeSet<_> = other.tokens.iter().map(|token| token.secret_id.hash()).collect();
        let missing = self.tokens.iter().filter(|token| !secrets.contains(&token.secret_id.hash()));
        let labels: Vec<_> =
            missing.map(|token| format!("{} {:?}", token.accessor_id, token.description)).collect();
        list(heading, labels.iter().map(String::as_str), limit)
    }
}

pub(super) fn run(args: &Args, output: &mut Output) -> anyhow::Result<Outcome> {
    match only(&args.file).and_then(open) {
        Ok(bytes) => {
            let bytes = decrypt(bytes.into(), &args.decrypt_with, prompt_passphrase)?;
            let client = args.connection.client()?;
            block_on(restore(args, client, bytes.into(), output)).map(Ok)
        }
        Err(text) => Ok(Err(text)),
    }
}

async fn restore(args: &Args, client: Client, bytes: Bytes, output: &mut Output) -> anyhow::Result<u8> {
    let query = args.connection.query();
    if !args.only_units {
        confirm_datacenter(&client, &query, &bytes, output).await?;
    }
    // This is read first, because the restore may delete the caller's token.
    let before = Summary::of_cluster(&client, &query).await;
    if args.only_units {
        let saved = snapshot_file::read(&bytes).context("Error reading snapshot")?;
        let before = before.hint("pass a management token, and point --http-addr at a server")?;
        return units::submit(&client, &before.schedule, saved.catalog.table(), output).await;
    }
    let response = client.restore_snapshot(&query, bytes.clone()).await;
    let Some(reply) = accepted(response, "Error restoring snapshot", output)? else {
        if let Some(advice) = advice_for(&bytes) {
            output.note(&format!("{HINT_PREFIX}{advice}"));
        }
        return Ok(EXIT_FAILED);
    };
    output.data("Restored snapshot\n")?;
    let compared = snapshot_file::read(&bytes).map_err(anyhow::Error::new).and_then(|file| {
        output.data(&file.consul.as_ref().map_or_default(left_out))?;
        let has_tokens = file.catalog.table::<AclTokens>().all().any(|token| token.accessor_id != ANONYMOUS);
        if has_tokens && !reply.denies_by_default() {
            output.note(
                "warning: the snapshot has ACL tokens, but this cluster does not deny requests by default, so anyone \
                 may be able to read the restored data; see docs/acls.md",
            );
        }
        Ok((before?, Summary::of(&file.catalog)))
    });
    let (before, saved) = match compared {
        Ok(both) => both,
        Err(error) => {
            output.note(&format!(
                "warning: units may have been skipped, and revoked tokens may work again; they cannot be listed: {error:#}"
            ));
            return Ok(if args.units { EXIT_FAILED } else { EXIT_SUCCESS });
        }
    };
    warn_about_tokens(&before, &saved, output);
    if restore::are_restored_into(&before.schedule) {
        let names = saved.schedule.units.keys().map(String::as_str);
        let restored = list("note: the restore has brought back these units:", names, NAMES_MAX);
        if !restored.is_empty() {
            output.note(restored.trim_end());
        }
        let at_risk = restore::without_their_data(&before.schedule, &saved.schedule);
        for (name, reason) in &at_risk {
            output.note(&format!(
                "warning: {name} was restored, and may start on an empty volume: {reason}; stop it with `corediscover fleet unload`"
            ));
        }
        return Ok(if args.units && !at_risk.is_empty() { EXIT_FAILED } else { EXIT_SUCCESS });
    }
    if args.units {
        return units::submit(&client, &before.schedule, &saved.schedule, output).await;
    }
    units::report_skipped(&before.schedule, &saved.schedule, output);
    Ok(EXIT_SUCCESS)
}

/// Returns the snapshot's datacenter if that is not `own`. The server reports a file that cannot be read.
fn foreign_datacenter(bytes: &[u8], own: &str) -> Option<String> {
    let file = snapshot_file::read(bytes).ok()?;
    let of_consul = file.consul.as_ref().map(|report| report.datacenter.as_str());
    let names = file.catalog.nodes().map(|row| row.node.datacenter.as_str()).chain(of_consul);
    let names: BTreeSet<&str> = names.filter(|name| !name.is_empty()).collect();
    names.first().filter(|_| !names.contains(own)).map(|name| (*name).to_owned())
}

/// Warns about a snapshot of another datacenter. Scripts restore those on purpose, so only a terminal gets a question.
async fn confirm_datacenter(
    client: &Client,
    query: Query<'_>,
    bytes: &[u8],
    output: &mut Output,
) -> anyhow::Result<()> {
    let own = match query.iter().find(|(name, _)| *name == "dc") {
        Some((_, name)) => Some((*name).to_owned()),
        None => client.catalog_datacenters().await.unwrap_or_default().into_iter().next(),
    };
    let Some(own) = own else { return Ok(()) };
    let Some(theirs) = foreign_datacenter(bytes, &own) else { return Ok(()) };
    output.note(&format!(
        "warning: the snapshot is from the datacenter {theirs:?}, and will replace the data of {own:?}"
    ));
    match output.confirm("Continue?") {
        Some(true) => {}
        Some(false) => {
            return Err(fault(
                "the restore was cancelled, and nothing was changed",
                format!("to restore the snapshot in its own datacenter, pass --datacenter {theirs:?}"),
            ));
        }
        None => output.note(&format!(
            "{HINT_PREFIX}if that is a mistake, restore a snapshot of {own:?}, and pass --datacenter for this one"
        )),
    }
    Ok(())
}

fn warn_about_tokens(before: &Summary, saved: &Summary, output: &mut Output) {
    let added = "warning: the restore has added these tokens; delete any that you had revoked:";
    let deleted = "warning: the restore has deleted these tokens:";
    let text = saved.tokens_missing_in(before, added, usize::MAX)
        + &before.tokens_missing_in(saved, deleted, NAMES_MAX);
    if !text.is_empty() {
        output.note(text.trim_end());
    }
}
