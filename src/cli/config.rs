//! `corediscover config`: manages central configuration entries. The messages match Consul's.

use anyhow::Context as _;
use corediscover_base::hcl;
use corediscover_base::url::escape;
use corediscover_catalog::encoding::go;
use corediscover_client::Reply;
use serde::Deserialize;
use serde_json::Value;

use super::connection::{ConnectionArgs, explain};
use super::output::listed;
use super::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on, source};

/// Prefix of the agent's error for a malformed entry.
const NOT_DECODED: &str = "Request decoding failed: ";
/// Default name of an entry, used by the kinds that have one entry per cluster.
const GLOBAL: &str = "global";

/// Arguments of `config`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(clap::Subcommand)]
enum ConfigCommand {
    /// List the names of the entries of a kind.
    List {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Kind of the entries, such as `service-defaults`.
        #[arg(long, default_value = "", hide_default_value = true)]
        kind: String,
        /// List only the entries that match this expression, such as `Protocol == "http"`.
        #[arg(long, value_name = "EXPRESSION")]
        filter: Option<String>,
    },
    /// Print an entry as JSON.
    Read {
        #[command(flatten)]
        connection: ConnectionArgs,
        #[command(flatten)]
        entry: Entry,
    },
    /// Create or update an entry from an HCL or JSON file.
    Write {
        #[command(flatten)]
        connection: ConnectionArgs,
        #[command(flatten)]
        condition: Condition,
        /// File that contains the entry; `-` reads standard input.
        file: Vec<String>,
    },
    /// Delete an entry.
    Delete {
        #[command(flatten)]
        connection: ConnectionArgs,
        #[command(flatten)]
        entry: Entry,
        #[command(flatten)]
        condition: Condition,
        /// File that contains the entry, instead of --kind and --name; `-` reads standard input.
        #[arg(long, value_name = "FILE", conflicts_with_all = ["kind", "name"])]
        filename: Option<String>,
    },
}

/// Selects an entry by kind and name.
#[derive(clap::Args)]
struct Entry {
    /// Kind of the entry, such as `service-defaults`.
    #[arg(long, default_value = "", hide_default_value = true)]
    kind: String,
    /// Name of the entry.
    #[arg(long, default_value = "", hide_default_value = true)]
    name: String,
}

impl Entry {
    fn of_content(content: &Value) -> Self {
        let kind = word(content, "kind", "");
        // These kinds have a single entry with a fixed name.
        let name = match kind.as_str() {
            "proxy-defaults" => GLOBAL.to_owned(),
            "mesh" => kind.clone(),
            _ => word(content, "name", ""),
        };
        Self { kind, name }
    }

    /// Returns Consul's error message if a required flag is missing.
    fn missing(&self) -> Option<&'static str> {
        if self.kind.is_empty() {
            return Some("Must specify the -kind parameter");
        }
        self.name.is_empty().then_some("Must specify the -name parameter")
    }

    fn path(&self) -> String {
        format!("/v1/config/{}/{}", escape(&self.kind), escape(&self.name))
    }
}

/// Check-and-set flags.
#[derive(clap::Args)]
struct Condition {
    /// Check-and-set: apply the change only if the entry's modify index equals --modify-index.
    #[arg(long)]
    cas: bool,
    /// Modify index for --cas; 0 means that the entry must not exist.
    #[arg(long, value_name = "INDEX", default_value_t = 0, hide_default_value = true)]
    modify_index: u64,
}

impl Condition {
    fn index(&self) -> Option<String> {
        self.cas.then(|| self.modify_index.to_string())
    }
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        ConfigCommand::List { connection, kind, filter } => {
            list(&connection, &kind, filter.as_deref(), output)
        }
        ConfigCommand::Read { connection, entry } => read(&connection, &entry, output),
        ConfigCommand::Write { connection, condition, file } => write(&connection, &condition, &file, output),
        ConfigCommand::Delete { connection, entry, condition, filename } => {
            let entry = match filename.as_deref().map(load) {
                None => entry,
                Some(Ok(content)) => Entry::of_content(&content),
                Some(Err(text)) => {
                    output.note(&text);
                    return Ok(EXIT_FAILED);
                }
            };
            if let Some(file) = filename.filter(|_| entry.missing().is_some()) {
                anyhow::bail!("nothing was deleted, because the entry in {file} needs both Kind and Name");
            }
            delete(&connection, &entry, &condition, output)
        }
    }
}

fn list(
    connection: &ConnectionArgs,
    kind: &str,
    filter: Option<&str>,
    output: &mut Output,
) -> anyhow::Result<u8> {
    #[derive(Deserialize)]
    struct Named {
        #[serde(rename = "Name")]
        name: String,
    }
    if kind.is_empty() {
        return Ok(output.refuse("Must specify the -kind parameter"));
    }
    let client = connection.client()?;
    let (path, mut query) = (format!("/v1/config/{}", escape(kind)), connection.query());
    query.extend(filter.map(|filter| ("filter", filter)));
    let entries: Vec<Named> = explain(
        block_on(async { Ok(client.get_json(&path, &query).await) })?,
        &format!("Error listing config entries for kind {kind:?}"),
    )?;
    output.data(&entries.iter().map(|entry| format!("{}\n", listed(&entry.name))).collect::<String>())?;
    Ok(EXIT_SUCCESS)
}

fn read(connection: &ConnectionArgs, entry: &Entry, output: &mut Output) -> anyhow::Result<u8> {
    if let Some(missing) = entry.missing() {
        return Ok(output.refuse(missing));
    }
    let client = connection.client()?;
    let (path, query) = (entry.path(), connection.query());
    let found = block_on(async { Ok(client.get(&path, &query).await.and_then(Reply::accepted)) })?;
    let found = explain(found, &format!("Error reading config entry {}/{}", entry.kind, entry.name))?;
    output.bytes(&[&go::indent(&found.body)[..], b"\n"].concat())?;
    Ok(EXIT_SUCCESS)
}

fn write(
    connection: &ConnectionArgs,
    condition: &Condition,
    files: &[String],
    output: &mut Output,
) -> anyhow::Result<u8> {
    let [file] = files else {
        let text = "Must provide exactly one positional argument to specify the config entry to write";
        return Ok(output.refuse(text));
    };
    let entry = match load(file) {
        Ok(entry) => entry,
        Err(text) => {
            output.note(&text);
            return Ok(EXIT_FAILED);
        }
    };
    let label = format!("{}/{}", word(&entry, "kind", ""), word(&entry, "name", GLOBAL));
    let client = connection.client()?;
    let (index, mut query) = (condition.index(), connection.query());
    query.extend(index.as_deref().map(|index| ("cas", index)));
    let written = block_on(async { Ok(client.put("/v1/config", &query, entry.to_string()).await) })?;
    let written = explain(written, &format!("Error writing config entry {label}"))?;
    if let Some((_, reason)) = written.text().split_once(NOT_DECODED).filter(|_| written.status == 400) {
        output.note(&format!("Failed to decode config entry input: {reason}"));
        return Ok(EXIT_FAILED);
    }
    let written = explain(written.accepted(), &format!("Error writing config entry {label}"))?;
    if written.text().trim() != "true" {
        output.note(&format!("Config entry not updated: {label}"));
        return Ok(EXIT_FAILED);
    }
    output.data(&format!("Config entry written: {label}\n"))?;
    Ok(EXIT_SUCCESS)
}

fn delete(
    connection: &ConnectionArgs,
    entry: &Entry,
    condition: &Condition,
    output: &mut Output,
) -> anyhow::Result<u8> {
    if let Some(missing) = entry.missing() {
        return Ok(output.refuse(missing));
    }
    let label = format!("{}/{}", entry.kind, entry.name);
    let client = connection.client()?;
    let (index, mut query) = (condition.index(), connection.query());
    query.extend(index.as_deref().map(|index| ("cas", index)));
    let path = entry.path();
    let deleted = block_on(async { Ok(client.delete(&path, &query).await.and_then(Reply::accepted)) })?;
    let deleted = explain(deleted, &format!("Error deleting config entry {label}"))?;
    // Without -cas, the response is an empty object.
    if deleted.text().trim() == "false" {
        output.note(&format!("Config entry not deleted: {label}"));
        return Ok(EXIT_FAILED);
    }
    output.data(&format!("Config entry deleted: {label}\n"))?;
    Ok(EXIT_SUCCESS)
}

/// Reads an entry from a file, or from standard input for `-`.
fn load(file: &str) -> Result<Value, String> {
    let content = if file == "-" { source::standard_input() } else { source::file(file) };
    let content = content.map_err(|error| format!("Failed to load data: {error}"))?;
    parse(&content).map_err(|error| format!("Failed to decode config entry input: {error}"))
}

/// Parses the content as JSON if it starts with `{`, otherwise as HCL.
fn parse(content: &[u8]) -> anyhow::Result<Value> {
    let text = std::str::from_utf8(content).context("the entry is not valid UTF-8")?;
    if text.trim_start().starts_with('{') {
        return Ok(serde_json::from_str(text)?);
    }
    Ok(Value::Object(hcl::parse(text)?))
}

/// Returns a string field of the entry, matching the key case-insensitively.
fn word(entry: &Value, key: &str, default: &str) -> String {
    let mut fields = entry.as_object().into_iter().flatten();
    let found = fields.find(|(own, _)| own.eq_ignore_ascii_case(key));
    found.and_then(|(_, value)| value.as_str()).unwrap_or(default).to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{parse, word};

    #[test]
    fn an_entry_is_read_as_hcl_or_json() {
        let wanted = json!({ "Kind": "proxy-defaults", "Config": { "a": 1 } });
        for text in [
            "Kind = \"proxy-defaults\"\nConfig {\n  a = 1\n}\n",
            " {\"Kind\": \"proxy-defaults\", \"Config\": {\"a\": 1}}",
        ] {
            let entry = parse(text.as_bytes()).unwrap();
            assert_eq!(entry, wanted);
            assert_eq!(
                (word(&entry, "kind", ""), word(&entry, "name", "global")),
                ("proxy-defaults".into(), "global".into())
            );
        }
        assert!(parse(b"Kind = ").is_err());
    }
}
