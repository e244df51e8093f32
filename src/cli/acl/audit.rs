//! `corediscover acl audit`: lists the requests to one agent that security mode `on` would refuse or filter.

use corediscover_catalog::acl::audit::{AuditReport, AuditedRequest};
use serde_json::Value;

use super::Agent;
use crate::cli::connection::ConnectionArgs;
use crate::cli::table::lay_out;
use crate::cli::{EXIT_SUCCESS, Output};

const PATH: &str = "/v1/agent/audit";

/// Arguments of `acl audit`.
#[derive(clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Print JSON instead of a table.
    #[arg(long)]
    json: bool,
    /// Empty the list, to see which requests still occur.
    #[arg(long, conflicts_with = "json")]
    clear: bool,
}

pub(super) fn run(args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    args.connection.require_one_machine("acl audit")?;
    let agent = Agent::new(&args.connection)?;
    if args.clear {
        agent.delete(PATH, "Failed to clear the audit")?;
        output.note("The audit of this agent was cleared.");
        return Ok(EXIT_SUCCESS);
    }
    let report: AuditReport = agent.get(PATH, "Failed to read the audit")?;
    if args.json {
        output.data(&format!("{}\n", serde_json::to_string_pretty(&report)?))?;
        return Ok(EXIT_SUCCESS);
    }
    if !report.requests.is_empty() {
        let mut rows = vec![AuditedRequest::COLUMNS.map(str::to_owned)];
        rows.extend(report.requests.iter().map(AuditedRequest::cells));
        output.data(&lay_out(&rows))?;
    }
    let security: Value = agent.get("/v1/operator/security", "Failed to read the security mode")?;
    output.note(&summary(&report, security["Mode"].as_str().unwrap_or_default()));
    Ok(EXIT_SUCCESS)
}

fn summary(report: &AuditReport, mode: &str) -> String {
    let AuditReport { since, dropped, requests } = report;
    if mode != "audit" {
        format!("This agent records requests only in security mode `audit`, and its mode is `{mode}`.")
    } else if requests.is_empty() {
        format!(
            "Since {since}, this agent has served no request that security mode `on` would refuse or filter."
        )
    } else if *dropped > 0 {
        format!(
            "The list is full (requests not listed: {dropped}). Give these programs tokens, and then run \
             `corediscover acl audit --clear` to see the others."
        )
    } else {
        format!(
            "Security mode `on` would refuse or filter these requests, which this agent has served since \
             {since}. Give these programs tokens, and then run `corediscover acl audit --clear`."
        )
    }
}
