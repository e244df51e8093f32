//! `corediscover watch`: prints the current data, or sends every change to a command or a URL.

use std::time::Duration;

use corediscover_agent::watches::{INDEX_VARIABLE, Post, input};
use corediscover_catalog::encoding::go;
use corediscover_catalog::watch::{Answer, Change, Follower, Parameters, Watch, WatchError};
use corediscover_client::{Client, ClientError, Reply};
use corediscover_host::handler::{self, GRACE, Handler, Line};
use corediscover_host::hint::{HINT_PREFIX, causes};
use rustix::process::Signal;

use super::connection::{ConnectionArgs, explain};
use super::signals::ForwardedSignals;
use super::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on};

/// Prefix of error messages, as in Consul.
const FAILED: &str = "Error querying Consul agent";
/// The agent's error while the servers are electing a leader, for example after boot.
const NO_LEADER: &str = "No cluster leader";

/// Arguments of `watch`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Type of data to watch: `key`, `keyprefix`, `services`, `nodes`, `service`, `checks`, `event`, `connect_roots`
    /// or `connect_leaf`.
    #[arg(long = "type", value_name = "TYPE", default_value = "", hide_default_value = true)]
    kind: String,
    /// Key to watch, for type `key`.
    #[arg(long, default_value = "", hide_default_value = true)]
    key: String,
    /// Key prefix to watch, for type `keyprefix`.
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// Name of the service, for types `service`, `checks` and `connect_leaf`.
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    service: String,
    /// Watch only instances with this tag, for type `service`; may be repeated.
    #[arg(long)]
    tag: Vec<String>,
    /// Watch only instances whose checks pass, for type `service`: true or false.
    #[arg(long = "passingonly", value_name = "BOOL")]
    only_passing: Option<bool>,
    /// Watch only checks in this state, for type `checks`.
    #[arg(long, default_value = "", hide_default_value = true)]
    state: String,
    /// Name of the event, for type `event` [default: all events].
    #[arg(long, default_value = "", hide_default_value = true)]
    name: String,
    /// Filter expression, for the catalog and health types.
    #[arg(long, value_name = "EXPRESSION", default_value = "", hide_default_value = true)]
    filter: String,
    /// Run the command in a shell (`SHELL`); `--shell=false` runs it directly.
    #[arg(
        long,
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    shell: Option<bool>,
    /// Command or URL that receives the current data and every change as JSON; a command gets it on standard
    /// input. Without one, the current data is printed.
    command: Vec<String>,
}

impl Args {
    fn parameters(&self) -> Parameters {
        Parameters {
            kind: self.kind.clone(),
            key: self.key.clone(),
            prefix: self.prefix.clone(),
            service: self.service.clone(),
            tags: self.tag.clone(),
            only_passing: self.only_passing,
            state: self.state.clone(),
            name: self.name.clone(),
            filter: self.filter.clone(),
        }
    }

    fn target(&self) -> anyhow::Result<Target> {
        Ok(match self.command.as_slice() {
            [] => Target::Output,
            [url] if url.starts_with("http://") || url.starts_with("https://") => {
                Target::Url(Post::to(url.clone())?)
            }
            words => Target::Command(line(words, self.shell)),
        })
    }
}

/// Builds the command from the trailing arguments: a shell script, or with `--shell=false` a program and its
/// arguments.
pub(super) fn line(words: &[String], shell: Option<bool>) -> Line {
    if shell == Some(false) {
        return Line::Program(words.to_vec());
    }
    Line::script_for(std::env::var_os("SHELL").as_deref(), words.join(" "))
}

/// Where changes are sent.
enum Target {
    Output,
    Command(Line),
    Url(Post),
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let watch = match Watch::new(args.parameters()) {
        Ok(watch) => watch,
        Err(error) => {
            output.note(&error.to_string());
            if error == WatchError::NoType {
                let kinds =
                    "key, keyprefix, services, nodes, service, checks, event, connect_roots or connect_leaf";
                output.note(&format!("\n{HINT_PREFIX}-type is one of {kinds}"));
            }
            return Ok(EXIT_FAILED);
        }
    };
    let target = args.target()?;
    let client = args.connection.client()?;
    let query = args.connection.query();
    block_on(async {
        let mut signals = ForwardedSignals::catch(&[Signal::INT, Signal::TERM])?;
        follow(&client, &query, Follower::new(watch), &target, &mut signals, output).await
    })
}

async fn follow(
    client: &Client,
    query: &[(&str, &str)],
    mut follower: Follower,
    target: &Target,
    signals: &mut ForwardedSignals,
    output: &mut Output,
) -> anyhow::Result<u8> {
    let mut has_responded = false;
    loop {
        let question = follower.question();
        let reply = tokio::select! {
            _ = signals.next() => return Ok(EXIT_SUCCESS),
            reply = client.watch(&question, query) => reply,
        };
        let delay = match take(&mut follower, reply) {
            Ok(change) => {
                has_responded = true;
                if let Some(change) = change
                    && let Some(code) = deliver(target, &change, signals, output).await?
                {
                    return Ok(code);
                }
                Duration::ZERO
            }
            Err(error) => {
                // An error on the first query is fatal, since the arguments may be wrong. The exception is a
                // watch with a handler, which keeps retrying while the cluster has no leader.
                let waits = !matches!(target, Target::Output) && causes(&error).contains(NO_LEADER);
                if !has_responded && !waits {
                    return Err(error);
                }
                let delay = follower.failed();
                output.note(&format!("{}; retrying in {delay:?}", causes(&error)));
                delay
            }
        };
        tokio::select! {
            _ = signals.next() => return Ok(EXIT_SUCCESS),
            () = tokio::time::sleep(delay) => {}
        }
    }
}

fn take(follower: &mut Follower, reply: Result<Reply, ClientError>) -> anyhow::Result<Option<Change>> {
    let reply = explain(reply, FAILED)?;
    // The follower decides whether a 404 is an error.
    let reply = if reply.status == 404 { reply } else { explain(reply.accepted(), FAILED)? };
    let response = Answer { status: reply.status, index: reply.index(), body: &reply.body };
    follower.answered(response).map_err(|error| anyhow::Error::new(error).context(FAILED))
}

/// Delivers a change. Returns the exit code if the watch should stop.
async fn deliver(
    target: &Target,
    change: &Change,
    signals: &mut ForwardedSignals,
    output: &mut Output,
) -> anyhow::Result<Option<u8>> {
    let failure = match target {
        Target::Output => {
            output.bytes(&[&go::indent(&change.json)[..], b"\n"].concat())?;
            return Ok(Some(EXIT_SUCCESS));
        }
        Target::Url(post) => tokio::select! {
            _ = signals.next() => return Ok(Some(EXIT_SUCCESS)),
            sent = post.send(change) => sent.err().map(|error| causes(&error)),
        },
        Target::Command(line) => {
            let mut command = handler::with_input(line.command());
            command.env(INDEX_VARIABLE, change.index.to_string());
            let mut running = match Handler::start(command) {
                Ok(running) => running,
                Err(error) => {
                    output.note(&format!("Error starting handler: {error}"));
                    return Ok(Some(EXIT_FAILED));
                }
            };
            let input = input(change);
            let ended = tokio::select! {
                signal = signals.next() => Err(signal),
                ended = running.finish(&input) => Ok(ended),
            };
            match ended {
                Err(signal) => {
                    running.end(signal, GRACE).await;
                    return Ok(Some(EXIT_SUCCESS));
                }
                Ok(Ok(status)) => handler::failure(status),
                Ok(Err(error)) => Some(error.to_string()),
            }
        }
    };
    Ok(failure.map(|failure| {
        output.note(&format!("Error executing handler: {failure}"));
        EXIT_FAILED
    }))
}
