//! Measures the backups of a PostgreSQL database whose pages are all being changed. `BACKUP_MEGABYTES` sets its size.

use std::io::Write as _;
use std::time::Instant;

use super::bank::Bank;
use super::{BY_REQUEST, REPOSITORIES, STAGING, deploy_bank};
use crate::deployments::{boot, others};
use crate::host::Host as _;
use crate::machines::{Machine, Network};

const ROUNDS: usize = 3;
/// Such a row takes about 200 bytes, and compresses to a third.
const ROW: &str = "n AS id, 0 AS hits, md5(n::text) || md5((-n)::text) || repeat('x', 100) AS content";

/// The CPU time of the backup service and of its finished children.
fn cpu_seconds(machine: &Machine) -> f64 {
    let ticks = machine.shell(
        "awk '{ print $14 + $15 + $16 + $17 }' /proc/$(systemctl show --value -p MainPID app-backups)/stat",
    );
    ticks.parse::<f64>().unwrap() / 100.0
}

fn megabytes(machine: &Machine, path: &str) -> String {
    machine.shell(&format!("du -sm {path} | cut -f 1"))
}

#[test]
fn database_under_scattered_writes_is_backed_up_and_restored() {
    let size: usize = std::env::var("BACKUP_MEGABYTES").map_or(300, |text| text.parse().unwrap());
    let network = Network::new(131);
    let machines = boot(&network, [1, 3]);
    let project = deploy_bank(&machines, BY_REQUEST);
    let home = project.home("db", &machines);
    let (holder, bank, rows) = (others(&machines, home)[0], Bank(home), size * 4400);
    project.back_up();
    bank.query("ALTER SYSTEM SET max_wal_size = '64MB'");
    bank.query("SELECT pg_reload_conf()");
    bank.query(&format!(
        "CREATE TABLE pages AS SELECT {ROW} FROM generate_series(1, {rows}) n; CREATE INDEX ON pages (id)"
    ));
    let scatter = format!(
        "UPDATE pages SET hits = hits + 1 WHERE id = ANY (ARRAY(SELECT (random() * {rows})::int FROM generate_series(1, 50)))"
    );
    let writer = r#"while psql -qc "$0" -c CHECKPOINT; do sleep 0.5; done"#;
    home.run(&["docker", "exec", "-d", super::DATABASE, "sh", "-c", writer, &scatter]);

    let (mut lines, mut acknowledged) = (Vec::new(), 0);
    for round in 1..=ROUNDS {
        acknowledged = bank.transfer();
        let (before, begin) = ([home, holder].map(cpu_seconds), Instant::now());
        let backup = project.back_up();
        let (seconds, after) = (begin.elapsed().as_secs_f64(), [home, holder].map(cpu_seconds));
        lines.push(format!(
            "backup {round}: data {} MiB, pause {} ms, {seconds:.0} s, CPU {:.1} s and {:.1} s on the holder, staging {} MiB, repository {} MiB",
            backup["bytes"].as_u64().unwrap() >> 20,
            backup["pause_milliseconds"],
            after[0] - before[0],
            after[1] - before[1],
            megabytes(home, STAGING),
            megabytes(holder, REPOSITORIES),
        ));
    }
    let begin = Instant::now();
    project.run(&format!("corediscover app restore -y db {}", holder.name));
    lines.push(format!("restore: {:.0} s", begin.elapsed().as_secs_f64()));
    bank.audit(acknowledged);
    writeln!(std::io::stderr(), "{}", lines.join("\n")).unwrap();
}
