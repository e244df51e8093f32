//! Clients that contend for a lock and a semaphore as Consul's client libraries do, and write while they hold
//! the lock.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use super::holds::{Hold, Holds};
use super::workload::{Load, WAIT};
use crate::support::client::{Answer, Client};
use crate::support::random::Rng;

/// The lock's key, and the key that the lock protects.
const LOCK: &str = "locks/lock";
const FENCED: &str = "locks/fenced";
/// How long a holder may rely on the lock after sending the last request that confirmed it. Its session may
/// be invalidated at any time, but no other client can acquire the lock during the lock delay.
const LOCK_DELAY: Duration = Duration::from_secs(1);
/// The semaphore's keys: a prefix with one key per session, and the list of holders.
const SLOTS_PREFIX: &str = "places/";
const LIST: &str = "places/.lock";
/// Maximum number of holders of the semaphore.
const PLACES: usize = 2;
/// TTL of the semaphore's sessions, which are invalidated only if they are not renewed for this long.
const TTL: Duration = Duration::from_secs(10);
/// Range of the delay between two requests of a client.
const REST: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(100));

/// The resource that a client contends for.
#[derive(Clone, Copy)]
pub(super) enum Resource {
    Lock,
    Semaphore,
}

/// The resource of each client. Both resources have more clients than slots, so some clients are always
/// waiting.
pub(super) const LOCKERS: [Resource; 6] = {
    use Resource::{Lock, Semaphore};
    [Lock, Lock, Lock, Semaphore, Semaphore, Semaphore]
};

/// State shared by the lock and semaphore clients.
pub(super) struct Lockers<'a> {
    load: &'a Load,
    lock: Mutex<Holds>,
    semaphore: Mutex<Holds>,
}

impl<'a> Lockers<'a> {
    pub(super) fn new(load: &'a Load) -> Self {
        Self { load, lock: Mutex::default(), semaphore: Mutex::default() }
    }

    /// Runs one client until the load is stopped.
    pub(super) fn run(&self, resource: Resource, seed: u64) {
        let clients: Vec<Client> =
            self.load.servers.iter().map(|address| Client::new(*address, WAIT)).collect();
        let mut rng = Rng::new(seed);
        let server = rng.below(clients.len());
        let mut locker = Locker { shared: self, clients, server, rng };
        while !locker.stops() {
            // Anything that an interrupted attempt leaves behind is released when its session expires.
            let done = match resource {
                Resource::Lock => locker.lock(),
                Resource::Semaphore => locker.enter(),
            };
            if done.is_none() {
                locker.rest();
            }
        }
    }

    /// Checks all records.
    ///
    /// # Errors
    /// Describes the violation.
    pub(super) fn check(&self) -> Result<(), String> {
        let (lock, semaphore) = (self.lock.lock().unwrap(), self.semaphore.lock().unwrap());
        lock.check(1).map_err(|why| format!("the lock: {why}"))?;
        semaphore.check(PLACES).map_err(|why| format!("the semaphore: {why}"))
    }

    /// The number of recorded holds of the lock and of the semaphore.
    pub(super) fn count(&self) -> (usize, usize) {
        (self.lock.lock().unwrap().holds.len(), self.semaphore.lock().unwrap().holds.len())
    }
}

struct Locker<'a> {
    shared: &'a Lockers<'a>,
    clients: Vec<Client>,
    /// Index of the server that receives this client's requests.
    server: usize,
    rng: Rng,
}

impl Locker<'_> {
    fn stops(&self) -> bool {
        self.shared.load.stop.load(Ordering::Relaxed)
    }

    fn rest(&mut self) {
        std::thread::park_timeout(self.rng.between(REST.0, REST.1));
    }

    /// Sends a request and returns the response. If the outcome is unknown, returns `None` and switches to
    /// the next server.
    fn ask(&mut self, method: &str, path: &str, body: &str) -> Option<Answer> {
        let response = self.clients[self.server].call(method, path, body.as_bytes()).ok();
        let refused = |response: &Answer| response.body.starts_with(b"raft apply failed");
        let clear = response.filter(|response| response.status < 500 || refused(response));
        if clear.is_none() {
            self.server = (self.server + 1) % self.clients.len();
            self.rest();
        }
        clear
    }

    /// Retries a request until its outcome is known. Returns `None` if the load is stopped first.
    fn ask_until_answered(&mut self, method: &str, path: &str) -> Option<Answer> {
        while !self.stops() {
            if let Some(response) = self.ask(method, path, "") {
                return Some(response);
            }
        }
        None
    }

    fn new_session(&mut self, wanted: &Value) -> Option<String> {
        let response = self.ask("PUT", "/v1/session/create", &wanted.to_string())?;
        Some(response.json()["ID"].as_str()?.to_owned())
    }

    fn destroy(&mut self, session: &str) -> Option<Answer> {
        self.ask_until_answered("PUT", &format!("/v1/session/destroy/{session}"))
    }

    /// Renews a session. Returns the time at which the request was sent, `before` if the outcome is unknown,
    /// or `None` if the session is gone.
    fn renew(&mut self, session: &str, before: u64) -> Option<u64> {
        let asked = self.shared.load.time();
        match self.ask("PUT", &format!("/v1/session/renew/{session}"), "") {
            Some(response) if response.status == 200 => Some(asked),
            Some(_) => None,
            None => Some(before),
        }
    }

    /// Acquires the lock, writes under it, and releases it. Returns `None` if the lock was not acquired.
    fn lock(&mut self) -> Option<()> {
        // The session is also invalidated if the server on which it was created is marked as failed.
        let session = self.new_session(&json!({ "TTL": "10s", "LockDelay": "1s" }))?;
        let acquired = self.acquire(&session);
        if let Some(mut hold) = acquired.clone() {
            let mut lost = false;
            for _ in 0..=self.rng.below(10) {
                self.rest();
                let asked = self.shared.load.time();
                match self.write_under_lock(&hold) {
                    Some(true) => hold.until = after(asked, LOCK_DELAY),
                    Some(false) => lost = true,
                    None => {}
                }
                if lost || self.stops() {
                    break;
                }
            }
            // In the other cases, simulate a session that is destroyed without the holder noticing.
            if !lost && self.rng.percent(80) {
                hold.until = hold.until.min(self.shared.load.time());
                self.ask_until_answered("PUT", &format!("/v1/kv/{LOCK}?release={session}"));
            }
            self.shared.lock.lock().unwrap().add(hold);
        }
        self.destroy(&session)?;
        // The session is gone, so this write must be fenced off.
        self.write_under_lock(&acquired?);
        Some(())
    }

    /// Waits for the lock. Returns `None` if the session is invalidated or the load is stopped first.
    fn acquire(&mut self, session: &str) -> Option<Hold> {
        while !self.stops() {
            let asked = self.shared.load.time();
            match self.ask("PUT", &format!("/v1/kv/{LOCK}?acquire={session}"), "") {
                Some(response) if response.body == b"true" => {
                    let from = self.shared.load.time();
                    let found = self.ask_until_answered("GET", &format!("/v1/kv/{LOCK}?consistent"))?.json();
                    let row = &found[0];
                    let lock_index = row["LockIndex"].as_u64().filter(|_| row["Session"] == session)?;
                    let until = after(asked, LOCK_DELAY);
                    return Some(Hold { session: session.to_owned(), from, until, lock_index });
                }
                Some(response) if response.status != 200 => return None,
                _ => self.rest(),
            }
            self.renew(session, asked)?;
        }
        None
    }

    /// Writes the holder's `LockIndex` in a transaction that succeeds only if it still holds the lock.
    fn write_under_lock(&mut self, hold: &Hold) -> Option<bool> {
        let value = BASE64_STANDARD.encode(hold.lock_index.to_string());
        let operations = json!([
            { "KV": { "Verb": "check-session", "Key": LOCK, "Session": hold.session } },
            { "KV": { "Verb": "set", "Key": FENCED, "Value": value } },
        ]);
        let response = self.ask("PUT", "/v1/txn", &operations.to_string())?;
        if response.status != 200 {
            return Some(false);
        }
        let index = response.json()["Results"][1]["KV"]["ModifyIndex"].as_u64().unwrap();
        self.shared.lock.lock().unwrap().writes.push((index, hold.lock_index));
        Some(true)
    }

    /// Acquires a semaphore slot, holds it for a while, and releases it. Returns `None` if no slot was
    /// acquired.
    fn enter(&mut self) -> Option<()> {
        let mut renewed = self.shared.load.time();
        // A slot has no lock delay, so only the TTL may invalidate its session.
        let wanted = json!({ "TTL": "10s", "LockDelay": "0s", "Behavior": "delete", "NodeChecks": [] });
        let session = self.new_session(&wanted)?;
        let own = format!("/v1/kv/{SLOTS_PREFIX}{session}?acquire={session}");
        self.ask_until_answered("PUT", &own).filter(|response| response.body == b"true")?;
        let join = |holders: &mut BTreeSet<String>| {
            holders.contains(&session) || (holders.len() < PLACES && holders.insert(session.clone()))
        };
        while self.change_holders(join) != Some(true) {
            if self.stops() {
                return None;
            }
            self.rest();
            renewed = self.renew(&session, renewed)?;
        }
        let from = self.shared.load.time();
        let mut lost = false;
        for _ in 0..=self.rng.below(10) {
            self.rest();
            match self.renew(&session, renewed) {
                Some(asked) => renewed = asked,
                None => lost = true,
            }
            if lost || self.stops() {
                break;
            }
        }
        let safe = after(renewed, TTL);
        let until = if lost { safe } else { safe.min(self.shared.load.time()) };
        let hold = Hold { session: session.clone(), from, until, lock_index: 0 };
        self.shared.semaphore.lock().unwrap().add(hold);
        self.change_holders(|holders| holders.remove(&session));
        self.destroy(&session);
        Some(())
    }

    /// Applies `change` to the list of holders whose sessions are alive. Returns `Some(false)` if `change`
    /// returns false or the compare-and-set fails.
    fn change_holders(&mut self, change: impl FnOnce(&mut BTreeSet<String>) -> bool) -> Option<bool> {
        let response = self.ask("GET", &format!("/v1/kv/{SLOTS_PREFIX}?recurse&consistent"), "")?;
        let found = if response.status == 404 { json!([]) } else { response.json() };
        let rows = found.as_array().unwrap();
        let list = rows.iter().find(|row| row["Key"] == LIST);
        let listed: BTreeSet<String> = list.map_or_else(BTreeSet::new, |row| {
            let text = BASE64_STANDARD.decode(row["Value"].as_str().unwrap()).unwrap();
            serde_json::from_slice(&text).unwrap()
        });
        let lives = |session: &String| rows.iter().any(|row| row["Session"] == session.as_str());
        let before: BTreeSet<String> = listed.into_iter().filter(lives).collect();
        let mut holders = before.clone();
        if !change(&mut holders) {
            return Some(false);
        }
        if holders == before {
            return Some(true);
        }
        let index = list.map_or(0, |row| row["ModifyIndex"].as_u64().unwrap());
        let path = format!("/v1/kv/{LIST}?cas={index}");
        let response = self.ask("PUT", &path, &json!(holders).to_string())?;
        Some(response.body == b"true")
    }
}

/// Adds a duration to a time in nanoseconds.
fn after(time: u64, passed: Duration) -> u64 {
    time + u64::try_from(passed.as_nanos()).unwrap()
}
