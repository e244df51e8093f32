//! MariaDB with direct I/O, SQLite with its write-ahead log, and a program that writes through mmap all return from their backups.

use std::path::Path;
use std::process::Command;

use super::BY_REQUEST;
use crate::deployments::project::Project;
use crate::deployments::{assert_has, boot};
use crate::host::Host as _;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::wait::until_ok;

const ROUNDS: usize = 3;
const SCHEMA: &str =
    "CREATE TABLE IF NOT EXISTS accounts (id integer PRIMARY KEY, balance integer, name char(200));
    CREATE TABLE IF NOT EXISTS transfers (number integer PRIMARY KEY);";
/// It keeps the sum of the balances at 0, and the highest balance at the number of transfers.
const TRANSFER: &str = "BEGIN; UPDATE accounts SET balance = balance + 1 - 2 * (id % 100) WHERE id % 100 < 2; \
    INSERT INTO transfers SELECT count(*) + 1 FROM transfers; COMMIT;";

struct Engine {
    service: &'static str,
    /// The command that executes the statements in its next argument.
    client: &'static str,
    setup: &'static str,
    /// The statement that writes all changed pages to the data files.
    checkpoint: &'static str,
    check: &'static str,
}

const ENGINES: [Engine; 2] = [
    Engine {
        service: "mariadb",
        client: "mariadb --batch --skip-column-names shop -e",
        setup: "INSERT IGNORE INTO accounts SELECT seq, 0, 'x' FROM seq_0_to_19999",
        checkpoint: "FLUSH TABLES accounts FOR EXPORT; UNLOCK TABLES",
        check: "CHECK TABLE accounts, transfers EXTENDED",
    },
    Engine {
        service: "sqlite",
        client: "sqlite3 -cmd '.timeout 60000' -cmd 'PRAGMA mmap_size = 0' -separator '\t' /data/shop.db",
        setup: "PRAGMA journal_mode = WAL; INSERT OR IGNORE INTO accounts SELECT value, 0, hex(randomblob(99)) FROM generate_series(0, 19999)",
        checkpoint: "PRAGMA wal_checkpoint",
        check: "PRAGMA integrity_check",
    },
];

impl Engine {
    /// The last line of the output, because SQLite also prints the values of its settings.
    #[track_caller]
    fn query(&self, machine: &Machine, statements: &str) -> String {
        let script = format!(r#"docker exec app.shop.{}.1 {} "$0""#, self.service, self.client);
        let output = machine.until(&["sh", "-c", &script, statements], |_| true);
        output.lines().last().unwrap_or_default().to_owned()
    }

    fn start_load(&self, machine: &Machine) {
        self.query(machine, &format!("{SCHEMA} {}", self.setup));
        let script = format!(r#"while {} "$0"; do :; done"#, self.client);
        let statements = format!("{} {}", TRANSFER.repeat(5), self.checkpoint);
        machine.run(&[
            "docker",
            "exec",
            "-d",
            &format!("app.shop.{}.1", self.service),
            "sh",
            "-c",
            &script,
            &statements,
        ]);
    }

    fn transfers(&self, machine: &Machine) -> usize {
        self.query(machine, "SELECT count(*) FROM transfers").parse().unwrap()
    }

    fn audit(&self, machine: &Machine, acknowledged: usize) {
        let count = self.transfers(machine);
        assert!(count >= acknowledged, "{}: {count} of {acknowledged} transfers are left", self.service);
        assert_eq!(
            self.query(machine, "SELECT sum(balance), max(balance) FROM accounts"),
            format!("0\t{count}")
        );
        assert!(self.query(machine, self.check).to_lowercase().ends_with("ok"), "{}", self.service);
    }
}

fn compose() -> String {
    format!(
        "name: shop
x-together: true
services:
  mariadb:
    image: localhost/mariadb:1
    command: [/entrypoint, --innodb-flush-method=O_DIRECT, --innodb-log-file-size=16M]
    environment: {{MARIADB_DATABASE: shop, MARIADB_USER: shop, MARIADB_PASSWORD: shop}}
    volumes: ['mariadb:/var/lib/mysql']
    x-backup: {BY_REQUEST}
  sqlite: {{image: 'localhost/mariadb:1', init: true, command: [sleep, 1d], volumes: ['/srv/sqlite:/data'], x-backup: {BY_REQUEST}}}
  mapped: {{image: 'localhost/mapped:1', init: true, command: [/mapped], volumes: ['mapped:/data'], x-backup: {BY_REQUEST}}}
volumes: {{mariadb: {{}}, mapped: {{}}}}
"
    )
}

fn import_images(machines: &[Machine]) {
    let (root, directory) = (Path::new(env!("CARGO_MANIFEST_DIR")), tempfile::tempdir().unwrap());
    let mariadb = std::fs::read(root.join("target/stack-images/mariadb.tar"))
        .expect("`make test-all` builds the image");
    let mut build = Command::new("sh");
    build.args(["-ec", r#"musl-gcc -static -o mapped "$0"; tar -c mapped"#]).current_dir(&directory);
    let mapped = build.arg(root.join("tests/cluster/deployments/backups/mapped.c")).output().unwrap();
    assert!(mapped.status.success(), "{}", String::from_utf8_lossy(&mapped.stderr));
    for machine in machines {
        machine.image("localhost/mariadb:1", &mariadb, &[]);
        machine.image("localhost/mapped:1", &mapped.stdout, &[]);
    }
}

fn mapped_count(machine: &Machine) -> usize {
    machine
        .shell_until("cat /var/lib/docker/volumes/shop_mapped/_data/count", &|text| !text.is_empty())
        .trim()
        .parse()
        .unwrap()
}

/// Each round loses the machine with the data, so all machines take backups. The second one has cgroup v2.
#[test]
fn mariadb_sqlite_and_a_mapped_file_are_restored_together_after_the_loss_of_their_machine() {
    let network = Network::new(130);
    let machines = boot(&network, [1, 2, 3]);
    import_images(&machines);
    let project = Project::new(&machines);
    project.form_cluster();
    project.deploy(&compose());
    for _ in 0..ROUNDS {
        let home = project.home("mariadb", &machines);
        let next =
            &machines[(machines.iter().position(|one| one.name == home.name).unwrap() + 1) % machines.len()];
        for engine in &ENGINES {
            engine.start_load(home);
        }
        project.run("corediscover app backup");
        let (acknowledged, counted) =
            (ENGINES.each_ref().map(|engine| engine.transfers(home)), mapped_count(home));
        assert!(acknowledged.iter().all(|count| *count > 0));
        project.run("corediscover app backup");
        home.power_off();
        project.until("mariadb", |row| row["state"] != "healthy" && row["state"] != "running");

        let output = project.run(&format!("corediscover app restore sqlite {} 2>&1", next.name));
        assert_has(&output, "Restored shop/sqlite, ");
        ENGINES.iter().zip(acknowledged).for_each(|(engine, count)| engine.audit(next, count));
        // The program counts on only if its files are from one instant.
        let restored = mapped_count(next);
        assert!(restored >= counted);
        until_ok(TIMEOUT, || {
            (mapped_count(next) > restored)
                .then_some(())
                .ok_or_else(|| project.run("corediscover app logs mapped"))
        });
        home.power_on();
        home.until_running();
        next.shell_until("corediscover status || true", &|status| {
            !status.contains("warning") && !status.contains("receives no units")
        });
    }
}
