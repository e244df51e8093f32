//! `corediscover event`: fires a user event.

use anyhow::Context as _;
use corediscover_base::regexp;
use corediscover_base::url::escape;
use serde::Deserialize;

use super::connection::{ConnectionArgs, accepted};
use super::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on, usage_of};

/// Arguments of `event`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Name of the event.
    #[arg(long, default_value = "", hide_default_value = true)]
    name: String,
    #[command(flatten)]
    filters: Filters,
    /// Payload of the event. Name and payload together are limited to about 400 bytes.
    payload: Vec<String>,
}

/// Filters that select the target nodes; without filters, all nodes are selected.
#[derive(clap::Args)]
pub(super) struct Filters {
    /// Target only nodes whose name matches this regular expression.
    #[arg(long, value_name = "REGEX")]
    node: Option<String>,
    /// Target only nodes with a service that matches this regular expression.
    #[arg(long, value_name = "REGEX")]
    service: Option<String>,
    /// With --service, target only nodes where a tag of that service matches this regular expression.
    #[arg(long, value_name = "REGEX")]
    tag: Option<String>,
}

impl Filters {
    /// Returns the filters as query parameters.
    pub(super) fn query(&self) -> impl Iterator<Item = (&str, &str)> {
        let filters = [("node", &self.node), ("service", &self.service), ("tag", &self.tag)];
        filters.into_iter().filter_map(|(name, filter)| Some((name, filter.as_deref()?)))
    }

    /// Validates the filters. The error messages match Consul's.
    pub(super) fn check(&self) -> Result<(), String> {
        for (name, filter) in self.query() {
            regexp::compile(filter)
                .map_err(|error| format!("Failed to compile {name} filter regexp: {error}"))?;
        }
        if self.tag.is_some() && self.service.is_none() {
            return Err("Cannot provide tag filter without service filter.".to_owned());
        }
        Ok(())
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "UPPERCASE")]
struct FiredEvent {
    id: String,
}

/// Fires the event. Messages and exit codes match Consul's.
pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    if let Err(text) = check(&args) {
        output.note(&text);
        return Ok(EXIT_FAILED);
    }
    let mut query = args.connection.query();
    query.extend(args.filters.query());
    let client = args.connection.client()?;
    let payload = args.payload.first().cloned().unwrap_or_default();
    let path = format!("/v1/event/fire/{}", escape(&args.name));
    let response = block_on(async { Ok(client.put(&path, &query, payload).await) })?;
    let Some(reply) = accepted(response, "Error firing event", output)? else {
        return Ok(EXIT_FAILED);
    };
    let fired: FiredEvent =
        serde_json::from_slice(&reply.body).context("cannot parse the agent's response")?;
    output.data(&format!("Event ID: {}\n", fired.id))?;
    Ok(EXIT_SUCCESS)
}

fn check(args: &Args) -> Result<(), String> {
    if args.name.is_empty() {
        return Err(format!("Event name must be specified\n\n{}", usage_of("event")));
    }
    args.filters.check()?;
    if args.payload.len() > 1 {
        return Err(format!("Too many command line arguments.\n\n{}", usage_of("event")));
    }
    Ok(())
}
