//! Manages the watchers for the queries of all templates. Each query is watched once, however many templates
//! use it.

use std::collections::HashMap;
use std::sync::Arc;

use corediscover_client::Client;
use corediscover_host::descriptors;
use corediscover_host::tasks::Spawner;
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::follower::{Follower, Update};
use super::query_name::QueryName;
use super::settings::QuerySettings;
use super::vault::{Destinations, Vault};
use crate::model::Question;

/// Maximum number of updates queued for the renderer. When the queue is full, followers block.
const QUEUED_UPDATES_MAX: usize = 256;
/// The number of queries at which the open file limit is raised, because each query has its own connection.
const USUAL_LIMIT: usize = 500;

/// The set of watched queries.
pub(super) struct Followers {
    client: Client,
    pub(super) vault: Arc<Vault>,
    settings: Arc<QuerySettings>,
    spawner: Spawner,
    followed: HashMap<Question, DropGuard>,
    listener: mpsc::Sender<Update>,
    news: mpsc::Receiver<Update>,
}

impl Followers {
    pub(super) fn new(client: Client, vault: Vault, settings: QuerySettings, spawner: Spawner) -> Self {
        let (listener, news) = mpsc::channel(QUEUED_UPDATES_MAX);
        Self {
            client,
            vault: Arc::new(vault),
            settings: Arc::new(settings),
            spawner,
            followed: HashMap::new(),
            listener,
            news,
        }
    }

    /// Starts watching a query, unless it is already watched. With `gives_up`, the follower may fail
    /// permanently if it gets no result. `destinations` are the files that may have the last certificate of `pkiCert`.
    pub(super) fn follow(
        &mut self,
        question: &Question,
        name: QueryName,
        gives_up: bool,
        destinations: Destinations,
    ) {
        if self.followed.contains_key(question) {
            return;
        }
        let end = CancellationToken::new();
        let follower =
            Follower::new(self.client.clone(), self.settings.clone(), question.clone(), name, gives_up);
        let following = follower.with_vault(&self.vault, destinations).run(self.listener.clone());
        self.followed.insert(question.clone(), end.clone().drop_guard());
        if self.followed.len() == USUAL_LIMIT {
            descriptors::raise_limit();
        }
        self.spawner.start_short("question", async move {
            tokio::select! {
                () = end.cancelled() => {}
                () = following => {}
            }
        });
    }

    /// Stops watching a query.
    pub(super) fn forget(&mut self, question: &Question) {
        self.followed.remove(question);
    }

    /// Waits for the next update to a query that is still watched.
    pub(super) async fn next(&mut self) -> Update {
        loop {
            match self.news.recv().await {
                Some(news) if self.followed.contains_key(&news.question) => return news,
                Some(_) => {}
                // `self` holds a sender, so the channel never closes.
                None => std::future::pending().await,
            }
        }
    }

    /// Like [`Self::next`], but returns `None` instead of waiting.
    pub(super) fn waiting(&mut self) -> Option<Update> {
        loop {
            let news = self.news.try_recv().ok()?;
            if self.followed.contains_key(&news.question) {
                return Some(news);
            }
        }
    }
}
