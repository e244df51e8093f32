//! `corediscover kv put`: writes a key, optionally with `-cas`, `-acquire` or `-release`.

use anyhow::{Context as _, bail};

use super::{argument, decode_base64, key_of, refuse};
use crate::cli::connection::{ConnectionArgs, explain};
use crate::cli::{EXIT_SUCCESS, Output, block_on};

#[derive(clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Write only if the key's modify index equals --modify-index.
    #[arg(long)]
    cas: bool,
    /// The modify index for --cas; 0, the default, means that the key must not exist.
    #[arg(long)]
    modify_index: Option<u64>,
    /// Write only if the session given by --session can lock the key.
    #[arg(long)]
    acquire: bool,
    /// Write only if the session given by --session holds the lock, and release it.
    #[arg(long)]
    release: bool,
    /// Session ID for --acquire and --release, as returned by `PUT /v1/session/create`.
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    session: String,
    /// Arbitrary number to store with the key.
    #[arg(long)]
    flags: Option<u64>,
    /// Decode the value from base64 before writing it.
    #[arg(long)]
    base64: bool,
    /// Key to write.
    #[arg(default_value = "", hide_default_value = true)]
    key: String,
    /// Value to write: text, `@file`, or `-` for standard input.
    #[arg(default_value = "", hide_default_value = true, allow_negative_numbers = true)]
    value: String,
}

/// The condition of a write, with Consul's messages for success and failure.
struct Condition {
    parameter: Option<(&'static str, String)>,
    done: &'static str,
    refused: String,
}

impl Condition {
    /// As in Consul, `-cas` takes precedence over `-acquire`, and `-acquire` over `-release`.
    fn of(args: &Args, key: &str) -> Self {
        let index = args.modify_index.unwrap_or(0);
        if args.cas {
            let reason =
                if index == 0 { "CAS performed with index=0 and key already exists." } else { "CAS failed" };
            return Self {
                parameter: Some(("cas", index.to_string())),
                done: "Data written to",
                refused: format!("Error! Did not write to {key}: {reason}"),
            };
        }
        let (name, done, refused) = if args.acquire {
            ("acquire", "Lock acquired on", "Error! Lock not acquired")
        } else if args.release {
            ("release", "Lock released on", "Error! Lock not released")
        } else {
            let refused = format!("Error! Did not write to {key}");
            return Self { parameter: None, done: "Data written to", refused };
        };
        Self { parameter: Some((name, args.session.clone())), done, refused: refused.to_owned() }
    }
}

pub(super) fn run(args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    let key = key_of(&args.key);
    if key.is_empty() {
        bail!("Error! Missing KEY argument");
    }
    if (args.acquire || args.release) && args.session.is_empty() {
        bail!("Error! Missing -session (required with -acquire and -release)");
    }
    let mut value = argument(&args.value)?;
    if args.base64 {
        value = decode_base64(&value).context("Error! Cannot base 64 decode data")?;
    }
    let condition = Condition::of(args, key);
    let flags = args.flags.map(|flags| flags.to_string());
    let mut query = args.connection.query();
    query.extend(condition.parameter.as_ref().map(|(name, value)| (*name, value.as_str())));
    query.extend(flags.as_deref().map(|flags| ("flags", flags)));
    let client = args.connection.client()?;
    let written = block_on(async { Ok(client.kv_put(key, value, &query).await) })?;
    if !explain(written, "Error! Failed writing data")? {
        return Ok(refuse(output, &condition.refused));
    }
    output.data(&format!("Success! {}: {key}\n", condition.done))?;
    Ok(EXIT_SUCCESS)
}
