//! Clients that write, compare-and-set, delete and read a few keys concurrently, and record the results.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use super::history::{Action, History, Operation, StaleRead, Value, Version};
use crate::support::client::{Answer, Client, Lost};
use crate::support::random::Rng;
use crate::support::{TIMEOUT, eventually};

/// Number of keys in use; few, so that clients conflict.
const KEYS: usize = 5;
/// Number of operations after which the clients switch to new keys, to keep the search for each key short.
const OPERATIONS_PER_KEYS: u64 = 1000;
/// Request timeout. It is shorter than a server's wait for a leader, so that many requests get no response.
pub(super) const WAIT: Duration = Duration::from_millis(1500);
/// Delay after a failed request.
const REST: Duration = Duration::from_millis(20);

/// State shared by all clients.
pub(super) struct Load {
    pub(super) servers: Vec<SocketAddr>,
    /// The generation of each server, a counter that is incremented whenever its process is killed or started.
    pub(super) lives: Vec<AtomicU64>,
    /// Stops the clients.
    pub(super) stop: AtomicBool,
    /// Number of operations that got a response or may have had an effect, including stale reads.
    pub(super) operations: AtomicU64,
    attempts: AtomicU64,
    began: Instant,
    histories: Mutex<BTreeMap<String, History>>,
}

impl Load {
    pub(super) fn new(servers: Vec<SocketAddr>) -> Self {
        Self {
            lives: servers.iter().map(|_| AtomicU64::new(0)).collect(),
            servers,
            stop: AtomicBool::new(false),
            operations: AtomicU64::new(0),
            attempts: AtomicU64::new(0),
            began: Instant::now(),
            histories: Mutex::default(),
        }
    }

    /// The histories of all keys.
    pub(super) fn into_histories(self) -> BTreeMap<String, History> {
        self.histories.into_inner().unwrap()
    }

    /// Runs one client until the load is stopped.
    pub(super) fn run(&self, client: usize, seed: u64) {
        let clients = self.servers.iter().map(|address| Client::new(*address, WAIT)).collect();
        let worker =
            Worker { load: self, client, clients, rng: Rng::new(seed), writes: 0, known: HashMap::new() };
        worker.run();
    }

    /// Reads every key after all faults have ended, to check that no acknowledged write was lost.
    pub(super) fn read_all(&self, server: usize) {
        let mut client = Client::new(self.servers[server], TIMEOUT);
        let keys: Vec<String> = self.histories.lock().unwrap().keys().cloned().collect();
        for key in keys {
            // A busy machine can cause another election even without faults.
            let (invoked, found) = eventually(TIMEOUT, &format!("{key} is read"), || {
                let invoked = self.time();
                let response = client.call("GET", &format!("/v1/kv/{key}?consistent"), b"").ok()?;
                Some((invoked, found(&response).ok()?))
            });
            self.record(&key, usize::MAX, Action::Get(found), invoked, Some(self.time()));
        }
    }

    /// Nanoseconds since the start.
    pub(super) fn time(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_nanos()).unwrap()
    }

    fn record(&self, key: &str, client: usize, action: Action, invoked: u64, returned: Option<u64>) {
        let operation = Operation { client, action, invoked, returned };
        self.operations.fetch_add(1, Ordering::Relaxed);
        self.histories.lock().unwrap().entry(key.to_owned()).or_default().operations.push(operation);
    }
}

struct Worker<'a> {
    load: &'a Load,
    client: usize,
    clients: Vec<Client>,
    rng: Rng,
    writes: u64,
    /// The last index read for each key.
    known: HashMap<String, u64>,
}

impl Worker<'_> {
    fn run(mut self) {
        while !self.load.stop.load(Ordering::Relaxed) {
            let number = self.load.attempts.fetch_add(1, Ordering::Relaxed);
            let round = number / OPERATIONS_PER_KEYS;
            let key = format!("{round}/{}", self.rng.below(KEYS));
            // Each client prefers one server, like a real client on a server's machine.
            let server = if self.rng.percent(70) {
                self.client % self.clients.len()
            } else {
                self.rng.below(self.clients.len())
            };
            let done = match self.rng.below(100) {
                0..35 => self.read(server, &key, ""),
                35..48 => self.read(server, &key, "?consistent"),
                48..60 => self.read_stale(server, &key),
                60..78 => self.put(server, &key),
                78..94 => self.compare_and_set(server, &key),
                _ => self.delete(server, &key),
            };
            if !done {
                std::thread::park_timeout(REST);
            }
        }
    }

    /// A unique value.
    fn value(&mut self) -> Value {
        self.writes += 1;
        u64::try_from(self.client).unwrap() * 1_000_000_000 + self.writes
    }

    fn read(&mut self, server: usize, key: &str, mode: &str) -> bool {
        let invoked = self.load.time();
        let response = self.clients[server].call("GET", &format!("/v1/kv/{key}{mode}"), b"");
        let returned = self.load.time();
        let Ok(found) = response.and_then(|response| found(&response)) else { return false };
        self.know(key, found);
        self.load.record(key, self.client, Action::Get(found), invoked, Some(returned));
        true
    }

    fn know(&mut self, key: &str, found: Option<Version>) {
        if self.known.len() > 10 * KEYS {
            self.known.clear();
        }
        self.known.insert(key.to_owned(), found.map_or(0, |found| found.index));
    }

    fn read_stale(&mut self, server: usize, key: &str) -> bool {
        let life = self.load.lives[server].load(Ordering::Acquire);
        let Ok(response) = self.clients[server].call("GET", &format!("/v1/kv/{key}?stale"), b"") else {
            return false;
        };
        // If the server restarted during the request, it is unknown which process responded.
        let same = self.load.lives[server].load(Ordering::Acquire) == life;
        let (Ok(found), Some(index), true) = (found(&response), response.index, same) else { return false };
        let read = StaleRead { client: self.client, server, life, found, index, returned: self.load.time() };
        self.load.histories.lock().unwrap().entry(key.to_owned()).or_default().stale.push(read);
        self.load.operations.fetch_add(1, Ordering::Relaxed);
        true
    }

    fn put(&mut self, server: usize, key: &str) -> bool {
        let value = self.value();
        let invoked = self.load.time();
        let response =
            self.clients[server].call("PUT", &format!("/v1/kv/{key}"), value.to_string().as_bytes());
        self.written(key, invoked, fate(response), |_| Action::Put(value))
    }

    fn compare_and_set(&mut self, server: usize, key: &str) -> bool {
        let Some(expected) = self.known.get(key).copied() else { return self.read(server, key, "") };
        let value = self.value();
        let invoked = self.load.time();
        let path = format!("/v1/kv/{key}?cas={expected}");
        let response = self.clients[server].call("PUT", &path, value.to_string().as_bytes());
        self.written(key, invoked, fate(response), |done| Action::Cas { expected, value, done })
    }

    fn delete(&mut self, server: usize, key: &str) -> bool {
        let invoked = self.load.time();
        let response = self.clients[server].call("DELETE", &format!("/v1/kv/{key}"), b"");
        self.written(key, invoked, fate(response), |_| Action::Delete)
    }

    fn written(
        &self,
        key: &str,
        invoked: u64,
        fate: WriteOutcome,
        action: impl FnOnce(Option<bool>) -> Action,
    ) -> bool {
        match fate {
            WriteOutcome::Answered(done) => {
                self.load.record(key, self.client, action(Some(done)), invoked, Some(self.load.time()));
                true
            }
            WriteOutcome::Unknown => {
                self.load.record(key, self.client, action(None), invoked, None);
                false
            }
            WriteOutcome::NotDone => false,
        }
    }
}

/// The result of a write.
enum WriteOutcome {
    Answered(bool),
    Unknown,
    NotDone,
}

fn fate(response: Result<Answer, Lost>) -> WriteOutcome {
    match response {
        Ok(response) if response.status == 200 => WriteOutcome::Answered(response.body == b"true"),
        // The only error that guarantees that nothing was written.
        Ok(response) if response.status == 500 && response.body == b"No cluster leader" => {
            WriteOutcome::NotDone
        }
        Ok(_) | Err(Lost::Unknown) => WriteOutcome::Unknown,
        Err(Lost::NotSent) => WriteOutcome::NotDone,
    }
}

/// Parses the response to a read. Fails unless the status is 200 or 404.
fn found(response: &Answer) -> Result<Option<Version>, Lost> {
    match response.status {
        200 => {
            let rows = response.json();
            let text = BASE64_STANDARD.decode(rows[0]["Value"].as_str().unwrap()).unwrap();
            let value = std::str::from_utf8(&text).unwrap().parse().unwrap();
            Ok(Some(Version { value, index: rows[0]["ModifyIndex"].as_u64().unwrap() }))
        }
        404 => Ok(None),
        _ => Err(Lost::Unknown),
    }
}
