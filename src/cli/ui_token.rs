//! `corediscover ui-token`: creates a short-lived token for the web UI.

use std::time::Duration;

use corediscover_base::duration;
use corediscover_client::Reply;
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
    /// How long the token is valid, from 1m to 24h.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_ttl)]
    ttl: Duration,
    /// Allow reading everything, but no changes.
    #[arg(long)]
    read_only: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Deserialize)]
struct CreatedToken {
    #[serde(rename = "AccessorID")]
    accessor: String,
    #[serde(rename = "SecretID")]
    secret: String,
}

fn parse_ttl(text: &str) -> Result<Duration, String> {
    let ttl = duration::parse_positive(text).map_err(|error| error.to_string())?;
    let is_short = (Duration::from_mins(1)..=Duration::from_hours(24)).contains(&ttl);
    is_short.then_some(ttl).ok_or_else(|| "use a duration from 1m to 24h".to_owned())
}

/// Prints only the secret on stdout, so that it can be piped to a clipboard.
pub(crate) fn run(args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    let client = args.connection.client()?;
    let (policy, access) = if args.read_only {
        ("builtin/global-read-only", "read")
    } else {
        ("global-management", "read and change")
    };
    let user = std::env::var("SUDO_USER").map(|user| format!(" by {user}")).unwrap_or_default();
    let ttl = duration::format(args.ttl);
    let mut body = json!({
        "Description": format!("Web UI token, created{user} on {}", corediscover_host::name()?),
        "Policies": [{"Name": policy}],
        "ExpirationTTL": ttl,
    });
    let query = args.connection.query();
    let response = block_on(async {
        // A global token would be created in the primary datacenter, where this machine's token is not valid.
        let replication = client.get_json::<serde_json::Value>("/v1/acl/replication", &query).await;
        body["Local"] = replication.is_ok_and(|status| status["Enabled"] == true).into();
        Ok(client.put(PATH, &query, body.to_string()).await)
    })?;
    if response.as_ref().is_ok_and(|reply| reply.status == ACLS_DISABLED) {
        return Err(fault(
            "no token was created, because ACLs are disabled",
            "the web UI works without a token; `corediscover fleet secure` secures the cluster",
        ));
    }
    let created = response.and_then(Reply::accepted).and_then(|reply| reply.json(PATH));
    let CreatedToken { accessor, secret } = explain(created, "Error creating the token")?;
    output.data(&format!("{secret}\n"))?;
    output.note(&format!(
        "note: this token can {access} everything for {ttl}; `corediscover acl token delete -accessor-id {accessor}` revokes it"
    ));
    Ok(EXIT_SUCCESS)
}
