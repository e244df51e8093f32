//! `corediscover explain`: shows why a name does or does not resolve.

mod containers;
mod text;

use super::connection::{self, ConnectionArgs};
use super::{EXIT_FAILED, EXIT_FINE, Output, block_on};
use crate::client::{Client, ClientError, Reply, escape};
use crate::hint::{advise, causes};
use crate::model::explain::{Chain, Explanation, Kind};

/// API path, to which the name is appended.
const PATH: &str = "/v1/agent/explain/";

/// Maximum length of a check's output in a one-line summary.
const SHORT_OUTPUT_CHARS_MAX: usize = 100;

/// Hint for a name that is not registered.
const ELSEWHERE: &str =
    "hint: an unregistered container is visible only on its own machine: run this command there as root";

/// Hint for a name that ACLs may be hiding.
const HIDDEN: &str = "hint: ACLs may be hiding this name: pass a token that can read it with -token-file or \
                      CONSUL_HTTP_TOKEN_FILE";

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
    /// Service, node, prepared query, container, or full DNS name such as `web.service.consul` [default:
    /// everything that is missing from DNS].
    name: Option<String>,
}

/// Prints the explanation. Exits with status 1 if anything is missing from DNS.
pub(crate) fn run(args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    let client = args.connection.client()?;
    let name = args.name.as_deref().unwrap_or_default();
    let (explanation, may_be_hidden, unseen) = block_on(async {
        let (mut explanation, may_be_hidden) = ask(&client, name, &args.connection).await?;
        let added = containers::add(&mut explanation, &client, args.docker_host.as_deref()).await;
        Ok((explanation, may_be_hidden, added.err()))
    })?;
    let text =
        if args.json { serde_json::to_string_pretty(&explanation)? + "\n" } else { text::text(&explanation) };
    output.data(&text)?;
    if explanation.kind != Kind::Nothing && explanation.chains.iter().all(|chain| chain.in_dns) {
        return Ok(EXIT_FINE);
    }
    if explanation.kind == Kind::Nothing && may_be_hidden {
        output.note(HIDDEN);
    } else if let Some(why) = unseen {
        output.note(&format!("could not inspect this machine's containers: {}", causes(&why)));
    } else if explanation.kind == Kind::Nothing
        && !explanation.subject.is_empty()
        && explanation.suggestions.is_empty()
    {
        output.note(ELSEWHERE);
    }
    Ok(EXIT_FAILED)
}

/// Fetches the agent's explanation, and whether ACLs may have filtered it.
async fn ask(client: &Client, name: &str, args: &ConnectionArgs) -> anyhow::Result<(Explanation, bool)> {
    let path = format!("{PATH}{}", escape(name.trim()));
    let answer = client.get(&path, &args.query()).await.and_then(Reply::accepted).and_then(|reply| {
        let may_be_hidden = reply.is_filtered() || !args.has_token() && reply.denies_by_default();
        Ok((reply.json(&path)?, may_be_hidden))
    });
    let is_old = matches!(&answer, Err(ClientError::Status { code: 404, .. }));
    connection::explain(answer, "cannot explain the name").map_err(|error| {
        if is_old {
            advise(error, "the agent is too old for `explain`: upgrade it, or query another agent")
        } else {
            error
        }
    })
}

/// Returns the instances that are missing from DNS, and how many more the agent omitted, for `status`. The
/// list is empty if the agent is too old to report them.
pub(super) async fn hidden(client: &Client) -> Result<(Vec<Chain>, usize), ClientError> {
    match client.get_json::<Explanation>(PATH, &[("stale", "")]).await {
        Err(ClientError::Status { .. }) => Ok((Vec::new(), 0)),
        found => found.map(|found| (found.chains, found.omitted)),
    }
}

/// Summarises in one line why an instance is missing from DNS.
pub(super) fn in_short(chain: &Chain) -> String {
    let why = chain.missing().map_or("", |link| &link.text);
    let mut line = format!("{}: {why}", text::title(chain));
    if let Some(output) = chain.missing().and_then(|link| link.output.lines().next()) {
        let mut characters = output.chars();
        line.push_str(": ");
        line.extend(characters.by_ref().take(SHORT_OUTPUT_CHARS_MAX));
        line.extend(characters.next().map(|_| '…'));
    }
    super::table::visible(&line)
}
