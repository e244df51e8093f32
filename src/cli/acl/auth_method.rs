//! `acl auth-method`: creates, reads, updates, deletes and lists auth methods.

use std::path::Path;

use anyhow::{Context as _, bail};
use corediscover_base::text;
use corediscover_base::url::escape;
use corediscover_catalog::acl::jwt::JwtConfig;
use corediscover_catalog::api::acl::AuthMethodRow;
use corediscover_host::hint::WithHint as _;
use serde_json::Value;

use super::rows::{Pretty, labelled};
use super::{Agent, CommonArgs};
use crate::cli::connection::{ConnectionArgs, explain};
use crate::cli::table::visible;
use crate::cli::{EXIT_SUCCESS, Output, source};

/// Arguments of `acl auth-method`.
#[derive(clap::Args)]
pub(super) struct Args {
    #[command(subcommand)]
    command: AuthMethodCommand,
}

#[derive(clap::Subcommand)]
enum AuthMethodCommand {
    /// Create an auth method.
    Create {
        #[command(flatten)]
        common: CommonArgs,
        /// Type of the auth method. Only `jwt` is supported.
        #[arg(long = "type", value_name = "TYPE")]
        kind: String,
        #[command(flatten)]
        fields: MethodArgs,
    },
    /// Print an auth method.
    Read {
        #[command(flatten)]
        common: CommonArgs,
        /// Name of the auth method.
        #[arg(long)]
        name: String,
    },
    /// Update an auth method. Omitted fields keep their values.
    Update {
        #[command(flatten)]
        common: CommonArgs,
        #[command(flatten)]
        fields: MethodArgs,
        /// Clear the omitted fields.
        #[arg(long)]
        no_merge: bool,
    },
    /// Delete an auth method with its binding rules and its tokens.
    Delete {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Name of the auth method.
        #[arg(long)]
        name: String,
    },
    /// List all auth methods.
    List {
        #[command(flatten)]
        common: CommonArgs,
    },
}

#[derive(clap::Args)]
struct MethodArgs {
    /// Name of the auth method.
    #[arg(long)]
    name: String,
    /// Name to show in user interfaces.
    #[arg(long, value_name = "TEXT")]
    display_name: Option<String>,
    /// Description of the auth method.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Lifetime of the tokens, at least 1m. With 0, they do not expire.
    #[arg(long, value_name = "DURATION")]
    max_token_ttl: Option<String>,
    /// Whether the tokens are `local` (the default) or `global`.
    #[arg(long, value_name = "LOCALITY")]
    token_locality: Option<String>,
    /// Accepted for compatibility with Consul. It has no effect, because tokens have no names.
    #[arg(long, hide = true)]
    token_name_format: Option<String>,
    /// The whole configuration: JSON, `@file`, or `-` for standard input.
    #[arg(long, value_name = "JSON")]
    config: Option<String>,
}

impl MethodArgs {
    fn applied_to(self, old: AuthMethodRow, output: &mut Output) -> anyhow::Result<AuthMethodRow> {
        if self.token_name_format.is_some() {
            output.note("warning: -token-name-format has no effect, because tokens have no names");
        }
        let config = self.config.as_deref().map(read_config).transpose()?;
        for warning in config.iter().flat_map(JwtConfig::leeway_warnings) {
            output.note(&format!("warning: {warning}"));
        }
        Ok(AuthMethodRow {
            name: self.name,
            display_name: self.display_name.unwrap_or(old.display_name),
            description: self.description.unwrap_or(old.description),
            max_token_ttl: self.max_token_ttl.unwrap_or(old.max_token_ttl),
            token_locality: self.token_locality.unwrap_or(old.token_locality),
            config: config.or(old.config),
            ..old
        })
    }
}

fn read_config(argument: &str) -> anyhow::Result<Value> {
    const PROBLEM: &str = "Error loading configuration file";
    let bytes = source::read(argument).map_err(anyhow::Error::msg).context(PROBLEM)?;
    let config = serde_json::from_str(&text::decode(&bytes).context(PROBLEM)?)
        .context("Error parsing JSON for auth method config");
    if Path::new(argument).is_file() {
        return config.hint("to read a file, put @ before its name: --config @FILE");
    }
    config
}

pub(super) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        AuthMethodCommand::Create { common, kind, fields } => {
            let method = fields.applied_to(AuthMethodRow { kind, ..AuthMethodRow::default() }, output)?;
            let agent = Agent::new(&common.connection)?;
            let created: AuthMethodRow =
                agent.put("/v1/acl/auth-method", &method, "Failed to create new auth method")?;
            common.shape.print(output, &created)
        }
        AuthMethodCommand::Read { common, name } => {
            common.shape.print(output, &read(&Agent::new(&common.connection)?, &name)?)
        }
        AuthMethodCommand::Update { common, fields, no_merge } => {
            let agent = Agent::new(&common.connection)?;
            let mut old = read(&agent, &fields.name)?;
            if no_merge {
                old = AuthMethodRow { kind: old.kind, ..AuthMethodRow::default() };
            }
            let method = fields.applied_to(old, output)?;
            let problem = format!("Error updating auth method {:?}", method.name);
            let updated: AuthMethodRow = agent.put(&path(&method.name), &method, &problem)?;
            common.shape.print(output, &updated)
        }
        AuthMethodCommand::Delete { connection, name } => {
            Agent::new(&connection)?.delete(&path(&name), &format!("Error deleting auth method {name:?}"))?;
            output.data(&format!("Auth method {name:?} deleted successfully\n"))?;
            Ok(EXIT_SUCCESS)
        }
        AuthMethodCommand::List { common } => {
            let agent = Agent::new(&common.connection)?;
            let methods: Vec<AuthMethodRow> =
                agent.get("/v1/acl/auth-methods", "Failed to retrieve the auth method list")?;
            common.shape.print(output, &methods)
        }
    }
}

fn path(name: &str) -> String {
    format!("/v1/acl/auth-method/{}", escape(name))
}

fn read(agent: &Agent<'_>, name: &str) -> anyhow::Result<AuthMethodRow> {
    match agent.try_get(&path(name))? {
        Err(error) if error.code() == Some(404) => bail!("Auth method not found with name {name:?}"),
        result => explain(result, &format!("Error reading auth method {name:?}")),
    }
}

fn fields(method: &AuthMethodRow, is_full: bool, meta: bool) -> [(&'static str, Option<String>); 8] {
    let optional = |value: &str| (!value.is_empty()).then(|| value.to_owned());
    [
        ("Name:", is_full.then(|| method.name.clone())),
        ("Type:", Some(method.kind.clone())),
        ("DisplayName:", optional(&method.display_name)),
        ("Description:", Some(method.description.clone())),
        ("MaxTokenTTL:", optional(&method.max_token_ttl).filter(|_| is_full)),
        ("TokenLocality:", optional(&method.token_locality).filter(|_| is_full)),
        ("Create Index:", meta.then(|| method.create_index.to_string())),
        ("Modify Index:", meta.then(|| method.modify_index.to_string())),
    ]
}

impl Pretty for AuthMethodRow {
    fn pretty(&self, meta: bool) -> String {
        let config = self.config.as_ref().unwrap_or(&Value::Null);
        format!("{}Config:\n{config:#}", labelled("", 15, &fields(self, true, meta)))
    }
}

impl Pretty for Vec<AuthMethodRow> {
    fn pretty(&self, meta: bool) -> String {
        self.iter()
            .map(|method| {
                format!("{}:\n{}", visible(&method.name), labelled("   ", 14, &fields(method, false, meta)))
            })
            .collect()
    }
}
