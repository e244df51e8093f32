//! Recovery promises: a server promises not to recover the cluster while another server does. This keeps
//! remaining servers that can reach each other from forming two successors.
//!
//! A server asks all others for this promise before it forms a successor. The promise is saved on disk. It
//! holds until the recovering server yields by making the same promise to another server, until a majority of
//! the cluster commits another entry, or until an operator overrides it.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use corediscover_agent_core::codec::{RemoteError, decode, encode};
use corediscover_base::names::ClusterId;
use corediscover_host::disk::Disk;
use corediscover_host::files::{MODE_PRIVATE, read_if_there_on, write_atomic_on};
use corediscover_host::platform::Platform;
use corediscover_host::versioned::Format;
use corediscover_raft::consensus::{LogEnd, LogState, Server};
use corediscover_raft::rpc::messages::{PromiseAnswer, PromiseQuestion};
use corediscover_raft::rpc::{Answer, Handler, Hello, Request};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// File with the last promise.
const FILE: &str = "succession.json";
const FORMAT: Format = Format::new(1);

/// The last promise.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    /// The cluster whose quorum is lost.
    cluster: ClusterId,
    /// Node name of the server that may form the successor.
    founder: String,
    /// The end of this server's log when the promise was made. An entry committed after that position proves
    /// that a leader has a majority; an uncommitted one may come from a leader that has lost it.
    term: Option<u64>,
    index: u64,
}

/// This machine's recovery promises, and its own recovery attempt.
pub(crate) struct Promises {
    /// This machine's node name.
    name: String,
    disk: Arc<dyn Disk>,
    data: Option<PathBuf>,
    attempt: Mutex<Option<Attempt>>,
    /// Held while a request is handled, including the disk write.
    answering: Mutex<()>,
}

/// This machine's own attempt to form a successor.
#[derive(Debug, Default)]
struct Attempt {
    /// The server that this attempt yielded to.
    yielded: Option<String>,
    /// The attempt can no longer yield.
    settled: bool,
}

/// A guard for this machine's own attempt, which ends when the guard is dropped.
pub(super) struct OwnAttempt<'a>(&'a Promises);

impl Drop for OwnAttempt<'_> {
    fn drop(&mut self) {
        *self.0.attempt.lock() = None;
    }
}

impl OwnAttempt<'_> {
    /// Makes the attempt final. Fails with the name of the server that it has yielded to meanwhile.
    pub(super) fn settle(&self) -> Result<(), String> {
        let mut attempt = self.0.attempt.lock();
        let attempt = attempt.get_or_insert_default();
        if let Some(first) = attempt.yielded.clone() {
            return Err(first);
        }
        attempt.settled = true;
        Ok(())
    }
}

impl Promises {
    pub(crate) fn new(name: String, disk: Arc<dyn Disk>, data: Option<PathBuf>) -> Self {
        Self { name, disk, data, attempt: Mutex::default(), answering: Mutex::default() }
    }

    /// Begins an attempt. There is only one at a time.
    pub(super) fn begin(&self) -> OwnAttempt<'_> {
        *self.attempt.lock() = Some(Attempt::default());
        OwnAttempt(self)
    }

    /// The server that this machine promised may recover `cluster`, if the promise still holds. `committed`
    /// is the last position in the local log that is known to be committed.
    pub(super) fn made(&self, cluster: &ClusterId, committed: LogEnd) -> anyhow::Result<Option<String>> {
        let record = self.load()?.filter(|record| record.cluster == *cluster && record.founder != self.name);
        Ok(record.filter(|record| committed <= (record.term, record.index)).map(|record| record.founder))
    }

    /// Handles another server's request. Blocks while the disk writes.
    fn respond(
        &self,
        requester: &str,
        query: &PromiseQuestion,
        log: LogState,
    ) -> anyhow::Result<PromiseAnswer> {
        let _one_at_a_time = self.answering.lock();
        if self.goes_before(requester) {
            return Ok(PromiseAnswer::Recovering);
        }
        let made = self.made(&query.cluster, log.committed)?;
        if let Some(founder) = made.filter(|founder| founder != requester && !query.released) {
            return Ok(PromiseAnswer::Taken { founder });
        }
        // Yield before saving the promise, so that our own attempt cannot become final in the meantime.
        if !self.give_way(requester) {
            return Ok(PromiseAnswer::Recovering);
        }
        let (term, index) = log.end;
        self.save(&Record { cluster: query.cluster.clone(), founder: requester.to_owned(), term, index })?;
        Ok(PromiseAnswer::Promised)
    }

    /// Whether this machine's attempt takes precedence. Of two simultaneous attempts, the one with the
    /// alphabetically first node name continues; otherwise both could keep yielding to each other.
    fn goes_before(&self, requester: &str) -> bool {
        self.attempt.lock().as_ref().is_some_and(|own| own.settled || self.name.as_str() <= requester)
    }

    /// Yields this machine's attempt, if any, to `requester`. Returns `false` if the attempt is final or takes
    /// precedence.
    fn give_way(&self, requester: &str) -> bool {
        let mut attempt = self.attempt.lock();
        let Some(own) = &mut *attempt else { return true };
        if own.settled || self.name.as_str() <= requester {
            return false;
        }
        own.yielded = Some(requester.to_owned());
        true
    }

    fn load(&self) -> anyhow::Result<Option<Record>> {
        let Some(path) = self.data.as_ref().map(|data| data.join(FILE)) else { return Ok(None) };
        let Some(bytes) = read_if_there_on(&*self.disk, &path)? else { return Ok(None) };
        let advice =
            "remove the file if you are sure that no other server has recovered or will recover the cluster";
        FORMAT.decode(&bytes).map(Some).map_err(|error| error.about(&path, advice))
    }

    fn save(&self, record: &Record) -> anyhow::Result<()> {
        // A server without a data directory never forms a successor.
        let Some(path) = self.data.as_ref().map(|data| data.join(FILE)) else { return Ok(()) };
        // A repeated request must succeed even if the disk is full.
        if self.load()?.as_ref() == Some(record) {
            return Ok(());
        }
        write_atomic_on(&*self.disk, &path, &FORMAT.encode(record)?, MODE_PRIVATE)
    }
}

/// Handles requests for promises on a server.
pub(super) struct PromiseHandler {
    pub(super) promises: Arc<Promises>,
    pub(super) server: Server,
    pub(super) platform: Arc<dyn Platform>,
}

impl PromiseHandler {
    async fn respond(&self, peer: &Hello, request: &Request) -> Result<bytes::Bytes, RemoteError> {
        let query: PromiseQuestion = decode(&request.body)?;
        let leader = self.server.leader_changes().borrow().as_ref().map(|leader| leader.id);
        // A leader that has lost its quorum still sends heartbeats, and it may be the requester.
        if self.server.is_in_touch() && leader != Some(peer.node) {
            return encode(&PromiseAnswer::InTouch);
        }
        let log = self.server.log_state();
        let (promises, requester) = (self.promises.clone(), peer.name.clone());
        let response = self.platform.blocking(move || promises.respond(&requester, &query, log)).await;
        encode(
            &response
                .flatten()
                .map_err(|error| RemoteError::Failed(corediscover_host::hint::causes(&error)))?,
        )
    }
}

#[async_trait]
impl Handler for PromiseHandler {
    async fn call(&self, peer: &Hello, request: Request) -> Answer {
        Answer::One(self.respond(peer, &request).await)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use corediscover_base::names::ClusterId;
    use corediscover_host::disk::Disk as _;
    use corediscover_host::disk::simulated::SimulatedDisk;
    use corediscover_raft::consensus::{LogEnd, LogState};
    use corediscover_raft::rpc::messages::{PromiseAnswer, PromiseQuestion};

    use super::Promises;

    const END: LogEnd = (Some(3), 40);
    const LOG: LogState = LogState { end: END, committed: END };

    fn machine(name: &str, disk: &SimulatedDisk) -> Promises {
        disk.create_folder(Path::new("/data")).unwrap();
        Promises::new(name.to_owned(), Arc::new(disk.clone()), Some(Path::new("/data").to_owned()))
    }

    fn question(released: bool) -> PromiseQuestion {
        PromiseQuestion { cluster: ClusterId::from_random(1), released }
    }

    fn taken(founder: &str) -> PromiseAnswer {
        PromiseAnswer::Taken { founder: founder.to_owned() }
    }

    #[test]
    fn promise_survives_a_crash_until_it_is_released_or_a_majority_commits() {
        let disk = SimulatedDisk::new(1);
        let request_promise = |requester: &str, released, log| {
            machine("m", &disk).respond(requester, &question(released), log).unwrap()
        };
        assert_eq!(request_promise("b", false, LOG), PromiseAnswer::Promised);
        disk.lose_power(|_| false);
        assert_eq!(request_promise("a", false, LOG), taken("b"));
        assert_eq!(request_promise("b", false, LOG), PromiseAnswer::Promised, "a repeated request");
        assert_eq!(request_promise("a", true, LOG), PromiseAnswer::Promised);
        assert_eq!(request_promise("b", false, LOG), taken("a"));
        let longer = |committed| LogState { end: (Some(4), 41), committed };
        assert_eq!(
            request_promise("b", false, longer(END)),
            taken("a"),
            "a leader without a majority may still write"
        );
        assert_eq!(
            request_promise("b", false, longer((Some(4), 41))),
            PromiseAnswer::Promised,
            "a majority has committed an entry"
        );
        let own = machine("m", &disk).made(&ClusterId::from_random(1), (Some(4), 41)).unwrap();
        assert_eq!(own.as_deref(), Some("b"), "the promise also binds the server that made it");
        assert_eq!(
            machine("m", &disk).made(&ClusterId::from_random(2), END).unwrap(),
            None,
            "the promise applies to one cluster only"
        );
    }

    #[test]
    fn alphabetically_first_server_wins_between_simultaneous_attempts() {
        let (first, second) = (SimulatedDisk::new(1), SimulatedDisk::new(2));
        let (first, second) = (machine("a", &first), machine("b", &second));
        let (one, other) = (first.begin(), second.begin());
        assert_eq!(first.respond("b", &question(false), LOG).unwrap(), PromiseAnswer::Recovering);
        assert_eq!(second.respond("a", &question(false), LOG).unwrap(), PromiseAnswer::Promised);
        assert_eq!(other.settle(), Err("a".to_owned()));
        assert_eq!(one.settle(), Ok(()));
    }

    #[test]
    fn no_promise_is_made_once_the_local_attempt_is_final() {
        let disk = SimulatedDisk::new(1);
        let machine = machine("b", &disk);
        let own = machine.begin();
        own.settle().unwrap();
        assert_eq!(machine.respond("a", &question(true), LOG).unwrap(), PromiseAnswer::Recovering);
        drop(own);
        assert_eq!(machine.respond("a", &question(false), LOG).unwrap(), PromiseAnswer::Promised);
    }

    #[test]
    fn a_promise_that_cannot_be_saved_is_not_made() {
        let disk = SimulatedDisk::new(1);
        disk.set(|faults| faults.capacity = Some(0));
        let machine = machine("b", &disk);
        machine.respond("a", &question(false), LOG).unwrap_err();
        assert_eq!(machine.made(&ClusterId::from_random(1), END).unwrap(), None);
    }
}
