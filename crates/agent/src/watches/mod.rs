//! The watches of the agent's configuration.
//!
//! A handler runs as the agent's user and sees its environment. It does not get the agent's right to listen on low ports.

mod post;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::handler;
use corediscover_host::hint::causes;
use corediscover_host::tasks::Spawner;
use corediscover_model::watch::{Answer, Change, Follower};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

pub use self::post::Post;
use super::config::{WatchDefinition, WatchHandler};
use super::http::Inside;

/// The variable by which a handler learns the index of a change.
pub const INDEX_VARIABLE: &str = "CONSUL_INDEX";

/// Longest pause after a failure. An agent that asks itself burdens nobody, and while a cluster forms it has no leader yet.
const RETRY_MAX: Duration = Duration::from_secs(5);

/// What a handler gets: one line of JSON.
pub fn input(change: &Change) -> Vec<u8> {
    [&change.json[..], b"\n"].concat()
}

/// Who hears of changes, ready for work.
enum Ready {
    Run(handler::Line),
    Post(Post),
}

/// A watch that can begin.
pub(super) struct Prepared {
    definition: WatchDefinition,
    handler: Ready,
}

/// Prepares the watches of a configuration.
///
/// # Errors
/// If a URL is none.
pub(super) fn prepare(definitions: &[WatchDefinition]) -> anyhow::Result<Vec<Prepared>> {
    let prepare = |definition: &WatchDefinition| {
        let handler = match &definition.handler {
            WatchHandler::Run(line) => Ready::Run(line.clone()),
            WatchHandler::Post(settings) => Ready::Post(Post::new(settings)?),
        };
        Ok(Prepared { definition: definition.clone(), handler })
    };
    definitions.iter().map(prepare).collect()
}

/// The watches that run.
pub(super) struct Watches {
    api: Arc<Inside>,
    spawner: Spawner,
    running: Mutex<Vec<(WatchDefinition, CancellationToken)>>,
}

impl Watches {
    pub(super) fn new(api: Inside, spawner: Spawner) -> Self {
        Self { api: Arc::new(api), spawner, running: Mutex::default() }
    }

    /// Makes these the watches that run. Those that run already go on, so their handlers hear nothing twice.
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

/// Watches until `stop` is cancelled. A handler that runs then may finish.
async fn run(api: Arc<Inside>, definition: WatchDefinition, handler: Ready, stop: CancellationToken) {
    let mut follower = Follower::new(definition.watch);
    loop {
        let question = follower.question();
        let reply = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            reply = api.get(&question, definition.datacenter.as_deref(), &definition.token) => reply,
        };
        let answer = Answer { status: reply.status, index: reply.index, body: &reply.body };
        match follower.answered(answer) {
            Ok(None) => {}
            Ok(Some(change)) => {
                if let Err(error) = tell(&handler, &change).await {
                    tracing::error!("watch handler failed: {}", causes(&error));
                }
            }
            Err(error) => {
                let pause = follower.failed().min(RETRY_MAX);
                tracing::warn!("a watch got no answer, the next attempt is in {pause:?}: {error}");
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = tokio::time::sleep(pause) => {}
                }
            }
        }
    }
}

async fn tell(handler: &Ready, change: &Change) -> anyhow::Result<()> {
    let line = match handler {
        Ready::Run(line) => line,
        Ready::Post(post) => return post.send(change).await,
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
