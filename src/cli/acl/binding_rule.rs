//! `acl binding-rule`: creates, reads, updates, deletes and lists binding rules.

use anyhow::{anyhow, bail};
use clap::builder::NonEmptyStringValueParser;
use corediscover_base::url::escape;
use corediscover_catalog::api::acl::BindingRuleRow;

use super::rows::{Pretty, labelled};
use super::{Agent, CommonArgs, ID_LENGTH, whole_id};
use crate::cli::arguments::pair;
use crate::cli::connection::{ConnectionArgs, explain};
use crate::cli::{EXIT_SUCCESS, Output};

const LIST_PATH: &str = "/v1/acl/binding-rules";

/// Arguments of `acl binding-rule`.
#[derive(clap::Args)]
pub(super) struct Args {
    #[command(subcommand)]
    command: BindingRuleCommand,
}

#[derive(clap::Subcommand)]
enum BindingRuleCommand {
    /// Create a binding rule.
    Create {
        #[command(flatten)]
        common: CommonArgs,
        /// Name of the auth method.
        #[arg(long, value_name = "NAME")]
        method: String,
        #[command(flatten)]
        fields: RuleArgs,
    },
    /// Print a binding rule.
    Read {
        #[command(flatten)]
        common: CommonArgs,
        #[command(flatten)]
        id: RuleId,
    },
    /// Update a binding rule. Omitted fields keep their values.
    Update {
        #[command(flatten)]
        common: CommonArgs,
        #[command(flatten)]
        id: RuleId,
        #[command(flatten)]
        fields: RuleArgs,
        /// Clear the omitted fields.
        #[arg(long)]
        no_merge: bool,
    },
    /// Delete a binding rule. Existing tokens keep their permissions.
    Delete {
        #[command(flatten)]
        connection: ConnectionArgs,
        #[command(flatten)]
        id: RuleId,
    },
    /// List binding rules.
    List {
        #[command(flatten)]
        common: CommonArgs,
        /// List only the rules of this auth method.
        #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
        method: String,
    },
}

#[derive(clap::Args)]
struct RuleId {
    /// ID of the binding rule, or a unique prefix of it.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    id: String,
}

impl RuleId {
    fn expand(self, agent: &Agent<'_>) -> anyhow::Result<String> {
        const PROBLEM: &str = "Error determining binding rule ID";
        if self.id.len() == ID_LENGTH {
            return Ok(self.id);
        }
        let rules: Vec<BindingRuleRow> = agent.get(LIST_PATH, PROBLEM)?;
        whole_id(&self.id, "rule", rules.iter().map(|rule| &rule.id))
            .map_err(|error| anyhow!("{PROBLEM}: {error}"))
    }
}

#[derive(clap::Args)]
struct RuleArgs {
    /// Description of the binding rule.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Filter on the mapped claims. An empty selector matches every login.
    #[arg(long, value_name = "EXPRESSION")]
    selector: Option<String>,
    /// Kind of grant: `service` (the default), `node`, `role`, `policy` or `templated-policy`.
    #[arg(long, value_name = "TYPE")]
    bind_type: Option<String>,
    /// Name of the identity, role or policy. `${value.NAME}` inserts a mapped claim.
    #[arg(long, value_name = "NAME")]
    bind_name: Option<String>,
    /// Variable of a templated policy, such as `name=${value.service}`.
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    bind_vars: Vec<(String, String)>,
}

impl RuleArgs {
    fn applied_to(self, old: BindingRuleRow) -> BindingRuleRow {
        let bind_type = self.bind_type.unwrap_or(old.bind_type);
        let keeps_vars = self.bind_vars.is_empty() && bind_type == "templated-policy";
        BindingRuleRow {
            description: self.description.unwrap_or(old.description),
            selector: self.selector.unwrap_or(old.selector),
            bind_type,
            bind_name: self.bind_name.unwrap_or(old.bind_name),
            bind_vars: if keeps_vars { old.bind_vars } else { self.bind_vars.into_iter().collect() },
            ..old
        }
    }
}

fn default_rule(auth_method: String) -> BindingRuleRow {
    BindingRuleRow { auth_method, bind_type: "service".to_owned(), ..BindingRuleRow::default() }
}

pub(super) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        BindingRuleCommand::Create { common, method, fields } => {
            let (agent, rule) = (Agent::new(&common.connection)?, fields.applied_to(default_rule(method)));
            let created: BindingRuleRow =
                agent.put("/v1/acl/binding-rule", &rule, "Failed to create new binding rule")?;
            common.shape.print(output, &created)
        }
        BindingRuleCommand::Read { common, id } => {
            let agent = Agent::new(&common.connection)?;
            common.shape.print(output, &read(&agent, &id.expand(&agent)?)?)
        }
        BindingRuleCommand::Update { common, id, fields, no_merge } => {
            let agent = Agent::new(&common.connection)?;
            let old = read(&agent, &id.expand(&agent)?)?;
            let id = old.id.clone();
            let rule = fields.applied_to(if no_merge { default_rule(old.auth_method) } else { old });
            let updated: BindingRuleRow =
                agent.put(&path(&id), &rule, &format!("Error updating binding rule {id:?}"))?;
            common.shape.print(output, &updated)
        }
        BindingRuleCommand::Delete { connection, id } => {
            let agent = Agent::new(&connection)?;
            let id = id.expand(&agent)?;
            agent.delete(&path(&id), &format!("Error deleting binding rule {id:?}"))?;
            output.data(&format!("Binding rule {id:?} deleted successfully\n"))?;
            Ok(EXIT_SUCCESS)
        }
        BindingRuleCommand::List { common, method } => {
            let agent = Agent::new(&common.connection)?;
            let mut rules: Vec<BindingRuleRow> =
                agent.get(LIST_PATH, "Failed to retrieve the binding rule list")?;
            rules.retain(|rule| method.is_empty() || rule.auth_method.eq_ignore_ascii_case(&method));
            common.shape.print(output, &rules)
        }
    }
}

fn path(id: &str) -> String {
    format!("/v1/acl/binding-rule/{}", escape(id))
}

fn read(agent: &Agent<'_>, id: &str) -> anyhow::Result<BindingRuleRow> {
    match agent.try_get(&path(id))? {
        Err(error) if error.code() == Some(404) => bail!("Binding rule not found with ID {id:?}"),
        result => explain(result, &format!("Error reading binding rule {id:?}")),
    }
}

fn lines(rule: &BindingRuleRow, indent: &str, meta: bool) -> String {
    let fields = [
        ("AuthMethod:", Some(rule.auth_method.clone())),
        ("Description:", Some(rule.description.clone())),
        ("BindType:", Some(rule.bind_type.clone())),
        ("BindName:", Some(rule.bind_name.clone())),
        ("BindVars:", rule.bind_vars.get("name").map(|name| format!("name={name}"))),
        ("Selector:", Some(rule.selector.clone())),
        ("Create Index:", meta.then(|| rule.create_index.to_string())),
        ("Modify Index:", meta.then(|| rule.modify_index.to_string())),
    ];
    labelled(indent, 14, &fields)
}

impl Pretty for BindingRuleRow {
    fn pretty(&self, meta: bool) -> String {
        format!("ID:           {}\n{}", self.id, lines(self, "", meta))
    }
}

impl Pretty for Vec<BindingRuleRow> {
    fn pretty(&self, meta: bool) -> String {
        self.iter().map(|rule| format!("{}:\n{}", rule.id, lines(rule, "   ", meta))).collect()
    }
}
