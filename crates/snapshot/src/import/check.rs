//! Validates imported rows. They keep their ids, so they are written as commands and not through Consul's API.

use corediscover_catalog::acl::jwt::JwtConfig;
use corediscover_catalog::api::acl::{check_id, check_policy};
use corediscover_catalog::api::config_entry::decode_config_entry;
use corediscover_catalog::api::prepared_query;
use corediscover_catalog::limits;
use corediscover_catalog::login::check_rule;
use corediscover_catalog::state::tables::acl::{
    AclAuthMethodCommand, AclAuthMethods, AclPolicyCommand, AclTokenCommand,
};
use corediscover_catalog::state::tables::config_entries::ConfigEntryCommand;
use corediscover_catalog::state::tables::prepared_queries::{self, PreparedQueries, PreparedQueryCommand};
use corediscover_catalog::state::{Catalog, Command, SERF_HEALTH, TableCommand};
use serde::{Deserialize, Serialize};

/// The route that takes a list of commands, in the encoding of the Raft log, and returns a list of [`Rejection`]s.
pub const ROUTE: &str = "/v1/operator/import";
/// Maximum number of commands in one request.
pub const COMMANDS_MAX: usize = 1000;
/// Maximum size of one request. It has room for the largest KV value that an agent can be configured to accept.
pub const REQUEST_BYTES_MAX: usize = 5 << 20;

const NOT_IMPORTABLE: &str = "this kind of command cannot be imported";

/// A command that was not applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Rejection {
    /// The command's position in the request.
    pub position: usize,
    pub reason: String,
}

/// Checks that `command` writes only users' data, and that the data is valid and within the limits.
pub fn check(catalog: &Catalog, command: &Command) -> Result<(), String> {
    let external = |node: &str| match catalog.node(node).and_then(|row| row.checks.get(SERF_HEALTH)) {
        Some(_) => Err(format!("the node {node:?} has an agent here; register its services with that agent")),
        None => Ok(()),
    };
    match command {
        Command::KvWrite(write) if !write.condition.is_lock() && !write.key.is_empty() => Ok(()),
        Command::KvDelete(delete) if !delete.recurse => Ok(()),
        Command::Register(registration) => {
            external(&registration.node.node)?;
            // A registration with another node's id would rename that node.
            catalog.node_with_id(&registration.node.id).map_or(Ok(()), |row| external(&row.node.node))?;
            limits::check_registration(catalog, registration).map_err(|error| error.to_string())
        }
        Command::Deregister(deregistration) => external(&deregistration.node),
        Command::Table(command) => check_table(catalog, command),
        _ => Err(NOT_IMPORTABLE.to_owned()),
    }
}

fn check_table(catalog: &Catalog, command: &TableCommand) -> Result<(), String> {
    match command {
        TableCommand::AclPolicies(AclPolicyCommand::Create(policy)) => {
            check_id(&policy.id).and_then(|()| check_policy(policy))
        }
        TableCommand::AclTokens(
            AclTokenCommand::Create(token)
            | AclTokenCommand::Update(token)
            | AclTokenCommand::Configured { token, .. },
        ) => {
            // The empty secret selects the anonymous token.
            if token.secret_id.is_empty() {
                Err("the token has no secret".to_owned())
            } else {
                check_id(&token.accessor_id)
            }
        }
        TableCommand::AclAuthMethods(AclAuthMethodCommand::Set(method)) => {
            JwtConfig::parse(&method.config).map(drop)
        }
        TableCommand::AclAuthMethods(AclAuthMethodCommand::CreateRule(rule)) => {
            // Clients hold no auth methods. The catalog rejects a rule without one.
            let method = catalog.table::<AclAuthMethods>().named(&rule.auth_method);
            method.map_or(Ok(()), |method| check_rule(rule, &JwtConfig::parse(&method.config)?))
        }
        TableCommand::PreparedQueries(PreparedQueryCommand::Create(query)) => {
            check_id(&query.id)?;
            prepared_query::validate(query)?;
            catalog.table::<PreparedQueries>().check_limits(query).map_err(|error| error.to_string())?;
            prepared_queries::check(query).map_err(|error| error.to_string())
        }
        TableCommand::ConfigEntries(ConfigEntryCommand::Set { content, .. }) => {
            let content = serde_json::from_str(content).map_err(|error| error.to_string())?;
            decode_config_entry(&content).map(drop).map_err(|error| error.to_string())
        }
        TableCommand::AclRoles(_)
        | TableCommand::AclPolicies(AclPolicyCommand::Delete { .. })
        | TableCommand::AclTokens(AclTokenCommand::Delete { .. })
        | TableCommand::AclAuthMethods(
            AclAuthMethodCommand::Delete { .. } | AclAuthMethodCommand::DeleteRule { .. },
        )
        | TableCommand::PreparedQueries(PreparedQueryCommand::Delete { .. })
        | TableCommand::ConfigEntries(ConfigEntryCommand::Delete { .. }) => Ok(()),
        _ => Err(NOT_IMPORTABLE.to_owned()),
    }
}

/// Checks a command and applies it to a catalog that no Raft log maintains.
pub fn apply(catalog: &mut Catalog, command: &Command) -> Result<(), String> {
    check(catalog, command)?;
    if command.protocol() > catalog.protocol() {
        catalog.apply(catalog.index() + 1, &Command::Protocol { number: command.protocol() });
    }
    catalog.apply(catalog.index() + 1, command).result.map(drop).map_err(|error| error.to_string())
}
