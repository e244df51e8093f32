//! The image of PostgreSQL, and a client that remembers which rows were acknowledged.

use std::process::Command;
use std::sync::LazyLock;

use crate::machines::{Machine, TIMEOUT};
use crate::wait::until_ok;

/// With this registry in its name, an unintended pull does not leave the machine.
pub(in crate::deployments) const IMAGE: &str = "localhost/postgres:1";

/// The Dockerfile instructions of the image.
pub(in crate::deployments) const SETTINGS: [&str; 2] =
    ["ENV PGDATA=/data PGHOST=/tmp PGUSER=postgres", r#"CMD ["/entrypoint"]"#];

pub(in crate::deployments) fn import_image(machine: &Machine) {
    machine.image(IMAGE, &ARCHIVE, &SETTINGS);
}

/// It is built once, so that all machines get the same image.
pub(in crate::deployments) static ARCHIVE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/deployments/postgres/image");
    let tar = Command::new(script).output().unwrap();
    let errors = String::from_utf8_lossy(&tar.stderr);
    assert!(tar.status.success(), "{errors}\n`make postgres` installs PostgreSQL");
    tar.stdout
});

/// A service of the application `shop`.
pub(super) struct Database<'a> {
    machine: &'a Machine,
    pub(super) service: &'static str,
    /// The rows from 1 to this number have been acknowledged.
    acknowledged: usize,
}

impl<'a> Database<'a> {
    pub(super) fn new(machine: &'a Machine, service: &'static str) -> Self {
        Self { machine, service, acknowledged: 0 }
    }

    pub(super) fn container(&self) -> String {
        format!("app.shop.{}.1", self.service)
    }

    pub(super) fn unit(&self) -> String {
        format!("app.shop.{}@1.service", self.service)
    }

    /// Waits until the database accepts a connection, asserts that it has all acknowledged rows, and adds another.
    #[track_caller]
    pub(super) fn check_and_insert(&mut self, event: &str) {
        let next = self.acknowledged + 1;
        // The statements can be repeated, because a failed attempt may have been committed.
        let rows = self.query(&format!(
            "CREATE TABLE IF NOT EXISTS orders (number integer PRIMARY KEY);
            INSERT INTO orders VALUES ({next}) ON CONFLICT DO NOTHING;
            SELECT number FROM orders ORDER BY number"
        ));
        let rows: Vec<usize> = rows.lines().map(|row| row.parse().unwrap()).collect();
        assert_eq!(rows, (1..=next).collect::<Vec<_>>(), "the rows of {} after {event}", self.service);
        self.acknowledged = next;
    }

    #[track_caller]
    fn query(&self, statements: &str) -> String {
        until_ok(TIMEOUT, || {
            let output =
                self.machine.try_run(&["docker", "exec", &self.container(), "psql", "-qAtc", statements]);
            let [rows, errors] =
                [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
            if output.status.success() { Ok(rows) } else { Err(errors) }
        })
    }
}
