//! The questions of all templates: each is followed once, whoever asks it.

use std::collections::HashMap;
use std::sync::Arc;

use corediscover_client::Client;
use corediscover_host::descriptors;
use corediscover_host::tasks::Spawner;
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::follower::{Follower, News};
use super::settings::Asking;
use crate::model::Question;

/// News that wait for the renderer; beyond this, followers wait.
const NEWS_WAITING_MAX: usize = 256;
/// So many questions fit into the usual limit on open files: each has a connection of its own.
const USUAL_LIMIT: usize = 500;

/// The questions that are followed.
pub(super) struct Questions {
    client: Client,
    asking: Arc<Asking>,
    spawner: Spawner,
    followed: HashMap<Question, DropGuard>,
    listener: mpsc::Sender<News>,
    news: mpsc::Receiver<News>,
}

impl Questions {
    pub(super) fn new(client: Client, asking: Asking, spawner: Spawner) -> Self {
        let (listener, news) = mpsc::channel(NEWS_WAITING_MAX);
        Self { client, asking: Arc::new(asking), spawner, followed: HashMap::new(), listener, news }
    }

    /// Follows a question if nobody does yet. `gives_up` allows the error that there is no answer.
    pub(super) fn follow(&mut self, question: &Question, gives_up: bool) {
        if self.followed.contains_key(question) {
            return;
        }
        let end = CancellationToken::new();
        let follower = Follower::new(self.client.clone(), self.asking.clone(), question.clone(), gives_up);
        let following = follower.run(self.listener.clone());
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

    /// Follows a question no more.
    pub(super) fn forget(&mut self, question: &Question) {
        self.followed.remove(question);
    }

    /// The next news about a question that is still followed.
    pub(super) async fn next(&mut self) -> News {
        loop {
            match self.news.recv().await {
                Some(news) if self.followed.contains_key(&news.question) => return news,
                Some(_) => {}
                // This value has a sender itself, so the channel stays open.
                None => std::future::pending().await,
            }
        }
    }

    /// As [`Questions::next`], but only what has already come.
    pub(super) fn waiting(&mut self) -> Option<News> {
        loop {
            let news = self.news.try_recv().ok()?;
            if self.followed.contains_key(&news.question) {
                return Some(news);
            }
        }
    }
}
