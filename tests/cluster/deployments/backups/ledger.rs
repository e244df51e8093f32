//! Clients that write numbers to PostgreSQL, Redis and a web service, and that remember which ones were acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use corediscover_host::clock;

use crate::machines::{Machine, TIMEOUT};
use crate::wait::until_ok;

const PAUSE: Duration = Duration::from_millis(500);

struct Store {
    service: &'static str,
    /// Succeeds only if the service has acknowledged the number `$0`.
    write: &'static str,
    /// Prints each stored number on a line of its own.
    list: &'static str,
}

const STORES: [Store; 3] = [
    Store {
        service: "db",
        write: r#"psql -qc "CREATE TABLE IF NOT EXISTS numbers (n integer); INSERT INTO numbers VALUES ($0)""#,
        list: "psql -qAtc 'SELECT n FROM numbers'",
    },
    Store {
        service: "cache",
        write: r"printf 'SADD numbers %s\r\nQUIT\r\n' $0 | busybox nc -w 5 cache 6379 | busybox grep -q '^:1'",
        list: r"printf 'SMEMBERS numbers\r\nQUIT\r\n' | busybox nc -w 5 cache 6379 | busybox tr -d '\r' | busybox grep '^[0-9]'",
    },
    Store {
        service: "web",
        write: r#"busybox wget -qO- "http://web/cgi-bin/files?$0" | busybox grep -qx $0"#,
        list: "busybox wget -qO- http://web/cgi-bin/files",
    },
];

/// The web service's only page. It stores the file that the query names, and lists all files.
pub(super) const UPLOAD_SCRIPT: &str = r#"#!/bin/sh
[ -z "$QUERY_STRING" ] || { echo "$QUERY_STRING" >"/data/$QUERY_STRING" && busybox sync "/data/$QUERY_STRING"; } || exit
printf 'Content-Type: text/plain\r\n\r\n'
busybox ls -1 /data
"#;

#[derive(Default)]
struct Account {
    /// The time of each acknowledgement, by number.
    acknowledged: BTreeMap<u64, i64>,
    /// The times whose writes the operator has given up.
    losses: Vec<RangeInclusive<i64>>,
}

pub(super) struct Ledger<'a> {
    /// The machine whose container `client` sends the requests.
    client: Mutex<&'a Machine>,
    /// By service.
    accounts: Mutex<BTreeMap<&'static str, Account>>,
}

impl<'a> Ledger<'a> {
    pub(super) fn new(client: &'a Machine) -> Self {
        let accounts = STORES.iter().map(|store| (store.service, Account::default())).collect();
        Self { client: client.into(), accounts: Mutex::new(accounts) }
    }

    pub(super) fn move_clients(&self, machine: &'a Machine) {
        *self.client.lock().unwrap() = machine;
    }

    fn run(&self, script: &str, number: u64) -> Result<String, String> {
        let outer =
            r#"exec docker exec "$(docker ps -qf name=app.shop.client)" busybox timeout 20 sh -c "$0" "$1""#;
        let client = *self.client.lock().unwrap();
        let output = client.try_run(&["sh", "-c", outer, script, &number.to_string()]);
        let [text, errors] =
            [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        if output.status.success() { Ok(text) } else { Err(format!("{script}: {errors}")) }
    }

    /// Runs `work` while each service has a client that keeps writing.
    pub(super) fn while_writing(&self, work: impl FnOnce()) {
        struct Stop<'a>(&'a AtomicBool);
        impl Drop for Stop<'_> {
            fn drop(&mut self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        let is_done = &AtomicBool::new(false);
        std::thread::scope(|scope| {
            for store in &STORES {
                scope.spawn(move || {
                    for number in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                        if self.run(store.write, number).is_ok() {
                            let mut accounts = self.accounts.lock().unwrap();
                            accounts
                                .get_mut(store.service)
                                .unwrap()
                                .acknowledged
                                .insert(number, clock::now());
                        }
                        std::thread::sleep(PAUSE);
                    }
                });
            }
            let _stop = Stop(is_done);
            work();
        });
    }

    /// Waits until each service has acknowledged a write after this moment.
    #[track_caller]
    pub(super) fn until_all_write(&self, event: &str) {
        let since = clock::now();
        until_ok(TIMEOUT, || {
            let accounts = self.accounts.lock().unwrap();
            let silent =
                accounts.iter().find(|(_, one)| one.acknowledged.values().all(|time| *time <= since));
            silent.map_or(Ok(()), |(service, _)| Err(format!("{service} accepts no writes after {event}")))
        });
    }

    /// The time of a service's first acknowledgement from `since` on.
    pub(super) fn first_write(&self, service: &str, since: i64) -> i64 {
        *self.accounts.lock().unwrap()[service].acknowledged.values().find(|time| **time >= since).unwrap()
    }

    pub(super) fn accept_loss(&self, service: &str, times: RangeInclusive<i64>) {
        self.accounts.lock().unwrap().get_mut(service).unwrap().losses.push(times);
    }

    /// Asserts that each missing number was given up, and returns one line for each service.
    #[track_caller]
    pub(super) fn audit(&self) -> Vec<String> {
        let audit = |store: &Store| {
            let listing = until_ok(TIMEOUT, || self.run(store.list, 0));
            let stored: BTreeSet<u64> = listing.lines().map(|line| line.parse().unwrap()).collect();
            let Account { acknowledged, losses } = &self.accounts.lock().unwrap()[store.service];
            let missing: Vec<_> =
                acknowledged.iter().filter(|(number, _)| !stored.contains(number)).collect();
            for (number, time) in &missing {
                let is_given_up = losses.iter().any(|loss| loss.contains(time));
                assert!(
                    is_given_up,
                    "{} has lost the write {number} of {time}, outside {losses:?}",
                    store.service
                );
            }
            format!(
                "{}: {} acknowledged, {} given up in {} restores",
                store.service,
                acknowledged.len(),
                missing.len(),
                losses.len()
            )
        };
        STORES.iter().map(audit).collect()
    }
}
