//! `corediscover snapshot`: saves, restores and inspects snapshots of the whole catalog. Messages and exit
//! codes match Consul's.

mod file_name;
mod inspect;
mod list;
mod restore;
mod schedule;
mod units;

use std::path::Path;

use bytes::Bytes;
use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use corediscover_host::hint::fault;
use corediscover_snapshot::snapshot_file::{self, SnapshotFileError};

use self::file_name::NamePart;
use super::connection::{ConnectionArgs, accepted};
use super::{EXIT_FAILED, EXIT_SUCCESS, Output, as_in_go, block_on};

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
        /// Properties of the agent to add to the file's name, separated by commas.
        #[arg(long, value_name = "PARTS", value_enum, value_delimiter = ',')]
        append_filename: Vec<NamePart>,
        /// File to write; an existing one is replaced.
        file: Vec<String>,
    },
    /// Replace the cluster's entire state with a snapshot.
    Restore(restore::Args),
    /// Show a snapshot's metadata and size breakdown.
    Inspect(inspect::Args),
    /// List the scheduled snapshots of all servers, and the uploads.
    List(list::Args),
    /// Turn on scheduled snapshots or change their settings, and take one now.
    Schedule(schedule::Args),
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let done = match args.command {
        SnapshotCommand::Save { connection, append_filename, file } => {
            save(&connection, &file, &append_filename, output)
        }
        SnapshotCommand::Restore(args) => restore::run(&args, output),
        SnapshotCommand::Inspect(args) => inspect::run(&args, output).map(Ok),
        SnapshotCommand::List(args) => list::run(&args, output).map(Ok),
        SnapshotCommand::Schedule(args) => schedule::run(&args, output).map(Ok),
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

fn save(
    connection: &ConnectionArgs,
    files: &[String],
    parts: &[NamePart],
    output: &mut Output,
) -> anyhow::Result<Outcome> {
    let path = match only(files) {
        Ok(path) => file_name::with_parts(Path::new(path), parts, connection)?,
        Err(text) => return Ok(Err(text)),
    };
    let client = connection.client()?;
    let query = connection.query();
    let response = block_on(async { Ok(client.snapshot(&query).await) })?;
    let Some(reply) = accepted(response, "Error saving snapshot", output)? else {
        return Ok(Ok(EXIT_FAILED));
    };
    // Verify the snapshot before it replaces an older file.
    let saved = match snapshot_file::read(&reply.body) {
        Ok(saved) => saved,
        Err(error) => return Ok(Err(format!("Error verifying snapshot file: {error}"))),
    };
    write_atomic(&path, &reply.body, MODE_PRIVATE)
        .map_err(|error| error.context("Error writing snapshot file"))?;
    output.data(&format!("Saved and verified snapshot to index {}\n", saved.meta.index))?;
    Ok(Ok(EXIT_SUCCESS))
}

/// Returns a hint if the file is not an intact archive. The error itself has Consul's wording, which offers no fix.
fn advice_for(bytes: &[u8]) -> Option<&'static str> {
    match (bytes.trim_ascii_start().first(), snapshot_file::check_archive(bytes).err()?) {
        (Some(b'{'), _) => {
            Some("this is JSON and not a snapshot; load an export with `corediscover operator import FILE`")
        }
        (Some(b'['), _) => {
            Some("this is JSON and not a snapshot; load KV entries with `corediscover kv import @FILE`")
        }
        (_, SnapshotFileError::Compression(_) | SnapshotFileError::Archive(_)) => Some(
            "the file is truncated, damaged or not a snapshot, so nothing was changed; copy it again, or use another backup",
        ),
        _ => None,
    }
}

/// Fails if the input of an import is a snapshot.
pub(super) fn reject_as_export(bytes: &[u8]) -> anyhow::Result<()> {
    if snapshot_file::check_archive(bytes).is_ok() {
        return Err(fault(
            "the input is a snapshot and not an export",
            "`corediscover snapshot restore FILE` loads it, and replaces all of the cluster's data",
        ));
    }
    Ok(())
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
    corediscover_host::bounded::read_bulk(path)
        .map(Bytes::from)
        .map_err(|error| format!("Error opening snapshot file: open {path}: {}", as_in_go(&error)))
}
