//! Piggybacks the commit index on the next entry while writes arrive in quick succession.
//!
//! Raft notifies each follower of a commit with an empty `AppendEntries` request, and the next entry waits
//! for the response. For a client that writes sequentially, as a lock does, that doubles the number of
//! requests. The commit of an isolated write is sent at once.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use openraft::raft::AppendEntriesRequest;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::types::TypeConfig;

/// Entries that are sent within this time of each other form a series. This is also the longest time that a
/// commit notice is delayed.
const SERIES_GAP: Duration = Duration::from_millis(2);

type Request = AppendEntriesRequest<TypeConfig>;

/// The requests for one follower.
struct Requests<S> {
    input: S,
    urgent: Arc<Notify>,
    last_entries: Option<Instant>,
    /// The time until which the next entry of a series is expected.
    expected_until: Option<Instant>,
}

/// Filters out commit notices that a later request supersedes. `urgent` cancels the wait for that later
/// request.
pub(super) fn merged<S>(input: S, urgent: Arc<Notify>) -> impl Stream<Item = Request> + Send + Unpin + 'static
where
    S: Stream<Item = Request> + Send + Unpin + 'static,
{
    let requests = Requests { input: input.fuse(), urgent, last_entries: None, expected_until: None };
    Box::pin(futures_util::stream::unfold(requests, |mut requests| async move {
        requests.next().await.map(|request| (request, requests))
    }))
}

impl<S: Stream<Item = Request> + Unpin> Requests<S> {
    async fn next(&mut self) -> Option<Request> {
        let mut request = self.input.next().await?;
        if request.entries.is_empty()
            && let Some(until) = self.expected_until.take()
        {
            // A later request starts at the same log position, and its commit index is at least as high.
            tokio::select! {
                biased;
                later = self.input.next() => request = later.unwrap_or(request),
                () = self.urgent.notified() => {}
                () = sleep_until(until) => {}
            }
        }
        if !request.entries.is_empty() {
            let now = Instant::now();
            let is_series = self.last_entries.replace(now).is_some_and(|last| now - last < SERIES_GAP);
            self.expected_until = is_series.then_some(now + SERIES_GAP);
        }
        Some(request)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use futures_util::StreamExt as _;
    use openraft::EntryPayload;
    use tokio::sync::Notify;
    use tokio::time::{Instant, sleep_until};

    use super::{Request, merged};
    use crate::consensus::types::{Entry, LogId, Vote};

    /// The time of a request in milliseconds, whether it has an entry, and its commit index.
    type Sent = (u64, bool, u64);

    /// Returns the requests that the follower receives if a read starts waiting for it at `urgent_at`.
    async fn sent(made: &'static [Sent], urgent_at: u64) -> Vec<Sent> {
        let begin = Instant::now();
        let at = move |milliseconds| sleep_until(begin + Duration::from_millis(milliseconds));
        let input = futures_util::stream::iter(made).then(move |&(time, has_entry, commit)| async move {
            at(time).await;
            let entry = Entry { log_id: LogId::new_term_index(1, commit + 1), payload: EntryPayload::Blank };
            let last = Some(LogId::new_term_index(1, commit));
            let entries = has_entry.then_some(entry).into_iter().collect();
            Request { vote: Vote::new_committed(1, 1), prev_log_id: last, entries, leader_commit: last }
        });
        let urgent = Arc::new(Notify::new());
        let output = merged(Box::pin(input), Arc::clone(&urgent)).map(|request| {
            let time = u64::try_from(begin.elapsed().as_millis()).unwrap();
            (time, !request.entries.is_empty(), request.leader_commit.unwrap().index)
        });
        let reading = async {
            at(urgent_at).await;
            urgent.notify_waiters();
        };
        tokio::join!(output.collect(), reading).0
    }

    #[tokio::test(start_paused = true)]
    async fn commits_of_isolated_writes_are_sent_immediately() {
        let made = &[(0, true, 0), (0, false, 1), (9, true, 1), (9, false, 2), (20, true, 2)];
        assert_eq!(sent(made, 99).await, made);
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_last_commit_of_a_series_gets_its_own_request() {
        let made = &[(0, true, 0), (1, true, 1), (1, false, 2), (2, true, 2), (2, false, 3), (20, true, 3)];
        let series = [(0, true, 0), (1, true, 1), (2, true, 2)];
        assert_eq!(sent(made, 99).await, [&series[..], &[(4, false, 3), (20, true, 3)]].concat());
        assert_eq!(sent(made, 3).await, [&series[..], &[(3, false, 3), (20, true, 3)]].concat());
        assert_eq!(
            sent(&made[..5], 99).await,
            [&series[..], &[(2, false, 3)]].concat(),
            "the last commit notice is sent when the input ends"
        );
    }
}
