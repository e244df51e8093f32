//! Patroni with PostgreSQL uses our agents as its store, and fails over when the primary's machine dies.

use std::fs::{self, File};
use std::os::unix::fs::chown;
use std::path::PathBuf;

use serde_json::json;
use tempfile::TempDir;

use crate::support::machine::{Machine, TIMEOUT, formed, request};
use crate::support::netns::beside;
use crate::support::{Running, bare_command, eventually};

/// PostgreSQL refuses to run as root. Debian's package creates this user.
const USER: &str = "postgres";
const POSTGRES_PORT: u16 = 5432;
/// The port of Patroni's REST API, which reports the machine's role.
const PATRONI_PORT: u16 = 8008;

/// The `bin` directory of the newest installed PostgreSQL.
fn programs() -> PathBuf {
    let servers = glob::glob("/usr/lib/postgresql/*/bin/postgres").unwrap();
    let newest = servers.flatten().last().expect("PostgreSQL is installed (postgresql)");
    newest.parent().unwrap().to_owned()
}

/// A machine with an agent, Patroni and PostgreSQL.
struct Database {
    /// Runs in its own PID namespace, so that killing it also kills PostgreSQL.
    patroni: Option<Running>,
    agent: Machine,
    dir: TempDir,
}

impl Database {
    fn new(name: &str, server: &Machine) -> Self {
        let agent = Machine::agent(name, &["-retry-join", &server.address.to_string()]);
        let dir = tempfile::tempdir().unwrap();
        #[allow(clippy::disallowed_methods, reason = "tests are linked dynamically, so NSS works")]
        let user = nix::unistd::User::from_name(USER).unwrap().expect("PostgreSQL is installed (postgresql)");
        chown(dir.path(), Some(user.uid.as_raw()), Some(user.gid.as_raw())).unwrap();
        let database = Self { patroni: None, agent, dir };
        let configuration = File::create(database.configuration()).unwrap();
        serde_json::to_writer(configuration, &database.settings()).unwrap();
        database
    }

    fn configuration(&self) -> PathBuf {
        self.dir.path().join("patroni.yml")
    }

    /// Patroni's configuration as JSON, which is valid YAML.
    fn settings(&self) -> serde_json::Value {
        let address = self.agent.address;
        let anybody = |database: &str| format!("host {database} all 127.0.0.0/8 trust");
        json!({
            "scope": "orders",
            "name": self.agent.name,
            "consul": {
                "host": self.agent.socket(8500).to_string(),
                "register_service": true,
                "service_check_interval": "1s",
                // Invalidate the session as soon as gossip detects the failure, without waiting for the TTL.
                "checks": ["serfHealth"],
            },
            "restapi": {
                "listen": self.agent.socket(PATRONI_PORT).to_string(),
                "connect_address": self.agent.socket(PATRONI_PORT).to_string(),
            },
            "bootstrap": {
                "dcs": {
                    "ttl": 20,
                    "loop_wait": 1,
                    "retry_timeout": 9,
                    "postgresql": { "use_pg_rewind": true },
                },
                "initdb": ["no-sync", "data-checksums", { "encoding": "UTF8" }, { "locale": "C" }],
            },
            "postgresql": {
                "listen": format!("{address}:{POSTGRES_PORT}"),
                "connect_address": format!("{address}:{POSTGRES_PORT}"),
                "bin_dir": programs(),
                "data_dir": self.dir.path().join("data"),
                "pgpass": self.dir.path().join("pgpass"),
                "authentication": {
                    "superuser": { "username": "postgres" },
                    "replication": { "username": "replicator" },
                },
                "parameters": { "unix_socket_directories": self.dir.path(), "fsync": "off" },
                "pg_hba": ["local all all trust", anybody("all"), anybody("replication")],
                "basebackup": ["no-sync", { "checkpoint": "fast" }],
            },
        })
    }

    fn start_patroni(&mut self) {
        let log = File::options().append(true).create(true).open(self.log_path()).unwrap();
        // The shell must remain PID 1. If `patroni` were its last command, the shell could exec it, and the
        // kernel clears the parent-death signal of `--kill-child` when a process changes its user.
        let script = "setpriv --reuid=\"$0\" --regid=\"$0\" --clear-groups patroni \"$1\"; exit";
        let mut command = bare_command("unshare");
        command.args(["--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c", script, USER]);
        command.arg(self.configuration()).stdout(log.try_clone().unwrap()).stderr(log);
        self.patroni = Some(Running::start("patroni", &mut command));
    }

    /// Simulates a power failure.
    fn kill(&mut self) {
        self.agent.kill();
        if let Some(mut patroni) = self.patroni.take() {
            patroni.kill();
        }
        eventually(TIMEOUT, "PostgreSQL has stopped", || self.query("SELECT 1").is_none().then_some(()));
    }

    /// Waits until Patroni reports the role, `primary` or `replica`.
    #[track_caller]
    fn becomes(&self, role: &str) {
        let address = self.agent.socket(PATRONI_PORT);
        eventually(TIMEOUT, &format!("{} is the {role}", self.agent.name), || {
            let (status, ..) = request(address, "GET", &format!("/{role}"), b"")?;
            (status == 200).then_some(())
        });
    }

    /// Runs an SQL statement and returns one line per row, or `None` if it fails.
    fn query(&self, statement: &str) -> Option<String> {
        let address = self.agent.address.to_string();
        let mut psql = bare_command(&programs().join("psql").display().to_string());
        psql.args(["--host", &address, "--username", "postgres", "--no-align", "--tuples-only", "--quiet"]);
        let output = psql.args(["--command", statement]).output().unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap().trim_end().to_owned())
    }

    /// Waits until the `orders` table has exactly these rows.
    #[track_caller]
    fn has(&self, orders: &str) {
        eventually(TIMEOUT, &format!("{} has the orders {orders:?}", self.agent.name), || {
            (self.query("SELECT name FROM orders ORDER BY name")? == orders).then_some(())
        });
    }

    fn log_path(&self) -> PathBuf {
        self.dir.path().join("log")
    }
}

impl Drop for Database {
    /// Prints the log of Patroni and PostgreSQL if the test failed.
    #[allow(clippy::print_stdout, reason = "`cargo test` captures the output and shows it on failure")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = fs::read_to_string(self.log_path()).unwrap_or_default();
            println!("---- Patroni on {}:\n{log}", self.agent.name);
        }
    }
}

#[test]
fn patroni_fails_over_when_the_primary_machine_dies() {
    assert!(
        nix::unistd::geteuid().is_root(),
        "creating a PID namespace requires root: run the tests as root"
    );
    let _turn = beside();
    let server = Machine::agent("m1", &["-server", "-bootstrap"]).started();
    let mut old = Database::new("pg1", &server);
    let mut new = Database::new("pg2", &server);
    old.agent.start();
    new.agent.start();
    formed(&[&server, &old.agent, &new.agent], 3);
    let names_follow = |primary: &Database, replica: &Database| {
        for (tag, database) in [("primary", primary), ("replica", replica)] {
            let name = format!("{tag}.orders.service.consul");
            eventually(TIMEOUT, &format!("{name} resolves to {}", database.agent.name), || {
                (server.dig(&[&name]) == [database.agent.address.to_string()]).then_some(())
            });
        }
    };

    old.start_patroni();
    eventually(TIMEOUT, "Patroni initializes the database", || {
        server.get("/v1/kv/service/orders/initialize")
    });
    new.start_patroni();
    old.becomes("primary");
    new.becomes("replica");
    old.query("CREATE TABLE orders (name text); INSERT INTO orders VALUES ('before')").unwrap();
    new.has("before");
    names_follow(&old, &new);

    old.kill();
    new.becomes("primary");
    new.has("before");
    eventually(TIMEOUT, "the new primary accepts writes", || {
        new.query("INSERT INTO orders VALUES ('later')")
    });

    old.agent.start();
    formed(&[&server, &old.agent, &new.agent], 3);
    old.start_patroni();
    old.becomes("replica");
    old.has("before\nlater");
    names_follow(&new, &old);
    old.kill();
    new.kill();
}
