//! Full disks, killed processes and damaged files harm neither the service nor its last good backup.

use serde_json::{Value, json};

use super::bank::{self, Bank, DATABASE};
use super::webhook::Webhook;
use super::{BY_REQUEST, REPOSITORIES, STAGING, deploy_bank, holders, names};
use crate::deployments::postgres::database::IMAGE;
use crate::deployments::project::{Project, add_disk, inspect};
use crate::deployments::{assert_has, boot, others};
use crate::host::Host as _;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::manual;
use crate::wait::eventually;

const DATA: &str = "/var/lib/docker/volumes/shop_data/_data";
/// Prints the state of the database's freezer, with either version of cgroups.
pub(super) const FREEZER: &str = r#"id=$(docker inspect -f '{{.Id}}' app.shop.db.1)
    state=$(find /sys/fs/cgroup/ -path "*$id*" -name freezer.state | grep . || find /sys/fs/cgroup/ -path "*$id*" -name cgroup.freeze)
    is_frozen() { read -r now <"$state"; [ "$now" = FROZEN ] || [ "$now" = 1 ]; }"#;

struct Scene<'a> {
    project: Project,
    webhook: Webhook,
    home: &'a Machine,
    others: Vec<&'a Machine>,
    bank: Bank<'a>,
}

#[test]
fn faults_harm_neither_the_service_nor_its_last_backup() {
    let network = Network::new(128);
    let machines = boot(&network, [1, 2, 3, 4]);
    let project = deploy_bank(&machines, BY_REQUEST);
    let home = project.home("db", &machines);
    let webhook = Webhook::set(&network, &project);
    let scene = Scene { project, webhook, home, others: others(&machines, home), bank: Bank(home) };
    scene.check_and_restore_in_place();
    scene.replace_a_holder_with_a_full_disk();
    scene.damage_the_copies();
    scene.fill_the_staging_disk();
    scene.interrupt_a_restore();
    scene.interrupt_the_restore_of_a_stopped_service();
    scene.run_a_writer_during_the_capture();
    scene.overrun_the_pause();
    scene.kill_and_stop_captures();
    scene.abort_a_dump();
    scene.restore_a_dump();
    scene.fail_to_empty_a_mount_point();
    scene.delete_the_backups();
    scene.warn_about_a_missing_disk();
}

/// Runs a branch of `case`, which matches the arguments, before each run of restic. Removing `/opt/bin/restic` ends that.
fn wrap_restic(machine: &Machine, branch: &str) {
    machine.write(
        "/opt/bin/restic",
        format!("#!/bin/sh\ncase \"$*\" in {branch};; esac\nexec /usr/bin/restic \"$@\"\n").as_bytes(),
    );
}

impl Scene<'_> {
    fn machine(&self, name: &str) -> &Machine {
        self.others.iter().find(|machine| machine.name == name).unwrap()
    }

    fn check_and_restore_in_place(&self) {
        let Self { project, home, bank, .. } = self;
        let (before, backup) = (bank.transfer(), project.back_up());
        let (after, process) = (bank.transfer(), inspect(home, DATABASE, "State.Pid"));
        project.back_up();
        let [check] = manual::lines("Checking a backup");
        project.run(&check);
        home.shell("test -s /root/check/shop_data/PG_VERSION && test $(stat -c %u:%a /root/check/shop_data) = 999:700");
        assert_has(&project.refusal(&check), "/root/check already exists");
        assert_eq!(inspect(home, DATABASE, "State.Pid"), process);

        assert_has(
            &project.refusal("corediscover app restore db --at 2001-01-01"),
            "no backup that is old enough",
        );
        assert_has(&project.refusal("corediscover app restore db"), "pass --yes");
        project.run(&format!("corediscover app restore -y db --at {}", backup["id"]));
        assert_eq!(bank.audit(before), before);
        // The backups from before a restore stay, so it can be undone.
        let last = project.backups().into_iter().rfind(|row| row["manual"] == true).unwrap();
        project.run(&format!("corediscover app restore -y db --at {}", last["id"]));
        assert_eq!(bank.audit(after), after);
    }

    fn replace_a_holder_with_a_full_disk(&self) {
        let backup = self.project.back_up();
        let full = self.machine(holders(&backup).first().unwrap());
        full.shell(&format!(
            "mount -t tmpfs -o size=100m none {REPOSITORIES} && systemctl restart app-backups"
        ));
        assert_eq!(holders(&self.project.back_up()), names(&others(self.others.iter().copied(), full)));
        full.shell(&format!("umount {REPOSITORIES} && systemctl restart app-backups"));
    }

    fn damage_the_copies(&self) {
        let Self { project, bank, webhook, home, .. } = self;
        let (acknowledged, backup) = (bank.transfer(), project.back_up());
        let restore = format!("corediscover app restore -y db --at {}", backup["id"]);
        let repository = format!("{REPOSITORIES}/{}", backup["copies"][0]["repository"].as_str().unwrap());
        let damaged = [0, 1].map(|at| self.machine(backup["copies"][at]["machine"].as_str().unwrap()));
        let damage = format!(
            "find {repository}/data -type f -size +100k -exec dd if=/dev/zero of={{}} bs=50k seek=1 count=1 \
             conv=notrunc status=none ';'"
        );
        // The holders must not notice the damage before the restores do.
        for machine in damaged {
            wrap_restic(machine, "*' check '*|*' forget '*) until [ -e /run/proceed ]; do sleep 1; done");
        }
        damaged[0].shell(&damage);
        let output = project.run(&format!("{restore} --into /root/second 2>&1"));
        assert_has(&output, &format!("another copy was used instead of the one on {}", damaged[0].name));

        // A file system check leaves such a repository behind.
        damaged[1].shell(&format!("find {repository}/data -type f -delete"));
        let process = inspect(home, DATABASE, "State.Pid");
        assert_has(&project.refusal(&restore), "no copy of the backup");
        assert_eq!((inspect(home, DATABASE, "State.Pid"), bank.transfers()), (process, acknowledged));

        for machine in damaged {
            machine.shell(&format!("rm -f {repository}/checked; touch /run/proceed"));
        }
        for machine in damaged {
            assert_has(
                &webhook
                    .wait_for(&format!("started the backups of shop/db have a problem on {}", machine.name)),
                "damaged",
            );
        }
        assert!(project.backups().iter().all(|row| row["id"] != backup["id"]));
        project.back_up();
        project.run("corediscover app restore -y db");
        bank.audit(acknowledged);
    }

    fn fill_the_staging_disk(&self) {
        let Self { project, home, bank, webhook, .. } = self;
        let last = project.back_up();
        home.shell(&format!("mount -t tmpfs -o size=1030m none {STAGING}"));
        assert_has(&project.refusal("corediscover app backup"), "is too full");
        assert_has(&webhook.wait_for("started the backups of shop/db fail"), "is too full");
        assert_eq!(project.backups().last().unwrap()["id"], last["id"]);
        bank.transfer();
        home.shell(&format!("umount {STAGING}"));
        project.back_up();
        webhook.wait_for("resolved the backups of shop/db fail");
    }

    /// The restore's restic is stopped, so that the command is certainly interrupted in the middle of the fetch.
    fn interrupt_a_restore(&self) {
        let Self { project, home, bank, .. } = self;
        let (acknowledged, process) = (bank.transfer(), inspect(home, DATABASE, "State.Pid"));
        wrap_restic(home, "*' restore '*) touch /run/fetching; kill -STOP $$");
        let is_fetching = format!("fleetctl ssh {} test -e /run/fetching", home.name);
        project.run(&format!(
            "bash -c 'exec corediscover app restore -y db' & until {is_fetching}; do sleep 0.2; done; kill -KILL $!; ! wait $!"
        ));
        home.shell_until(
            &format!("! ls -d {DATA}/../.corediscover-move-* && ! pgrep -f 'resti[c].* restore '"),
            &|_| true,
        );
        home.shell("rm /opt/bin/restic");
        assert_eq!((inspect(home, DATABASE, "State.Pid"), bank.transfers()), (process, acknowledged));
    }

    /// The lease of a dead command makes the restore wait before it fetches anything.
    fn interrupt_the_restore_of_a_stopped_service(&self) {
        const RECORD: &str = "corediscover/apps/shop";
        let Self { project, home, bank, .. } = self;
        let acknowledged = bank.transfer();
        project.run("corediscover app stop db");
        let mut record: Value =
            serde_json::from_str(&home.shell(&format!("corediscover kv get {RECORD}"))).unwrap();
        record["Lease"] = json!({ "ID": "dead", "Holder": "nobody" });
        home.write("/root/record.json", record.to_string().as_bytes());
        home.shell(&format!("corediscover kv put {RECORD} @/root/record.json"));
        let output = project.run(
            "bash -c 'exec corediscover app restore -y db' >restore.log 2>&1 &
            until grep -qs 'is still running' restore.log; do kill -0 $!; sleep 0.2; done
            kill -TERM $!; ! wait $! && cat restore.log",
        );
        assert!(!output.contains("stopping"), "{output}");
        project.run("corediscover app start db");
        assert_eq!(bank.transfers(), acknowledged);
    }

    /// systemd-run freezes the containers, so its wrapper runs between the two listings.
    fn run_a_writer_during_the_capture(&self) {
        let Self { project, home, .. } = self;
        let writer =
            format!("docker run --rm --network=none -v shop_data:/data --entrypoint=sleep {IMAGE} 0");
        let wrapper = format!(
            "#!/bin/sh\ncase \"$*\" in *corediscover-freeze-*) {writer};; esac\nexec /usr/bin/systemd-run \"$@\"\n"
        );
        home.write("/usr/local/bin/systemd-run", wrapper.as_bytes());
        assert_has(&project.refusal("corediscover app backup"), "has started or ended during the capture");
        home.shell("rm /usr/local/bin/systemd-run");
        project.back_up();
    }

    fn overrun_the_pause(&self) {
        let Self { project, bank, home, .. } = self;
        project.deploy(&bank::compose("{every: 24h, pause: 1ms}"));
        // A file that has just been changed is read again during the freeze.
        home.shell(&format!(
            "head -c 300M /dev/zero >{DATA}/hot; systemd-run --unit=heater sh -c 'while sleep 0.2; do touch {DATA}/hot; done'"
        ));
        let count = project.backups().iter().filter(|row| row["manual"] == true).count();
        assert_has(
            &project.refusal("corediscover app backup"),
            "could not be copied within the pause of 1ms",
        );
        assert_eq!(project.backups().iter().filter(|row| row["manual"] == true).count(), count);
        bank.transfer();
    }

    /// The hot file makes each freeze long enough to be observed.
    fn kill_and_stop_captures(&self) {
        let Self { project, bank, home, .. } = self;
        project.deploy(&bank::compose("{every: 10s, pause: 8s}"));
        for signal in ["KILL", "STOP"] {
            home.shell(&format!(
                "{FREEZER}; until is_frozen; do :; done; kill -{signal} $(systemctl show --value -p MainPID app-backups)"
            ));
            // The write succeeds only if systemd has thawed the database.
            bank.transfer();
        }
        let newest = project.backups().last().unwrap()["id"].clone();
        home.shell("systemctl kill --signal=CONT app-backups");
        home.shell_until("journalctl -u app-backups", &|log| log.contains("within the pause of 8s"));
        home.shell(&format!("systemctl stop heater; rm {DATA}/hot"));
        eventually(TIMEOUT, "the schedule takes the next backup", || {
            (project.backups().last().unwrap()["id"] != newest).then_some(())
        });
    }

    /// The full disk aborts a dump that would never end by itself.
    fn abort_a_dump(&self) {
        let Self { project, home, bank, .. } = self;
        home.shell(&format!("mount -t tmpfs -o size=1030m none {STAGING}"));
        project
            .deploy(&bank::compose("{every: 24h, dump: '/bin/sleep 4321 & busybox yes', restore: 'true'}"));
        assert_has(&project.refusal("corediscover app backup"), "cannot save the output of the dump command");
        home.shell_until("! pgrep -fx '/bin/sleep 4321'", &|_| true);
        project.deploy(&bank::compose("{every: 24h, dump: exit 3, restore: 'true'}"));
        home.shell(&format!("umount --lazy {STAGING}"));
        assert_has(&project.refusal("corediscover app backup"), "the dump command failed");
        bank.transfer();
    }

    fn restore_a_dump(&self) {
        let Self { project, bank, .. } = self;
        project.deploy(&bank::compose(
            "{every: 24h, dump: echo rows, restore: exit 4}\n    environment: {LINES_OF_TEXT: \"a\\nb\"}",
        ));
        project.back_up();
        assert_has(&project.refusal("corediscover app restore db --into /root/typo"), "--restore-command");
        project.run("corediscover app restore db --into /root/fixed --restore-command 'read -r x && echo $x \"$LINES_OF_TEXT\" >/data/x'");
        assert_eq!(self.home.shell("cat /root/typo/@dump/output /root/fixed/shop_data/x"), "rows\nrows a\nb");
        self.interrupt_the_restore_command();
        project.run("corediscover app stop db");
        assert_has(&project.refusal("corediscover app backup"), "a dump needs the running service");
        project.run("corediscover app start db");
        bank.query("ALTER SYSTEM SET wal_keep_size = '1GB'");
        let documented = manual::block("Large databases", "yaml").replace('\n', "\n    ");
        project.deploy(&bank::compose(documented.trim_start_matches("x-backup:").trim_end()));
        let acknowledged = bank.under_load(|| {
            let acknowledged = bank.transfers();
            assert_eq!(project.back_up()["pause_milliseconds"], 0);
            acknowledged
        });
        project.run(&format!("corediscover app restore -y db {}", self.others[0].name));
        self.others[0].run(&["docker", "exec", DATABASE, "pg_isready"]);
        bank.audit(acknowledged);
    }

    fn interrupt_the_restore_command(&self) {
        let Self { project, home, .. } = self;
        let containers = "docker ps -qf name=corediscover-restore-";
        let output = project.run(&format!(
            r#"bash -c "exec corediscover app restore -y db --restore-command 'sleep 1d'" 2>&1 &
            until [ -n "$(fleetctl ssh {} {containers})" ]; do kill -0 $!; sleep 0.2; done; kill -TERM $!; ! wait $!"#,
            home.name
        ));
        assert_has(&output, "nothing was changed");
        assert_has(&output, "the command was interrupted while it was fetching the backup");
        home.shell_until(containers, &str::is_empty);
        home.shell_until(&format!("! ls -d {DATA}/../.corediscover-move-*"), &|_| true);
    }

    /// An immutable file stops the restore after it has set some of the files aside.
    fn fail_to_empty_a_mount_point(&self) {
        let Self { project, home, .. } = self;
        add_disk(home, "/mnt/files");
        project.workstation.write(
            "files.yaml",
            &format!(
                "name: files
services:
  store:
    image: {IMAGE}
    init: true
    command: [sleep, 1d]
    volumes: ['/mnt/files:/data']
    deploy: {{placement: {{constraints: [node.hostname == {}]}}}}
    x-backup: {BY_REQUEST}
",
                home.name
            ),
        );
        home.shell("cd /mnt/files && echo 1 >a && echo 2 >z");
        project.run("corediscover deploy -f files.yaml && corediscover app -p files backup");
        home.shell("chattr +i /mnt/files/z");
        let error = project.refusal("corediscover app -p files restore -y store");
        home.shell("chattr -i /mnt/files/z");
        assert_has(&error, "a part of the earlier data may be in /mnt/files/.corediscover-old-");
        home.shell_until("corediscover status || true", &|status| {
            status.contains("is not the data with which")
        });
        project.run("corediscover app -p files restore -y store");
        assert_eq!(home.shell("cat /mnt/files/a /mnt/files/z"), "1\n2");
    }

    fn warn_about_a_missing_disk(&self) {
        let project = &self.project;
        project.write(&format!(
            "name: disks
services:
  store: {{image: '{IMAGE}', init: true, command: [sleep, 1d], volumes: ['/srv/disk/files:/data'], x-backup: {BY_REQUEST}}}
"
        ));
        project.run("corediscover deploy && corediscover app backup");
        let lacks_it = |machine: &Machine| !machine.try_run(&["test", "-e", "/srv/disk"]).status.success();
        let target = self.others.iter().find(|machine| lacks_it(machine)).unwrap();
        let error = project.refusal(&format!("corediscover app restore store {}", target.name));
        assert_has(&error, &format!("/srv/disk does not exist on {}", target.name));
        assert_has(&error, "pass --yes");
        assert!(lacks_it(target));
    }

    fn delete_the_backups(&self) {
        let project = &self.project;
        let [delete] = manual::lines("Deleting backups");
        assert_has(&project.refusal(&delete), "db still gets backups");
        assert_has(&project.run("corediscover app rm --volumes 2>&1"), "the backups of shop stay");
        project.run("corediscover app restore db --into /root/after-removal");
        assert_has(&project.refusal(&delete), "--yes");
        project.run(&format!("{delete} --yes"));
        for machine in self.others.iter().chain([&self.home]) {
            machine.shell_until(
                &format!(
                    "find {REPOSITORIES} -path '*/shop/*/config'; find {STAGING} -type f 2>/dev/null || true"
                ),
                &str::is_empty,
            );
        }
        assert_has(&project.refusal("corediscover app backups"), "shop has no backups");
    }
}
