//! `acl role`: creates, reads, updates, deletes and lists ACL roles.

use corediscover_base::url::escape;

use super::grants::GrantArgs;
use super::kind::{path, refuse_no_name};
use super::rows::Role;
use super::{Agent, CommonArgs, Selector, failed};
use crate::cli::Output;
use crate::cli::connection::{ConnectionArgs, explain};

/// HTTP status for a role that does not exist.
const NOT_FOUND: u16 = 404;

/// Arguments of `acl role`.
#[derive(clap::Args)]
pub(super) struct Args {
    #[command(subcommand)]
    command: RoleCommand,
}

#[derive(clap::Subcommand)]
enum RoleCommand {
    /// Create a role.
    Create {
        #[command(flatten)]
        common: CommonArgs,
        /// Name of the role.
        #[arg(long, default_value = "", hide_default_value = true)]
        name: String,
        /// Description of the role.
        #[arg(long, default_value = "", hide_default_value = true)]
        description: String,
        #[command(flatten)]
        grants: GrantArgs,
    },
    /// Print a role.
    Read {
        #[command(flatten)]
        common: CommonArgs,
        #[command(flatten)]
        which: Selector,
    },
    /// Update a role. The given policies and identities are added to the existing ones.
    Update {
        #[command(flatten)]
        common: CommonArgs,
        /// ID of the role, or a unique prefix of it.
        #[arg(long, default_value = "", hide_default_value = true)]
        id: String,
        /// New name.
        #[arg(long)]
        name: Option<String>,
        /// New description.
        #[arg(long)]
        description: Option<String>,
        #[command(flatten)]
        grants: GrantArgs,
        /// Replace the whole role, instead of adding to it.
        #[arg(long)]
        no_merge: bool,
    },
    /// Delete a role.
    Delete {
        #[command(flatten)]
        connection: ConnectionArgs,
        #[command(flatten)]
        which: Selector,
    },
    /// List all roles.
    List {
        #[command(flatten)]
        common: CommonArgs,
    },
}

pub(super) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        RoleCommand::Create { common: CommonArgs { connection, shape }, name, description, grants } => {
            if name.is_empty() {
                return Ok(refuse_no_name(output));
            }
            let mut grants = match grants.read() {
                Ok(grants) if grants.is_empty() => {
                    let text = "Cannot create a role without specifying -policy-name, -policy-id, -service-identity, \
                                -node-identity, or -templated-policy at least once";
                    return Ok(output.refuse(text));
                }
                Ok(grants) => grants,
                Err(error) => return Ok(output.refuse(&error)),
            };
            let agent = Agent::new(&connection)?;
            agent.expand_ids(&mut grants)?;
            let role = Role { name, description, grants, ..Role::default() };
            let created: Role = agent.put("/v1/acl/role", &role, "Failed to create new role")?;
            shape.print(output, &created)
        }
        RoleCommand::Read { common, which } => read(&common, &which, output),
        RoleCommand::Update {
            common: CommonArgs { connection, shape },
            id,
            name,
            description,
            grants,
            no_merge,
        } => {
            if id.is_empty() {
                return Ok(output.refuse("Cannot update a role without specifying the -id parameter"));
            }
            let given = match grants.read() {
                Ok(given) => given,
                Err(error) => return Ok(output.refuse(&error)),
            };
            let agent = Agent::new(&connection)?;
            let id = match agent.find::<Role>(&Selector { id, name: String::new() }, output)? {
                Ok(id) => id,
                Err(code) => return Ok(code),
            };
            let mut role: Role = agent.read(&id)?;
            if no_merge {
                role = Role { id: role.id, name: role.name, ..Role::default() };
            }
            role.grants.change(given, true);
            agent.expand_ids(&mut role.grants)?;
            role.name = name.unwrap_or(role.name);
            role.description = description.unwrap_or(role.description);
            let updated: Role =
                agent.put(&path::<Role>(&id), &role, &format!("Error updating role {id:?}"))?;
            shape.print(output, &updated)
        }
        RoleCommand::Delete { connection, which } => {
            let agent = Agent::new(&connection)?;
            let found = agent.find::<Role>(&which, output)?;
            agent.delete_found::<Role>(found, output)
        }
        RoleCommand::List { common: CommonArgs { connection, shape } } => {
            let roles: Vec<Role> = Agent::new(&connection)?.list()?;
            shape.print(output, &roles)
        }
    }
}

fn read(common: &CommonArgs, which: &Selector, output: &mut Output) -> anyhow::Result<u8> {
    let agent = Agent::new(&common.connection)?;
    let (path, missing) = if which.id.is_empty() && !which.name.is_empty() {
        let name = &which.name;
        (format!("/v1/acl/role/name/{}", escape(name)), format!("Role not found with name {name:?}"))
    } else {
        match agent.find::<Role>(which, output)? {
            Ok(id) => (path::<Role>(&id), format!("Role not found with ID {id:?}")),
            Err(code) => return Ok(code),
        }
    };
    match agent.try_get::<Role>(&path)? {
        Err(error) if error.code() == Some(NOT_FOUND) => Ok(failed(output, &missing)),
        found => common.shape.print(output, &explain(found, "Error reading role")?),
    }
}
