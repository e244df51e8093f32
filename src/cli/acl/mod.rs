//! `corediscover acl`: manages tokens, policies and roles, compatible with `consul acl`.

mod audit;
mod auth_method;
mod binding_rule;
mod explain;
mod grants;
mod kind;
mod local_token;
mod policy;
mod role;
mod rows;
mod templated;
mod token;

use clap::ValueEnum;
use corediscover_base::url::escape;
use corediscover_catalog::acl::rules;
use corediscover_catalog::encoding::go;
use corediscover_client::{Client, ClientError, Query, Reply};
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::rows::{Pretty, Token};
use super::connection::{ConnectionArgs, explain};
use super::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on, source};

/// Length of a full ID; anything shorter is a prefix.
const ID_LENGTH: usize = 36;
/// Token types that `set-agent-token` accepts.
const AGENT_TOKENS: [&str; 10] = [
    "default",
    "agent",
    "agent_recovery",
    "agent_master",
    "recovery",
    "master",
    "replication",
    "config_file_service_registration",
    "config_file_registration",
    "dns",
];

/// Arguments of `acl`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: AclCommand,
}

#[derive(clap::Subcommand)]
enum AclCommand {
    /// Create the cluster's first management token.
    Bootstrap {
        #[command(flatten)]
        common: CommonArgs,
        /// File with the secret for the new token; `-` reads standard input. Without it, a secret is generated.
        #[arg(value_name = "FILE")]
        secret: Option<String>,
    },
    /// Create, read, update and delete tokens.
    Token(token::Args),
    /// Create, read, update and delete policies (named sets of rules).
    Policy(policy::Args),
    /// Create, read, update and delete roles (permissions shared by several tokens).
    Role(role::Args),
    /// Create, read, update and delete auth methods (issuers of JWTs for `login`).
    AuthMethod(auth_method::Args),
    /// Create, read, update and delete binding rules (the permissions of a login).
    BindingRule(binding_rule::Args),
    /// Show why a token has or lacks a permission. Exits with status 1 if it lacks the permission.
    Explain(explain::Args),
    /// Show the built-in policy templates, which take a service or node name.
    TemplatedPolicy(templated::Args),
    /// Print the management token that root uses on this machine.
    LocalToken,
    /// Set a token that the agent uses for its own requests.
    SetAgentToken {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Token type: `default`, `agent`, `agent_recovery`, `config_file_service_registration`, `dns` or
        /// `replication`.
        #[arg(default_value = "", hide_default_value = true)]
        kind: String,
        /// Token secret. Prefer `@file`, or `-` for standard input, because other users can see command lines.
        /// An empty string removes the token.
        secret: Option<String>,
    },
    /// List the requests to this agent that security mode `on` would refuse or filter.
    Audit(audit::Args),
    /// Convert legacy rules (Consul 0.6 to 1.3) to the current syntax.
    TranslateRules {
        /// Rules to convert: text, `@file`, or `-` for standard input.
        #[arg(default_value = "", hide_default_value = true)]
        rules: String,
    },
}

/// Flags for the agent connection and the output format.
#[derive(clap::Args)]
struct CommonArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    shape: OutputArgs,
}

/// Output flags.
#[derive(clap::Args, Clone, Copy)]
struct OutputArgs {
    /// Output format.
    #[arg(long, value_enum, default_value_t = Format::Pretty)]
    format: Format,
    /// Also print the hash and the create and modify indexes.
    #[arg(long)]
    meta: bool,
}

#[derive(ValueEnum, Clone, Copy)]
enum Format {
    Pretty,
    Json,
}

impl OutputArgs {
    fn print(self, output: &mut Output, rows: &impl Pretty) -> anyhow::Result<u8> {
        match self.format {
            Format::Pretty => output.data(&format!("{}\n", rows.pretty(self.meta)))?,
            Format::Json => {
                let json = go::indent(&go::compact(rows)?);
                output.bytes(&[&json[..], b"\n"].concat())?;
            }
        }
        Ok(EXIT_SUCCESS)
    }
}

/// Selects a policy or role by ID, ID prefix or name.
#[derive(clap::Args)]
struct Selector {
    /// ID, or a unique prefix of it.
    #[arg(long, default_value = "", hide_default_value = true)]
    id: String,
    /// Name of the policy or role.
    #[arg(long, default_value = "", hide_default_value = true)]
    name: String,
}

/// The agent that a command talks to.
struct Agent<'a> {
    client: Client,
    connection: &'a ConnectionArgs,
}

impl<'a> Agent<'a> {
    fn new(connection: &'a ConnectionArgs) -> anyhow::Result<Self> {
        Ok(Self { client: connection.client()?, connection })
    }

    fn query(&self) -> Vec<(&str, &str)> {
        self.connection.query()
    }

    /// Reads an object. `what` is the prefix of the error message.
    fn get<T: DeserializeOwned>(&self, path: &str, what: &str) -> anyhow::Result<T> {
        explain(self.try_get(path)?, what)
    }

    /// Reads an object, and returns a request error unchanged so that the caller can handle a 404.
    fn try_get<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<Result<T, ClientError>> {
        let query = self.query();
        block_on(async { Ok(self.client.get_json(path, &query).await) })
    }

    /// Writes an object and returns the stored version.
    fn put<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize, what: &str) -> anyhow::Result<T> {
        let (body, query) = (go::compact(body)?, self.query());
        let written = block_on(async { Ok(put(&self.client, path, &query, body).await) })?;
        explain(written, what)
    }

    fn delete(&self, path: &str, what: &str) -> anyhow::Result<()> {
        let query = self.query();
        let gone = block_on(async { Ok(self.client.delete(path, &query).await.and_then(Reply::accepted)) })?;
        explain(gone, what).map(drop)
    }
}

async fn put<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    query: Query<'_>,
    body: Vec<u8>,
) -> Result<T, ClientError> {
    let reply = client.put(path, query, body).await?.accepted()?;
    serde_json::from_slice(&reply.body)
        .map_err(|source| ClientError::Answer { path: path.to_owned(), source })
}

/// Expands a prefix to the single ID in `ids` that starts with it.
fn whole_id<'a>(
    beginning: &str,
    kind: &str,
    ids: impl IntoIterator<Item = &'a String>,
) -> Result<String, String> {
    let mut fitting = ids.into_iter().filter(|id| id.starts_with(beginning));
    match (fitting.next(), fitting.next()) {
        (Some(id), None) => Ok(id.clone()),
        (None, _) => Err(format!("No such {kind} ID with prefix: {beginning}")),
        _ => Err(format!("Partial {kind} ID is not unique")),
    }
}

/// Prints the error and returns the failure exit code.
fn failed(output: &mut Output, text: &str) -> u8 {
    output.note(text);
    EXIT_FAILED
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        AclCommand::Bootstrap { common, secret } => bootstrap(&common, secret.as_deref(), output),
        AclCommand::LocalToken => local_token::run(output),
        AclCommand::Token(args) => token::run(args, output),
        AclCommand::Policy(args) => policy::run(args, output),
        AclCommand::Role(args) => role::run(args, output),
        AclCommand::AuthMethod(args) => auth_method::run(args, output),
        AclCommand::BindingRule(args) => binding_rule::run(args, output),
        AclCommand::Explain(args) => explain::run(&args, output),
        AclCommand::TemplatedPolicy(args) => templated::run(args, output),
        AclCommand::SetAgentToken { connection, kind, secret } => {
            set_agent_token(&connection, &kind, secret.as_deref(), output)
        }
        AclCommand::Audit(args) => audit::run(&args, output),
        AclCommand::TranslateRules { rules } => translate(&rules, output),
    }
}

fn bootstrap(common: &CommonArgs, file: Option<&str>, output: &mut Output) -> anyhow::Result<u8> {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct BootstrapRequest {
        #[serde(skip_serializing_if = "String::is_empty")]
        bootstrap_secret: String,
    }
    let read = file.map(|file| if file == "-" { source::standard_input() } else { source::file(file) });
    let secret = match read.transpose() {
        Ok(secret) => secret.unwrap_or_default(),
        Err(error) => return Ok(failed(output, &format!("Error reading bootstrap secret: {error}"))),
    };
    let wanted = BootstrapRequest { bootstrap_secret: String::from_utf8_lossy(&secret).trim().to_owned() };
    let agent = Agent::new(&common.connection)?;
    let token: Token = agent.put("/v1/acl/bootstrap", &wanted, "Failed ACL bootstrapping")?;
    common.shape.print(output, &token)
}

fn set_agent_token(
    connection: &ConnectionArgs,
    kind: &str,
    secret: Option<&str>,
    output: &mut Output,
) -> anyhow::Result<u8> {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct TokenRequest {
        token: String,
    }
    if kind.is_empty() {
        return Ok(output.refuse("Error! Missing TYPE argument"));
    }
    let Some(secret) = secret else {
        return Ok(output.refuse("Error! Missing TOKEN argument"));
    };
    if !AGENT_TOKENS.contains(&kind) {
        return Ok(output.refuse("Unknown token type"));
    }
    connection.one_agent_client("acl set-agent-token")?;
    let kind = match kind {
        "recovery" | "master" => "agent_recovery",
        "config_file_registration" => "config_file_service_registration",
        kind => kind,
    };
    let token = if secret == "-" || secret.starts_with('@') {
        match source::read(secret) {
            Ok(secret) => String::from_utf8_lossy(&secret).trim().to_owned(),
            Err(error) => return Ok(failed(output, &error)),
        }
    } else {
        secret.to_owned()
    };
    let is_removal = token.is_empty();
    if let Some(file) = secret.strip_prefix('@').filter(|_| is_removal) {
        anyhow::bail!("the token was not changed, because {file} is empty; write the secret into that file");
    }
    let agent = Agent::new(connection)?;
    let (path, query) = (format!("/v1/agent/token/{}", escape(kind)), agent.query());
    let body = go::compact(&TokenRequest { token })?;
    let set = block_on(async { Ok(agent.client.put(&path, &query, body).await.and_then(Reply::accepted)) })?;
    explain(set, &format!("Failed to set ACL token {kind:?}"))?;
    if is_removal {
        output.note("warning: the secret was empty, so the agent no longer has this token");
    }
    output.data(&format!("ACL token {kind:?} set successfully\n"))?;
    Ok(EXIT_SUCCESS)
}

fn translate(text: &str, output: &mut Output) -> anyhow::Result<u8> {
    if text.is_empty() {
        return Ok(output.refuse("Error! Missing RULES argument"));
    }
    let read = source::read(text).map_err(|error| format!("Error! {error}"));
    let translated = read.and_then(|rules| {
        let rules = String::from_utf8(rules).map_err(|_| "Error! The rules are not UTF-8".to_owned())?;
        rules::translate(&rules).map_err(|error| format!("Error translating rules: {error}"))
    });
    match translated {
        Ok(rules) => output.data(&rules)?,
        Err(error) => return Ok(failed(output, &error)),
    }
    Ok(EXIT_SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::whole_id;

    #[test]
    fn id_prefix_must_match_exactly_one_id() {
        let ids = ["aa1".to_owned(), "aa2".to_owned(), "b".to_owned()];
        assert_eq!(whole_id("aa1", "token", &ids).unwrap(), "aa1");
        assert_eq!(whole_id("aa", "token", &ids).unwrap_err(), "Partial token ID is not unique");
        assert_eq!(whole_id("c", "role", &ids).unwrap_err(), "No such role ID with prefix: c");
    }
}
