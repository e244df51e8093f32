//! `operator import`: adds the KV entries and services of an exported cluster to this one.

use std::path::PathBuf;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use corediscover_base::count::counted;
use corediscover_client::Reply;
use serde_json::Value;

use super::auth_methods;
use super::export::{ExportFile, FORMAT};
use crate::cli::connection::{ConnectionArgs, explain};
use crate::cli::table::visible;
use crate::cli::{EXIT_SUCCESS, Output, block_on, snapshot};

/// Arguments of `operator import`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Also import auth methods and binding rules, which lets their issuers obtain tokens in this cluster.
    #[arg(long)]
    auth_methods: bool,
    /// The file that `operator export` wrote.
    file: PathBuf,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let path = &args.file;
    let bytes = corediscover_host::bounded::read_bulk(path)
        .with_context(|| format!("cannot read {}", path.display()))?;
    snapshot::reject_as_export(&bytes)?;
    let exported: ExportFile = FORMAT
        .decode(&bytes)
        .map_err(|error| error.about(path, "`corediscover operator export FILE` writes such a file"))?;
    // Check all values before writing the first one.
    let keys = exported.keys.iter().map(key).collect::<anyhow::Result<Vec<_>>>()?;
    let client = args.connection.client()?;
    let options = args.connection.query();
    // Use one runtime for all writes, so that they share a connection.
    block_on(async {
        let (mut written, mut kept) = (0, 0);
        for (key, flags, value) in keys {
            let query = [&options[..], &[("cas", "0"), ("flags", flags.as_str())]].concat();
            let added = client.kv_put(key, value, &query).await;
            if added.is_err() {
                output.note(&format!(
                    "The import stopped at the key {key:?}, after {}",
                    counted(written + kept, "key")
                ));
            }
            if explain(added, "Error! Failed writing data")? {
                written += 1;
            } else {
                kept += 1;
                output.note(&format!("{} already exists and was not changed", visible(key)));
            }
        }
        let mut registered = 0;
        for node in &exported.nodes {
            if node.has_agent {
                output.note(&format!(
                    "{}: skipped, because its own agent registers its services",
                    visible(&node.name)
                ));
                continue;
            }
            for registration in &node.registrations {
                let response = client.put("/v1/catalog/register", &options, registration.to_string()).await;
                explain(
                    response.and_then(Reply::accepted),
                    &format!("cannot register {}", visible(&node.name)),
                )?;
            }
            registered += 1;
        }
        let (written, nodes) = (counted(written, "key"), counted(registered, "node"));
        output.data(&format!("{written} written, {kept} kept; registered {nodes} without an agent\n"))?;
        for method in exported.auth_methods.iter().flatten() {
            let name = format!("auth method {:?}", method.method.name);
            if !args.auth_methods {
                output.note(&format!(
                    "{name}: skipped, because it grants access; pass --auth-methods to import it"
                ));
            } else if explain(
                auth_methods::import(&client, method, &options).await,
                &format!("cannot import {name}"),
            )? {
                output.data(&format!("Imported {name}\n"))?;
            } else {
                output.note(&format!("{name} already exists and was not changed"));
            }
        }
        Ok(EXIT_SUCCESS)
    })
}

/// Decodes an exported entry into key, flags and value.
fn key(entry: &Value) -> anyhow::Result<(&str, String, Vec<u8>)> {
    let key = entry["key"].as_str().context("an entry of the file has no key")?;
    let value = match entry.get("value") {
        Some(Value::Null) => Some(Vec::new()),
        value => value.and_then(Value::as_str).and_then(|text| BASE64.decode(text).ok()),
    };
    let value = value.with_context(|| format!("the value of {} is not base64", visible(key)))?;
    let flags = if entry["flags"].is_null() { Some(0) } else { entry["flags"].as_u64() };
    let flags =
        flags.with_context(|| format!("the flags of {} are not an unsigned integer", visible(key)))?;
    Ok((key, flags.to_string(), value))
}
