//! Runs the watches defined in the agent's configuration.
//!
//! A handler runs as the agent's user and inherits its environment, but not its capability to bind privileged
//! ports.

mod post;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_agent_config::{WatchDefinition, WatchHandler};
use corediscover_catalog::watch::{Answer, Change, Follower};
use corediscover_host::handler;
use corediscover_host::hint::causes;
use corediscover_host::tasks::Spawner;
use corediscover_http::InProcessApi;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

pub use self::post::Post;

/// The environment variable that passes the index of a change to a handler.
pub const INDEX_VARIABLE: &str = "CONSUL_INDEX";

/// Maximum backoff after a failure. It is short, because the queries are in-process and cheap, and they fail
/// until a new cluster has a leader.
const RETRY_MAX: Duration = Duration::from_secs(5);

/// A handler's input: one line of JSON.
pub fn input(change: &Change) -> Vec<u8> {
    [&change.json[..], b"\n"].concat()
}

/// A validated watch handler.
enum PreparedHandler {
    Run(handler::Line),
    Post(Post),
}

/// A watch that is ready to start.
pub(super) struct Prepared {
    definition: WatchDefinition,
    handler: PreparedHandler,
}

/// Prepares the watches of a configuration.
///
/// # Errors
/// If the settings of an HTTP handler are invalid.
pub(super) fn prepare(definitions: &[WatchDefinition]) -> anyhow::Result<Vec<Prepared>> {
    let prepare = |definition: &WatchDefinition| {
        let handler = match &definition.handler {
            WatchHandler::Run(line) => PreparedHandler::Run(line.clone()),
            WatchHandler::Post(settings) => PreparedHandler::Post(Post::new(settings)?),
        };
        Ok(Prepared { definition: definition.clone(), handler })
    };
    definitions.iter().map(prepare).collect()
}

/// The running watches.
pub(super) struct Watches {
    api: Arc<InProcessApi>,
    spawner: Spawner,
    running: Mutex<Vec<(WatchDefinition, CancellationToken)>>,
}

impl Watches {
    pub(super) fn new(api: InProcessApi, spawner: Spawner) -> Self {
        Self { api: Arc::new(api), spawner, running: Mutex::default() }
    }

    /// Replaces the set of running watches. Unchanged watches keep running, so their handlers are not invoked
    /// twice for the same data.
    pub(super) fn set(&self, wanted: Vec<Prepared>) {
        let mut before = std::mem::take(&mut *self.running.lock());
        let mut running = Vec::with_capacity(wanted.len());
        for Prepared { definition, handler } in wanted {
            if let Some(position) = before.iter().position(|(known, _)| *known == definition) {
                running.push(before.swap_remove(position));
                continue;
            }
            let stop = CancellationToken::new();
            let watching = run(self.api.clone(), definition.clone(), handler, stop.clone());
            self.spawner.start_short("watch", watching);
            running.push((definition, stop));
        }
        for (_, stop) in before {
            stop.cancel();
        }
        *self.running.lock() = running;
    }
}

/// Runs a watch until `stop` is cancelled. A handler that is running at that point may finish.
async fn run(
    api: Arc<InProcessApi>,
    definition: WatchDefinition,
    handler: PreparedHandler,
    stop: CancellationToken,
) {
    let mut follower = Follower::new(definition.watch);
    let token = api.watch_token(definition.token);
    loop {
        let request = follower.question();
        let reply = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            reply = api.get(&request, definition.datacenter.as_deref(), &token) => reply,
        };
        let response = Answer { status: reply.status, index: reply.index, body: &reply.body };
        match follower.answered(response) {
            Ok(None) => {}
            Ok(Some(change)) => {
                if let Err(error) = invoke_handler(&handler, &change).await {
                    tracing::error!("watch handler failed: {}", causes(&error));
                }
            }
            Err(error) => {
                let pause = follower.failed().min(RETRY_MAX);
                let delay = corediscover_base::duration::format(pause);
                tracing::warn!("watch query failed, retrying in {delay}: {error}");
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = tokio::time::sleep(pause) => {}
                }
            }
        }
    }
}

async fn invoke_handler(handler: &PreparedHandler, change: &Change) -> anyhow::Result<()> {
    let line = match handler {
        PreparedHandler::Run(line) => line,
        PreparedHandler::Post(post) => return post.send(change).await,
    };
    let mut command = handler::with_input(line.command());
    command.env(INDEX_VARIABLE, change.index.to_string());
    let program = command.get_program().to_string_lossy().into_owned();
    let started = handler::start_unprivileged(command).await;
    let mut running = started.with_context(|| format!("cannot start {program}"))?;
    match handler::failure(running.finish(&input(change)).await?) {
        None => Ok(()),
        Some(failure) => anyhow::bail!("{line}: {failure}"),
    }
}
