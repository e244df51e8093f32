//! Jobs with `x-schedule`, on real systemd timers.
//!
//! `report` has no data, and runs every minute. `dump` shares the volume of `db`, whose files control how a run ends.
//! `archive` has a volume of its own.

use serde_json::Value;

use super::containers::prepare;
use super::project::{Project, field_has, until_reported};
use super::{assert_has, boot, others};
use crate::host::Host as _;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::wait::{eventually, until_ok};

const DUMP: &str = "app.shop.dump@cron-1.service";
const FAILURE: &str = "the job dump of the application shop has failed";
const EVERY_MINUTE: &str = "* * * * *";

fn compose(version: u32, dump_schedule: &str) -> String {
    let rarely = rare_schedule();
    format!(
        "name: shop
x-base: &base {{image: 'localhost/busybox:1', init: true}}
services:
  db:
    <<: *base
    command: [sh, -c, 'echo rows >/data/rows; exec httpd -f -p 8000 -h /data']
    volumes: ['data:/data']
  report:
    <<: *base
    command: [sh, -c, 'mkdir /lock && wget -qO- http://db:8000/rows']
    depends_on: [db]
    x-schedule: '{EVERY_MINUTE}'
  dump:
    <<: *base
    command: [sh, -c, 'echo {version} >>/data/runs; while [ -e /data/hold ]; do sleep 1; done; [ ! -e /data/fail ] || exit 3']
    volumes: ['data:/data']
    x-schedule: '{dump_schedule}'
  archive:
    <<: *base
    command: [sh, -c, 'echo run >>/archive/runs; busybox wc -l /archive/runs']
    volumes: ['archive:/archive']
    x-schedule: '{rarely}'
volumes: {{data: {{}}, archive: {{}}}}
"
    )
}

/// A schedule that is not due during the test.
fn rare_schedule() -> String {
    let month: u8 = jiff::Timestamp::now().strftime("%m").to_string().parse().unwrap();
    format!("0 3 1 {} *", (month + 5) % 12 + 1)
}

fn has_run_since(row: &Value, since: jiff::Timestamp) -> bool {
    row["last_run"].as_str().is_some_and(|time| time.parse::<jiff::Timestamp>().unwrap() >= since)
}

struct Shop<'a> {
    machines: &'a [Machine],
    project: Project,
}

#[test]
fn jobs_run_on_schedule_without_overlap_and_report_their_failures() {
    let network = Network::new(123);
    let machines = boot(&network, [1, 2, 3]);
    let shop = Shop { machines: &machines, project: prepare(&machines) };
    shop.deployment_sets_the_timers_and_runs_nothing();
    shop.failure_raises_an_alarm_until_the_next_good_run();
    shop.update_lets_the_run_finish();
    shop.long_run_delays_the_next_one();
    shop.stop_ends_a_run_and_start_sets_the_timer_again();
    shop.job_moves_with_its_data_and_waits_without_it();
    shop.job_without_data_needs_its_lease();
    shop.job_without_data_leaves_a_dead_machine();
    shop.power_loss_counts_as_a_failure();
    shop.project.run("corediscover app rm --volumes");
    for machine in &machines {
        machine
            .shell_until("systemctl list-units --all --no-legend 'app.*'; ls /run/systemd/system", &|left| {
                !left.contains("app.shop")
            });
        machine.shell_until("find /var/lib/corediscover-scheduler -name 'app.*'", &str::is_empty);
    }
}

impl Shop<'_> {
    fn home(&self, service: &str) -> &Machine {
        self.project.home(service, self.machines)
    }

    /// Runs a script in the volume of `db`.
    #[track_caller]
    fn in_data(&self, script: &str) -> String {
        self.home("db").shell(&format!("cd /var/lib/docker/volumes/shop_data/_data && {script}"))
    }

    /// Starts a run in the way that the alarm suggests, and waits for its end.
    fn run_now(&self, service: &str) {
        self.home(service).try_run(&["systemctl", "start", &format!("app.shop.{service}@cron-1.service")]);
    }

    /// Starts a run of `dump` that lasts until the file `hold` is removed.
    fn hold_a_run(&self) {
        self.in_data(&format!("touch hold; : >runs; systemctl start --no-block {DUMP}"));
        eventually(TIMEOUT, "the run has begun", || (!self.in_data("cat runs").is_empty()).then_some(()));
        self.project.until_state("dump", "running");
    }

    #[track_caller]
    fn until_result(&self, service: &str, result: &str) -> Value {
        self.project
            .until(service, |row| row["last_result"] == result && row["state"] == "scheduled")
            .remove(0)
    }

    #[track_caller]
    fn until_no_alarms(&self) -> String {
        self.machines[0].until(&["corediscover", "status"], |text| !text.contains("The scheduler reports"))
    }

    fn deployment_sets_the_timers_and_runs_nothing(&self) {
        self.project.write(&compose(1, "0 0 30 2 *"));
        assert_has(
            &self.project.refusal("corediscover deploy"),
            "services.dump.x-schedule: the day 30 does not",
        );
        let output = self.project.deploy(&compose(1, &rare_schedule()));
        assert_has(&output, "dump is scheduled on host-");
        assert_has(&output, "shop is healthy");
        assert_has(&self.project.deploy(&compose(1, &rare_schedule())), "shop is up to date");
        assert_eq!(self.in_data("ls"), "rows");
        let dump = self.project.replicas("dump").remove(0);
        assert!(dump["last_run"].is_null() && field_has(&dump, "next_run", "-01T03:00:00Z"), "{dump}");

        // The second run would fail in the container of the first.
        let first = self.until_result("report", "succeeded");
        self.project.until("report", |row| row["last_run"] != first["last_run"]);
        self.until_result("report", "succeeded");
        let log = self.project.run("corediscover app logs report");
        assert!(log.contains("rows") && !log.contains("Error"), "{log}");
        assert_has(&self.until_no_alarms(), "scheduled job");
        assert_has(&self.project.run("corediscover app list"), " 1/1 ");
        assert_has(&self.project.run("corediscover app run report busybox echo once"), "once");
        assert_has(&self.project.refusal("corediscover app scale report=2"), "runs once, on one machine");
        assert_has(
            &self.project.refusal("corediscover app cp compose.yaml report:/"),
            "a new container for each",
        );
        assert_has(&self.project.refusal("corediscover app exec dump true"), "no running replica");
    }

    fn failure_raises_an_alarm_until_the_next_good_run(&self) {
        self.in_data("touch fail");
        self.run_now("dump");
        until_reported(&self.machines[0], FAILURE);
        let table = self.project.run("corediscover app ps 2>&1");
        assert_has(&table, "failed: exit status 3");
        assert_has(&table, &format!("systemctl start {DUMP}"));
        self.project.deploy(&compose(2, &rare_schedule()));
        self.until_result("dump", "failed");
        self.in_data("rm fail");
        self.run_now("dump");
        self.until_result("dump", "succeeded");
        self.until_no_alarms();
        assert_eq!(self.in_data("cat runs"), "1\n2");
    }

    fn update_lets_the_run_finish(&self) {
        self.hold_a_run();
        assert_has(&self.project.deploy(&compose(3, &rare_schedule())), "finishes with the old version");
        self.project.run("corediscover app restart");
        assert!(field_has(&self.project.replicas("dump")[0], "reason", "the version before the update"));
        self.in_data("rm hold");
        self.until_result("dump", "succeeded");
        self.run_now("dump");
        self.project.run("corediscover app rollback --yes");
        self.run_now("dump");
        assert_eq!(self.in_data("cat runs"), "2\n3\n2");
    }

    fn long_run_delays_the_next_one(&self) {
        self.in_data("touch hold; : >runs");
        self.project.deploy(&compose(4, EVERY_MINUTE));
        let running = self.project.until_state("dump", "running").remove(0);
        let due: jiff::Timestamp = running["next_run"].as_str().unwrap().parse().unwrap();
        // The same timers have meanwhile started a later run of the other job.
        self.project.until("report", |row| has_run_since(row, due));
        assert_eq!(self.in_data("cat runs"), "4");
        self.in_data("rm hold");
        eventually(TIMEOUT, "the delayed run follows", || {
            self.in_data("cat runs").starts_with("4\n4").then_some(())
        });
        self.project.deploy(&compose(5, &rare_schedule()));
        self.until_result("dump", "succeeded");
    }

    fn stop_ends_a_run_and_start_sets_the_timer_again(&self) {
        self.hold_a_run();
        self.project.run("corediscover app stop dump report");
        for service in ["dump", "report"] {
            assert_eq!(
                self.home(service)
                    .shell(&format!("systemctl list-units --no-legend 'app.shop.{service}@*.timer'")),
                ""
            );
            assert!(self.project.until_state(service, "stopped")[0]["next_run"].is_null());
        }
        self.until_no_alarms();
        self.in_data("rm hold");
        self.project.run("corediscover app start");
        assert_eq!(self.until_result("dump", "failed")["last_failure"], "interrupted");
        self.project.run("corediscover app restart dump");
        assert_eq!(self.in_data("cat runs"), "5", "neither command starts a run");
    }

    fn job_moves_with_its_data_and_waits_without_it(&self) {
        let target = others(self.machines, self.home("db"))[0];
        self.project.run(&format!("corediscover app move db {}", target.name));
        assert_eq!(self.project.until_state("dump", "scheduled")[0]["machine"], target.name);
        self.run_now("dump");
        assert_eq!(self.in_data("cat runs"), "5\n5");

        // The volume does not exist before the first run.
        for flag in ["--without-data", ""] {
            let target = others(self.machines, self.home("archive"))[0];
            self.project.run(&format!("corediscover app move {flag} archive {}", target.name));
            self.run_now("archive");
        }
        let target = self.home("archive");
        until_ok(TIMEOUT, || {
            let log = self.project.run("corediscover app logs archive");
            if log.contains("2 /archive/runs") { Ok(()) } else { Err(log) }
        });
        let volume = "/var/lib/docker/volumes/shop_archive";
        target.shell(&format!(
            "mv {volume} {volume}.away; systemctl start --no-block app.shop.archive@cron-1.service"
        ));
        self.project.until_waiting_for_data("archive");
        target.shell(&format!("mv -T {volume}.away {volume}"));
        self.until_result("archive", "succeeded");
    }

    fn job_without_data_needs_its_lease(&self) {
        let home = self.home("report");
        home.shell("systemctl stop corediscover-scheduler");
        home.shell_until("systemctl list-units --no-legend 'app.shop.report@*.timer'", &str::is_empty);
        home.shell("systemctl start corediscover-scheduler");
        let now = jiff::Timestamp::now();
        self.project.until("report", |row| row["last_result"] == "succeeded" && has_run_since(row, now));

        let home = self.home("report");
        home.shell("systemctl stop corediscover-agent");
        home.shell_until("systemctl list-units --no-legend 'app.shop.report@*'", &str::is_empty);
        let start = "systemctl start app.shop.report@cron-1.service; systemctl show --value -p ConditionResult app.shop.report@cron-1.service";
        assert_eq!(home.shell(start), "no", "not even a person can start a run there");
        home.shell("systemctl start corediscover-agent");
        let now = jiff::Timestamp::now();
        self.project.until("report", |row| row["last_result"] == "succeeded" && has_run_since(row, now));
    }

    fn job_without_data_leaves_a_dead_machine(&self) {
        let victim = self.home("report");
        victim.power_off();
        self.project.until("report", |row| row["machine"] != victim.name && row["last_run"].is_string());
        victim.power_on();
        self.project.until_state("db", "healthy");
        self.project.until_state("archive", "scheduled");
        self.until_result("report", "succeeded");
        victim.shell_until("ls /run/systemd/system", &|files| !files.contains("app.shop.report"));
    }

    fn power_loss_counts_as_a_failure(&self) {
        self.project.until_state("dump", "scheduled");
        self.hold_a_run();
        let home = self.home("dump");
        home.power_off();
        home.power_on();
        assert_eq!(self.until_result("dump", "failed")["last_failure"], "interrupted");
        until_reported(home, FAILURE);
        self.project.until_state("db", "healthy");
    }
}
