//! `corediscover kv`: reads, writes, deletes, exports and imports KV entries.

mod import;
mod put;

use anyhow::{Context as _, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::{Deserialize, Serialize};

use self::import::{below, read};
use super::connection::{ConnectionArgs, explain, note_filtering};
use super::output::listed;
use super::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on, source};

/// HTTP status for a missing key.
const NOT_FOUND: u16 = 404;

/// Arguments of `kv`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: KvCommand,
}

#[derive(clap::Subcommand)]
enum KvCommand {
    /// Print the value of a key, or the keys under a prefix.
    Get(Get),
    /// Write a key.
    Put(put::Args),
    /// Delete a key, or all keys under a prefix.
    Delete(Delete),
    /// Export the KV entries under a prefix as JSON.
    Export {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Export only keys that begin with this prefix.
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
    },
    /// Import KV entries from the JSON output of `kv export` or the API.
    Import {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Prefix to import the entries under.
        #[arg(long, default_value = "", hide_default_value = true)]
        prefix: String,
        /// Entries to import: JSON text, `@file`, or `-` for standard input.
        #[arg(default_value = "", hide_default_value = true)]
        data: String,
    },
}

#[derive(clap::Args)]
struct Get {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Print only the names of the keys.
    #[arg(long)]
    keys: bool,
    /// Print all keys under the prefix.
    #[arg(long)]
    recurse: bool,
    /// Print the key's metadata too.
    #[arg(long)]
    detailed: bool,
    /// Print values in base64.
    #[arg(long)]
    base64: bool,
    /// With --keys but not --recurse: print names only up to this separator.
    #[arg(long, default_value = "/")]
    separator: String,
    /// Key to read, or the prefix for --keys and --recurse.
    #[arg(default_value = "", hide_default_value = true)]
    key: String,
}

#[derive(clap::Args)]
struct Delete {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Delete all keys under the prefix.
    #[arg(long)]
    recurse: bool,
    /// Delete only if the key's modify index equals --modify-index.
    #[arg(long)]
    cas: bool,
    /// The modify index for --cas.
    #[arg(long)]
    modify_index: Option<u64>,
    /// Key to delete, or the prefix for --recurse.
    #[arg(default_value = "", hide_default_value = true)]
    key: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    lock_index: u64,
    key: String,
    flags: u64,
    value: Option<String>,
    #[serde(default)]
    session: Option<String>,
    create_index: u64,
    modify_index: u64,
}

#[derive(Serialize)]
struct ExportedEntry {
    key: String,
    flags: u64,
    value: String,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        KvCommand::Get(get) => run_get(&get, output),
        KvCommand::Put(args) => put::run(&args, output),
        KvCommand::Delete(delete) => run_delete(&delete, output),
        KvCommand::Export { connection, prefix } => export(&connection, &prefix, output),
        KvCommand::Import { connection, prefix, data } => import(&connection, &prefix, &data, output),
    }
}

fn key_of(key: &str) -> &str {
    key.strip_prefix('/').unwrap_or(key)
}

fn run_get(get: &Get, output: &mut Output) -> anyhow::Result<u8> {
    let key = key_of(&get.key);
    if key.is_empty() && !get.keys && !get.recurse {
        bail!("Error! Missing KEY argument");
    }
    let mut query = get.connection.query();
    if get.keys && get.recurse {
        query.push(("keys", ""));
    } else if get.keys {
        query.extend([("keys", ""), ("separator", get.separator.as_str())]);
    } else if get.recurse {
        query.push(("recurse", ""));
    }
    let client = get.connection.client()?;
    let reply = block_on(async {
        Ok(if get.recurse { client.kv_get_tree(key, &query).await } else { client.kv_get(key, &query).await })
    })?;
    let reply = explain(reply, "Error querying Consul agent")?;
    if reply.status == NOT_FOUND {
        if get.keys || get.recurse {
            note_filtering(&client, "`key:read`", output);
            return Ok(EXIT_SUCCESS);
        }
        output.note(&format!("Error! No key exists at: {key}"));
        return Ok(EXIT_FAILED);
    }
    let reply = explain(reply.accepted(), "Error querying Consul agent")?;
    if get.keys || get.recurse {
        note_filtering(&client, "`key:read`", output);
    }
    if get.keys {
        let keys: Vec<String> =
            serde_json::from_slice(&reply.body).context("cannot parse the agent's key list")?;
        output.data(&keys.iter().map(|key| format!("{}\n", listed(key))).collect::<String>())?;
        return Ok(EXIT_SUCCESS);
    }
    let entries: Vec<Entry> =
        serde_json::from_slice(&reply.body).context("cannot parse the agent's KV entries")?;
    for (number, entry) in entries.iter().enumerate() {
        if get.detailed {
            if number > 0 {
                output.data("\n")?;
            }
            output.listing(&detailed(entry, get.base64)?)?;
        } else if get.recurse {
            output.listing(
                &[listed(&entry.key).as_bytes(), b":", &shown(entry, get.base64)?, b"\n"].concat(),
            )?;
        } else {
            output.bytes(&[&shown(entry, get.base64)?[..], b"\n"].concat())?;
        }
    }
    Ok(EXIT_SUCCESS)
}

fn shown(entry: &Entry, as_base64: bool) -> anyhow::Result<Vec<u8>> {
    let text = entry.value.as_deref().unwrap_or_default();
    if as_base64 {
        return Ok(text.as_bytes().to_vec());
    }
    BASE64.decode(text).with_context(|| format!("the value of {} is not base64", entry.key))
}

fn detailed(entry: &Entry, as_base64: bool) -> anyhow::Result<Vec<u8>> {
    let session = entry.session.as_deref().filter(|session| !session.is_empty()).unwrap_or("-");
    let head = format!(
        "CreateIndex      {}\nFlags            {}\nKey              {}\nLockIndex        {}\nModifyIndex      {}\n\
         Session          {session}\nValue            ",
        entry.create_index,
        entry.flags,
        listed(&entry.key),
        entry.lock_index,
        entry.modify_index
    );
    Ok([head.as_bytes(), &shown(entry, as_base64)?, b"\n"].concat())
}

fn run_delete(delete: &Delete, output: &mut Output) -> anyhow::Result<u8> {
    let key = key_of(&delete.key);
    if key.is_empty() && !delete.recurse {
        bail!("Error! Missing KEY argument");
    }
    let index = match (delete.cas, delete.modify_index) {
        (true, _) if delete.recurse => return Ok(refuse(output, "Cannot specify both -cas and -recurse!")),
        (true, None | Some(0)) => {
            let text =
                "Cannot delete a key that does not exist. Provide a -modify-index greater than than 0.";
            return Ok(refuse(output, text));
        }
        (true, Some(index)) => Some(index.to_string()),
        (false, Some(_)) => return Ok(refuse(output, "Cannot specify -modify-index without -cas!")),
        (false, None) => None,
    };
    let mut query = delete.connection.query();
    query.extend(index.as_deref().map(|index| ("cas", index)));
    if delete.recurse {
        query.push(("recurse", ""));
    }
    let client = delete.connection.client()?;
    let deleted =
        explain(block_on(async { Ok(client.kv_delete(key, &query).await) })?, "Error! Did not delete key")?;
    if !deleted {
        output.note(&format!("Error! Did not delete key {key}: CAS failed"));
        return Ok(EXIT_FAILED);
    }
    if delete.recurse {
        output.data(&format!("Success! Deleted keys with prefix: {key}\n"))?;
    } else {
        output.data(&format!("Success! Deleted key: {key}\n"))?;
    }
    Ok(EXIT_SUCCESS)
}

/// Prints a usage error and returns the failure exit code.
fn refuse(output: &mut Output, text: &str) -> u8 {
    output.note(text);
    EXIT_FAILED
}

/// Reads a value from the command line, from `@file`, or from standard input for `-`.
fn argument(text: &str) -> anyhow::Result<Vec<u8>> {
    source::read(text).map_err(|error| anyhow::anyhow!("Error! {error}"))
}

/// Decodes base64, ignoring the line breaks that tools insert.
fn decode_base64(text: &[u8]) -> Result<Vec<u8>, base64::DecodeError> {
    let letters: Vec<u8> = text.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
    BASE64.decode(letters)
}

fn export(connection: &ConnectionArgs, prefix: &str, output: &mut Output) -> anyhow::Result<u8> {
    let (client, query) = (connection.client()?, connection.query());
    let listed = block_on(async { Ok(client.kv_list(key_of(prefix), &query).await) })?;
    let entries: Vec<Entry> = explain(listed, "Error! Failed reading keys")?;
    note_filtering(&client, "`key:read`", output);
    let exported: Vec<ExportedEntry> = entries
        .into_iter()
        .map(|entry| ExportedEntry {
            key: entry.key,
            flags: entry.flags,
            value: entry.value.unwrap_or_default(),
        })
        .collect();
    let mut bytes = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"\t");
    exported.serialize(&mut serde_json::Serializer::with_formatter(&mut bytes, formatter))?;
    bytes.push(b'\n');
    output.listing(&bytes)?;
    Ok(EXIT_SUCCESS)
}

fn import(connection: &ConnectionArgs, prefix: &str, data: &str, output: &mut Output) -> anyhow::Result<u8> {
    if data.is_empty() {
        bail!("Error! Missing DATA argument");
    }
    let entries = read(&source::read_bulk(data).map_err(|error| anyhow::anyhow!("Error! {error}"))?)?;
    let client = connection.client()?;
    // Use one runtime for all writes, so that they share a connection.
    block_on(async {
        for entry in entries {
            let key = below(prefix, &entry.key);
            let flags = entry.flags.to_string();
            let mut query = connection.query();
            query.push(("flags", &flags));
            explain(client.kv_put(&key, entry.value, &query).await, "Error! Failed writing data")?;
            output.data(&format!("Imported: {}\n", listed(&key)))?;
        }
        Ok(EXIT_SUCCESS)
    })
}
