//! A Compose file without any key about data loses only the writes that the operator gives up. `BACKUP_MEGABYTES` sets the size
//! of its database.

use std::io::Write as _;
use std::process::Command;

use corediscover_host::clock;

use super::bank::{Bank, DATABASE};
use super::ledger::{Ledger, UPLOAD_SCRIPT};
use super::set_cut_off;
use crate::deployments::postgres::database::{IMAGE, import_image};
use crate::deployments::project::{Project, inspect, workloads};
use crate::deployments::{assert_has, boot, others};
use crate::machines::{Machine, Network};
use crate::manual;
use crate::released::{binary, old_binary};

const REDIS: &str = "localhost/redis:1";
const SERVER: &str = "[busybox, httpd, -f, -h, /www]";

fn compose(web_command: &str, password: &str) -> String {
    format!(
        "name: shop
services:
  db:
    image: {IMAGE}
    healthcheck: {{test: [CMD, pg_isready], interval: 2s, timeout: 1m, start_period: 4m}}
    volumes: ['data:/data']
  cache:
    image: {REDIS}
    command: [/usr/bin/redis-server, --dir, /data, --appendonly, 'yes', --appendfsync, always, --protected-mode, 'no']
    volumes: ['cache:/data']
  web:
    image: {IMAGE}
    init: true
    command: {web_command}
    environment: {{PASSWORD: {password}}}
    volumes: ['./www:/www:ro', 'uploads:/data']
    x-routes: [shop.example.com]
  client:
    image: {IMAGE}
    init: true
    command: [sleep, 1d]
    environment: {{PGHOST: db, PGCONNECT_TIMEOUT: 5}}
    deploy: {{mode: global}}
volumes: {{data: {{}}, cache: {{}}, uploads: {{}}}}
"
    )
}

fn redis_archive() -> Vec<u8> {
    let script = r"tar -ch /usr/bin/redis-server $(ldd /usr/bin/redis-server | grep -oP '/\S+(?= \(0x)')";
    let tar = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(tar.status.success(), "{}", String::from_utf8_lossy(&tar.stderr));
    tar.stdout
}

struct Shop<'a> {
    project: Project,
    machines: &'a [Machine],
    ledger: Ledger<'a>,
}

#[test]
fn file_without_keys_about_data_loses_only_the_writes_that_the_operator_gives_up() {
    let network = Network::new(134);
    let (all, redis) = (boot(&network, [1, 3, 4, 5]), redis_archive());
    for machine in &all {
        import_image(machine);
        machine.image(REDIS, &redis, &[]);
    }
    let ([machines @ .., spare], mut project) = (&all, Project::new(&all));
    project.workstation.machines = machines.each_ref().map(|machine| machine.name.as_str()).join(",");
    project.use_binary(&old_binary());
    project.form_cluster();
    project.workstation.write("files", UPLOAD_SCRIPT);
    project.run("fleetctl grace 10s && install -D files www/cgi-bin/files");
    project.deploy(&compose(SERVER, "first"));
    let megabytes: usize = std::env::var("BACKUP_MEGABYTES").map_or(10, |text| text.parse().unwrap());
    Bank(&machines[0]).query(&format!(
        "CREATE TABLE filler AS SELECT md5(n::text) || repeat('x', 960) FROM generate_series(1, {megabytes}000) n"
    ));

    let (shop, mut seconds) = (Shop { project, machines, ledger: Ledger::new(&machines[0]) }, 0);
    shop.ledger.while_writing(|| {
        shop.ledger.until_all_write("the first deployment");
        shop.upgrade();
        shop.deploy_a_broken_release();
        shop.roll_back();
        shop.drain();
        shop.restore_during_a_partition();
        seconds = shop.replace_a_dead_machine(spare);
    });
    let figures = shop.ledger.audit().join("\n");
    writeln!(
        std::io::stderr(),
        "{figures}\nthe database accepted writes {seconds} s after `fleet replace` began"
    )
    .unwrap();
}

impl<'a> Shop<'a> {
    fn database(&self) -> &'a Machine {
        self.project.home("db", self.machines)
    }

    fn upgrade(&self) {
        let process = inspect(self.database(), DATABASE, "State.Pid");
        self.project.upgrade(&binary(), self.machines);
        let plan = self.project.deploy(&compose(SERVER, "first"));
        assert_has(&plan, "every 15m");
        assert_has(&plan, "go to two other machines");
        assert_eq!(inspect(self.database(), DATABASE, "State.Pid"), process, "the backups restart nothing");
        self.ledger.until_all_write("the upgrade");
        assert!(self.project.backups().iter().any(|backup| backup["service"] == "db"));
    }

    fn deploy_a_broken_release(&self) {
        self.project.write(&compose("[sh, -c, 'exit 3']", "first"));
        assert_has(&self.project.run("! corediscover deploy 2>&1"), " again.");
        self.ledger.until_all_write("a broken release");
    }

    fn roll_back(&self) {
        self.project.deploy(&compose(SERVER, "second"));
        let question = self.project.run("! corediscover app rollback 2>&1");
        assert_has(&question, "PASSWORD");
        assert_has(&question, "pass --yes");
        self.project.run("corediscover app rollback --yes && corediscover app backup web");
        assert_has(&self.project.run("corediscover app exec web busybox env"), "PASSWORD=first");
        self.ledger.until_all_write("a rollback");
    }

    fn drain(&self) {
        let name = &self.database().name;
        self.project.run(&format!("fleetctl drain {name} --move-data && fleetctl undrain {name}"));
        assert_ne!(&self.database().name, name);
        self.ledger.until_all_write("a drain");
    }

    /// Takes the backups that the schedule would, lets more writes follow, and returns the database's machine.
    fn prepare_failure(&self) -> &'a Machine {
        let home = self.database();
        self.ledger.move_clients(others(self.machines, home)[0]);
        self.project.run("corediscover app backup");
        self.ledger.until_all_write("a backup");
        home
    }

    /// Gives up the writes between the backups that a command has shown and the failure.
    fn accept_losses(&self, output: &str, failure: i64) {
        for backup in self.project.backups() {
            let service = backup["service"].as_str().unwrap();
            if output
                .contains(&format!("restoring shop/{service}: backup {} ", backup["id"].as_str().unwrap()))
            {
                self.ledger.accept_loss(service, backup["time"].as_i64().unwrap()..=failure + 1);
            }
        }
    }

    fn restore_during_a_partition(&self) {
        let home = self.prepare_failure();
        let survivors = others(self.machines, home);
        set_cut_off(home, &survivors, true);
        let failure = clock::now();
        let hosts =
            format!("COREDISCOVER_MACHINES={},{},{}", survivors[0].name, survivors[1].name, home.name);
        self.project.until("db", |row| row["state"] != "healthy");
        assert_has(
            &self.project.refusal(&format!("{hosts} fleetctl replace --yes {}", home.name)),
            "not known to be dead",
        );
        let output = self.project.run(&format!("{hosts} corediscover app restore db 2>&1"));
        assert_has(&output, "stopping the old copy");
        assert!(!workloads(home).contains(&DATABASE.to_owned()));
        set_cut_off(home, &survivors, false);
        self.ledger.until_all_write("a partition");
        self.project.until_state("db", "healthy");
        self.accept_losses(&output, failure);
    }

    /// Returns the seconds from the start of the command to the database's first write.
    fn replace_a_dead_machine(&self, spare: &Machine) -> i64 {
        let home = self.prepare_failure();
        home.power_off();
        let failure = clock::now();
        self.project.until("db", |row| row["state"] != "healthy");
        let [documented] = manual::lines("Replacing a dead machine");
        let command = documented.replace("host-4", &spare.name).replace("host-2", &home.name);
        assert_has(&self.project.refusal(&command), "pass --yes");
        let begin = clock::now();
        let output = self.project.run(&format!("{command} --yes 2>&1"));
        self.ledger.until_all_write("the replacement");
        self.accept_losses(&output, failure);
        let machines = self.project.run("fleetctl list-machines");
        assert!(machines.contains(&spare.address) && !machines.contains(&home.address), "{machines}");
        self.ledger.first_write("db", begin) - begin
    }
}
