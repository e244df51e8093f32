//! `corediscover ui-token`: creates a short-lived token for the web UI.

use std::time::Duration;

use corediscover_base::duration;
use corediscover_base::secret::Secret;
use corediscover_client::{Client, ClientError, Query, Reply};
use corediscover_host::hint::fault;
use serde::Deserialize;
use serde_json::json;

use super::connection::{ConnectionArgs, explain};
use super::{EXIT_SUCCESS, Output, block_on};

const PATH: &str = "/v1/acl/token";
/// The status with which an agent reports that ACLs are disabled.
const ACLS_DISABLED: u16 = 401;

/// Arguments of `ui-token`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    wanted: TokenArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(clap::Args)]
pub(super) struct TokenArgs {
    /// How long the token is valid, from 1m to 24h.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_ttl)]
    pub(super) ttl: Duration,
    /// Allow reading everything, but no changes.
    #[arg(long)]
    pub(super) read_only: bool,
}

#[derive(Deserialize)]
pub(super) struct CreatedToken {
    #[serde(rename = "AccessorID")]
    pub(super) accessor: String,
    #[serde(rename = "SecretID")]
    pub(super) secret: Secret,
}

fn parse_ttl(text: &str) -> Result<Duration, String> {
    let ttl = duration::parse_typed(text).map_err(|error| error.to_string())?;
    let is_short = (Duration::from_mins(1)..=Duration::from_hours(24)).contains(&ttl);
    is_short.then_some(ttl).ok_or_else(|| "use a duration from 1m to 24h".to_owned())
}

/// Returns `None` if ACLs are disabled.
pub(super) async fn create(
    client: &Client,
    args: &TokenArgs,
    query: Query<'_>,
) -> anyhow::Result<Result<Option<CreatedToken>, ClientError>> {
    let policy = if args.read_only { "builtin/global-read-only" } else { "global-management" };
    let user = std::env::var("SUDO_USER").map_or_default(|user| format!(" by {user}"));
    // A global token would be created in the primary datacenter, where this machine's token is not valid.
    let replication = client.get_json::<serde_json::Value>("/v1/acl/replication", query).await;
    let body = json!({
        "Description": format!("Web UI token, created{user} on {}", corediscover_host::name()?),
        "Policies": [{"Name": policy}],
        "ExpirationTTL": duration::format(args.ttl),
        "Local": replication.is_ok_and(|status| status["Enabled"] == true),
    });
    Ok(match client.put(PATH, query, body.to_string()).await {
        Ok(reply) if reply.status == ACLS_DISABLED => Ok(None),
        response => response.and_then(Reply::accepted).and_then(|reply| reply.json(PATH)),
    })
}

/// Prints only the secret on stdout, so that it can be piped to a clipboard.
pub(crate) fn run(args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    let client = args.connection.client()?;
    let created = block_on(create(&client, &args.wanted, &args.connection.query()))?;
    let Some(CreatedToken { accessor, secret }) = explain(created, "Error creating the token")? else {
        return Err(fault(
            "no token was created, because ACLs are disabled",
            "the web UI works without a token; `corediscover fleet secure` secures the cluster",
        ));
    };
    output.data(&format!("{}\n", secret.expose()))?;
    let access = if args.wanted.read_only { "read" } else { "read and change" };
    let ttl = duration::format(args.wanted.ttl);
    output.note(&format!(
        "note: this token can {access} everything for {ttl}; `corediscover acl token delete --accessor-id {accessor}` revokes it"
    ));
    Ok(EXIT_SUCCESS)
}
