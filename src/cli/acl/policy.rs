//! `acl policy`: creates, reads, updates, deletes and lists ACL policies.

use std::path::Path;

use corediscover_catalog::acl::rules;
use corediscover_host::hint::HINT_PREFIX;

use super::kind::{path, refuse_no_name};
use super::rows::{Policy, PolicySummary};
use super::{Agent, CommonArgs, Selector, failed};
use crate::cli::connection::ConnectionArgs;
use crate::cli::{Output, source};

/// Arguments of `acl policy`.
#[derive(clap::Args)]
pub(super) struct Args {
    #[command(subcommand)]
    command: PolicyCommand,
}

#[derive(clap::Subcommand)]
enum PolicyCommand {
    /// Create a policy.
    Create {
        #[command(flatten)]
        common: CommonArgs,
        /// Name of the policy.
        #[arg(long, default_value = "", hide_default_value = true)]
        name: String,
        #[command(flatten)]
        content: PolicyArgs,
    },
    /// Print a policy.
    Read {
        #[command(flatten)]
        common: CommonArgs,
        #[command(flatten)]
        which: Selector,
    },
    /// Update a policy.
    Update {
        #[command(flatten)]
        common: CommonArgs,
        #[command(flatten)]
        which: Selector,
        #[command(flatten)]
        content: PolicyArgs,
        /// Clear the fields that are not given, instead of keeping them.
        #[arg(long)]
        no_merge: bool,
    },
    /// Delete a policy.
    Delete {
        #[command(flatten)]
        connection: ConnectionArgs,
        #[command(flatten)]
        which: Selector,
    },
    /// List all policies.
    List {
        #[command(flatten)]
        common: CommonArgs,
    },
}

#[derive(clap::Args)]
struct PolicyArgs {
    /// Description of the policy.
    #[arg(long)]
    description: Option<String>,
    /// Rules: text, `@file`, or `-` for standard input.
    #[arg(long)]
    rules: Option<String>,
    /// Datacenter in which the policy applies; may be repeated. The default is all.
    #[arg(long, value_name = "DATACENTER")]
    valid_datacenter: Vec<String>,
}

impl PolicyArgs {
    /// Overwrites the fields of `policy` for which a flag was given.
    fn apply(self, policy: &mut Policy) -> Result<(), String> {
        if let Some(rules) = self.rules {
            if Path::new(&rules).is_file() {
                return Err(format!(
                    "Error loading rules: {rules:?} is the name of a file, and not a rule\n\
                     {HINT_PREFIX}to read a file, put @ before its name: --rules @FILE"
                ));
            }
            let rules = source::read(&rules).and_then(|rules| {
                String::from_utf8(rules).map_err(|_| "the rules are not valid UTF-8".to_owned())
            });
            policy.rules = rules.map_err(|error| format!("Error loading rules: {error}"))?;
        }
        if let Some(description) = self.description {
            policy.description = description;
        }
        if !self.valid_datacenter.is_empty() {
            policy.datacenters = self.valid_datacenter;
        }
        Ok(())
    }
}

pub(super) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        PolicyCommand::Create { common: CommonArgs { connection, shape }, name, content } => {
            if name.is_empty() {
                return Ok(refuse_no_name(output));
            }
            let mut policy = Policy { name, ..Policy::default() };
            if let Err(error) = content.apply(&mut policy) {
                return Ok(failed(output, &error));
            }
            let agent = Agent::new(&connection)?;
            let created: Policy = agent.put("/v1/acl/policy", &policy, "Failed to create new policy")?;
            warn(&created, output);
            shape.print(output, &created)
        }
        PolicyCommand::Read { common: CommonArgs { connection, shape }, which } => {
            let agent = Agent::new(&connection)?;
            match agent.find::<Policy>(&which, output)? {
                Ok(id) => {
                    let policy: Policy = agent.read(&id)?;
                    warn(&policy, output);
                    shape.print(output, &policy)
                }
                Err(code) => Ok(code),
            }
        }
        PolicyCommand::Update { common: CommonArgs { connection, shape }, which, content, no_merge } => {
            let agent = Agent::new(&connection)?;
            let id = match agent.find::<Policy>(&which, output)? {
                Ok(id) => id,
                Err(code) => return Ok(code),
            };
            let mut policy: Policy = agent.read(&id)?;
            if no_merge {
                policy = Policy { id: policy.id, name: policy.name, ..Policy::default() };
            }
            // Together with -id, -name renames the policy.
            if !which.id.is_empty() && !which.name.is_empty() {
                policy.name = which.name;
            }
            if let Err(error) = content.apply(&mut policy) {
                return Ok(failed(output, &error));
            }
            let updated: Policy = agent.put(&path::<Policy>(&id), &policy, "Failed to update policy")?;
            warn(&updated, output);
            shape.print(output, &updated)
        }
        PolicyCommand::Delete { connection, which } => {
            let agent = Agent::new(&connection)?;
            let found = agent.find::<Policy>(&which, output)?;
            agent.delete_found::<Policy>(found, output)
        }
        PolicyCommand::List { common: CommonArgs { connection, shape } } => {
            let policies: Vec<Policy> = Agent::new(&connection)?.list()?;
            shape.print(output, &policies.iter().map(PolicySummary::from).collect::<Vec<_>>())
        }
    }
}

fn warn(policy: &Policy, output: &mut Output) {
    for warning in rules::warnings(&policy.rules) {
        output.note(&format!("warning: {warning}"));
    }
}
