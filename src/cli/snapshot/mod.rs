//! `corediscover snapshot`: saves, restores and inspects snapshots of the whole catalog. Messages and exit
//! codes match Consul's.

mod inspect;

use std::path::Path;

use bytes::Bytes;

use super::connection::{ConnectionArgs, accepted};
use super::migrate::report::left_out;
use super::{EXIT_FAILED, EXIT_FINE, Output, as_in_go, block_on};
use crate::host::files::{MODE_PRIVATE, write_atomic};
use crate::model::snapshot_file::{self, SnapshotFile};

/// Arguments of `snapshot`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: SnapshotCommand,
}

#[derive(clap::Subcommand)]
enum SnapshotCommand {
    /// Save KV entries, nodes, services and all other state to a file that only you can read.
    Save {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// File to write; an existing one is replaced.
        file: Vec<String>,
    },
    /// Replace the cluster's entire state with a snapshot.
    Restore {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Snapshot file to restore, from corediscover or from Consul.
        file: Vec<String>,
    },
    /// Show a snapshot's metadata and size breakdown.
    Inspect(inspect::Args),
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let done = match args.command {
        SnapshotCommand::Save { connection, file } => save(&connection, &file, output),
        SnapshotCommand::Restore { connection, file } => restore(&connection, &file, output),
        SnapshotCommand::Inspect(args) => inspect::run(&args, output).map(Ok),
    };
    match done? {
        Ok(code) => Ok(code),
        Err(text) => {
            output.note(&text);
            Ok(EXIT_FAILED)
        }
    }
}

/// An exit code, or an error message to print verbatim.
type Outcome = Result<u8, String>;

fn save(connection: &ConnectionArgs, files: &[String], output: &mut Output) -> anyhow::Result<Outcome> {
    let path = match only(files) {
        Ok(path) => path,
        Err(text) => return Ok(Err(text)),
    };
    let client = connection.client()?;
    let query = connection.query();
    let answer = block_on(async { Ok(client.snapshot(&query).await) })?;
    let Some(reply) = accepted(answer, "Error saving snapshot", output)? else { return Ok(Ok(EXIT_FAILED)) };
    // Verify the snapshot before it replaces an older file.
    let saved = match snapshot_file::read(&reply.body) {
        Ok(saved) => saved,
        Err(error) => return Ok(Err(format!("Error verifying snapshot file: {error}"))),
    };
    write_atomic(Path::new(path), &reply.body, MODE_PRIVATE)
        .map_err(|error| error.context("Error writing snapshot file"))?;
    output.data(&format!("Saved and verified snapshot to index {}\n", saved.meta.index))?;
    Ok(Ok(EXIT_FINE))
}

fn restore(connection: &ConnectionArgs, files: &[String], output: &mut Output) -> anyhow::Result<Outcome> {
    let bytes = match only(files).and_then(open) {
        Ok(bytes) => bytes,
        Err(text) => return Ok(Err(text)),
    };
    let client = connection.client()?;
    let query = connection.query();
    let answer = block_on(async { Ok(client.restore_snapshot(&query, bytes.clone()).await) })?;
    let Some(reply) = accepted(answer, "Error restoring snapshot", output)? else {
        return Ok(Ok(EXIT_FAILED));
    };
    output.data("Restored snapshot\n")?;
    if let Ok(Some(SnapshotFile { consul: Some(report), .. })) = snapshot_file::read_if_from_consul(&bytes) {
        output.data(&left_out(&report))?;
        if report.has_tokens && !reply.denies_by_default() {
            output.note(
                "warning: the snapshot has ACL tokens, but this cluster does not deny requests by default",
            );
        }
    }
    Ok(Ok(EXIT_FINE))
}

/// Returns the single file argument that each subcommand requires.
fn only(files: &[String]) -> Result<&str, String> {
    match files {
        [] => Err("Missing FILE argument".to_owned()),
        [file] => Ok(file),
        more => Err(format!("Too many arguments (expected 1, got {})", more.len())),
    }
}

fn open(path: &str) -> Result<Bytes, String> {
    std::fs::read(path)
        .map(Bytes::from)
        .map_err(|error| format!("Error opening snapshot file: open {path}: {}", as_in_go(&error)))
}
