//! A PostgreSQL database under load, whose content shows whether a copy is from one instant.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::deployments::postgres::database::IMAGE;
use crate::machines::{Machine, TIMEOUT};
use crate::wait::until_ok;

/// Each transfer changes pages all over the table, and keeps the sum of the balances at 0.
const SCHEMA: &str = "CREATE EXTENSION IF NOT EXISTS amcheck;
    CREATE TABLE IF NOT EXISTS accounts AS SELECT n AS id, 0 AS balance, md5(n::text) AS name FROM generate_series(0, 19999) n;
    CREATE INDEX IF NOT EXISTS by_balance ON accounts (balance, name);
    CREATE TABLE IF NOT EXISTS transfers (number integer PRIMARY KEY)";
const TRANSFER: &str =
    "UPDATE accounts SET balance = balance + CASE WHEN id % 100 = 0 THEN 1 ELSE -1 END WHERE id % 100 < 2;
    INSERT INTO transfers SELECT count(*) + 1 FROM transfers RETURNING number";
pub(super) const DATABASE: &str = "app.shop.db.1";

/// The service `client` runs on every machine, and reaches the database by its name.
pub(super) fn compose(backup: &str) -> String {
    format!(
        "name: shop
services:
  db:
    image: {IMAGE}
    healthcheck: {{test: [CMD, pg_isready], interval: 2s, timeout: 1m, start_period: 4m}}
    volumes: ['data:/data']
    x-backup: {backup}
  client:
    image: {IMAGE}
    init: true
    command: [sleep, 1d]
    environment: {{PGHOST: db, PGCONNECT_TIMEOUT: 5}}
    deploy: {{mode: global}}
volumes: {{data: {{}}}}
"
    )
}

/// The client on one machine.
#[derive(Clone, Copy)]
pub(super) struct Bank<'a>(pub &'a Machine);

impl Bank<'_> {
    fn try_run(self, words: &str, statements: &[&str]) -> Result<String, String> {
        let script = format!(r#"exec docker exec "$(docker ps -qf name=app.shop.client)" {words} "$@""#);
        let output = self.0.try_run(&[&["sh", "-c", &script, "-"], statements].concat());
        let [rows, errors] =
            [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        if output.status.success() { Ok(rows.trim().to_owned()) } else { Err(errors + &rows) }
    }

    #[track_caller]
    pub(super) fn query(self, statements: &str) -> String {
        until_ok(TIMEOUT, || self.try_run("psql -qAtc", &[statements]))
    }

    pub(super) fn open(self) {
        self.query(SCHEMA);
    }

    /// Returns the number of the transfer, which the database has acknowledged.
    #[track_caller]
    pub(super) fn transfer(self) -> usize {
        self.query(TRANSFER).parse().unwrap()
    }

    pub(super) fn transfers(self) -> usize {
        self.query("SELECT count(*) FROM transfers").parse().unwrap()
    }

    /// Runs `work` while transfers and checkpoints follow each other. None of them may fail.
    pub(super) fn under_load<T>(self, work: impl FnOnce() -> T) -> T {
        struct Stop<'a>(&'a AtomicBool);
        impl Drop for Stop<'_> {
            fn drop(&mut self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        let (is_done, statements) = (AtomicBool::new(false), ["-c", TRANSFER, "-c", "CHECKPOINT"].repeat(10));
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    self.try_run("psql -qAt -v ON_ERROR_STOP=1", &statements).unwrap();
                }
            });
            let _stop = Stop(&is_done);
            work()
        })
    }

    /// Asserts that the database is sound, and has at least the transfers up to `acknowledged`. Returns their number.
    #[track_caller]
    pub(super) fn audit(self, acknowledged: usize) -> usize {
        let count = self.transfers();
        assert!(count >= acknowledged, "{count} of {acknowledged} acknowledged transfers are left");
        let totals = "SELECT (SELECT coalesce(max(number), 0) FROM transfers), sum(balance), max(balance) FROM accounts";
        assert_eq!(self.query(totals), format!("{count}|0|{count}"));
        assert_eq!(
            self.try_run("pg_amcheck --heapallindexed --parent-check postgres", &[]),
            Ok(String::new())
        );
        count
    }
}
