//! `corediscover explain`: shows why a name does or does not resolve.

mod containers;
mod text;
mod units;

use std::collections::BTreeMap;

use corediscover_base::url::escape;
use corediscover_catalog::schedule::overview::{Overview, UnitView};
use corediscover_client::Client;
use corediscover_dns::explain::{Explanation, Kind, Link, State, Step};
use corediscover_doctor::status::instances::EXPLAIN_PATH;
use corediscover_fleet::model::schedule::whole_name;
use corediscover_host::hint::causes;

use super::connection::{self, ConnectionArgs, READ_INSTANCES, note_filtering};
use super::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on, hints, remote};

/// Hint for a name that is not registered.
const ELSEWHERE: &str =
    "hint: an unregistered container is visible only on its own machine: run this command there as root";

/// Hint for a name that ACLs may be hiding.
const HIDDEN: &str = "hint: ACLs may be hiding this name from you, even if it is in the catalog and in DNS: pass a token \
                      that has `service:read` and `node:read` with --token-file or CONSUL_HTTP_TOKEN_FILE";

/// Arguments of `explain`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Docker URL, used to inspect containers if the agent is on this machine [default: the standard socket].
    #[arg(long, value_name = "URL", env = "DOCKER_HOST")]
    docker_host: Option<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    /// Service, node, prepared query, container, unit, or full DNS name such as `web.service.consul` [default:
    /// everything that is missing from DNS].
    name: Option<String>,
}

#[derive(serde::Serialize)]
struct Document<'a> {
    #[serde(flatten)]
    explanation: &'a Explanation,
    #[serde(rename = "Units", skip_serializing_if = "BTreeMap::is_empty")]
    units: &'a BTreeMap<String, UnitView>,
}

/// Prints the explanation. Exits with status 1 if anything is missing from DNS.
pub(crate) fn run(args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    args.connection.imply_cluster()?;
    let client = args.connection.client()?;
    let name = args.name.as_deref().unwrap_or_default();
    // This machine's containers and units explain nothing about another datacenter.
    let is_remote = block_on(async { Ok(client.other_datacenters().await) })?.iter().any(|other| {
        args.connection.datacenter.as_ref() == Some(other)
            || name.split('.').skip(2).any(|label| label.eq_ignore_ascii_case(other))
    });
    let (explanation, unseen) = block_on(async {
        let mut explanation = fetch(&client, name, &args.connection).await?;
        // The agent does not consider ACL rules that hide single nodes.
        let may_hide = client.may_be_filtered();
        explanation.allow_for_acls(may_hide && explanation.kind == Kind::Nothing, |_| may_hide);
        if is_remote || remote::tunnel().is_some() {
            return Ok((explanation, None));
        }
        let added = containers::add(&mut explanation, &client, args.docker_host.as_deref()).await;
        Ok((explanation, added.err()))
    })?;
    let related = if is_remote {
        Ok(Overview::default())
    } else {
        block_on(async { Ok(units::related(&client, name, &explanation.subject).await) })?
    };
    let related =
        connection::explain(related, "could not read the scheduler's units").unwrap_or_else(|error| {
            output.note(&corediscover_host::hint::answer(&error));
            Overview::default()
        });
    // A name such as `web@1`, or that of an application or of a unit without services, is not meant to be in DNS.
    let unit = related.units.get(&whole_name(name)).filter(|_| explanation.kind == Kind::Nothing);
    let is_application = explanation.kind == Kind::Nothing && related.applications().contains_key(name);
    let is_unit =
        is_application || unit.is_some_and(|unit| name.contains(['@', '.']) || unit.services.is_empty());
    output.data(&if args.json {
        serde_json::to_string_pretty(&Document { explanation: &explanation, units: &related.units })? + "\n"
    } else if is_unit {
        hints::complete(units::text(&related).trim_start()).into_owned()
    } else {
        hints::complete(&(text::text(&explanation) + &units::text(&related))).into_owned()
    })?;
    if is_unit {
        return Ok(if related.units.values().any(units::has_problem) { EXIT_FAILED } else { EXIT_SUCCESS });
    }
    // An instance of this agent seems to be missing from the catalog if the token may not read its node.
    let is_unlisted = |link: &Link| link.step == Step::Catalog && link.state == State::Missing;
    let is_absent = explanation.kind == Kind::Nothing
        || explanation.chains.iter().flat_map(|chain| &chain.links).any(is_unlisted);
    if is_absent && client.may_be_filtered() {
        output.note(HIDDEN);
        return Ok(EXIT_FAILED);
    }
    note_filtering(&client, READ_INSTANCES, output);
    // The name of an application's service is known even while it has no replica.
    let has_no_replica = explanation.kind == Kind::Service && explanation.chains.is_empty();
    let is_empty =
        explanation.kind == Kind::Nothing || explanation.is_query_without_result() || has_no_replica;
    if !is_empty && explanation.chains.iter().all(|chain| chain.in_dns) {
        return Ok(EXIT_SUCCESS);
    }
    if let Some(why) = unseen {
        output.note(&format!("could not inspect this machine's containers: {}", causes(&why)));
    } else if explanation.kind == Kind::Nothing
        && !explanation.subject.is_empty()
        && explanation.suggestions.is_empty()
    {
        output.note(ELSEWHERE);
    }
    Ok(EXIT_FAILED)
}

/// Fetches the agent's explanation.
async fn fetch(client: &Client, name: &str, args: &ConnectionArgs) -> anyhow::Result<Explanation> {
    let path = format!("{EXPLAIN_PATH}{}", escape(name.trim()));
    let response = client.get_json::<Explanation>(&path, &args.query()).await;
    connection::explain(response, "cannot explain the name")
}
