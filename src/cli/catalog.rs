//! `corediscover catalog`: lists datacenters, nodes and services.

use std::collections::BTreeMap;

use serde_json::Value;

use super::arguments::pair;
use super::connection::{ConnectionArgs, READ_INSTANCES, explain, note_filtering};
use super::output::listed;
use super::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on, source, table};

/// Number of spaces between a service and its tags, as in Consul's output.
const TAGS_GAP: usize = 6;

/// Arguments of `catalog`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: CatalogCommand,
}

#[derive(clap::Subcommand)]
enum CatalogCommand {
    /// List the datacenters.
    Datacenters {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// List the nodes.
    Nodes {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Show all columns.
        #[arg(long)]
        detailed: bool,
        /// List only nodes that provide this service.
        #[arg(long)]
        service: Option<String>,
        /// List only nodes with this metadata, as key=value; may be repeated.
        #[arg(long, value_parser = meta_pair)]
        node_meta: Vec<String>,
        /// Sort by distance from this node.
        #[arg(long)]
        near: Option<String>,
        /// List only nodes that match this expression, such as `Meta.rack == r1`. Use `@FILE` or `-` to read
        /// it from a file or standard input.
        #[arg(long, value_name = "EXPRESSION")]
        filter: Option<String>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// List the services.
    Services {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Also show the tags.
        #[arg(long)]
        tags: bool,
        /// List only services on this node.
        #[arg(long)]
        node: Option<String>,
        /// List only services on nodes with this metadata, as key=value; may be repeated.
        #[arg(long, value_parser = meta_pair)]
        node_meta: Vec<String>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let text = match args.command {
        CatalogCommand::Datacenters { connection, json } => {
            let client = connection.client()?;
            let names = explain(
                block_on(async { Ok(client.catalog_datacenters().await) })?,
                "Error listing datacenters",
            )?;
            if json { pretty(&names)? } else { lines(&names) }
        }
        CatalogCommand::Nodes { connection, detailed, service, node_meta, near, filter, json } => {
            let filter = match filter.as_deref().map(source::read).transpose() {
                Ok(filter) => filter.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()),
                Err(error) => {
                    output.note(&format!("Could not process filter argument: {error}"));
                    return Ok(EXIT_FAILED);
                }
            };
            let mut query = connection.query();
            query.extend(node_meta.iter().map(|pair| ("node-meta", pair.as_str())));
            query.extend(near.as_deref().map(|near| ("near", near)));
            query.extend(filter.as_deref().map(|filter| ("filter", filter)));
            let client = connection.client()?;
            let rows = block_on(async {
                Ok(match &service {
                    Some(name) => client.catalog_service(name, &query).await,
                    None => client.catalog_nodes(&query).await,
                })
            })?;
            let rows = once_each(explain(rows, "Error listing nodes")?);
            if rows.is_empty() {
                output.note("No nodes match the given query - try expanding your search.");
            }
            note_filtering(&client, if service.is_some() { READ_INSTANCES } else { "`node:read`" }, output);
            match rows.as_slice() {
                rows if json => pretty(&rows)?,
                [] => String::new(),
                rows => nodes(rows, detailed),
            }
        }
        CatalogCommand::Services { connection, tags, node, node_meta, json } => {
            let mut query = connection.query();
            query.extend(node_meta.iter().map(|pair| ("node-meta", pair.as_str())));
            let client = connection.client()?;
            let services = block_on(async {
                Ok(match &node {
                    Some(node) => services_of(&client, node, &query).await,
                    None => client.catalog_services(&query).await,
                })
            })?;
            let services = explain(services, "Error listing services")?;
            if services.is_empty() {
                output.note("No services match the given query - try expanding your search.");
            }
            note_filtering(&client, if node.is_some() { READ_INSTANCES } else { "`service:read`" }, output);
            if json { pretty(&services)? } else { services_text(&services, tags) }
        }
    };
    output.data(&text)?;
    Ok(EXIT_SUCCESS)
}

async fn services_of(
    client: &corediscover_client::Client,
    node: &str,
    query: &[(&str, &str)],
) -> Result<BTreeMap<String, Vec<String>>, corediscover_client::ClientError> {
    let path = format!("/v1/catalog/node/{}", corediscover_base::url::escape(node));
    let row: Value = client.get_json(&path, query).await?;
    let mut services = BTreeMap::<String, Vec<String>>::new();
    for service in row["Services"].as_object().into_iter().flat_map(|map| map.values()) {
        let tags = services.entry(word(service, "Service")).or_default();
        for tag in service["Tags"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            if !tags.iter().any(|known| known == tag) {
                tags.push(tag.to_owned());
            }
        }
    }
    Ok(services)
}

/// Converts `key=value` to the API's `key:value`.
fn meta_pair(text: &str) -> Result<String, String> {
    if text.contains(':') && !text.contains('=') {
        return Ok(text.to_owned());
    }
    pair(text).map(|(key, value)| format!("{key}:{value}"))
}

/// Removes duplicate nodes, which occur when a service has several instances on one node.
fn once_each(rows: Vec<Value>) -> Vec<Value> {
    let mut seen = std::collections::BTreeSet::new();
    rows.into_iter().filter(|row| seen.insert(word(row, "Node"))).collect()
}

fn word(row: &Value, field: &str) -> String {
    row[field].as_str().unwrap_or_default().to_owned()
}

fn pairs(row: &Value, field: &str) -> String {
    let map = row[field].as_object();
    let words =
        map.into_iter().flatten().map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()));
    words.collect::<Vec<_>>().join(", ")
}

fn nodes(rows: &[Value], detailed: bool) -> String {
    let mut table = Vec::new();
    if detailed {
        table.push(["Node", "ID", "Address", "DC", "TaggedAddresses", "Meta"].map(str::to_owned).to_vec());
    } else {
        table.push(["Node", "ID", "Address", "DC"].map(str::to_owned).to_vec());
    }
    for row in rows {
        let id = word(row, "ID");
        let short: String = if detailed { id } else { id.chars().take(8).collect() };
        let mut cells = vec![word(row, "Node"), short, word(row, "Address"), word(row, "Datacenter")];
        if detailed {
            cells.push(pairs(row, "TaggedAddresses"));
            // The service endpoint calls this field `NodeMeta`.
            cells.push(pairs(row, if row["NodeMeta"].is_object() { "NodeMeta" } else { "Meta" }));
        }
        table.push(cells);
    }
    table::lay_out(&table)
}

fn services_text(services: &BTreeMap<String, Vec<String>>, with_tags: bool) -> String {
    if !with_tags {
        return lines(&services.keys().cloned().collect::<Vec<_>>());
    }
    let rows: Vec<[String; 2]> = services
        .iter()
        .map(|(name, tags)| {
            let mut tags = tags.clone();
            tags.sort();
            [name.clone(), tags.join(",")]
        })
        .collect();
    table::lay_out_apart(&rows, TAGS_GAP)
}

fn lines(words: &[String]) -> String {
    words.iter().map(|word| format!("{}\n", listed(word))).collect()
}

fn pretty(value: &impl serde::Serialize) -> anyhow::Result<String> {
    Ok(serde_json::to_string_pretty(value)? + "\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::nodes;

    #[test]
    fn node_metadata_is_shown_for_node_and_service_listings() {
        let tagged = json!({ "lan": "10.0.0.1" });
        let listed = json!({
            "ID": "1", "Node": "m1", "Address": "10.0.0.1", "Datacenter": "dc1", "TaggedAddresses": tagged,
            "Meta": { "rack": "r1" },
        });
        let of_service = json!({
            "ID": "1", "Node": "m1", "Address": "10.0.0.1", "Datacenter": "dc1", "TaggedAddresses": tagged,
            "NodeMeta": { "rack": "r1" }, "ServiceMeta": { "version": "2" },
        });
        let table = nodes(&[listed], true);
        assert!(table.ends_with("lan=10.0.0.1     rack=r1\n"), "{table}");
        assert_eq!(nodes(&[of_service], true), table);
    }
}
