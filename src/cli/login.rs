//! `corediscover login` and `logout`: exchange a JWT for an ACL token, and delete that token.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use corediscover_base::secret::Secret;
use corediscover_base::text;
use corediscover_catalog::api::acl::LoginRequest;
use corediscover_client::{Client, ClientError, Reply};
use corediscover_host::files::{MODE_PRIVATE, read_at_most, write_atomic};
use corediscover_host::hint::fault;
use serde::Deserialize;

use super::arguments::pair;
use super::connection::{ConnectionArgs, explain};
use super::{EXIT_SUCCESS, Output, block_on};

const LOGIN_PATH: &str = "/v1/acl/login";
/// The agent accepts no larger login.
const BEARER_BYTES_MAX: u64 = 64 * 1024;

/// Arguments of `login`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Name of the auth method.
    #[arg(long, value_name = "NAME")]
    method: Option<String>,
    /// Type of the auth method.
    #[arg(long = "type", value_name = "TYPE", default_value = "jwt")]
    kind: String,
    /// File that contains the JWT.
    #[arg(long, value_name = "FILE")]
    bearer_token_file: Option<PathBuf>,
    /// File to write the new token's secret to. Only its owner can read it.
    #[arg(long, value_name = "FILE")]
    token_sink_file: Option<PathBuf>,
    /// Metadata for the token's description; can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    meta: Vec<(String, String)>,
}

/// Arguments of `logout`.
#[derive(clap::Args)]
pub(crate) struct LogoutArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Deserialize)]
struct NewToken {
    #[serde(rename = "SecretID")]
    secret: Secret,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let Args { connection, method, kind, bearer_token_file, token_sink_file, meta } = args;
    if !matches!(kind.as_str(), "" | "jwt") {
        return Ok(
            output.refuse(&format!("Auth methods of type {kind:?} are not supported; use one of type jwt"))
        );
    }
    let Some(auth_method) = method else { return Ok(output.refuse("Missing required '-method' flag")) };
    let Some(sink) = token_sink_file else {
        return Ok(output.refuse("Missing required '-token-sink-file' flag"));
    };
    let Some(source) = bearer_token_file else {
        return Ok(output.refuse("Missing required '-bearer-token-file' flag"));
    };
    let login =
        LoginRequest { auth_method, bearer_token: read_bearer(&source)?, meta: meta.into_iter().collect() };
    // CONSUL_HTTP_TOKEN_FILE often names the sink, which does not exist yet.
    let client = connection.client_with(Secret::default())?;
    let (query, body) = (connection.query(), serde_json::to_vec(&login)?);
    let reply =
        block_on(async { Ok(client.post(LOGIN_PATH, &query, body).await.and_then(Reply::accepted)) })?;
    if let Err(error @ ClientError::Status { body, .. }) = &reply
        && body.starts_with("ACL not found")
    {
        // The usual hint for this message asks for a token.
        return Err(fault(
            format!("Error logging in: {error}"),
            "`acl auth-method list` shows the auth methods",
        ));
    }
    let NewToken { secret } = explain(reply.and_then(|reply| reply.json(LOGIN_PATH)), "Error logging in")?;
    if let Err(error) = write_sink(&sink, &secret) {
        if let Err(error) = delete_token(&connection.client_with(secret)?, &connection) {
            output.note(&format!("{error:#}"));
        }
        return Err(error.context("Error writing token to file sink"));
    }
    Ok(EXIT_SUCCESS)
}

pub(crate) fn logout(args: &LogoutArgs) -> anyhow::Result<u8> {
    delete_token(&args.connection.client_with_given_token()?, &args.connection)?;
    Ok(EXIT_SUCCESS)
}

fn read_bearer(path: &Path) -> anyhow::Result<Secret> {
    let name = path.display();
    let bytes = read_at_most(path, BEARER_BYTES_MAX)?
        .with_context(|| format!("the bearer token file {name} does not exist"))?;
    let content =
        text::decode(&bytes).ok().with_context(|| format!("{name} contains binary data instead of a JWT"))?;
    ensure!(!content.trim().is_empty(), "No bearer token found in {name}");
    Ok(content.trim().into())
}

fn write_sink(path: &Path, secret: &Secret) -> anyhow::Result<()> {
    // The rename would replace a device such as /dev/stdout.
    let is_special = path.symlink_metadata().is_ok_and(|file| !file.is_file());
    ensure!(!is_special, "{} is a link, a directory or a device; name a regular file", path.display());
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory)
            .with_context(|| format!("cannot create {}", directory.display()))?;
    }
    write_atomic(path, secret.expose().as_bytes(), MODE_PRIVATE)
}

fn delete_token(client: &Client, connection: &ConnectionArgs) -> anyhow::Result<()> {
    let query = connection.query();
    let reply =
        block_on(async { Ok(client.post("/v1/acl/logout", &query, "").await.and_then(Reply::accepted)) })?;
    explain(reply, "Error destroying token").map(drop)
}
