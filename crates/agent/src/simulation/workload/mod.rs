//! Simulated users of a cluster. They constantly write unique values, read in every mode, register services and run
//! blocking queries. Their results are compared with what was committed.

mod reads;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use corediscover_agent_core::codec::encode;
use corediscover_agent_core::handle::{
    Consensus, NoLeader, ProposeError, ReadMode, Replica, ServerRead, Topic, blocking,
};
use corediscover_base::names::ClusterId;
use corediscover_catalog::state::{
    Catalog, Command, Condition, KvDelete, KvQuery, KvRows, KvWrite, NodeRegistration, Registration, Reply,
    ServerQuery, Service,
};
use corediscover_host::simulation::running;
use corediscover_host::tasks::Spawner;
use histories::chance::Chance;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::cluster_history::ClusterHistory;
use super::oracle::Oracle;
use crate::AgentState;
use crate::role::Roles;

/// The KV keys in use. There are few, so that writers conflict.
const KEYS: [&str; 3] = ["a", "a/b", "c"];
/// Maximum delay between two requests of a user, in milliseconds.
const PAUSE_MAX: usize = 100;

/// The result of a request.
#[derive(Debug, Clone)]
enum Outcome {
    /// Acknowledged. The flag is whether the write's condition was met.
    Written(bool),
    /// Certainly not written.
    Refused,
    /// Unknown whether it was written.
    Uncertain,
    /// The value that was read.
    Value(Option<Bytes>),
    /// The read failed.
    Nothing,
}

#[derive(Debug, Clone)]
struct Operation {
    started_at: Instant,
    /// The cluster of the agent that received the request.
    cluster: Option<ClusterId>,
    received: Instant,
    what: Request,
    reported: Outcome,
}

#[derive(Debug, Clone)]
enum Request {
    Write { key: Option<&'static str>, command: Bytes },
    Read { key: &'static str, mode: ReadMode },
}

/// A pending blocking query.
struct BlockingQuery {
    process: u64,
    replica: Arc<Replica>,
    roles: Arc<Roles>,
    /// Raft id of the agent when the wait began, if it was a server with all data.
    server: Option<u64>,
    topic: Topic,
    /// The content when the wait began.
    shown: String,
    since: Instant,
}

impl BlockingQuery {
    /// Whether the query no longer expects a wake-up. Only servers hold KV entries. When a server becomes a
    /// client, its KV queries are cancelled without a wake-up, and a client forwards such queries instead of
    /// using its replica.
    fn is_over(&self) -> bool {
        let for_keys = matches!(self.topic, Topic::Key(_) | Topic::KeyPrefix(_));
        for_keys && (self.server.is_none() || whole_server(&self.roles) != self.server)
    }
}

/// The Raft id, if this is a server with the full state.
fn whole_server(roles: &Roles) -> Option<u64> {
    roles.is_whole_server().then(|| roles.part().raft_id)
}

/// The parts of an agent that users access.
#[derive(Clone)]
pub(super) struct Access {
    pub(super) process: u64,
    pub(super) roles: Arc<Roles>,
    pub(super) consensus: Arc<dyn Consensus>,
    pub(super) gone: CancellationToken,
    pub(super) replica: Arc<Replica>,
    pub(super) state: watch::Receiver<AgentState>,
    pub(super) spawner: Spawner,
}

impl Access {
    /// Runs `work` in the agent's process. Returns `None` if the process exits first.
    pub(super) async fn within<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let process = running::within(self.process, work);
        tokio::select! {
            biased;
            () = self.gone.cancelled() => None,
            done = process => Some(done),
        }
    }
}

/// All simulated users.
#[derive(Clone, Default)]
pub(super) struct Users {
    inner: Arc<Mutex<Inner>>,
}

#[derive(Default)]
struct Inner {
    /// By machine; `None` where no agent runs.
    access: Vec<Option<Access>>,
    done: Vec<Operation>,
    /// Number of results that [`Users::check_acknowledged`] has checked.
    checked: usize,
    waiting: BTreeMap<u64, BlockingQuery>,
    /// Each user's pending request: its start, the process and the kind.
    asking: BTreeMap<u64, (Instant, u64, &'static str)>,
    /// The users' tasks.
    at_work: Vec<AbortHandle>,
    stop: bool,
}

impl Users {
    pub(super) fn set_access(&self, access: Vec<Option<Access>>) {
        self.inner.lock().access = access;
    }

    pub(super) fn access(&self, machine: usize) -> Option<Access> {
        self.inner.lock().access.get(machine)?.clone()
    }

    /// Stops the users from starting new requests.
    pub(super) fn stop(&self) {
        self.inner.lock().stop = true;
    }

    /// Whether any request is pending or about to start.
    pub(super) fn are_at_work(&self) -> bool {
        self.inner.lock().at_work.iter().any(|user| !user.is_finished())
    }

    /// Number of successful requests.
    pub(super) fn acknowledged(&self) -> usize {
        let inner = self.inner.lock();
        inner
            .done
            .iter()
            .filter(|done| matches!(done.reported, Outcome::Written(true) | Outcome::Value(_)))
            .count()
    }

    /// Describes the pending requests and their age.
    pub(super) fn pending(&self) -> String {
        let inner = self.inner.lock();
        let pending = inner.asking.iter().map(|(user, (since, process, what))| {
            format!(
                "user {user} has been waiting for a {what} at process {process} for {:?}",
                since.elapsed()
            )
        });
        pending.collect::<Vec<_>>().join("; ")
    }

    pub(super) fn start(&self, users: u64, watchers: u64, seed: u64) {
        for user in 0..users {
            let (this, rng) = (self.clone(), Chance::new(seed ^ (user << 32)));
            let user = running::spawn(this.use_it(user, rng));
            self.inner.lock().at_work.push(user.abort_handle());
        }
        for watcher in 0..watchers {
            let (this, rng) = (self.clone(), Chance::new(!seed ^ (watcher << 32)));
            running::spawn(this.watch(watcher, rng));
        }
    }

    /// Picks a random running agent.
    pub(super) fn pick(&self, rng: &mut Chance) -> Option<Access> {
        let inner = self.inner.lock();
        let running: Vec<&Access> = inner.access.iter().flatten().collect();
        if running.is_empty() { None } else { Some(running[rng.below(running.len())].clone()) }
    }

    async fn use_it(self, user: u64, mut rng: Chance) {
        let mut number = 0_u64;
        while !self.inner.lock().stop {
            tokio::time::sleep(Duration::from_millis(1 + rng.below(PAUSE_MAX) as u64)).await;
            let Some(access) = self.pick(&mut rng) else { continue };
            number += 1;
            let key = rng.pick(&KEYS);
            let started_at = Instant::now();
            let cluster = access.replica.load().cluster().cloned();
            let kind = rng.below(10);
            let what = ["write", "delete", "registration", "read"][kind.clamp(4, 7) - 4];
            self.inner.lock().asking.insert(user, (started_at, access.process, what));
            let (what, reported) = match kind {
                0..=4 => {
                    let value = Bytes::from(format!("{user}-{number}"));
                    let condition = match rng.below(4) {
                        0 => {
                            let rows =
                                access.replica.load().kv_query(&KvQuery::Get { key: key.to_owned() }).rows;
                            let KvRows::Entries(entries) = rows else { continue };
                            Condition::ModifyIndex(entries.first().map_or(0, |entry| entry.modify_index))
                        }
                        _ => Condition::None,
                    };
                    let write = KvWrite { key: key.to_owned(), value, flags: 0, condition };
                    write_it(&access, Some(key), Command::KvWrite(write)).await
                }
                5 => {
                    // A unique number makes each command unique; no key has such a high index.
                    let modify_index = rng.one_in(3).then_some((1 << 40) + (user << 32) + number);
                    let delete = KvDelete { key: key.to_owned(), recurse: false, modify_index };
                    write_it(&access, Some(key), Command::KvDelete(delete)).await
                }
                6 => {
                    let service = Service {
                        id: format!("web-{}", rng.below(3)),
                        name: "web".to_owned(),
                        port: u16::try_from(number % 60_000).unwrap(),
                        meta: BTreeMap::from([("by".to_owned(), format!("{user}-{number}"))]),
                        ..Service::default()
                    };
                    let node = NodeRegistration {
                        node: "elsewhere".to_owned(),
                        address: "10.9.9.9".to_owned(),
                        ..NodeRegistration::default()
                    };
                    let registration =
                        Registration { node, service: Some(service), ..Registration::default() };
                    write_it(&access, None, Command::Register(Box::new(registration))).await
                }
                _ => {
                    let mode = rng.pick(&[ReadMode::Default, ReadMode::Consistent, ReadMode::Stale]);
                    let query = ServerQuery::Keys(KvQuery::Get { key: key.to_owned() });
                    let read = access.consensus.read(ServerRead::new(query, mode));
                    let read = access.within(read).await.unwrap_or(Err(NoLeader.into()));
                    let reported = match read {
                        Ok((response, _)) => {
                            let KvRows::Entries(entries) = response.rows.into_keys() else { continue };
                            Outcome::Value(entries.first().map(|entry| entry.value.clone()))
                        }
                        Err(_) => Outcome::Nothing,
                    };
                    (Request::Read { key, mode }, reported)
                }
            };
            self.inner.lock().asking.remove(&user);
            running::note((20, user, number, reported.to_hash()));
            let done = Operation { started_at, cluster, received: Instant::now(), what, reported };
            self.inner.lock().done.push(done);
        }
    }

    async fn watch(self, watcher: u64, mut rng: Chance) {
        while !self.inner.lock().stop {
            tokio::time::sleep(Duration::from_millis(1 + rng.below(20) as u64)).await;
            let Some(access) = self.pick(&mut rng) else { continue };
            let topic = match rng.below(if access.roles.is_whole_server() { 4 } else { 2 }) {
                0 => Topic::Service("web".into()),
                1 => Topic::Nodes,
                2 => Topic::KeyPrefix("a".into()),
                _ => Topic::Key(rng.pick(&KEYS).into()),
            };
            for _ in 0..4 {
                let (index, shown) = observe(&access.replica.load(), &topic);
                let waiting = BlockingQuery {
                    process: access.process,
                    replica: access.replica.clone(),
                    roles: access.roles.clone(),
                    server: whole_server(&access.roles),
                    topic: topic.clone(),
                    shown,
                    since: Instant::now(),
                };
                self.inner.lock().waiting.insert(watcher, waiting);
                let wait = Duration::from_millis(200 + rng.below(3000) as u64);
                let read = |catalog: &Catalog| (observe(catalog, &topic).0, ());
                let waited = blocking(&access.replica, topic.clone(), index, wait, read);
                let now = access.within(waited).await.map(|(now, ())| now);
                self.inner.lock().waiting.remove(&watcher);
                running::note((21, watcher, now));
                if now.is_none() {
                    break;
                }
            }
        }
    }

    /// Checks that no blocking query missed a change.
    pub(super) async fn check_watchers(&self) {
        let late = |inner: &Inner| -> Vec<(u64, Instant)> {
            let waiting = inner
                .waiting
                .iter()
                .filter(|(_, waiting)| !running::is_paused(waiting.process) && !waiting.is_over())
                .filter(|(_, waiting)| observe(&waiting.replica.load(), &waiting.topic).1 != waiting.shown);
            waiting.map(|(watcher, waiting)| (*watcher, waiting.since)).collect()
        };
        let suspected = late(&self.inner.lock());
        if suspected.is_empty() {
            return;
        }
        // The change may have happened just now.
        tokio::time::sleep(Duration::from_millis(2)).await;
        let inner = self.inner.lock();
        for one in late(&inner) {
            let waiting = &inner.waiting[&one.0];
            let shown = waiting.process;
            assert!(
                !suspected.contains(&one),
                "a watcher of {:?} at process {shown} missed a change",
                waiting.topic
            );
        }
    }

    /// Checks that the writes acknowledged since the last call are committed. Committed entries never change.
    pub(super) fn check_acknowledged(&self, oracle: &Oracle) {
        let mut inner = self.inner.lock();
        let all = inner.done.len();
        let since = std::mem::replace(&mut inner.checked, all);
        let mut new = inner.done[since..].iter().filter_map(|done| match (&done.what, &done.reported) {
            (Request::Write { command, .. }, Outcome::Written(_)) => Some((command, done)),
            _ => None,
        });
        let Some(first) = new.next() else { return };
        let committed: Vec<_> = oracle.histories_since(None).map(ClusterHistory::places).collect();
        for (command, done) in std::iter::once(first).chain(new) {
            let found = committed.iter().any(|places| places.contains_key(command));
            assert!(found, "an acknowledged write is lost: {done:?}");
        }
    }

    /// Compares all results with the committed data. An acknowledged write must be in the current cluster,
    /// unless it was in a cluster that lost its quorum and was stored only on the lost servers.
    pub(super) fn check(&self, oracle: &Oracle) {
        let inner = self.inner.lock();
        let mut places: BTreeMap<Bytes, BTreeSet<(u64, u64)>> = BTreeMap::new();
        for line in oracle.histories_since(None) {
            for (command, at) in line.places() {
                places.entry(command).or_default().extend(at);
            }
        }
        let mut repeated: BTreeMap<&Bytes, usize> = BTreeMap::new();
        for done in &inner.done {
            if let Request::Write { command, .. } = &done.what {
                let times = repeated.entry(command).or_default();
                *times += usize::from(!matches!(done.reported, Outcome::Refused));
            }
        }
        for done in &inner.done {
            let Request::Write { command, .. } = &done.what else { continue };
            let found = places.get(command).map_or(0, BTreeSet::len);
            match done.reported {
                Outcome::Written(_) => assert!(found >= 1, "an acknowledged write is lost: {done:?}"),
                Outcome::Refused if repeated[command] == 0 => {
                    assert_eq!(found, 0, "a write that was reported as failed was committed: {done:?}");
                }
                _ => {}
            }
            assert!(found <= repeated[command], "a write was committed more than once: {done:?}");
        }
        for key in KEYS {
            reads::check_key(&inner.done, key, oracle);
        }
    }
}

impl Outcome {
    fn to_hash(&self) -> (u8, Option<&[u8]>) {
        match self {
            Self::Written(done) => (u8::from(*done), None),
            Self::Refused => (2, None),
            Self::Uncertain => (3, None),
            Self::Value(value) => (4, value.as_deref()),
            Self::Nothing => (5, None),
        }
    }
}

async fn write_it(access: &Access, key: Option<&'static str>, command: Command) -> (Request, Outcome) {
    let bytes = encode(&command).expect("a command");
    let proposed = access.within(access.consensus.propose(command)).await;
    let proposed = proposed.unwrap_or_else(|| Err(ProposeError::Uncertain("the agent is gone".to_owned())));
    let reported = match proposed {
        Ok(Reply::Done | Reply::Acl(_)) => Outcome::Written(true),
        Ok(Reply::Bool(done)) => Outcome::Written(done),
        Ok(Reply::Txn(response)) => Outcome::Written(response.errors.is_empty()),
        Err(ProposeError::Rejected(_)) => Outcome::Written(false),
        Err(ProposeError::NoLeader(_) | ProposeError::Unavailable(_)) => Outcome::Refused,
        Err(ProposeError::Uncertain(_)) => Outcome::Uncertain,
    };
    (Request::Write { key, command: bytes }, reported)
}

/// The index and content of a topic, as a blocking query sees them.
fn observe(catalog: &Catalog, topic: &Topic) -> (u64, String) {
    let of = |query: KvQuery| {
        let response = catalog.kv_query(&query);
        (response.index, format!("{:?}", response.rows))
    };
    match topic {
        Topic::Service(name) => (
            catalog.service_index(name),
            format!("{:?}", catalog.instances(name).map(|one| one.service.modify_index).collect::<Vec<_>>()),
        ),
        Topic::Key(key) => of(KvQuery::Get { key: key.to_string() }),
        Topic::KeyPrefix(prefix) => of(KvQuery::List { prefix: prefix.to_string() }),
        _ => (
            catalog.nodes_index(),
            format!("{:?}", catalog.nodes().map(|row| row.node.modify_index).collect::<Vec<_>>()),
        ),
    }
}
