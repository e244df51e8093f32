//! `acl explain`: shows why a token has or lacks a permission.

use corediscover_base::url::escape;
use corediscover_catalog::acl::ANONYMOUS;
use corediscover_catalog::api::acl::{Explanation, RuleRow, parse_permission};

use super::rows::Token;
use super::{Agent, Format, Selector};
use crate::cli::connection::{ConnectionArgs, explain};
use crate::cli::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on};

/// Arguments of `acl explain`.
#[derive(clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Output format.
    #[arg(long, value_enum, default_value_t = Format::Pretty)]
    format: Format,
    /// Accessor ID of the token, a unique prefix of it, or `anonymous`. The default is this command's own token.
    #[arg(long, alias = "accessor-id", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    id: Option<String>,
    /// Resource and access, as in a "Permission denied" message: `key:write`, `service:read`, `operator:read`.
    permission: String,
    /// Name of the key, service, node, event or query.
    #[arg(default_value = "", hide_default_value = true)]
    name: String,
}

pub(super) fn run(args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    let Args { permission, name, .. } = args;
    let Some((resource, access)) = permission.split_once(':') else {
        return Ok(output.refuse(&format!(
            "{permission:?} is not a permission. Write RESOURCE:ACCESS, such as key:write."
        )));
    };
    if let Err(error) = parse_permission(resource, name, access) {
        return Ok(output.refuse(&error));
    }
    let agent = Agent::new(&args.connection)?;
    let id = match args.id.as_deref() {
        None => "self".to_owned(),
        Some("anonymous") => ANONYMOUS.to_owned(),
        Some(id) => {
            match agent.find::<Token>(&Selector { id: id.to_owned(), name: String::new() }, output)? {
                Ok(id) => id,
                Err(code) => return Ok(code),
            }
        }
    };
    let path = format!("/v1/acl/explain/{}", escape(&id));
    let mut query = agent.query();
    query.extend([("resource", resource), ("access", access), ("name", name.as_str())]);
    let response = block_on(async { Ok(agent.client.get_json::<Explanation>(&path, &query).await) })?;
    let explanation = explain(response, "Failed to explain the permission")?;
    let text = match args.format {
        Format::Pretty => pretty(&explanation),
        Format::Json => serde_json::to_string_pretty(&explanation)?,
    };
    output.listing(format!("{text}\n").as_bytes())?;
    Ok(if explanation.allowed { EXIT_SUCCESS } else { EXIT_FAILED })
}

fn pretty(explanation: &Explanation) -> String {
    let Explanation { allowed, summary, rule, overridden, omitted, notes, .. } = explanation;
    let show = |rule: &RuleRow| {
        format!("  {}\n    From {}. {}", rule.text, rule.source, rule.reason).trim_end().to_owned()
    };
    let mut lines = vec![format!("{}. {summary}", if *allowed { "Allowed" } else { "Denied" })];
    for (title, rules) in [("Deciding rule", rule.as_slice()), ("Overridden rules", overridden.as_slice())] {
        if !rules.is_empty() {
            lines.push(format!("\n{title}:"));
            lines.extend(rules.iter().map(show));
        }
    }
    lines.extend(notes.iter().map(|note| format!("\nNote: {note}")));
    if *omitted > 0 {
        lines.push(format!("\nRules and notes that are not shown: {omitted}"));
    }
    lines.join("\n")
}
