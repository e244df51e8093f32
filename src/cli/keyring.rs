//! `corediscover keyring`: lists and changes the cluster's encryption keys.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use corediscover_client::{KeyChange, Reply};
use serde::Deserialize;

use super::connection::{ConnectionArgs, accepted, explain};
use super::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on, source, usage_of};

/// Largest relay factor that Consul accepts.
const RELAY_FACTOR_MAX: i64 = 5;
const PATH: &str = "/v1/operator/keyring";

/// Arguments of `keyring`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Start encrypting an unencrypted cluster with this key. Run it on every machine, one at a time.
    #[arg(long, value_name = "KEY")]
    begin: Option<String>,
    /// Install this key on all members, so that they can decrypt with it. To hide a key from other users of
    /// the machine, pass `@FILE` or `-` (standard input); this works for all KEY flags.
    #[arg(long, value_name = "KEY")]
    install: Option<String>,
    /// Make this installed key the primary key, which is used to encrypt.
    #[arg(long = "use", value_name = "KEY")]
    use_key: Option<String>,
    /// Remove this key; it must not be the primary key.
    #[arg(long, value_name = "KEY")]
    remove: Option<String>,
    /// List the keys, and how many members have each.
    #[arg(long)]
    list: bool,
    /// List the primary keys, and how many members use each.
    #[arg(long)]
    list_primary: bool,
    /// Print only the primary key, so that it can be saved or piped to `--install -` on another machine.
    #[arg(long)]
    print: bool,
    /// Remove the key even if an offline server has no other key. You must then give that server the new key
    /// manually. With any change, also skip the datacenters that cannot apply it.
    #[arg(long)]
    force: bool,
    /// Whether to accept machines without the key: `allow` to phase out encryption, `refuse` to enforce it
    /// again.
    #[arg(long, value_name = "allow|refuse", value_enum, hide_possible_values = true)]
    plain_text: Option<PlainText>,
    /// Accepted for compatibility with Consul; has no effect, because all members respond through gossip.
    #[arg(long, default_value_t = 0, allow_hyphen_values = true)]
    relay_factor: i64,
    /// List the keys of this datacenter only.
    #[arg(long)]
    local_only: bool,
}

/// The value of `--plain-text`.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum PlainText {
    Allow,
    Refuse,
}

/// A gossip pool in the agent's response.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Pool {
    #[serde(rename = "WAN")]
    wan: bool,
    datacenter: String,
    keys: BTreeMap<String, usize>,
    primary_keys: BTreeMap<String, usize>,
    num_nodes: usize,
}

/// Runs the command. The messages match Consul's.
pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let changes = [
        (&args.begin, KeyChange::Begin, "Giving this agent the cluster's key..."),
        (&args.install, KeyChange::Install, "Installing new gossip encryption key..."),
        (&args.use_key, KeyChange::Use, "Changing primary gossip encryption key..."),
        (&args.remove, KeyChange::Remove, "Removing gossip encryption key..."),
    ];
    let mut changes =
        changes.into_iter().filter_map(|(key, change, text)| Some((key.as_ref()?, change, text)));
    let change = changes.next();
    let actions = [
        change.is_some(),
        changes.next().is_some(),
        args.list || args.list_primary,
        args.print,
        args.plain_text.is_some(),
    ];
    match actions.into_iter().filter(|is_wanted| *is_wanted).count() {
        0 => return Ok(output.refuse(usage_of("keyring").trim_end())),
        1 => {}
        _ => return Ok(output.refuse("Only a single action is allowed")),
    }
    if !(0..=RELAY_FACTOR_MAX).contains(&args.relay_factor) {
        return Ok(output.refuse("Error parsing relay factor: Relay factor must be in range: [0, 5]"));
    }
    if args.local_only && !args.list {
        return Ok(output.refuse("Error validating local-only: local-only can only be set for list requests"));
    }
    if let Some(choice) = args.plain_text {
        return set_plain_text(&args, choice, output);
    }
    if args.print {
        return print(&args, output);
    }
    let Some((key, change, text)) = change else { return list(&args, output) };
    let key = match source::read(key) {
        Ok(key) => String::from_utf8_lossy(&key).trim().to_owned(),
        Err(error) => return Ok(output.refuse(&error)),
    };
    output.data(&format!("==> {text}\n"))?;
    let client = args.connection.local_client()?;
    let query: &[(&str, &str)] = if args.force { &[("force", "")] } else { &[] };
    let response = block_on(async { Ok(client.change_key(change, &key, query).await) })?;
    Ok(if accepted(response, "error", output)?.is_some() { EXIT_SUCCESS } else { EXIT_FAILED })
}

fn list(args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    let what = if args.list { "installed" } else { "installed primary" };
    output.data(&format!("==> Gathering {what} encryption keys...\n"))?;
    let client = args.connection.local_client()?;
    let query: &[(&str, &str)] = if args.local_only { &[("local-only", "true")] } else { &[] };
    let Some(reply) = accepted(block_on(async { Ok(client.get(PATH, query).await) })?, "error", output)?
    else {
        return Ok(EXIT_FAILED);
    };
    let mut text = String::new();
    for pool in serde_json::from_slice::<Vec<Pool>>(&reply.body)? {
        let name = if pool.wan { "WAN".to_owned() } else { format!("{} (LAN)", pool.datacenter) };
        writeln!(text, "\n{name}:")?;
        for (key, count) in if args.list { pool.keys } else { pool.primary_keys } {
            writeln!(text, "  {key} [{count}/{}]", pool.num_nodes)?;
        }
    }
    output.data(&text)?;
    Ok(EXIT_SUCCESS)
}

fn print(args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    let client = args.connection.local_client()?;
    let response = block_on(async { Ok(client.get(PATH, &[("local-only", "true")]).await) })?;
    let Some(reply) = accepted(response, "error", output)? else { return Ok(EXIT_FAILED) };
    let pools = serde_json::from_slice::<Vec<Pool>>(&reply.body)?;
    // During a key rotation, pick the key that most members use. Every member has both keys at that point.
    let in_use = pools.into_iter().flat_map(|pool| pool.primary_keys);
    // A key that this agent does not have yet is listed with a description instead of its value; skip it.
    let in_use = in_use.filter(|(key, _)| !key.contains(' '));
    let Some((key, _)) = in_use.max_by_key(|(_, count)| *count) else {
        return Ok(output.refuse("the agent did not report a primary key"));
    };
    output.data(&format!("{key}\n"))?;
    Ok(EXIT_SUCCESS)
}

fn set_plain_text(args: &Args, choice: PlainText, output: &mut Output) -> anyhow::Result<u8> {
    let (word, text) = match choice {
        PlainText::Allow => ("allow", "Machines without the key are now accepted\n"),
        PlainText::Refuse => ("refuse", "Machines without the key are now rejected\n"),
    };
    let client = args.connection.local_client()?;
    let path = format!("{PATH}/plain-text/{word}");
    let response = block_on(async { Ok(client.put(&path, &[], "").await.and_then(Reply::accepted)) })?;
    explain(response, "Error changing the keyring")?;
    output.data(text)?;
    Ok(EXIT_SUCCESS)
}
