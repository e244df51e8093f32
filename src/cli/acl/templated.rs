//! `acl templated-policy`: lists, reads and previews the built-in policy templates.

use std::collections::BTreeMap;

use corediscover_base::url::escape;
use corediscover_catalog::api::acl::preview;
use serde::{Deserialize, Serialize};

use super::grants::variable;
use super::rows::{Policy, Pretty};
use super::{Agent, CommonArgs, failed};
use crate::cli::Output;

/// Arguments of `acl templated-policy`.
#[derive(clap::Args)]
pub(super) struct Args {
    #[command(subcommand)]
    command: TemplatedPolicyCommand,
}

#[derive(clap::Subcommand)]
enum TemplatedPolicyCommand {
    /// List the names of all templated policies.
    List {
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Print the variables of a templated policy; with --meta, also print its rules.
    Read {
        #[command(flatten)]
        common: CommonArgs,
        /// Name of the templated policy, such as `builtin/service`.
        #[arg(long, default_value = "", hide_default_value = true)]
        name: String,
    },
    /// Print the rules of a templated policy with its variables filled in, without contacting an agent.
    Preview {
        #[command(flatten)]
        common: CommonArgs,
        /// Name of the templated policy, such as `builtin/service`.
        #[arg(long, default_value = "", hide_default_value = true)]
        name: String,
        /// Value of the template variable: `name:web`.
        #[arg(long, value_name = "NAME:VALUE")]
        var: Option<String>,
    },
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct PolicyTemplate {
    template_name: String,
    schema: String,
    template: String,
    description: String,
}

impl Pretty for PolicyTemplate {
    fn pretty(&self, meta: bool) -> String {
        let Self { template_name: name, schema, template, description } = self;
        let (needs, example) =
            if schema.is_empty() { ("None", "") } else { ("\n\tName: String - Required", " -var name:NAME") };
        let raw = if meta { format!("Raw Template:\n{template}\n") } else { String::new() };
        format!(
            "Name:             {name}\nDescription:      {description}\nInput variables:  {needs}\nExample usage:\n\t\
             consul acl token create -templated-policy {name}{example}\n{raw}"
        )
    }
}

impl Pretty for BTreeMap<String, PolicyTemplate> {
    fn pretty(&self, _meta: bool) -> String {
        self.keys().map(String::as_str).collect::<Vec<_>>().join("\n")
    }
}

pub(super) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        TemplatedPolicyCommand::List { common: CommonArgs { connection, shape } } => {
            let agent = Agent::new(&connection)?;
            let what = "Failed to retrieve the templated policies list";
            let all: BTreeMap<String, PolicyTemplate> = agent.get("/v1/acl/templated-policies", what)?;
            shape.print(output, &all)
        }
        TemplatedPolicyCommand::Read { name, .. } if name.is_empty() => {
            Ok(output.refuse("Must specify the -name parameter"))
        }
        TemplatedPolicyCommand::Read { common: CommonArgs { connection, shape }, name } => {
            let path = format!("/v1/acl/templated-policy/name/{}", escape(&name));
            let what = format!("Error reading templated policy with name {name:?}");
            let template: PolicyTemplate = Agent::new(&connection)?.get(&path, &what)?;
            shape.print(output, &template)
        }
        TemplatedPolicyCommand::Preview { common: CommonArgs { shape, .. }, name, var } => {
            let made = var.as_deref().map(variable).transpose();
            let made = made.and_then(|variable| preview(&name, &variable.unwrap_or_default().name));
            match made {
                Ok(made) => shape.print(output, &Policy::from(made)),
                Err(error) => Ok(failed(output, &error)),
            }
        }
    }
}
