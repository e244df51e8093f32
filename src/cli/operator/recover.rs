//! `operator recover`: forms a new cluster from one surviving machine after a majority of the servers is
//! permanently lost.

use corediscover_client::{ClientError, Reply};
use corediscover_gossip::{ROLE_SERVER, TAG_ROLE};
use corediscover_host::hint::{advise, fault};

use crate::cli::connection::{LocalConnectionArgs, explain};
use crate::cli::{EXIT_SUCCESS, Output, Usage, block_on};

/// Tokens are stored only on servers, so a client needs another way to authorize the recovery.
const WITHOUT_SERVERS: &str = "if a server is left, run this there. In a secured cluster, run it with sudo and without a \
    token. Otherwise restart this agent with `acl.enabled = true`, your cluster's values of `acl.default_policy` and \
    `acl.enable_key_list_policy`, `acl.down_policy = \"allow\"` and a secret in `acl.tokens.initial_management`. Then \
    repeat the command. That down policy allows every request until the cluster is recovered, so first close the HTTP \
    port to other machines, and remove the down policy afterwards (docs/backup.md)";

/// Arguments of `operator recover`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: LocalConnectionArgs,
    /// ID of the cluster that lost quorum, as shown by `members --detailed`; required as confirmation.
    #[arg(long, value_name = "CLUSTER ID")]
    cluster: Option<String>,
    /// Continue even if another server that could recover the cluster is unreachable or has already been
    /// allowed to recover it. On a client, use this when no server is left; the KV entries are then lost.
    #[arg(long)]
    force: bool,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let client = args.connection.local_client()?;
    let own = explain_refusal(block_on(async { Ok(client.agent_self().await) })?, "Error querying agent")?;
    let tags = &own["Member"]["Tags"];
    let has_keys = tags[TAG_ROLE] == ROLE_SERVER;
    let Some(cluster) = args.cluster else {
        return Err(what_it_does(has_keys, tags["cluster"].as_str().unwrap_or("CLUSTER-ID"))
            .context(Usage("operator recover needs --cluster")));
    };
    let response = block_on(async {
        let mut query = vec![("cluster", cluster.as_str())];
        query.extend(args.force.then_some(("force", "")));
        let response = client.put("/v1/operator/recover", &query, "").await;
        Ok(response.and_then(Reply::accepted))
    })?;
    let response = explain_refusal(response, "Error recovering the cluster")?;
    let successor = response.text();
    let successor = successor.trim().trim_matches('"');
    output.data(&format!(
        "The cluster continues as {successor} with this server; clients become servers as needed\n"
    ))?;
    if !has_keys {
        output.data("Its KV store is empty: restore a backup with `corediscover operator import FILE`\n")?;
        output.data("Any ACL tokens and policies are lost too. `corediscover snapshot restore FILE` restores them with the KV store\n")?;
    }
    Ok(EXIT_SUCCESS)
}

/// Like [`explain`], with the steps for an agent that cannot resolve the token because the servers are lost.
fn explain_refusal<T>(result: Result<T, ClientError>, what: &str) -> anyhow::Result<T> {
    let lacks_servers =
        matches!(&result, Err(ClientError::Status { code: 403, body }) if body.contains("no server answers"));
    explain(result, what).map_err(|error| if lacks_servers { advise(error, WITHOUT_SERVERS) } else { error })
}

/// Builds the error that explains the consequences of recovery and gives the command with the cluster ID.
fn what_it_does(has_keys: bool, cluster: &str) -> anyhow::Error {
    let command = format!("corediscover operator recover --cluster {cluster}");
    if has_keys {
        return fault(
            "recovery forms a new cluster from this server's data, without any writes that reached only the lost \
             servers",
            format!(
                "if a majority of the servers is gone for good, run `{command}` on the server with the most recent \
                 data. The lost servers can then rejoin only as clients"
            ),
        );
    }
    fault(
        "this machine is a client: it has the cluster's nodes, services and checks, but no KV entries",
        format!(
            "if a server is left, run this there. If all are gone for good, run `{command} --force` here, then restore \
             a backup with `corediscover snapshot restore FILE`. An export has no tokens, but `corediscover operator import FILE` \
             restores its KV entries. With `verify_server_hostname`, first give this agent a server certificate"
        ),
    )
}
