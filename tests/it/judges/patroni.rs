//! Patroni with PostgreSQL, and our agents as its store: a machine dies, and another one takes over its databases.

use std::fs::{self, File};
use std::os::unix::fs::chown;
use std::path::PathBuf;

use serde_json::json;
use tempfile::TempDir;

use crate::support::machine::{Machine, PATIENCE, formed, request};
use crate::support::netns::beside;
use crate::support::{Running, bare_command, eventually};

/// PostgreSQL refuses to run as root. Debian's package has made this user.
const USER: &str = "postgres";
const POSTGRES_PORT: u16 = 5432;
/// Patroni's own API, which tells the role of its machine.
const PATRONI_PORT: u16 = 8008;

/// The folder with the programs of the newest PostgreSQL.
fn programs() -> PathBuf {
    let servers = glob::glob("/usr/lib/postgresql/*/bin/postgres").unwrap();
    let newest = servers.flatten().last().expect("PostgreSQL is installed (postgresql)");
    newest.parent().unwrap().to_owned()
}

/// A machine with an agent, Patroni and PostgreSQL.
struct Database {
    /// The first process of a process namespace, so that PostgreSQL ends with it.
    patroni: Option<Running>,
    agent: Machine,
    folder: TempDir,
}

impl Database {
    fn new(name: &str, server: &Machine) -> Self {
        let agent = Machine::agent(name, &["-retry-join", &server.address.to_string()]);
        let folder = tempfile::tempdir().unwrap();
        #[allow(clippy::disallowed_methods, reason = "tests are linked dynamically, so NSS works")]
        let user = nix::unistd::User::from_name(USER).unwrap().expect("PostgreSQL is installed (postgresql)");
        chown(folder.path(), Some(user.uid.as_raw()), Some(user.gid.as_raw())).unwrap();
        let database = Self { patroni: None, agent, folder };
        let configuration = File::create(database.configuration()).unwrap();
        serde_json::to_writer(configuration, &database.settings()).unwrap();
        database
    }

    fn configuration(&self) -> PathBuf {
        self.folder.path().join("patroni.yml")
    }

    /// JSON, which every reader of YAML reads.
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
                // The session ends as soon as gossip misses the machine, and not only when its time is over.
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
                "data_dir": self.folder.path().join("data"),
                "pgpass": self.folder.path().join("pgpass"),
                "authentication": {
                    "superuser": { "username": "postgres" },
                    "replication": { "username": "replicator" },
                },
                "parameters": { "unix_socket_directories": self.folder.path(), "fsync": "off" },
                "pg_hba": ["local all all trust", anybody("all"), anybody("replication")],
                "basebackup": ["no-sync", { "checkpoint": "fast" }],
            },
        })
    }

    fn start_patroni(&mut self) {
        let log = File::options().append(true).create(true).open(self.log_path()).unwrap();
        // The shell must stay the first process: with `patroni` as its last command it could become it, and the kernel
        // forgets `--kill-child` when a process changes its user.
        let script = "setpriv --reuid=\"$0\" --regid=\"$0\" --clear-groups patroni \"$1\"; exit";
        let mut command = bare_command("unshare");
        command.args(["--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c", script, USER]);
        command.arg(self.configuration()).stdout(log.try_clone().unwrap()).stderr(log);
        self.patroni = Some(Running::start("patroni", &mut command));
    }

    /// Cuts the machine's power.
    fn kill(&mut self) {
        self.agent.kill();
        if let Some(mut patroni) = self.patroni.take() {
            patroni.kill();
        }
        eventually(PATIENCE, "PostgreSQL is gone", || self.query("SELECT 1").is_none().then_some(()));
    }

    /// Waits until Patroni says that PostgreSQL runs as `primary` or `replica`.
    #[track_caller]
    fn becomes(&self, role: &str) {
        let address = self.agent.socket(PATRONI_PORT);
        eventually(PATIENCE, &format!("{} is the {role}", self.agent.name), || {
            let (status, ..) = request(address, "GET", &format!("/{role}"), b"")?;
            (status == 200).then_some(())
        });
    }

    /// PostgreSQL's answer, one line for each row; `None` if there is none.
    fn query(&self, statement: &str) -> Option<String> {
        let address = self.agent.address.to_string();
        let mut psql = bare_command(&programs().join("psql").display().to_string());
        psql.args(["--host", &address, "--username", "postgres", "--no-align", "--tuples-only", "--quiet"]);
        let output = psql.args(["--command", statement]).output().unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap().trim_end().to_owned())
    }

    /// Waits until the orders are these.
    #[track_caller]
    fn has(&self, orders: &str) {
        eventually(PATIENCE, &format!("{} has the orders {orders:?}", self.agent.name), || {
            (self.query("SELECT name FROM orders ORDER BY name")? == orders).then_some(())
        });
    }

    fn log_path(&self) -> PathBuf {
        self.folder.path().join("log")
    }
}

impl Drop for Database {
    /// If the test fails, the log of Patroni and PostgreSQL is shown.
    #[allow(clippy::print_stdout, reason = "captured by `cargo test` until it is wanted")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = fs::read_to_string(self.log_path()).unwrap_or_default();
            println!("---- Patroni on {}:\n{log}", self.agent.name);
        }
    }
}

#[test]
fn patroni_moves_the_primary_when_its_machine_dies() {
    assert!(
        nix::unistd::geteuid().is_root(),
        "only root may make a process namespace: run the tests as root"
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
            eventually(PATIENCE, &format!("{name} is {}", database.agent.name), || {
                (server.dig(&[&name]) == [database.agent.address.to_string()]).then_some(())
            });
        }
    };

    old.start_patroni();
    eventually(PATIENCE, "one Patroni makes the database", || server.get("/v1/kv/service/orders/initialize"));
    new.start_patroni();
    old.becomes("primary");
    new.becomes("replica");
    old.query("CREATE TABLE orders (name text); INSERT INTO orders VALUES ('before')").unwrap();
    new.has("before");
    names_follow(&old, &new);

    old.kill();
    new.becomes("primary");
    new.has("before");
    eventually(PATIENCE, "the new primary writes", || new.query("INSERT INTO orders VALUES ('later')"));

    old.agent.start();
    formed(&[&server, &old.agent, &new.agent], 3);
    old.start_patroni();
    old.becomes("replica");
    old.has("before\nlater");
    names_follow(&new, &old);
    old.kill();
    new.kill();
}
