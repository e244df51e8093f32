//! `operator export`: writes all KV entries, services and auth methods to one file, for import into
//! another cluster.

use std::path::PathBuf;

use anyhow::Context as _;
use corediscover_base::count::counted;
use corediscover_base::url::escape;
use corediscover_catalog::state::SERF_HEALTH;
use corediscover_client::{Client, ClientError, Query};
use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use corediscover_host::hint::{HINT_PREFIX, fault, split_answer};
use corediscover_host::versioned::Format;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::auth_methods::{self, ExportedMethod};
use crate::cli::connection::{ConnectionArgs, TOKEN_ADVICE, explain};
use crate::cli::{EXIT_SUCCESS, Output, block_on};

/// The format of the file.
pub(super) const FORMAT: Format = Format::new(1);

/// Arguments of `operator export`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// File to create; it must not exist. It is readable only by its owner, because it contains all KV values.
    file: PathBuf,
}

/// The content of an export file.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct ExportFile {
    /// KV entries in the format of `kv export`.
    pub(super) keys: Vec<Value>,
    pub(super) nodes: Vec<Node>,
    /// `None` if the token could not read them, or an earlier release wrote the file.
    pub(super) auth_methods: Option<Vec<ExportedMethod>>,
}

/// An exported node, as requests for `/v1/catalog/register`: one for the node and one for each of its services.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Node {
    pub(super) name: String,
    /// Whether the node has an agent, which registers its services itself.
    pub(super) has_agent: bool,
    pub(super) registrations: Vec<Value>,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    if args.file.exists() {
        return Err(fault(
            format!("{} already exists", args.file.display()),
            "choose another name: the existing file may be the only copy of an earlier export",
        ));
    }
    let client = args.connection.client()?;
    let mut query = args.connection.query();
    if !query.contains(&("stale", "")) {
        query.push(("consistent", ""));
    }
    let (exported, is_whole) = block_on(async {
        let exported = read(&client, &query).await;
        // A token that may read the empty prefix can still be denied a longer one.
        let is_whole =
            exported.is_err() || (!client.may_be_filtered() && client.reads_all().await.unwrap_or(true));
        Ok((exported, is_whole))
    })?;
    if let Err(ClientError::Status { body, .. }) = &exported
        && let (cause, _) = split_answer(body)
        && cause.ends_with(" bytes is too long")
    {
        // The agent's own hint suggests a narrower read, which an export cannot make.
        return Err(fault(
            format!("Error reading the cluster: {cause}"),
            "this client agent cannot relay so much data: run the command on a server, or point --http-addr at one",
        ));
    }
    let exported = explain(exported, "Error reading the cluster")?;
    write_atomic(&args.file, &FORMAT.encode(&exported)?, MODE_PRIVATE)?;
    let services: usize = exported.nodes.iter().map(|node| node.registrations.len().saturating_sub(1)).sum();
    let path = args.file.canonicalize().context("the file has disappeared")?;
    let (keys, services) = (counted(exported.keys.len(), "key"), counted(services, "service"));
    output.data(&format!("Exported {keys} and {services} to {}\n", path.display()))?;
    match exported.auth_methods.as_deref() {
        None => output.note("auth methods were not exported, because the ACL token lacks `acl:read`"),
        Some([]) => {}
        Some(methods) => output.data(&format!("Exported {}\n", counted(methods.len(), "auth method")))?,
    }
    output.data(
        "An export has no tokens, policies, roles, prepared queries, config entries or units; `snapshot save` includes them\n",
    )?;
    if !is_whole {
        output.note(&format!(
            "the export may be incomplete: it contains only what the ACL token can read\n{HINT_PREFIX}{TOKEN_ADVICE}"
        ));
    }
    Ok(EXIT_SUCCESS)
}

async fn read(client: &Client, query: Query<'_>) -> Result<ExportFile, ClientError> {
    let entries: Vec<Value> = client.kv_list("", query).await?;
    let keys = entries.iter().map(|entry| {
        json!({ "key": entry["Key"], "flags": entry["Flags"], "value": entry["Value"].as_str().unwrap_or_default() })
    });
    let listed: Vec<Value> = client.get_json("/v1/catalog/nodes", query).await?;
    let mut nodes = Vec::new();
    for node in &listed {
        let name = node["Node"].as_str().unwrap_or_default();
        let services: Value = client.get_json(&format!("/v1/catalog/node/{}", escape(name)), query).await?;
        let checks: Vec<Value> = client.get_json(&format!("/v1/health/node/{}", escape(name)), query).await?;
        nodes.push(exported_node(name, node, &services["Services"], &checks));
    }
    Ok(ExportFile { keys: keys.collect(), nodes, auth_methods: auth_methods::export(client, query).await? })
}

fn exported_node(name: &str, node: &Value, services: &Value, checks: &[Value]) -> Node {
    let has_agent = checks.iter().any(|check| check["CheckID"] == SERF_HEALTH);
    let checks_of = |service: &str| -> Vec<Value> {
        let own = checks.iter().filter(|check| {
            check["ServiceID"].as_str().unwrap_or_default() == service && check["CheckID"] != SERF_HEALTH
        });
        // An external monitor such as consul-esm needs the definition to run the check.
        let fields = ["CheckID", "Name", "Status", "Notes", "Output", "ServiceID", "Type", "Definition"];
        own.map(|check| only(check, &fields)).collect()
    };
    let base = json!({
        "ID": node["ID"], "Node": name, "Address": node["Address"], "TaggedAddresses": node["TaggedAddresses"],
        "NodeMeta": node["Meta"],
    });
    let registration = |service: Option<(&String, &Value)>| {
        let mut all = base.clone();
        if let Some((_, service)) = service {
            let known = ["ID", "Service", "Tags", "Address", "TaggedAddresses", "Port", "Meta", "Weights"];
            let more = ["EnableTagOverride", "Kind", "Proxy", "Connect", "Locality", "SocketPath"];
            all["Service"] = only(service, &[&known[..], &more].concat());
        }
        all["Checks"] = checks_of(service.map_or("", |(id, _)| id)).into();
        all
    };
    let services = services.as_object().into_iter().flatten();
    let services = services.filter(|(_, service)| !has_agent || service["Service"] != "consul");
    let registrations =
        std::iter::once(registration(None)).chain(services.map(|one| registration(Some(one))));
    Node { name: name.to_owned(), has_agent, registrations: registrations.collect() }
}

/// Copies these fields of an object, if it has them.
fn only(object: &Value, fields: &[&str]) -> Value {
    let there = fields.iter().filter_map(|field| Some(((*field).to_owned(), object.get(field)?.clone())));
    Value::Object(there.collect::<Map<_, _>>())
}

#[cfg(test)]
mod tests {
    use corediscover_catalog::api::catalog::decode_register;
    use serde_json::json;

    use super::exported_node;

    #[test]
    fn a_check_is_imported_with_its_definition() {
        let check = json!({
            "CheckID": "up", "Name": "up", "Status": "passing", "ServiceID": "mail", "Type": "http",
            "Definition": { "Interval": "10s", "HTTP": "http://10.9.8.7/" },
        });
        let row = json!({ "ID": "", "Node": "ext", "Address": "10.9.8.7" });
        let services = json!({ "mail": { "ID": "mail", "Service": "mail" } });
        let exported = exported_node("ext", &row, &services, &[check]);
        let (imported, _) = decode_register(&exported.registrations[1]).unwrap();
        let check = &imported.checks[0];
        assert_eq!(check.kind, "http");
        assert_eq!(check.definition, r#"{"Interval":"10s","HTTP":"http://10.9.8.7/"}"#);
    }
}
